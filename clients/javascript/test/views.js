// A client fetches each past committee once, and still gives out complete proofs.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";

import { ProofError, text, Verifier } from "../index.js";
import { viewChainOf } from "../proofs.js";
import { stepsTo } from "../view-chain.js";
import { changing, Front, Ledger, until } from "./support.js";

const VIEWS = 3;

let ledger, front, steps;

before(async () => {
  ledger = await Ledger.start("--rotation-blocks", "8");
  front = await Front.before(ledger.apis[0]);
  const client = await ledger.client({ members: front.url });
  await until(`view ${VIEWS}`, async () => {
    steps = JSON.parse((await client.put("turn", "x")).proof).views ?? [];
    return steps.length >= VIEWS;
  });
});

after(async () => {
  front?.stop();
  await ledger?.stop();
});

/** Returns a new client of the first member, whose responses pass through `meddle`. */
function behind(meddle, options) {
  Object.assign(front, { meddle, seen: [] });
  return ledger.client({ members: front.url, ...options });
}

const requested = (part) => front.seen.map(({ url }) => url).filter((url) => url.includes(part));

test("each step is fetched once, and every proof is complete", async () => {
  let copies = 0;
  const client = await behind(async (path, forward) => {
    const told = await forward(path.replace("views?", "views?limit=1&"));
    if (told.body.includes(steps[0].slice(0, 400))) copies++;
    return told;
  });
  const shown = [await client.get("turn"), await client.get("absent"), await client.record("turn")];
  shown.push(await client.put("k", "v", { id: "k" }));
  shown.push(...(await client.putMany(Object.entries({ a: "1", b: "2" }))));
  const pages = requested("/v1/views");
  assert.deepEqual(
    pages.slice(0, VIEWS),
    [1, 2, 3].map((view) => `/v1/views?from=${view}`),
  );
  assert.deepEqual([pages.length, copies], [new Set(pages).size, 1]);
  for (const { proof, certified } of shown) {
    assert.deepEqual(new Verifier(ledger.genesis).check(proof).certified, certified);
    const short = { ...JSON.parse(proof), views: undefined };
    assert.throws(() => client.verifier.check(short), /another view/);
  }
  writeFileSync(join(ledger.folder, "one.proof"), shown.at(-1).proof);
  await ledger.run("verify", "--genesis", "ledger/genesis.json", "--proof", "one.proof");
});

test("a false page fails only its member", async () => {
  for (const [lie, kept] of [
    [() => [], 0],
    [() => null, 0],
    [(page) => page.slice(1), 0],
    [([{ step }]) => [{ step: step.toUpperCase() }], 0],
    [() => [{ step: steps[0] }], 1],
    [([first, { step }]) => [first, { step: `${step.slice(0, -8)}00000000` }], 1],
  ]) {
    const meddle = changing((body, path) =>
      path.startsWith("/v1/views") ? JSON.stringify({ views: lie(JSON.parse(body).views) }) : body,
    );
    const alone = await behind(meddle);
    await assert.rejects(alone.get("turn"), ProofError);
    assert.equal(viewChainOf(alone.verifier).newest, kept);
    const safe = await behind(meddle, { members: [front.url, ...ledger.apis.slice(1)] });
    assert.equal(text((await safe.get("turn")).value), "x");
  }
});

test("a view that is not a number fails only its member", async () => {
  const meddle = changing((body) => {
    const header = { chain: new Verifier(ledger.genesis).genesis.chain, view: { toString: 1 } };
    return JSON.parse(body).proof ? JSON.stringify({ proof: { header, views: [] } }) : body;
  });
  await assert.rejects((await behind(meddle)).get("turn"), /names no view/);
  const safe = await behind(meddle, { members: [front.url, ...ledger.apis.slice(1)] });
  assert.equal((await safe.put("despite", "1")).code, 0);
  assert.equal(text((await safe.get("despite")).value), "1");
});

test("a refused page is not a refused read", async () => {
  const meddle = (path, forward) => forward(path.replace("/v1/views", "/v1/nothing"));
  const client = await behind(meddle, { timeoutMs: 1000 });
  await assert.rejects(client.get("turn"), { code: "timed_out" });
});

test("one deadline covers all pages, and the next attempt resumes", async (t) => {
  const verifier = new Verifier(ledger.genesis);
  let now = 0;
  t.mock.method(performance, "now", () => now);
  const ask = async (path) => {
    now += 60;
    return { json: { views: [{ step: steps[path.split("=")[1] - 1] }] } };
  };
  await assert.rejects(stepsTo(ask, verifier, VIEWS, 100), /verified 2 of 3/);
  assert.equal((await stepsTo(ask, verifier, VIEWS, 100)).length, VIEWS);
});
