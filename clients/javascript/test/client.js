// What the binding adds to the Rust client: arguments, results, errors, streams and exiting.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { getEventListeners } from "node:events";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { inspect } from "node:util";

import { bytes } from "../bytes.js";
import { Client, ConfidentialError, Key, LedgerError, ProofError, text } from "../index.js";
import { all, Front, Ledger } from "./support.js";

let ledger, client, maker, bank, front;

before(async () => {
  ledger = await Ledger.start("--names", "alice,bob");
  front = await Front.before(ledger.apis[0]);
  await ledger.run("client", "add", "maker", "--dir", "ledger", "--as", "alice");
  await ledger.run("client", "add", "bank", "--dir", "ledger", "--as", "bob");
  const named = async (name) => {
    return ledger.client({ key: await Key.fromText(ledger.read(`home/${name}.key`)) });
  };
  [client, maker, bank] = [await ledger.client(), await named("maker"), await named("bank")];
});

after(async () => {
  front?.stop();
  await ledger?.stop();
});

const entriesOf = async (pages) => (await all(pages)).flatMap(({ entries }) => entries);
const putting = (key, value) => ({ do: [{ key, value }] });

async function verify({ proof }) {
  writeFileSync(join(ledger.folder, "proof"), proof);
  await ledger.run("verify", "--genesis", "ledger/genesis.json", "--proof", "proof");
}

test("keys and values are any bytes", async () => {
  const every = Uint8Array.from({ length: 256 }, (_, byte) => byte);
  const keys = [every, new Uint8Array(1024).fill(255), bytes("\uFEFF../a b+%/?#&\n")];
  for (const [i, length] of [0, 1024, 100000].entries()) {
    const value = new Uint8Array(randomBytes(length + 3)).subarray(3);
    await client.put(keys[i], value);
    assert.deepEqual((await client.get(keys[i])).value, value);
    assert.deepEqual((await entriesOf(client.history(keys[i])))[0].value, value);
    assert.deepEqual((await entriesOf(client.list(keys[i])))[0].key, keys[i]);
  }
});

test("a write and a rejection have proofs that the program accepts", async () => {
  const written = await client.put("a", "1");
  const proved = await written.prove();
  assert.deepEqual([proved.height, proved.codeName], [written.height, "done"]);
  await verify(proved);
  await verify(await client.get("a"));

  const done = await client.transact(putting("a", "2"));
  assert.equal(client.verifier.check(done.proof).sequence, done.sequence);
  for await (const { operation, result } of client.events({ from: done.sequence })) {
    assert.deepEqual(operation.transact.do, [{ put: { key: "a", value: "2" } }]);
    assert.equal(result.code, 0);
    break;
  }
  assert.equal(text((await client.record("a", { at: written.height })).entry.value), "1");
  assert.equal((await client.record("never")).entry, null);

  const unmet = { if: [{ key: "a", value: null }], ...putting("a", "3") };
  const error = await client.transact(unmet).catch((error) => error);
  assert.ok(error instanceof LedgerError);
  assert.deepEqual([error.code, text(error.key)], ["unmet", "a"]);
  assert.equal((await error.prove()).height, error.height);
});

test("a condition with a value and a version checks both", async () => {
  await client.put("door", "open");
  await client.put("door", "shut");
  const enter = (condition) => client.transact({ if: [condition], ...putting("in", "") });
  for (const [value, version] of [
    ["open", 2],
    ["shut", 2n ** 60n],
  ]) {
    await assert.rejects(enter({ key: "door", value, version }), { code: "unmet" });
  }
  await enter({ key: "door", value: "shut", version: 2 });
});

test("each of many puts succeeds or fails by itself", async () => {
  const entries = ["m/1", "bob/1", "m/2"].map((key) => [key, "1"]);
  const { code, results } = await maker.putMany(entries).catch((error) => error);
  assert.equal(code, "incomplete");
  assert.deepEqual(
    results.map((result) => result instanceof LedgerError),
    [false, true, false],
  );
  assert.equal((await entriesOf(client.list("m/"))).length, 2);
});

test("a misplaced argument or an unknown option is an error, and nothing is sent", async () => {
  const watched = await ledger.client({ members: front.url });
  front.seen = [];
  const changes = [{ key: "k", value: "v" }];
  const cycle = [];
  cycle.push(cycle);
  const calls = [
    () => watched.put("k", "v", "pay-1"),
    () => watched.put("k", "v", { ID: "pay-1" }),
    () => watched.put("k", "v", {}, { id: "pay-1" }),
    () => watched.put("k", "v", { id: "\ud800" }),
    () => watched.put("k", "\ud800"),
    () => watched.put("k", new Uint16Array(1)),
    () => watched.put("k", undefined),
    () => watched.put("", "v"),
    () => watched.transact({ do: changes, id: "pay-1" }),
    () => watched.transact({ do: [{ key: "k" }] }),
    () => watched.transact({ do: [{ key: "k", value: "v", version: 1 }] }),
    () => watched.transact({ if: [{ key: "k" }], do: changes }),
    () => watched.transact({ if: [{ key: "k", value: "v", versoin: 1 }], do: changes }),
    () => watched.transact({ if: [{ key: "k", value: "v", version: null }], do: changes }),
    () => watched.transact({ if: [{ key: "k", version: 1.5 }], do: changes }),
    () => watched.transact({ if: [{ key: "k", version: 2n ** 200n }], do: changes }),
    () => watched.createSpace("k/", { writers: ["alice"], once: true }),
    () => watched.createSpace("k/", { writers: cycle }),
    () => watched.get("k", { at: 1 }),
    () => watched.record("k", 1),
    () => watched.list("k", { since: 1 }),
    () => watched.history("k", { at: 1 }),
    () => watched.events(5),
    () => watched.events({ start: 5 }),
    () => watched.events({ prefix: 5 }),
    () => watched.verifier.check("{}", "k"),
    () => ledger.client({ timeout: 5 }),
    () => ledger.client({ key: "secret" }),
    () => ledger.client({ fetch: () => null }),
    () => ledger.client({ pins: { get() {}, set() {} } }),
    () => Key.generate(randomBytes(32)),
  ];
  for (const call of calls) await assert.rejects(async () => call(), TypeError, String(call));
  assert.deepEqual(front.seen, []);
});

test("printing a key or a client shows no secret", async () => {
  const key = await Key.fromText(`consortium client key 1\nsecret ${"ab".repeat(32)}`);
  const shown = inspect([key, await ledger.client({ key })], { depth: null, showHidden: true });
  assert.doesNotMatch(shown, /abab|171,\s+171/);
});

test("only the genesis document of the given digest is taken from a member", async () => {
  const members = ledger.apis;
  const reader = await Client.connect({ members, chain: ledger.chain });
  assert.equal(reader.verifier.genesis.chain, ledger.chain);
  await assert.rejects(Client.connect({ members, chain: "00".repeat(32) }), ProofError);
  await assert.rejects(Client.connect({ members }), TypeError);
});

test("the global fetch and a Map of pins are accepted", async () => {
  await client.put("plain", "1");
  const reader = await ledger.client({ key: undefined, fetch, pins: new Map() });
  assert.equal(text((await reader.get("plain")).value), "1");
});

test("a call that reaches no member has the code timed_out", async () => {
  const gone = await Front.before(ledger.apis[0]);
  gone.stop();
  const alone = await ledger.client({ members: gone.url, timeoutMs: 1000 });
  await assert.rejects(alone.put("k", "v"), { code: "timed_out" });
  await assert.rejects(alone.get("k"), { code: "timed_out" });
});

test("a member's text cannot control a terminal", async (t) => {
  const problem = { status: 400, code: "invalid", message: "zürich\x1b[2J\x9b", help: "\u202e" };
  front.meddle = () => ({ status: 400, body: JSON.stringify(problem) });
  t.after(() => (front.meddle = null));

  const reader = await ledger.client({ members: front.url });
  const { message, help } = await reader.get("a").catch((error) => error);
  assert.match(message, /zürich/);
  for (const character of "\x1b\x9b\u202e") assert.ok(!(message + help).includes(character));
});

test("a signal ends a waiting stream, which can resume at its position", async () => {
  const { sequence } = await client.transact(putting("s/1", "1"));
  const stop = new AbortController();
  const { signal } = stop;
  const follower = client.entries().follow("s/", sequence, { signal });
  const streams = [
    follower,
    client.changes({ from: sequence, prefix: "s/", signal }),
    client.events({ from: sequence, prefix: "s/", signal }),
  ];
  for (const stream of streams) assert.equal((await stream.next()).done, false);

  const waiting = streams.map((stream) => stream.next());
  stop.abort();
  for (const { done } of await Promise.all(waiting)) assert.equal(done, true);
  assert.deepEqual(getEventListeners(signal, "abort"), []);

  await client.put("s/2", "2");
  const resumed = client.entries().follow("s/", follower.position);
  assert.equal((await resumed.next()).value.text(), "2");
  await resumed.return();
});

test("a signal ends the feed only after a whole transaction", async () => {
  const changes = ["w/1", "w/2", "w/3"].map((key) => ({ key, value: "1" }));
  const { sequence } = await client.transact({ do: changes });
  const stop = new AbortController();
  const keys = [];
  for await (const { key } of client.changes({ from: sequence, signal: stop.signal })) {
    keys.push(text(key));
    stop.abort();
  }
  assert.deepEqual(keys, ["w/1", "w/2", "w/3"]);
});

test("a program ends by itself, also with an open stream and a worker", async () => {
  const program = `
    import { once } from "node:events";
    import { readFileSync } from "node:fs";
    import { isMainThread, Worker } from "node:worker_threads";
    import { Client, Key } from "consortium-client";

    if (isMainThread) {
      const argv = process.argv.slice(2);
      await once(new Worker(import.meta.filename, { argv }), "exit");
    }
    const genesis = readFileSync("ledger/genesis.json");
    const key = await Key.generate();
    const client = await Client.connect({ members: process.argv.slice(2), genesis, key });
    await client.put("ends", "1");
    await client.events().next();
    console.log((await client.entries().read("ends")).version);`;
  assert.equal(await ledger.node(program, ...ledger.apis), "1\n2\n");
});

test("rules reject writes by name, and are proved as they were", async () => {
  const rules = { small: "new < 5" };
  const created = await maker.createSpace("tried/", { writers: ["alice"], rules });
  await maker.put("tried/1", "4");
  await assert.rejects(maker.put("tried/1", "5"), { code: "rule", rule: "small" });
  const { wouldPass, codeName, rule } = await maker.rules.dryRun(putting("tried/1", "5"));
  assert.deepEqual([wouldPass, codeName, rule], [false, "rule", "small"]);

  const { ruleSet } = await maker.rules.get("tried/");
  const stricter = [...ruleSet.rules, { message: "they stay", expression: "new != null" }];
  await maker.rules.set("tried/", stricter, { replaces: ruleSet.number });
  const numberAt = async (at) => (await maker.rules.get("tried/", { at })).ruleSet?.number;
  const moments = [created.height - 1, created.height, ruleSet.time, undefined];
  assert.deepEqual(await Promise.all(moments.map(numberAt)), [undefined, 1, 1, 2]);

  const { provenance } = await bank.rules.provenance("tried/1", { version: 1 });
  assert.deepEqual([provenance.ruleSet.number, provenance.signers], [1, ["alice/maker"]]);
});

test("an agreement shows its terms, and executes with its last acceptance", async () => {
  await maker.createSpace("orders/", { writers: ["alice"], rules: { both: 'signed("bob")' } });
  const order = { if: [{ key: "orders/1", value: null }], ...putting("orders/1", "{}") };
  const proposed = await maker.agreements.propose(["bob"], order, { seconds: 600, title: "Gears" });
  const other = await maker.agreements.propose(["bob"], putting("orders/2", "{}"));
  await bank.agreements.reject(other.agreement);

  const [{ agreements }] = await all(bank.agreements.list("bob"));
  const [{ id, title, proposer, transaction }] = agreements;
  assert.deepEqual([agreements.length, id, title], [1, proposed.agreement, "Gears"]);
  assert.equal(proposer.signer, "alice/maker");
  assert.deepEqual(transaction.if[0], { key: bytes("orders/1"), value: null });
  assert.deepEqual(transaction.do, [{ key: bytes("orders/1"), value: bytes("{}") }]);

  for await (const event of bank.events({ from: proposed.sequence, party: "bob" })) {
    assert.deepEqual([event.agreement.step, event.agreement.title], ["proposed", "Gears"]);
    assert.equal((await bank.agreements.accept(event.agreement.id)).isExecuted, true);
    break;
  }
  assert.equal((await maker.agreements.get(other.agreement)).agreement.state, "rejected");
  assert.equal((await maker.agreements.get("00".repeat(32))).agreement, null);
});

test("a reader is added to a confidential space, and removed", async () => {
  const offers = "_private/alice/offers/";
  await maker.createSpace(offers, { writers: ["alice"], readers: [], hideKeys: true });
  await maker.put(`${offers}1`, "rate 3.5");
  const error = await bank.get(`${offers}1`).catch((error) => error);
  assert.ok(error instanceof ConfidentialError);
  assert.equal(error.code, "not_reader");

  await bank.confidential.announce();
  await maker.confidential.changeReaders(offers, { add: ["bob/bank"] });
  assert.equal(text((await bank.get(`${offers}1`)).value), "rate 3.5");
  await verify(await bank.confidential.disclose(`${offers}1`));
  await maker.confidential.changeReaders(offers, { remove: ["bob/bank"] });
  assert.equal((await maker.confidential.space(offers)).space.epoch, 2);
});
