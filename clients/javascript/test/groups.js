// Puts that share a signature: what they cost, and that each behaves as if it were alone.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";

import { bytes, hex } from "../bytes.js";
import { Key, LedgerError, ProofError, text, Verifier } from "../index.js";
import { Members } from "../members.js";
import { PutQueue } from "../put-queue.js";
import { verifyingOnce } from "../view-chain.js";
import { all, changing, Front, Ledger, until } from "./support.js";

const SUBMIT = "/v1/transactions?";

let ledger, owner;
const fronts = [];

before(async () => {
  ledger = await Ledger.start("--names", "alice,bob,carol,dave");
  owner = await ledger.named(0, "owner");
});

after(async () => {
  for (const front of fronts) front.stop();
  await ledger?.stop();
});

/** Returns a client whose `count` members are proxies for the real ones, and their requests. */
async function behind(count, meddle, options) {
  const made = await Promise.all(ledger.apis.slice(0, count).map((api) => Front.before(api)));
  const seen = [];
  for (const front of made) fronts.push(Object.assign(front, { meddle, seen }));
  return { seen, client: await ledger.client({ members: made.map(({ url }) => url), ...options }) };
}

/** Returns a `meddle` that changes the responses to submissions. */
const submissions = (change) =>
  changing((body, path) => {
    if (!path.startsWith(SUBMIT)) return body;
    const response = JSON.parse(body);
    change(response);
    return JSON.stringify(response);
  });

const entriesOf = (keys, value = "1") => keys.map((key) => [key, value]);
const groupOf = ({ proof }) => JSON.parse(proof).group;

async function outcomesOf(client, entries) {
  const error = await client.putMany(entries).catch((error) => error);
  assert.equal(error.code, "incomplete");
  return error.results;
}

async function assertWrittenOnce(keys) {
  const [{ entries }] = await all((await ledger.client()).list(keys[0].slice(0, -1)));
  const versions = entries.map(({ key, version }) => [text(key), version]);
  assert.deepEqual(versions, entriesOf(keys, 1));
}

test("concurrent puts share requests and signatures, and each has its proof", async () => {
  const { client, seen } = await behind(4, null, { grouping: "directory" });
  const puts = Array.from({ length: 300 }, (_, i) => client.put(`many/${i}`, String(i)));
  const [results, verifier] = [await Promise.all(puts), new Verifier(ledger.genesis)];
  assert.equal(new Set(results.map((it) => groupOf(it).signature)).size, 2);
  // On a busy machine, the client asks further members, and repeats slow requests.
  assert.ok(seen.length <= 30, `${seen.length} requests`);
  for (const [i, result] of results.entries()) {
    assert.deepEqual(verifier.check(result.proof), result);
    assert.ok(text(result.operation).includes(`many/${i}`));
  }
  writeFileSync(join(ledger.folder, "one.proof"), results[7].proof);
  await ledger.run("verify", "--genesis", "ledger/genesis.json", "--proof", "one.proof");
});

test("by default, concurrent puts share requests but no proof", async () => {
  const { client, seen } = await behind(4);
  const keys = Array.from({ length: 70 }, (_, i) => `bundled/${i}`);
  const results = await Promise.all(keys.map((key) => client.put(key, "1")));
  assert.ok(seen.length <= 30, `${seen.length} requests`);
  for (const [i, result] of results.entries()) {
    assert.deepEqual([client.verifier.check(result.proof), result.neighbours], [result, 0]);
    assert.ok(text(result.operation).includes(keys[i]));
  }
});

test("a lone put needs no request for its height or its proof", async () => {
  const { client, seen } = await behind(4);
  await client.put("lone", "first");
  await until("the distances", () => seen.filter(({ url }) => url === "/v1/status").length >= 8);
  seen.length = 0;
  const result = await client.put("lone", "1");
  // The declarations are read again if a second has passed.
  const others = seen.filter(({ url }) => !url.includes(hex(bytes("_tables/rulebook,terms"))));
  const routes = new Set(others.map(({ url }) => url.split("?")[0]));
  assert.deepEqual(routes, new Set(["/v1/spaces", "/v1/transactions"]));
  assert.deepEqual([client.verifier.check(result.proof), result.neighbours], [result, 0]);
});

test("a lone put costs four requests and one verified page of spaces", async () => {
  const { client, seen } = await behind(4);
  const { verifier } = client;
  let pages = 0;
  verifier.page = (...given) => (pages++, Verifier.prototype.page.apply(verifier, given));
  // The first put needs more, and so can any put on a busy machine.
  await until("a cheap put", async () => {
    seen.length = pages = 0;
    await client.put("cheap", "1");
    return seen.length === 4 && pages === 1;
  });
});

test("a read verifies every response that differs from the last valid one", () => {
  const proof = { header: { height: 1 }, key: "", map: "00" };
  const verify = verifyingOnce((it) => (it === proof ? "valid" : assert.fail("invalid")));
  assert.deepEqual([verify(proof), verify(structuredClone(proof))], ["valid", "valid"]);
  for (const change of [{ header: { height: 2 } }, { key: "00" }, { map: "01" }]) {
    // A failure must not be remembered, so each is tried twice.
    for (let i = 0; i < 2; i++) assert.throws(() => verify({ ...proof, ...change }), /invalid/);
  }
});

test("one member's page of spaces does not stand for the height", async () => {
  const { client, seen } = await behind(4, null, { timeoutMs: 5000 });
  await until("a height", () => client.sign(bytes("any")).catch(() => null));
  for (const front of fronts.slice(-3)) front.meddle = () => null;
  fronts.at(-4).meddle = (path, forward) => forward(path.replace("&relay=true", ""));
  await assert.rejects(client.put("unconfirmed", "1"), { code: "timed_out" });
  assert.ok(!seen.some(({ url }) => url.startsWith(SUBMIT)));
});

test("a group that members refuse is split until the cause is alone", async () => {
  for (const [status, code] of [
    [422, "invalid"],
    [403, "forbidden"],
  ]) {
    const { client, seen } = await behind(4, (path, forward) => {
      const isBad = path.startsWith(SUBMIT) && seen.at(-1).body.includes(`${code}/5`);
      return isBad ? { status, body: JSON.stringify({ status, code }) } : forward();
    });
    const keys = Array.from({ length: 8 }, (_, i) => `${code}/${i}`);
    const outcomes = await outcomesOf(client, entriesOf(keys));
    assert.deepEqual(
      outcomes.map((it) => it.cause?.code ?? it.code),
      [0, 0, 0, 0, 0, code, 0, 0],
    );
    await assertWrittenOnce(keys.filter((_, i) => i !== 5));
  }
});

test("a group has one directory and a bounded size", async () => {
  const keys = ["a/1", "a/2", "a/b/1", "b/1", "1", "2"];
  for (const [grouping, value, expected] of [
    [undefined, "1", [1, 1, 0, 0, 1, 1]],
    ["directory", "1", [1, 1, 0, 0, 1, 1]],
    ["any", "1", [5, 5, 5, 5, 5, 5]],
    ["any", "v".repeat(30000), [3, 3, 3, 3, 1, 1]],
  ]) {
    const results = await (await ledger.client({ grouping })).putMany(entriesOf(keys, value));
    assert.deepEqual(
      results.map(({ neighbours }) => neighbours),
      expected,
    );
  }
  await assert.rejects(ledger.client({ grouping: false }), RangeError);
});

test("calls share a proof only if the client opts in", async () => {
  for (const [grouping, expected] of [
    [undefined, [0, 0, 0, 0]],
    ["directory", [1, 1, 0, 0]],
  ]) {
    const client = await ledger.client({ grouping });
    const results = await Promise.all([
      client.put("shared/1", "1"),
      client.put("shared/2", "2"),
      client.put("shared/3", "3", { id: `shared ${grouping}` }),
      client.putMany([["shared/4", ""]]),
    ]);
    const neighbours = results.flat().map(({ proof }) => client.verifier.check(proof).neighbours);
    assert.deepEqual(neighbours, expected);
  }
});

test("a submission that times out ends the puts that waited for it", async () => {
  const key = await Key.generate();
  const connection = {
    members: { submit: () => Promise.reject(new LedgerError("timed_out", "no response", "")) },
    verifier: owner.verifier,
    guard: () => ({ prepare() {}, check() {}, height: () => 0 }),
    ownKey: () => key,
    checkSize() {},
    expiryAfter: () => 1,
    convincing: () => 1,
  };
  const queue = new PutQueue(connection);
  const keys = Array.from({ length: 100 }, (_, i) => `late/${i}/name`);
  const errors = await outcomesOf(queue, entriesOf(keys));
  assert.ok(errors.every(({ code }) => code === "timed_out"));
  assert.equal(errors.filter(({ message }) => message.includes("nothing was sent")).length, 68);
});

test("any error that a response causes fails only its member", async () => {
  const fetch = async (url) => new Response(String(url).includes("odd") ? "{}" : '{"a": {"b": 1}}');
  const among = (...names) =>
    new Members(
      names.map((name) => `${ledger.apis[0]}/${name}`),
      60000,
      { fetch },
    );
  const read = async (ask) => (await ask("v1/status")).json.a.b;
  assert.equal(await among("odd", "honest").any(read), 1);
  await assert.rejects(among("odd").any(read), ProofError);
  const withBadArgument = (ask) => ask(`v1/blocks/${BigInt("no number")}`);
  await assert.rejects(among("honest").any(withBadArgument), SyntaxError);
});

test("no false result is accepted", async () => {
  for (const lie of [
    ({ transactions }) => (transactions[1].result.code = 6),
    ({ transactions }) => (transactions[1].result.code = "0"),
    ({ transactions }) => (transactions[1].result.value = "x"),
    // The puts of a bundle can have the same index in different blocks.
    ({ transactions: [{ height, index }, second] }) => Object.assign(second, { height, index }),
    ({ transactions }) => transactions.reverse(),
    ({ transactions }) => transactions.pop(),
    ({ proof }) => proof.path.push("00".repeat(32)),
    ({ proof }) => (proof.headers[0].timestamp_us = 1),
    ({ proof }) => (proof.headers = null),
    ({ proof }) => (proof.headers = { at: 1 }),
    ({ certificate }) => certificate.signatures.reverse(),
  ]) {
    const { client } = await behind(1, submissions(lie));
    const bundled = ["l/3", "l/4"].map((key) => client.put(key, "1").catch((error) => error));
    const grouped = await outcomesOf(client, entriesOf(["l/1", "l/2"]));
    for (const outcome of [...grouped, ...(await Promise.all(bundled))]) {
      assert.ok(outcome instanceof ProofError, String(lie));
    }
  }
});

test("results that a response does not prove are fetched or sent again", async () => {
  const postponements = [{ status: 503, code: "busy" }];
  const postpone = (response) => {
    delete response.proof;
    if (postponements.length > 0) response.transactions[1] = { error: postponements.pop() };
  };
  const keys = ["postponed/1", "postponed/2", "postponed/3"];
  await (await behind(1, submissions(postpone))).client.putMany(entriesOf(keys));
  assert.deepEqual(postponements, []);
  await assertWrittenOnce(keys);
});

// This comes last, because the other tests need a scratch pad, which has no protected space.
test("a put that fails does not fail its neighbours", async () => {
  const writers = ["alice"];
  await owner.createSpace("mixed/n", { writers });
  await owner.createSpace("mixed/once", { writers, mode: "once" });
  await owner.createSpace("mixed/people", { writers, forgettable: true });
  await owner.createSpace("_private/alice/mixed/", { writers, readers: [] });
  await owner.put("mixed/once", "first");
  const cases = [
    ["mixed/n1", "1", 0],
    ["mixed/once", "second", "fixed"],
    ["mixed/n3", "v".repeat(131070), "too_large"],
    ["mixed/people1", "Ann", "forgettable"],
    ["mixed/People1", "Ann", "undeclared"],
    ["_private/alice/mixed/1", "Ann", 0],
    ["mixed/n2", "1", 0],
  ];
  const entries = cases.map(([key, value]) => [key, value]);
  for (const [i, outcome] of (await outcomesOf(owner, entries)).entries()) {
    assert.equal(outcome.code, cases[i][2]);
    assert.ok(!outcome.proof?.includes(hex(bytes("Ann"))));
  }
  assert.equal(text((await owner.get("_private/alice/mixed/1")).value), "Ann");
  await assert.rejects(owner.putMany(entriesOf(["a", bytes("a")])), /twice/);
  await assert.rejects(owner.putMany(["ab"]), TypeError);
  assert.deepEqual(await owner.putMany(new Map()), []);
});
