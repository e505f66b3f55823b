// The console fetches each past committee once, and still gives out complete proofs.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { ProofError, text, Verifier } from "../index.js";
import { request } from "../members.js";
import { viewChainOf } from "../proofs.js";
import { fetchProof } from "../view-chain.js";
import { changing, Front, Ledger, until } from "./support.js";

const VIEWS = 3;
const TURN = "v1/kv?certified=true&key=turn";

let ledger, front, steps;

before(async () => {
  ledger = await Ledger.start("--rotation-blocks", "8");
  front = await Front.before(ledger.apis[0]);
  const client = await ledger.client();
  await until(`view ${VIEWS}`, async () => {
    await client.put("turn", "x");
    steps = (await request(new URL(front.url), TURN, {})).json.proof.views ?? [];
    return steps.length >= VIEWS;
  });
});

after(async () => {
  front?.stop();
  await ledger?.stop();
});

/** Reads a key from the first member, whose responses pass through `meddle`. */
async function read(verifier, meddle) {
  front.meddle = meddle;
  const ask = (path) => request(new URL(front.url), path, {});
  return verifier.value(await fetchProof(ask, verifier, TURN), "turn");
}

test("each step is fetched once, and every proof is complete", async () => {
  const verifier = new Verifier(ledger.genesis);
  const oneByOne = (path, forward) => forward(path.replace("views?", "views?limit=1&"));
  front.seen = [];
  const shown = [await read(verifier, oneByOne), await read(verifier, oneByOne)];

  const pages = front.seen.map(({ url }) => url).filter((url) => url.includes("/v1/views"));
  assert.deepEqual(
    pages.slice(0, VIEWS),
    [1, 2, 3].map((view) => `/v1/views?from=${view}`),
  );
  assert.equal(pages.length, new Set(pages).size);
  for (const { value, proof, certified } of shown) {
    assert.equal(text(value), "x");
    assert.deepEqual(new Verifier(ledger.genesis).check(proof).certified, certified);
    const short = { ...JSON.parse(proof), views: undefined };
    assert.throws(() => verifier.check(short), /another view/);
  }
});

test("a false page is rejected, and only its valid steps are kept", async () => {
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
    const verifier = new Verifier(ledger.genesis);
    await assert.rejects(read(verifier, meddle), ProofError);
    assert.equal(viewChainOf(verifier).newest, kept);
  }
});

test("a view that is not a number is rejected", async () => {
  const header = { chain: ledger.chain, view: { toString: 1 } };
  const meddle = changing(() => JSON.stringify({ proof: { header, views: [] } }));
  await assert.rejects(read(new Verifier(ledger.genesis), meddle), /names no view/);
});
