// Rules, agreements and confidential spaces against four real members, one of which can lie.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join as joinPath } from "node:path";
import { after, before, test } from "node:test";

import * as answers from "../answers.js";
import { bytes, hex, join, part, Reader, text, uint, unhex } from "../bytes.js";
import { followChanges } from "../changes.js";
import { readHeader } from "../disclosure.js";
import { NestedNodes } from "../rows.js";
import * as format3 from "../format3.js";
import { statement } from "../genesis.js";
import { Guard } from "../guard.js";
import { blake3, hash } from "../hashes.js";
import { ConfidentialError, Key, ProofError, Verifier } from "../index.js";
import * as operations from "../operations.js";
import { readQuery, writeQuery } from "../queries.js";
import {
  all,
  chance,
  changed,
  changing,
  exec,
  Front,
  Ledger,
  PATIENCE_MS,
  unchallenged,
  until,
} from "./support.js";

// Names can contain spaces, and they appear in the results that the client parses.
const [MAKER, BANK, SHOP] = ["alice/maker", "bob/bank", "carol/gift shop"];
const keys = {};
let ledger, front, maker, bank, shop;
/** Proofs of every new kind, for the mutation tests. */
const proofs = [];

before(async () => {
  ledger = await Ledger.start("--names", "alice,bob,carol,dave");
  front = await Front.before(ledger.apis[0]);
  [maker, bank, shop] = await Promise.all([MAKER, BANK, SHOP].map(named));
  await maker.createSpace("a/", { writers: ["everybody"] });
});

after(async () => {
  front?.stop();
  await ledger?.stop();
});

async function named(name) {
  const [member, own] = name.split("/");
  const client = await ledger.client({ key: (keys[name] = await Key.generate()) });
  const consent = await client.consent(member, own);
  await ledger.run("--dir", `ledger/${member}`, "client", "add", own, consent);
  await client.confidential.announce();
  return client;
}

/** Returns a new client for `name` that asks the proxy first. */
function meddled(name, meddle, others = [], options = {}) {
  Object.assign(front, { meddle, seen: [] });
  return ledger.client({ members: [front.url, ...others], key: keys[name], ...options });
}

/** Makes `clients` read no state from before `proved`, as if they had made that write. */
const sync = (proved, ...clients) =>
  Promise.all(clients.map((it) => until("its proof", () => it.transaction(proved).catch(lagging))));

function lagging(error) {
  if (error.code !== "not_found") throw error;
}

const pairs = (entries) => entries.map(({ key, value }) => `${text(key)}=${text(value)}`);
const entriesOf = async (pages) => (await all(pages)).flatMap(({ entries }) => entries);
const textAt = async (client, key) => text((await client.get(key)).value);
const putting = (key, value) => ({ do: [{ key, value }] });
const operationIn = (signed) => new Uint8Array(signed.subarray(72, -64));
const posted = () => front.seen.filter(({ url }) => url.startsWith("/v1/transactions?"));

async function verify({ proof }) {
  proofs.push(proof);
  writeFileSync(joinPath(ledger.folder, "proof"), proof);
  await ledger.run("verify", "--genesis", "ledger/genesis.json", "--proof", "proof");
}

/** Returns the events from the one of `first` to the one of `last`. */
async function eventsOf(client, first, last, filter) {
  const found = [];
  const signal = AbortSignal.timeout(PATIENCE_MS);
  for await (const event of client.events({ from: first.sequence, signal, ...filter })) {
    found.push(event);
    if (event.sequence >= last.sequence) break;
  }
  return found;
}

test("rules reject writes by name, and are proved as they were", async () => {
  const paid = 'old == null || new.status == old.status || signed("bob")';
  const rules = { "only the bank pays": `\n  ${paid}\r\n` };
  const created = await maker.createSpace("invoices/", { writers: ["alice", "bob"], rules });
  await maker.put("invoices/1", '{"status": "due"}');
  const payment = putting("invoices/1", '{"status": "paid"}');
  await assert.rejects(maker.transact(payment), { code: "rule", rule: "only the bank pays" });
  await assert.rejects(maker.put("invoices/1", "{}"), { rule: "only the bank pays" });

  const first = await maker.rules.get("invoices/");
  assert.deepEqual(first.ruleSet.rules, [{ message: "only the bank pays", expression: paid }]);
  assert.equal(first.ruleSet.jointOwners, null);
  assert.equal(format3.ruleIn("rule", `space a/ of ${SHOP}: rule "b" is not met`), "b");
  await assert.rejects(maker.rules.set("invoices/", []), { code: "needs_vote" });
  const stricter = [...first.ruleSet.rules, { message: "they stay", expression: "new != null" }];
  const set = await maker.rules.set("invoices/", stricter, { id: "stricter" });
  const again = await maker.rules.set("invoices/", stricter, { id: "stricter" });
  assert.equal(again.sequence, set.sequence);
  await sync(await bank.transact(payment), maker);

  const numberAt = async (at) => (await maker.rules.get("invoices/", { at })).ruleSet?.number;
  const moments = [created.height - 1, created.height, first.ruleSet.time, undefined];
  assert.deepEqual(await Promise.all(moments.map(numberAt)), [undefined, 1, 1, 2]);
  const older = await maker.rules.provenance("invoices/1", { version: 1 });
  assert.deepEqual([older.provenance.ruleSet.number, older.provenance.signers], [1, [MAKER]]);
  assert.equal((await maker.rules.provenance("invoices/1")).provenance.ruleSet.number, 2);
  assert.equal((await maker.rules.provenance("invoices/1", { version: 3 })).provenance, null);
  await verify(older);
  await verify(first);
  const [{ operation }] = await eventsOf(shop, set, set);
  assert.deepEqual(operation, { set_rules: { prefix: "invoices/", replaces: 1, rules: stricter } });
});

test("the example of the manual runs", async () => {
  const page = readFileSync(new URL("../../../docs/use/javascript.md", import.meta.url), "utf8");
  const example = page
    .split("```js\n")[3]
    .split("```")[0]
    .replace("consortium-client/node", new URL("../node-tls.js", import.meta.url))
    .replace("consortium-client", new URL("../index.js", import.meta.url));
  const write = (file, content) => writeFileSync(joinPath(ledger.folder, file), content);
  write("example.mjs", example);
  write("maker.key", await keys[MAKER].toText());
  write("bank.key", await keys[BANK].toText());
  const env = { ...process.env, CONSORTIUM_HOME: joinPath(ledger.folder, "manual") };
  const { stdout } = await exec("node", ["example.mjs", ...ledger.apis], {
    cwd: ledger.folder,
    env,
  });
  assert.match(stdout, /^both parties sign\n.*17 price 120 \[ 'alice\/maker', 'bob\/bank' \]/s);
});

test("a dry run names the rule, and writes nothing", async () => {
  // The same member executes the writes and answers the dry runs.
  const client = await meddled(MAKER, null);
  await client.createSpace("tried/", { writers: ["alice"], rules: { small: "new < 5" } });
  const [small, large] = [putting("tried/1", "4"), putting("tried/1", "5")];
  assert.equal((await client.rules.dryRun(small)).wouldPass, true);
  const { wouldPass, codeName, rule } = await client.rules.dryRun(large);
  assert.deepEqual([wouldPass, codeName, rule], [false, "rule", "small"]);
  assert.equal((await client.rules.dryRun(small, { signer: "bob" })).codeName, "denied");
  assert.equal(await textAt(client, "tried/1"), null);
});

test("an agreement executes with its last acceptance, and followers see its writes", async () => {
  await maker.createSpace("orders/", { writers: ["alice"], rules: { both: 'signed("bob")' } });
  const order = { if: [{ key: "orders/1", value: null }], do: [{ key: "orders/1", value: "{}" }] };
  const proposed = await maker.agreements.propose(["bob", SHOP], order, { seconds: 600 });
  const other = await maker.agreements.propose(["bob"], putting("orders/2", "{}"));
  await sync(other, bank, shop);
  const pages = await all(bank.agreements.list("bob", { limit: 1 }));
  const listed = pages.flatMap(({ agreements }) => agreements.map(({ id }) => id));
  assert.deepEqual(listed, [proposed.agreement, other.agreement].sort());
  await verify(pages[0]);
  await bank.agreements.reject(other.agreement);
  await assert.rejects(bank.agreements.accept(other.agreement), { code: "agreement" });
  await assert.rejects(bank.agreements.accept("00".repeat(32)), { code: "not_found" });
  assert.deepEqual((await bank.agreements.accept(proposed.agreement)).waitingFor, [SHOP]);
  const executed = await shop.agreements.accept(proposed.agreement);
  assert.equal(executed.isExecuted, true);

  assert.equal((await shop.record("orders/1")).entry.signer, `${MAKER},${BANK},${SHOP}`);
  const found = await shop.agreements.get(proposed.agreement);
  await verify(found);
  const [proved] = shop.verifier.check(found.proof).agreements;
  const acceptors = proved.parties.map(({ acceptance }) => acceptance.signer);
  assert.deepEqual([proved.state, proved.proposer.signer], ["executed", MAKER]);
  assert.deepEqual([acceptors, pairs(proved.transaction.do)], [[BANK, SHOP], ["orders/1={}"]]);

  const events = await eventsOf(shop, proposed, executed, { prefix: "orders/1" });
  const transact = {
    if: [{ absent: { key: "orders/1" } }],
    do: [{ put: { key: "orders/1", value: "{}" } }],
  };
  assert.deepEqual(
    events.map(({ agreement, operation }) => [agreement.step, operation]),
    [
      ["proposed", { propose: { parties: ["bob", SHOP], seconds: 600, transact } }],
      ["accepted", { accept: { id: proposed.agreement, transact } }],
      ["executed", { transact }],
    ],
  );
  const carols = await eventsOf(shop, proposed, executed, { party: "carol" });
  const steps = carols.flatMap(({ agreement }) => agreement?.step ?? []);
  assert.deepEqual(steps, ["proposed", "rejected", "accepted", "executed"]);
});

for (const hideKeys of [false, true]) {
  test(`readers use a confidential space as usual, with hideKeys ${hideKeys}`, async () => {
    const space = `_private/alice/${hideKeys}/`;
    const [one, two, other] = ["merger/1", "merger/2", "takeover"].map((name) => space + name);
    const client = await meddled(MAKER, null, ledger.apis.slice(1));
    const requests = [];
    const recording = (url, init) => {
      requests.push(Buffer.from(url), Buffer.from(init.body ?? ""));
      return fetch(url, init);
    };
    const watched = await ledger.client({ key: keys[MAKER], fetch: recording });
    const settings = { writers: ["alice", "bob"], readers: [BANK], hideKeys };
    const created = await watched.createSpace(space, settings, { id: space });
    assert.equal((await client.createSpace(space, settings, { id: space })).height, created.height);

    const first = await watched.put(one, "price 1", { id: one });
    assert.equal((await client.put(one, "price 1", { id: one })).sequence, first.sequence);
    await assert.rejects(watched.put(one, "price 9", { id: one }), { code: "conflict" });
    await assert.rejects(watched.compareAndSet(one, "price 0", "price 2"), { code: "mismatch" });
    const swap = () => watched.compareAndSet(one, "price 1", "price 2", { id: two });
    assert.equal((await swap()).sequence, (await swap()).sequence);
    await watched.compareAndSet(other, null, "price 3");
    const moved = [
      { key: one, value: null },
      { key: two, value: "price 4" },
    ];
    const move = { if: [{ key: one, value: "price 2" }], do: moved };
    await watched.rules.dryRun(move);
    const last = await watched.transact(move);
    await sync(last, bank, shop);

    for (const reader of [bank, watched]) {
      const [{ differences }] = await all(reader.diff(`${space}m`, { since: created.height }));
      assert.deepEqual(differences.map(({ key }) => text(key)).sort(), [one, two]);
      assert.equal(await textAt(reader, two), "price 4");
      const listed = await entriesOf(reader.list(`${space}merger/`, { limit: 1 }));
      assert.deepEqual(pairs(listed), [`${two}=price 4`]);
      const versions = pairs(await entriesOf(reader.history(one)));
      assert.deepEqual(versions, [`${one}=null`, `${one}=price 2`, `${one}=price 1`]);
      const events = await eventsOf(reader, first, last, { prefix: `${space}merger/` });
      assert.equal(events.length, 4);
      assert.deepEqual(events[0].operation, { put: { key: one, value: "price 1" } });
      const changes = [{ del: { key: one } }, { put: { key: two, value: "price 4" } }];
      assert.deepEqual(events[3].operation.transact.do, changes);
    }
    await assert.rejects(shop.get(two), { code: "not_reader" });
    await assert.rejects(all(shop.list(space)), { code: "not_reader" });
    const outside = await entriesOf(shop.list(space.slice(0, -1)));
    assert.deepEqual(
      outside.map(({ state, error }) => `${state} ${error.code}`),
      ["unreadable not_reader", "unreadable not_reader"],
    );

    const disclosed = await watched.confidential.disclose(one, { version: 2 });
    const { key, value, provenance } = shop.verifier.check(disclosed.proof);
    assert.deepEqual([text(key), text(value), provenance.signers], [one, "price 2", [MAKER]]);
    const forged = disclosed.proof.replace(hex(value), hex(bytes("price 3")));
    assert.throws(() => shop.verifier.check(forged), ProofError);
    await assert.rejects(watched.confidential.disclose(one), { code: "absent" });
    await assert.rejects(watched.get("_private/alice/nowhere/price"), { code: "no_space" });
    proofs.push(disclosed.proof, (await watched.confidential.space(one)).proof);

    const sent = Buffer.concat(requests);
    assert.ok(sent.includes(hex(bytes(space))));
    for (const secret of hideKeys ? ["price", "merger", "takeover"] : ["price"]) {
      assert.ok(!sent.includes(secret) && !sent.includes(hex(bytes(secret))), secret);
    }
  });
}

test("readers are added with or without the past, and removed", async () => {
  const space = "_private/alice/readers/";
  const { confidential } = maker;
  const write = async (name) => sync(await maker.put(space + name, name), bank, shop);
  const visible = async (client) =>
    (await entriesOf(client.list(space))).map((it) => text(it.value));
  await maker.createSpace(space, { writers: ["alice"], readers: [] });
  await write("a");
  await assert.rejects(confidential.changeReaders(space, { add: ["dave"] }), {
    code: "no_reading_key",
  });
  await confidential.changeReaders(space, { add: [SHOP], fromNow: true });
  await write("b");
  await bank.confidential.replaceReadingKey();
  await sync(await bank.put("a/sync", ""), maker);
  await confidential.changeReaders(space, { add: [BANK], remove: [SHOP] });
  await write("c");
  assert.deepEqual(await visible(bank), ["a", "b", "c"]);
  assert.deepEqual(await visible(shop), [null, "b", null]);

  await named("dave/gone").then(async (gone) => sync(await gone.put("a/sync", ""), maker));
  await confidential.changeReaders(space, { add: ["dave/gone"] });
  await ledger.run("--dir", "ledger/dave", "client", "revoke", "gone");
  await maker.put("a/sync", "");
  await assert.rejects(maker.put(`${space}d`, "d"), { code: "revoked_reader" });
  await confidential.changeReaders(space, { remove: ["dave/gone"] });
  await write("d");
});

test("no call sends a plain value under _private/", async () => {
  const key = "_private/alice/none/1";
  const client = await meddled(MAKER, null);
  const transaction = operations.transact(putting(key, "price"));
  const plain = [
    operations.put(key, "price"),
    join([operations.put(key, "price"), [0]]),
    operations.transact({ if: [{ key, value: "price" }], do: [] }),
    format3.propose(["bob"], 1, transaction),
    format3.accept("00".repeat(32), transaction),
  ];
  for (const operation of plain) {
    await assert.rejects(client.submit(operation), { code: "plain_value" });
    const group = join([uint(64, 1), new Uint8Array(16), part(operation, 64)]);
    const signed = join([new Uint8Array(32), part(group, 64), new Uint8Array(64)]);
    await assert.rejects(client.send(signed), { code: "plain_value" });
  }
  const calls = [
    () => client.put(key, "price"),
    () => client.putForgettable(key, "price"),
    () => client.agreements.propose(["bob"], putting(key, "price")),
    () => client.rules.dryRun(putting(key, "price")),
  ];
  for (const call of calls) await assert.rejects(call);
  assert.deepEqual(
    front.seen.filter(({ method }) => method !== "GET"),
    [],
  );
});

test("an envelope that does not open names its signer, and is never accepted", async (t) => {
  const space = "_private/alice/bids/";
  await maker.createSpace(space, { writers: ["alice", "bob"], readers: [BANK], hideKeys: true });
  const first = await maker.put(`${space}maker`, "120");
  const { storedKey, envelope } = (await maker.record(`${space}maker`)).entry;
  const copy = putting(join([storedKey.subarray(0, -64), bytes("0".repeat(64))]), envelope);
  const copied = await bank.submit(operations.transact(copy));
  const bad = await bank.submit(format3.propose([MAKER], 600, operations.transact(copy)));
  await sync(first, bank);
  const good = await bank.agreements.propose([MAKER], putting(`${space}bank`, "110"));
  await sync(good, maker);

  const [unreadable, readable] = await entriesOf(maker.list(space));
  assert.deepEqual([unreadable.state, unreadable.signer], ["unreadable", BANK]);
  assert.ok(unreadable.error instanceof ConfidentialError);
  assert.match(unreadable.error.message, /signed by bob\/bank/);
  assert.deepEqual(pairs([readable]), [`${space}maker=120`]);
  await assert.rejects(maker.agreements.accept(text(bad.result)), { code: "envelope_unreadable" });
  const { agreement } = await maker.agreements.get(good.agreement);
  assert.deepEqual(pairs(agreement.transaction.do), [`${space}bank=110`]);
  const executed = await maker.agreements.accept(good.agreement);
  const events = await eventsOf(maker, copied, executed, { prefix: space });
  assert.deepEqual(
    events.map((event) => event.unreadable?.[0].signer),
    [BANK, BANK, undefined, undefined],
  );
  assert.deepEqual(events[3].operation.transact.do, [
    { put: { key: `${space}bank`, value: "110" } },
  ]);
  assert.equal(await textAt(maker, `${space}bank`), "110");

  // Keys that only look like a hidden name, or that repeat one, do not open either.
  const [plain, digits] = [`${space}maker`, space + "1".repeat(64)];
  const long = space + "n".repeat(900);
  await bank.transact({ do: [digits, long].map((key) => ({ key, value: "1" })) });
  const stored = async (key) => {
    const { entry } = await bank.record(key);
    return { key: entry.storedKey, value: entry.envelope };
  };
  const [sealed, sealedLong] = [await stored(digits), await stored(long)];
  const absent = (key) => ({ key, value: null });
  const propose = (steps) => bank.submit(format3.propose([MAKER], 600, operations.transact(steps)));
  // Our client refuses to send a plain name, but a dishonest proposer's client would not.
  await assert.rejects(propose({ do: [absent(plain)] }), { code: "hidden_name" });
  const unchecked = t.mock.method(Guard.prototype, "check", async () => {});
  const proposals = [
    await propose({ if: [absent(plain)], do: [sealed] }),
    await propose({ if: [absent(plain + "1".repeat(64))], do: [sealed] }),
    await propose({ do: [absent(plain)] }),
    await propose({ do: [sealed, absent(digits)] }),
    await propose({ if: [absent(digits)], do: [sealed] }),
  ];
  unchecked.mock.restore();
  // With its names in place of the tags, this one is larger than an agreement may be.
  const large = await propose({ if: Array(80).fill(absent(sealedLong.key)), do: [sealed] });
  await sync(large, maker);
  for (const { result } of proposals) {
    await assert.rejects(maker.agreements.accept(text(result)), { code: "envelope_unreadable" });
  }
  const later = await eventsOf(maker, proposals[0], large, { prefix: space });
  assert.deepEqual(
    later.map((event) => event.unreadable?.[0].signer),
    [BANK, BANK, BANK, BANK, BANK, undefined],
  );
  assert.deepEqual(
    later[5].operation.propose.transact.if,
    Array(80).fill({ absent: { key: long } }),
  );

  // In other events, a key without a known name is reported only if an entry has that name.
  const remove = (key) => bank.submit(operations.transact({ do: [absent(key)] }));
  const deletions = [await remove(digits), await remove(space + "2".repeat(64))];
  const reported = await eventsOf(maker, ...deletions, { prefix: space });
  assert.deepEqual(
    reported.map((event) => event.unreadable?.[0].signer),
    [BANK, undefined],
  );
});

test("a lying member cannot make a writer use an old epoch or a wrong reader's key", async () => {
  const space = "_private/alice/lies/";
  const key = `${space}1`;
  const epochs = () =>
    posted().flatMap(({ body }) => {
      return format3.stepsOf(operationIn(body))?.do.map((it) => readHeader(it.value).epoch) ?? [];
    });
  const created = await maker.createSpace(space, { writers: ["alice"], readers: [BANK] });
  const old = new Map();
  const replay = async (path, forward) => {
    if (!/^\/v1\/(confidential|spaces)/.test(path)) return forward();
    if (!old.has(unchallenged(path))) old.set(unchallenged(path), await forward());
    return old.get(unchallenged(path));
  };
  const recorder = await meddled(MAKER, null);
  await sync(created, recorder);
  front.meddle = replay;
  await recorder.confidential.space(key);
  await recorder.confidential.space(key);
  const removed = await maker.confidential.changeReaders(space, { remove: [BANK] });
  // A correct member may lag, so wait until each one has certified the removal.
  for (const members of ledger.apis) await sync(removed, await ledger.client({ members }));

  // With other members, the newest answer counts.
  const advised = await meddled(MAKER, replay, ledger.apis.slice(1));
  await advised.put(key, "1");
  assert.ok(!epochs().includes(1));
  assert.equal(readHeader((await advised.record(key)).entry.envelope).epoch, 2);
  // Alone, the member cannot have its old answer confirmed.
  const alone = await meddled(MAKER, replay);
  await assert.rejects(alone.put(key, "2"), { code: "not_current" });
  assert.ok(!epochs().includes(1));

  // It holds a write back until the space has a new epoch.
  let held;
  const delayed = await meddled(MAKER, async (path, forward) => {
    if (epochs().length > 0)
      await (held ??= maker.confidential.changeReaders(space, { newEpoch: true }));
    return forward();
  });
  const resealed = await delayed.put(key, "3", { id: "held" });
  assert.deepEqual([...new Set(epochs())], [2, 3]);
  assert.equal((await maker.put(key, "3", { id: "held" })).sequence, resealed.sequence);

  // It gives the name of a new reader to the key of another client.
  const swap = (body, path) =>
    path === "/v1/signers" ? body.replace(keys[BANK].public, keys[SHOP].public) : body;
  const owner = await meddled(MAKER, changing(swap));
  await assert.rejects(owner.confidential.changeReaders(space, { add: [BANK] }), {
    code: "confidential",
  });
  const changes = posted().map(({ body }) => format3.describeOperation(operationIn(body)));
  assert.deepEqual(changes.at(-1).add, [{ name: BANK, key: keys[SHOP].public }]);
  assert.deepEqual(
    changes.flatMap((change) => change?.grants ?? []),
    [],
  );
});

test("a writer stops at a space that contradicts its pin, until it trusts it", async () => {
  const space = "_private/alice/pinned/";
  const pins = new Map();
  const client = await ledger.client({ key: keys[MAKER], pins });
  await client.createSpace(space, { writers: ["alice"], readers: [BANK] });
  const [name, pin] = [...pins].find(([name]) => /\/[0-9a-f]{64}\.json$/.test(name));
  const others = [
    pin.replace(JSON.parse(pin).id, "0".repeat(64)),
    pin.replace('"epoch": 1', '"epoch": 2'),
    pin.replace(keys[BANK].public, keys[SHOP].public),
    "damaged",
  ];
  for (const other of others) {
    pins.set(name, other);
    await assert.rejects(client.put(`${space}1`, "1"), { code: "changed" });
  }
  await client.confidential.trust(space);
  await client.put(`${space}1`, "1");
});

test("a write that the ledger postpones is sent again, and executes once", async () => {
  const key = await Key.generate();
  const costly = operations.transact({ if: Array(4000).fill({ key: "a", version: 1 }), do: [] });
  const refusals = [];
  // Together, these transactions name more keys than one block allows.
  const crowd = async (path) => {
    const own = posted()[0].body.subarray(48, -64);
    const before = Array.from({ length: 17 }, (_, sequence) =>
      join([uint(64, sequence), own.subarray(8, 16), part(costly, 64)]),
    );
    const [client, group] = [unhex(key.public), join([uint(64, 18), ...before, own])];
    const signature = await key.sign(
      statement("group", ledger.chain, [client, hash("group", group)]),
    );
    const body = join([client, part(group, 64), signature]);
    const headers = { "content-type": "application/octet-stream" };
    const response = await fetch(ledger.apis[0] + path, { method: "POST", headers, body });
    const { error } = (await response.json()).transactions.at(-1);
    refusals.push(error.code);
    return { status: error.status, body: JSON.stringify(error) };
  };
  let refusal;
  const meddle = (path, forward) => {
    const isFirst = refusals.length === 0 && path.startsWith("/v1/transactions?");
    return isFirst ? (refusal ??= crowd(path)) : forward();
  };
  const client = await meddled(MAKER, meddle, [], { key });
  await client.put("a/postponed", "1");
  assert.deepEqual(refusals, ["busy"]);
  assert.equal(new Set(posted().map(({ body }) => hex(body))).size, 1);
  assert.deepEqual(pairs(await entriesOf(client.history("a/postponed"))), ["a/postponed=1"]);
});

test("operations and queries decode as the vectors say", async () => {
  const file = new URL("../../../tests/golden/records-format-3.json", import.meta.url);
  const vectors = JSON.parse(readFileSync(file, "utf8"));
  const events = () =>
    vectors.operations.map((it) => ({ operation: it.bytes, result: { code: 6 } }));
  const shown = followChanges(
    { verifier: maker.verifier, events, reached() {} },
    { isNeeded: () => false },
    {},
  );
  assert.deepEqual(
    (await all(shown)).map(({ operation }) => operation),
    vectors.operations.map(({ json }) => json),
  );
  for (const { json, bytes: digits } of vectors.queries) {
    const query = readQuery(unhex(digits));
    assert.deepEqual([query.name, hex(writeQuery(query))], [json.route, digits]);
  }
});

/** Returns `data` with a changed byte, a missing end or an additional byte. */
function mutated(data, below) {
  const at = below(data.length);
  const forms = [
    () => data.map((byte, i) => (i === at ? byte ^ (1 + below(255)) : byte)),
    () => data.slice(0, at),
    () => join([data.subarray(0, at), [below(256)], data.subarray(at)]),
  ];
  return forms[below(3)]();
}

test("changed proofs are rejected, and changed rows and queries cause no other error", () => {
  const seed = 35;
  const below = chance(seed);
  const id = "00".repeat(32);
  const parsers = {
    a: (body) => answers.readAgreement(id, body, ""),
    g: answers.readGrant,
    k: answers.readAnnouncedKey,
    n: (body) => answers.readConfidential(bytes(""), body),
    r: (body) => answers.readRuleSet(bytes(""), 1, body),
    query: (data) => assert.deepEqual(writeQuery(readQuery(data)), data),
  };
  const samples = new Map();
  for (const proof of proofs) {
    for (let round = 0; round < 8; round++) {
      // Stay after the certificate, whose signatures are slow to check.
      const start = proof.indexOf('"map"');
      const at = start + below(proof.length - start);
      assert.throws(() => maker.verifier.check(changed(proof, at)), ProofError, `seed ${seed}`);
    }
    const file = JSON.parse(proof);
    const reader = new Reader(unhex((file.state ?? file).map).subarray(33));
    const [query] = [reader.part(), reader.part()];
    samples.set(query[0], ["query", query]);
    // No query has run, so each row with a value counts as surplus.
    for (const row of new NestedNodes(reader).rows) {
      const kind = text(row.key.subarray(0, 1));
      if (kind in parsers && row.isSurplus) samples.set(kind, [kind, row.body()]);
    }
  }
  for (const kind of "agnr") assert.ok(samples.has(kind), kind);
  for (const [kind, data] of samples.values()) {
    for (let round = 0; round < 300; round++) {
      try {
        parsers[kind](mutated(data, below));
      } catch (error) {
        // `Verifier.check` reports a number that is out of range as a `ProofError` too.
        assert.ok(error instanceof ProofError || error instanceof RangeError, `${kind}: ${error}`);
      }
    }
  }
});

test("a changed operation decodes only to what encodes it, and hides no plain value", () => {
  const below = chance(36);
  const id = "11".repeat(32);
  const transaction = operations.transact(putting("_private/alice/a/1", "price"));
  const grants = [{ reader: id, generation: 0, epoch: 1, grant: "22".repeat(112) }];
  const readers = [{ name: BANK, key: id }];
  const first = { origin: id, hidesNames: true, id, check: id, readers, grants };
  const rules = format3.ruleSet({ stays: "new != null" });
  const encoders = {
    accept: (it) => format3.accept(it.id, it.operation),
    reject: (it) => format3.reject(it.id),
  };
  const samples = [
    format3.createSpace("_private/a/", { writers: ["alice"] }, rules, first),
    format3.setRules("a/", 1, rules),
    format3.changeReaders("a/", { revision: 1, check: id, remove: [id], add: readers, grants }),
    format3.propose(["bob"], 60, transaction),
    format3.accept(id, transaction),
    format3.reject(id),
  ];
  for (const sample of samples) {
    assert.ok(format3.describeOperation(sample));
    for (let round = 0; round < 300; round++) {
      const data = mutated(sample, below);
      const decoded = format3.describeOperation(data);
      if (decoded?.name in encoders) assert.deepEqual(encoders[decoded.name](decoded), data);
      const isPlain = data[0] === sample[0] && Buffer.from(data).includes(transaction);
      if (isPlain) assert.ok(format3.hasPlainPrivateValue(data), hex(data));
    }
  }
});

/** Checks the proof `plain` with an attachment, which is invalid if `expected` is null. */
function checkAttached(plain, digits, expected) {
  const [verifier, line] = [new Verifier(ledger.genesis), `  "attachment": "${digits}",\n`];
  const good = `{\n${line}${plain.slice(2)}`;
  const others = [digits.slice(2), `${digits}00`, digits.toUpperCase(), ""];
  const bad = others.map((other) => good.replace(digits, other));
  bad.push(good.replace(line, line + line), ...(expected === null ? [good] : []));
  for (const form of expected === null ? [] : [good, JSON.parse(good)]) {
    const { attachment, ...rest } = verifier.check(form);
    assert.equal(text(attachment.value), expected);
    assert.deepEqual(rest, verifier.check(plain));
  }
  for (const file of bad) assert.throws(() => verifier.check(file), ProofError);
}

test("an attached large row is verified and returned", async () => {
  const row = unhex("016200000000026869" + "01610100000001ff" + "01630200000000");
  const head = `{"":{"id":1,"pieces":2,"digest":"${hex(blake3(row))}"}}`;
  for (const [key, held, expected] of [
    ["a/_tables/1", head, String.raw`{"":["c"],"a":"\\xff","b":"hi"}`],
    ["a/2", head, null],
    ["a/_tables/3", `${head} `, null],
  ]) {
    for (const { proof } of [await maker.put(key, held), await maker.get(key)]) {
      checkAttached(proof, hex(row), expected);
    }
  }
});

test("an attached forgettable value is verified and returned", async () => {
  writeFileSync(joinPath(ledger.folder, "deed"), "Bob buys 40 chairs");
  for (const command of [
    "space create deeds/ --writers alice --forgettable",
    "file put deeds/1 deed --store files",
    "file get deeds/1 --store files --out copy --proof deed.proof",
  ]) {
    await ledger.run(...command.split(" "), "--dir", "ledger", "--as", "alice");
  }
  const lines = ledger.read("deed.proof").split("\n");
  const digits = lines.splice(1, 1)[0].split('"')[3];
  const value = text(unhex(digits).subarray(32));
  assert.equal(JSON.parse(value).name, "deed");
  checkAttached(lines.join("\n"), digits, value);
});
