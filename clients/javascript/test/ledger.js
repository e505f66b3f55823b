// The client against four real members, some of which lie through a proxy, and one is killed.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";

import { bytes, hex, part, text } from "../bytes.js";
import { hash } from "../hashes.js";
import { Client, Key, ProofError, Verifier } from "../index.js";
import { put } from "../operations.js";
import { writeQuery } from "../queries.js";
import { all, chance, changed, changing, Front, Ledger, PATIENCE_MS, until } from "./support.js";
import { unchallenged } from "./support.js";

let ledger, client, billing, front;

before(async () => {
  ledger = await Ledger.start("--names", "alice,bob,carol,dave");
  [client, billing] = [await ledger.client(), await ledger.named(0, "billing")];
  front = await Front.before(ledger.apis[0], { prefix: "/below" });
});

after(async () => {
  front?.stop();
  await ledger?.stop();
});

const textAt = async (key, by = client) => text((await by.get(key)).value);
const entriesOf = async (pages) => (await all(pages)).flatMap(({ entries }) => entries);
const pairs = (entries) => entries.map(({ key, value }) => `${text(key)}=${text(value)}`);

/** Makes a member report no quorum, and attest nothing. */
const withoutContact = changing((body) => body.replace('"attestations"', '"other"'));

/** Waits until a member has certified what `client` and `billing` wrote. */
async function reaches(members) {
  const heightAt = async (by) => (await by.get("b")).certified.height;
  const height = Math.max(await heightAt(client), await heightAt(billing));
  const there = await ledger.client({ members });
  await until("that member", async () => (await heightAt(there)) >= height);
}

/** Has the program check a proof that the client gave. */
async function verify({ proof }) {
  writeFileSync(join(ledger.folder, "proof"), proof);
  await ledger.run("verify", "--genesis", "ledger/genesis.json", "--proof", "proof");
}

/** A client that asks the proxy first, which meddles from then on. */
async function meddled(meddle, others = []) {
  Object.assign(front, { meddle, seen: [] });
  return ledger.client({ members: [front.url, ...others] });
}

test("puts, compares, deletes; the program accepts its proofs", async () => {
  await verify(await client.put("a", "1"));
  await assert.rejects(client.compareAndSet("a", "0", "2"), { code: "mismatch" });
  await assert.rejects(client.compareAndSet("a", null, "2"), { code: "mismatch" });
  await client.compareAndSet("a", "1", "");
  assert.equal(await textAt("a"), "");
  await verify(await client.get("a"));
  await client.delete("a");
  assert.equal((await client.get("a")).value, null);
  await assert.rejects(client.delete("a"), { code: "absent" });
  await ledger.run("--dir", "ledger", "submit", "--proof", "theirs", "put", "b", "2");
  assert.deepEqual(client.verifier.check(ledger.read("theirs")).operation, put("b", "2"));
});

test("keys and values are any bytes", async () => {
  const every = Uint8Array.from({ length: 256 }, (_, byte) => byte);
  const keys = [
    every,
    new Uint8Array(1024).fill(255),
    Uint8Array.of(0),
    bytes("\uFEFF../a b+%/?#&\n"),
  ];
  // Around the ends of BLAKE3's chunks: the members hash them too.
  const lengths = [1023, 1024, 2048, 100000];
  for (const [i, key] of keys.entries()) {
    const value = new Uint8Array(randomBytes(lengths[i]));
    await client.put(key, value);
    assert.deepEqual((await client.get(key)).value, value);
    assert.deepEqual((await entriesOf(client.history(key)))[0].value, value);
    assert.deepEqual((await entriesOf(client.list(key, { limit: 1 })))[0].key, key);
  }
});

test("a transaction makes all changes or none", async () => {
  await client.put("t/a", "1");
  const changes = [
    { key: "t/a", value: null },
    { key: "t/b", value: "2" },
  ];
  await assert.rejects(client.transact({ if: [{ key: "t/a", version: 2 }], do: changes }), {
    code: "unmet",
  });
  const conditions = [
    { key: "t/a", version: 1 },
    { key: "t/a", value: "1" },
    { key: "t/b", value: null },
  ];
  await client.transact({ if: conditions, do: changes });
  assert.deepEqual(pairs(await entriesOf(client.list("t/"))), ["t/b=2"]);
});

test("a space keeps others out, and says whose it is", async () => {
  await assert.rejects(client.createSpace("in/", { writers: ["alice"] }), { code: "denied" });
  await billing.createSpace("in/", { writers: ["bob", "alice/billing"], keepVersions: 5 });
  await billing.put("in/1", "paid");
  const refusal = await client.put("in/1", "void").catch((error) => error);
  assert.match(refusal.message, /^denied: space in\/ of alice\/billing/);
  await assert.rejects(verify(refusal.proved), { code: 1, message: /the proof is valid/ });
  await billing.changeSpace("in/", { removeWriters: ["bob"], mode: "once", keepVersions: 0 });
  await assert.rejects(billing.put("in/1", "void"), { code: "fixed" });
  const [{ spaces }] = await all(billing.spaces("in/1"));
  const rules = {
    writers: ["alice/billing"],
    mode: "once",
    keepVersions: 0,
    keepSeconds: 0,
    forgettable: false,
  };
  assert.deepEqual(spaces, [{ prefix: bytes("in/"), owner: "alice/billing", ...rules }]);
  assert.equal((await billing.record("in/1")).entry.signer, "alice/billing");
});

test("history, the past and differences are what members read themselves", async () => {
  const heights = [];
  for (let i = 1; i <= 12; i++) heights.push((await client.put("h", String(i))).height);
  const pages = await all(client.history("h", { limit: 4 }));
  const versions = pages.flatMap(({ entries }) => entries);
  assert.deepEqual(
    versions.map(({ version }) => version),
    [12, 11, 10, 9, 8, 7, 6, 5, 4, 3],
  );
  await verify(pages[1]);
  const theirs = await (await fetch(`${ledger.apis[0]}/v1/history?key=h&from=8&limit=1`)).json();
  const { key_encoding: _, encoding: __, ...entry } = theirs.entries[0];
  assert.deepEqual({ ...versions[4], key: "h", value: "8" }, entry);
  assert.equal(text((await client.record("h", { at: heights[5] })).entry.value), "6");
  assert.equal(text((await client.record("h", { at: versions[3].time })).entry.value), "9");
  assert.equal((await client.record("h", { at: heights[0] })).entry.state, "not_kept");
  assert.equal((await client.record("t/b", { at: 0 })).entry, null);
  const [{ differences }] = await all(client.diff("", { since: heights[7], until: heights[9] }));
  assert.deepEqual(
    differences.map(({ before, after }) => pairs([before, after])),
    [["h=8", "h=10"]],
  );
  await assert.rejects(client.record("h", { at: 1e9 }), { code: "invalid" });
});

test("the pages of a list are of one state, also once no member holds it", async () => {
  const keys = Array.from({ length: 900 }, (_, i) => `l/${String(i).padStart(3, "0")}`);
  await client.transact({ do: keys.map((key) => ({ key, value: "old".repeat(30) })) });
  const gone = { status: 410, body: '{"code": "pruned", "message": "", "help": ""}' };
  const forgetful = await meddled((path, forward) => (path.includes("state=") ? gone : forward()));
  await until("the first member", () => textAt(keys[0], forgetful));
  const lists = [client, forgetful].map((reader) => reader.list("l/", { limit: 250 }));
  const firsts = await Promise.all(lists.map(async (list) => (await list.next()).value));
  const changes = [
    { key: "l/500", value: null },
    { key: "l/600", value: "new" },
    { key: "l/7", value: "new" },
  ];
  await client.transact({ do: changes });
  await until("the first member", () => textAt("l/7", forgetful));
  for (const [i, list] of lists.entries()) {
    const entries = [...firsts[i].entries, ...(await entriesOf(list))];
    assert.deepEqual(
      pairs(entries),
      keys.map((key) => `${key}=${"old".repeat(30)}`),
    );
  }
});

test("a page that outgrows its proof ends early, and nothing is left out", async () => {
  const keys = Array.from({ length: 12 }, (_, i) => `big/${i.toString(16)}`);
  await Promise.all(keys.map((key) => client.put(key, "x".repeat(120000))));
  const pages = await all(client.list("big/"));
  assert.ok(pages.length > 1);
  assert.deepEqual(
    pages.flatMap(({ entries }) => entries.map(({ key }) => text(key))),
    keys,
  );
});

test("no changed byte of a page passes", async () => {
  const { value: page } = await client.list("l/", { limit: 40 }).next();
  const draw = chance(4);
  for (let round = 0; round < 60; round++) {
    const at = draw(round % 2 ? page.proof.length : 2500);
    assert.throws(() => client.verifier.check(changed(page.proof, at)), ProofError, `at ${at}`);
  }
  const padded = JSON.parse(page.proof);
  padded.map += "00";
  assert.throws(() => client.verifier.check(padded), /trailing bytes/);
});

test("a member that lies is found out, and another is asked", async () => {
  const old = await (await fetch(`${ledger.apis[0]}/v1/kv?key=b&certified=true`)).text();
  await client.put("b", "true");
  await client.put("c", "other");
  const lies = [
    changing((body) => body.replaceAll(hex(bytes("true")), hex(bytes("lies")))),
    (path, forward) => forward(path.replace("key=62", "key=63")),
    changing(() => '{"value": "lies"}'),
  ];
  await until("the first member", async () => textAt("c", await meddled(null)));
  for (const lie of lies) {
    await assert.rejects((await meddled(lie)).get("b"), ProofError);
    await assert.rejects((await meddled(lie)).record("b"), ProofError);
    const two = await meddled(lie, [ledger.apis[0]]);
    assert.equal(await textAt("b", two), "true");
  }
  const skipping = await meddled((path, forward) =>
    forward(path.replace("from=&", "from=6c2f35&")),
  );
  await assert.rejects(skipping.list("l/").next(), /another query/);
  const lagging = await meddled(
    (path, forward) => (path.includes("key=62") ? { status: 200, body: old } : forward()),
    [ledger.apis[0]],
  );
  await lagging.get("c");
  assert.equal(await textAt("b", lagging), "true");
});

test("without a quorum, only the past can be read", async () => {
  await reaches(ledger.apis[0]);
  const alone = await meddled(withoutContact);
  const entries = alone.entries();
  const reads = [
    alone.get("b"),
    entries.read("b"),
    entries.prove("b"),
    Array.fromAsync(entries.list("b")),
    Array.fromAsync(entries.history("b")),
    entries.at("2999-01-01").read("b"),
  ];
  const refusal = { code: "not_current", message: /block \d+, made [\dms ]+ ago/ };
  await Promise.all(reads.map((read) => assert.rejects(read, refusal)));
  const { height } = await reads[0].catch((error) => error);
  assert.equal((await entries.at(height).read("b")).text(), "true");

  await (await meddled(withoutContact, ledger.apis.slice(1))).get("b");
  const notRelaying = (path, forward) => forward(path.replace("&relay=true", ""));
  const two = await meddled(notRelaying, [`${front.url}/nothing`]);
  await assert.rejects(two.record("b"), { code: "not_current", message: /only 1 of the 3/ });
});

test("a read needs an attestation even if no fault is tolerated", async (t) => {
  const small = await Ledger.start("--members", "1");
  const proxy = await Front.before(small.apis[0]);
  t.after(() => (proxy.stop(), small.stop()));
  const reader = await small.client({ members: [proxy.url] });
  await reader.put("a", "1");
  await reader.get("a");
  proxy.meddle = withoutContact;
  await assert.rejects(reader.get("a"), { code: "not_current" });
});

test("a member's text cannot control a terminal", async () => {
  const body = JSON.stringify({ code: "no\n", message: "zürich\x1b[2J\x9b", help: "\u202e" });
  await assert.rejects((await meddled(() => ({ status: 400, body }))).get("b"), {
    code: "no\\u{a}",
    message: "zürich\\u{1b}[2J\\u{9b}",
    help: "\\u{202e}",
  });
});

test("a misplaced argument or an unknown option is an error, and nothing is sent", async () => {
  const watched = await meddled(null);
  const changes = [{ key: "k", value: "v" }];
  const calls = [
    () => watched.put("k", "v", "pay-1"),
    () => watched.put("k", "v", { ID: "pay-1" }),
    () => watched.put("k", "v", {}, { id: "pay-1" }),
    () => watched.delete("k", "v"),
    () => watched.compareAndSet("k", "a", "b", ["id"]),
    () => watched.putForgettable("k", "v", { Salt: randomBytes(32) }),
    () => watched.transact({ do: changes, id: "pay-1" }),
    () => watched.transact({ do: [{ key: "k", value: "v", version: 1 }] }),
    () => watched.transact({ if: [{ key: "k", value: "v", versoin: 1 }], do: changes }),
    () => watched.changeSpace("k/", 5),
    () => watched.send(new Uint8Array(200), { id: "pay-1" }),
    () => watched.get("k", { at: 1 }),
    () => watched.record("k", 1),
    () => watched.record("k", new Date()),
    () => watched.list("k", { since: 1 }),
    () => watched.history("k", { at: 1 }),
    () => watched.diff("k", { since: 1, to: 2 }),
    () => watched.spaces("k", 10),
    () => watched.events(5),
    () => watched.events({ start: 5 }),
    () => watched.events({ prefix: 5 }),
    () => watched.verifier.check("{}", "k"),
    () => ledger.client({ timeout: 5 }),
    () => ledger.client({ key: "secret" }),
    () => Key.generate(randomBytes(32)),
  ];
  for (const call of calls) await assert.rejects(async () => call(), TypeError, String(call));
  assert.deepEqual(front.seen, []);
});

test("a condition with a value and a version checks both", async () => {
  await client.put("door", "open");
  const { sequence: from } = await client.put("door", "shut");
  const enter = (condition) => client.transact({ if: [condition], do: [{ key: "in", value: "" }] });
  await assert.rejects(enter({ key: "door", value: "open", version: 2 }), { code: "unmet" });
  await assert.rejects(enter({ key: "door", value: "shut", version: 2n ** 60n }), {
    code: "unmet",
  });
  const { sequence: last } = await enter((await client.record("door")).entry);
  const versions = [];
  for await (const { sequence, operation } of client.events({ from: from + 1 })) {
    versions.push(operation.transact.if[0].version.version);
    if (sequence === last) break;
  }
  assert.deepEqual(versions, [2, String(2n ** 60n), 2]);
});

test("one member's refusal of a write does not stand", async () => {
  const no = { status: 409, body: '{"code": "conflict", "message": "", "help": ""}' };
  const writer = await meddled(
    (path, forward) => (path.includes("wait=") ? no : forward()),
    ledger.apis.slice(1),
  );
  assert.equal((await writer.put("r", "1")).code, 0);
});

test("one member's height does not move the expiry", async (t) => {
  const expiryOf = (signed) => Number(Buffer.from(signed).readBigUInt64LE(56));
  const telling = (height) =>
    changing((body) => body.replaceAll(/"height":\d+/g, `"height":${height}`));
  const { height } = await client.put("e", "1");
  for (const members of ledger.apis) await reaches(members);
  // An application without proofs of its state, of which the members tell their status.
  const document = JSON.parse(ledger.genesis);
  document.parameters.application = "accounts";
  const genesis = JSON.stringify(document);
  const { chain } = new Verifier(genesis).genesis;
  const status = (height) => () => ({ status: 200, body: JSON.stringify({ chain, height }) });
  const honest = Object.assign(await Front.before(ledger.apis[0]), { meddle: status(70) });
  t.after(() => honest.stop());
  const members = [front.url, ...["a", "b", "c"].map((path) => `${honest.url}/${path}`)];
  for (const lie of [0, 900000000]) {
    const writer = await meddled(telling(lie), ledger.apis.slice(1));
    const expiry = expiryOf(await writer.sign(put("e", "2")));
    assert.ok(expiry >= height + 5000 && expiry < height + 5100, `${expiry} after ${lie}`);
    front.meddle = status(lie);
    const other = await ledger.client({ members, genesis });
    assert.equal(expiryOf(await other.sign(bytes("any"))), 5070);
  }
});

test("a refusal of any form leads to another member", async () => {
  const odd = { toString: 1, valueOf: 1 };
  for (const field of ["code", "message", "help", "retry_after_ms"]) {
    const body = JSON.stringify({ code: "x", message: "", help: "", [field]: odd });
    const reader = await meddled(() => ({ status: 400, body }), [ledger.apis[0]]);
    assert.equal(await textAt("b", reader), "true");
  }
});

test("no message moves a reader of events beyond what a block can hold", async () => {
  const far = 'data: {"sequence": 999999999, "client_sequence": 1}';
  const first = async (reader) => {
    const signal = AbortSignal.timeout(PATIENCE_MS);
    for await (const event of reader.events({ prefix: "t/b", signal })) return event;
  };
  const due = await first(client);
  for (const message of ["id: 999999999", `id: ${2 ** 20}`, "id: 1e3", far]) {
    const lie = () => ({ status: 200, body: `retry: 1000\n\n${message}\n\n` });
    assert.deepEqual(await first(await meddled(lie, [ledger.apis[1]])), due, message);
  }
});

test("a proof whose query was changed to a later height is refused", async () => {
  const { height } = (await client.get("b")).certified;
  const { value: page } = await client.list("t/", { at: height }).next();
  const asked = (query) => hex(hash("map", [7], writeQuery(query))) + hex(part(writeQuery(query)));
  const ahead = { ...page.query, at: { height: page.certified.height + 1 } };
  const file = page.proof.replace(asked(page.query), asked(ahead));
  assert.throws(() => client.verifier.check(file), /before the height that was asked for/);
});

test("an answer that is lost makes the same bytes go out again, which execute once", async () => {
  let losses = 2;
  const writer = await meddled(async (path, forward) => {
    const told = await forward();
    return path.includes("wait=") && losses-- > 0 ? null : told;
  });
  await writer.put("once", "1");
  const sent = front.seen.filter(({ method }) => method === "POST").map(({ body }) => hex(body));
  assert.ok(sent.length >= 3);
  assert.equal(new Set(sent).size, 1);
  assert.equal((await writer.record("once")).entry.version, 1);
});

test("an id means the same here and on the command line", async () => {
  await ledger.run("--dir", "ledger", "submit", "--id", "order-17", "put", "order", "paid");
  const same = await ledger.client({ key: await Key.fromText(ledger.read("home/default.key")) });
  const { height } = await same.put("order", "paid", { id: "order-17" });
  const { entry } = await same.record("order");
  assert.deepEqual([entry.version, entry.height], [1, height]);
  await assert.rejects(same.put("order", "void", { id: "order-17" }), { code: "conflict" });
});

test("a put under another member's prefix is rejected with the reason", async () => {
  const refusal = await billing.put("bob/1", "mine").catch((error) => error);
  assert.equal(refusal.code, "reserved");
  assert.equal(refusal.message, `reserved: ${text(refusal.proved.result)}`);
});

test("only the genesis document of the given digest is taken from a member", async () => {
  const members = ledger.apis;
  assert.equal(
    await textAt("order", await Client.connect({ members, chain: ledger.chain })),
    "paid",
  );
  await assert.rejects(Client.connect({ members, chain: "00".repeat(32) }), ProofError);
  await assert.rejects(Client.connect({ members }), TypeError);
});

test("writes and events go on while a member is killed and comes back", async () => {
  const from = (await client.get("a")).certified.sequence;
  const stop = new AbortController();
  const readers = [await ledger.client(), await ledger.client({ members: ledger.apis[0] })];
  const seen = readers.map(() => []);
  const reading = readers.map(async (reader, i) => {
    for await (const { sequence } of reader.events({ from, signal: stop.signal }))
      seen[i].push(sequence);
  });
  try {
    const writer = await ledger.client();
    await writer.put("k", "before");
    await until("the first event", () => seen.every(({ length }) => length > 0));
    await ledger.kill(0);
    const alone = await ledger.client({ members: ledger.apis[0], timeoutMs: 300 });
    await assert.rejects(alone.get("k"), { code: "timed_out", message: /does not answer/ });
    await writer.put("k", "meanwhile");
    await ledger.restart(0);
    const { sequence } = await writer.put("k", "after");
    await until("the last event", () => seen.every((sequences) => sequences.includes(sequence)));
    for (const sequences of seen)
      assert.deepEqual(
        sequences,
        sequences.map((_, i) => from + i),
      );
  } finally {
    stop.abort();
    await Promise.all(reading);
  }
});

test("proofs hold after views have rotated", async () => {
  for (const view of [1, 2]) {
    await until("a rotation", () =>
      ledger.run("key", "rotate", "--dir", ledger.members[1].dir).then(
        () => true,
        () => false,
      ),
    );
    await until(
      `view ${view}`,
      async () => (await client.put("v", String(view))).certified.view >= view,
    );
  }
  const proofs = [await client.put("v", "last"), await client.get("v"), await client.record("v")];
  for (const proved of proofs) {
    assert.ok(new Verifier(ledger.genesis).check(proved.proof).certified.view >= 2);
    await verify(proved);
  }
});

// These come last, because the tests above need a scratch pad, which has no forgettable space.
test("old proofs of one member bring no plain value into a forgettable space", async () => {
  const old = new Map();
  const replay = (path, forward) => {
    if (!path.includes("certified=")) return forward();
    if (!old.has(unchallenged(path))) old.set(unchallenged(path), forward());
    return old.get(unchallenged(path));
  };
  const early = await (await meddled(replay)).sign(put("late/1", "Ann"));
  await billing.createSpace("late/", { writers: ["alice"], forgettable: true });
  const others = ledger.apis.slice(1);
  for (const members of others) await reaches(members);
  const writer = await meddled(replay, others);
  await assert.rejects(writer.put("late/1", "Ann"), { code: "forgettable", proved: undefined });
  await assert.rejects(writer.send(early), { code: "forgettable", proved: undefined });
  // Nor where it is the only one that answers.
  const members = [front.url, `${front.url}/nothing`];
  const alone = await ledger.client({ members, timeoutMs: 1000 });
  await assert.rejects(alone.sign(put("late/1", "Ann")), { code: "timed_out" });
});

test("a forgettable value is read until its owner has it erased", async () => {
  await billing.createSpace("people/", { writers: ["alice"], forgettable: true });
  await billing.createSpace("open", { writers: ["everybody"] });
  const both = { do: ["open", "people/1"].map((key) => ({ key, value: "Ann" })) };
  const unsent = { code: "forgettable", proved: undefined };
  await assert.rejects(billing.put("people/1", "Ann"), unsent);
  await client.put("open", "fresh");
  await assert.rejects(client.transact(both), unsent);
  await assert.rejects(billing.putForgettable("open", "Ann"), { code: "no_space" });
  const options = { id: "ann", salt: randomBytes(32) };
  assert.ok((await billing.putForgettable("people/1", "Ann", options)).holders >= 2);
  await billing.putForgettable("people/1", "Ann", options);
  const { entry, proof } = await billing.record("people/1");
  assert.deepEqual([entry.version, text(await client.reveal(entry))], [1, "Ann"]);
  const liar = await meddled(changing((body) => body.replace("Ann", "Eve")));
  await until(
    "the first member",
    async () =>
      (
        await fetch(
          `${ledger.apis[0]}/v1/forgettable?key=people/1&digest=${text(entry.value).slice(12)}`,
        )
      ).ok,
  );
  await assert.rejects(liar.reveal(entry), ProofError);
  await billing.forget("people/1");
  await assert.rejects(billing.reveal((await billing.record("people/1")).entry), {
    code: "forgotten",
  });
  await until("the erasure", () =>
    client.reveal(entry).then(
      () => false,
      ({ code }) => code === "forgotten",
    ),
  );
  await verify({ proof });
});

test("events are chosen by prefix and by signer, and lead to proofs", async () => {
  const first = async (following) => {
    for await (const event of client.events(following)) return event;
  };
  const event = await first({ prefix: "t/b" });
  assert.ok(event.operation.transact && Date.parse(event.time) > 0);
  assert.equal((await client.transaction(event)).sequence, event.sequence);
  assert.equal((await first({ signer: "alice/billing" })).operation.create_space.prefix, "in/");
  const names = new Set();
  const { sequence: end } = (await client.get("b")).certified;
  for await (const { sequence, operation } of client.events()) {
    names.add(Object.keys(operation)[0]);
    if (sequence === end - 1) break;
  }
  for (const name of ["cas", "del", "change_space", "forget"]) assert.ok(names.has(name), name);
  await assert.rejects(first({ signer: "" }), { code: "malformed" });
  assert.deepEqual(
    await all(client.events({ prefix: "none", signal: AbortSignal.timeout(200) })),
    [],
  );
});
