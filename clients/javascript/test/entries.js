// The calls for entries, in the cases that the shared table of behaviours cannot express.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { inspect } from "node:util";

import { bytes, hex } from "../bytes.js";
import { Entry } from "../entry.js";
import { JsonNumber, Key, Reload, text } from "../index.js";
import { toJson } from "../json.js";
import { all, Front, Ledger, PATIENCE_MS } from "./support.js";

const [PLAIN, PEOPLE] = ["notes/", "people/"];
const [DEALS, FILES] = ["_private/alice/deals/", "_private/alice/files/"];
const SPACES = [PLAIN, PEOPLE, DEALS, FILES];
let ledger, front, key, client, entries, direct;

before(async () => {
  ledger = await Ledger.start("--names", "alice", "--members", "1");
  front = await Front.before(ledger.apis[0]);
  await ledger.run("client", "add", "shop", "--dir", "ledger/alice");
  key = await Key.fromText(ledger.read("home/shop.key"));
  client = await ledger.client({ key, members: front.url });
  entries = client.entries();
  // The proxy cannot stream events.
  direct = (await ledger.client({ key })).entries();

  const writers = ["alice"];
  await client.createSpace(PLAIN, { writers });
  await client.createSpace(PEOPLE, { writers, forgettable: true });
  await client.createSpace(DEALS, { writers, readers: [] });
  await client.createSpace(FILES, { writers, readers: [], hideKeys: true, forgettable: true });
});

after(async () => {
  front?.stop();
  await ledger?.stop();
});

const describe = (entry) =>
  entry instanceof Reload
    ? `reload ${text(entry.prefix)}`
    : `${text(entry.key)} ${entry.content === "value" ? entry.text() : entry.content}`;

const described = async (items) => (await all(items)).map(describe);

async function take(follower, count) {
  const found = [];
  for await (const change of follower) if (found.push(describe(change)) === count) break;
  return found;
}

const follow = (prefix, position, reveal) =>
  direct.follow(prefix, position, { reveal, signal: AbortSignal.timeout(PATIENCE_MS) });

/** Returns whether a request contained `secret`. Uploads of forgettable values do not count. */
function wasSent(secret) {
  const requests = front.seen.filter(({ url }) => !url.startsWith("/v1/forgettable"));
  const sent = Buffer.concat(requests.flatMap(({ url, body }) => [Buffer.from(url), body]));
  return sent.includes(secret) || sent.includes(hex(bytes(secret)));
}

test("the same calls write, read and prove in every kind of space", async () => {
  for (const space of SPACES) {
    const name = `${space}one`;
    const first = await entries.writeJson(name, { price: 1 }, { id: name });
    const again = await entries.writeJson(name, { price: 1 }, { id: name });
    assert.equal(again.height, first.height);
    await assert.rejects(entries.write(name, "other", { id: name }), { code: "conflict" });
    await entries.write(name, "second");

    const entry = await entries.read(name);
    assert.deepEqual([entry.text(), entry.version, entry.signers], ["second", 2, ["alice/shop"]]);
    assert.ok(Number.isSafeInteger(entry.timeUs));
    assert.doesNotMatch(inspect(entry) + JSON.stringify(entry), /second|115,\s+101,\s+99/);
    assert.throws(() => entry.json(), { code: "not_json" });
    assert.deepEqual(await described(entries.list(`${space}o`)), [`${name} second`]);

    const past = entries.at(first.height);
    assert.deepEqual((await past.read(name)).json(), { price: 1 });
    assert.deepEqual(await described(past.history(name)), [`${name} {"price":1}`]);

    const { file, revealsSecret } = await entries.prove(name);
    assert.equal(revealsSecret, space !== PLAIN);
    writeFileSync(join(ledger.folder, "one.proof"), file);
    const verified = ["verify", "--genesis", "ledger/genesis.json", "--proof", "one.proof"];
    assert.match(await ledger.run(...verified), /second/);

    await entries.delete(name);
    assert.equal((await entries.read(name)).json(), null);
    assert.equal((await entries.prove(name)).entry.content, "absent");
    await assert.rejects(entries.delete(name), { code: "absent" });
  }
});

test("a transaction over all kinds of space signs no secret, and is safe to repeat", async () => {
  for (const spaces of [SPACES, [PLAIN, PEOPLE]]) {
    const id = `mixed-${spaces.length}`;
    const steps = (value) =>
      spaces.map((space) => ({ key: space + id, value: space === PLAIN ? "public" : value }));
    await entries.transact({ do: steps("secret 1") });
    await entries.write(`${PEOPLE}gate`, "secret gate");

    const gate = { key: `${PEOPLE}gate`, value: "secret gate" };
    const change = { if: [gate, ...steps("secret 1")], do: steps("secret 2") };
    const { height } = await entries.transact(change, { id });
    await assert.rejects(entries.transact(change), { code: "unmet", key: bytes(PEOPLE + id) });

    // The retry can no longer find the digest that its condition has matched.
    await entries.write(`${PEOPLE}gate`, "secret change");
    assert.equal((await entries.transact(change, { id })).height, height);
    const other = { ...change, do: steps("secret 3") };
    await assert.rejects(entries.transact(other, { id }), { code: "conflict" });
    for (const { key, value } of change.do) assert.equal((await entries.read(key)).text(), value);
  }
  assert.ok(!wasSent("secret"));
});

test("concurrent writes share requests, and still sign no forgettable value", async () => {
  const names = Array.from({ length: 20 }, (_, number) => `${PLAIN}many/${number}`);
  for (const grouping of [undefined, "directory", "any"]) {
    const shared = (await ledger.client({ key, members: front.url, grouping })).entries();
    const start = front.seen.length;
    const writes = names.map((name) => shared.write(name, "public"));
    await Promise.all([...writes, shared.write(`${PEOPLE}among`, "secret among")]);

    const posts = front.seen.slice(start).filter(({ method }) => method === "POST");
    assert.ok(posts.length < names.length / 2, `${posts.length} requests`);
    const proofs = await Promise.all(writes.map(async (write) => (await write).prove()));
    const isShared = proofs.some(({ neighbours }) => neighbours > 0);
    assert.equal(isShared, grouping === "any");
  }
  assert.equal((await entries.read(`${PEOPLE}among`)).text(), "secret among");
  assert.ok(!wasSent("secret"));

  const large = "x".repeat(client.verifier.genesis.transactionBytesMax);
  await assert.rejects(entries.write(`${PLAIN}large`, large), { code: "too_large" });
  await entries.write(`${PEOPLE}large`, large);
  assert.equal((await entries.read(`${PEOPLE}large`)).text(), large);
});

test("a follower withholds forgettable values, and reports their erasure", async () => {
  const listing = entries.list(`${PEOPLE}f`);
  assert.throws(() => listing.position, TypeError);
  assert.deepEqual(await all(listing), []);
  const { position } = listing;

  for (const name of [`${PEOPLE}f`, `${FILES}other`, `${FILES}f`]) await entries.write(name, "Ada");
  assert.deepEqual(await take(follow(PEOPLE, position), 1), [`${PEOPLE}f withheld`]);
  assert.deepEqual(await take(follow(`${FILES}f`, position, true), 1), [`${FILES}f Ada`]);
  const withheld = await entries.withholding().read(`${FILES}f`);
  assert.throws(() => withheld.value(), { code: "withheld" });

  const proved = await (await entries.forget(`${PEOPLE}f`)).prove();
  await entries.forget(`${FILES}f`);
  await entries.forget((await entries.read(`${FILES}other`)).storedKey);
  const erasures = await take(follow("", proved.sequence), 2);
  assert.deepEqual(erasures, [`${PEOPLE}f forgotten`, `reload ${FILES}`]);
  for (const name of [`${PEOPLE}f`, `${FILES}f`, `${FILES}other`]) {
    assert.equal((await entries.prove(name)).entry.content, "forgotten");
  }
});

test("a key that is not a reader gets no ciphertext", async () => {
  for (const space of [DEALS, FILES]) await entries.write(`${space}alike`, "secret");
  for (const options of [{}, { key: undefined }]) {
    const outsider = (await ledger.client(options)).entries();
    for (const space of [DEALS, FILES]) {
      const entry = await outsider.read(`${space}alike`);
      assert.throws(() => entry.value(), { code: "unreadable" });
      const contents = (await all(outsider.list(space))).map(({ content }) => content);
      assert.ok(contents.includes("unreadable") && !contents.includes("value"));
    }
  }
});

test("a listing continues after closed prefixes, also adjacent ones", async () => {
  const keys = ["0", "1/a", "2/a", "3"].map((name) => `${PEOPLE}year${name}`);
  for (const name of keys) await entries.write(name, "paid");
  for (const prefix of [`${PEOPLE}year1/`, `${PEOPLE}year2/`]) {
    const words = ["space", "close", prefix, "--archive", "books", "--key", "shop"];
    await ledger.run(...words, "--dir", "ledger");
  }
  ledger.forgetArchives();

  const listed = (await described(entries.list(`${PEOPLE}year`))).map((line) => line.slice(11));
  assert.deepEqual(listed, ["0 paid", "1/ closed", "2/ closed", "3 paid"]);
  assert.deepEqual(await described(entries.history(keys[1])), [`${keys[1]} closed`]);
  await assert.rejects(entries.prove(keys[1]), { code: "closed" });
  assert.equal((await entries.forget(keys[2])).isKeyUnchecked, true);
});

test("JSON is refused if it would drop or change a value", () => {
  const exact = { a: [null, true, -1.5, 1e300, 2 ** 53 - 1, "é"], b: {}, "": "9".repeat(20) };
  assert.deepEqual(JSON.parse(toJson(exact)), exact);

  const cycle = [];
  cycle.push(cycle);
  const primitives = [undefined, NaN, Infinity, 2 ** 60, Symbol(), () => {}, "\ud800"];
  const objects = [new Date(), new Map(), bytes("a"), Array(1), { toJSON: () => 1 }, cycle];
  for (const value of [...primitives, ...objects, { [Symbol()]: 1 }, Object.create({ a: 1 })]) {
    for (const around of [value, [value], { value }]) {
      assert.throws(() => toJson(around), TypeError, inspect(around));
    }
  }
});

test("a JSON number is kept or refused, and never rounded", () => {
  const ordinary = "0 -0.0 0.1 120.0 120.50 5e2 0.00000010 1e300 9007199254740991".split(" ");
  const long = ["90071992547409.93", "1.123456789012345678", "99999999999999999.99"];
  const wide = ["9007199254740993", "9007199254740993.0", "1e17", "1e400", "1e-400"];
  for (const number of [...ordinary, ...long, ...wide]) {
    const json = `{"p":${number},"__proto__":[{"q":${number}},"1.0",7]}`;
    const entry = new Entry({ key: bytes("a"), content: "value", value: bytes(json) });
    assert.equal(toJson(entry.json({ exact: true })), json);
    if (ordinary.includes(number)) assert.equal(entry.json().p, Number(number));
    else assert.throws(() => entry.json(), { code: "not_json" }, number);
  }

  const price = new JsonNumber("1.50");
  assert.equal(toJson([2n ** 60n, price]), "[1152921504606846976,1.50]");
  assert.throws(() => price + 1, TypeError);
  assert.equal(JSON.stringify({ price }), '{"price":1.50}');
  assert.throws(() => structuredClone(price), { name: "DataCloneError" });
  for (const invalid of [1.5, "", "01", "1.", "NaN", "1\n", '1,"a":2']) {
    assert.throws(() => new JsonNumber(invalid), TypeError);
  }
});

test("exact JSON numbers can be set and expected", async () => {
  const name = `${PEOPLE}exact`;
  await entries.writeJson(name, { p: new JsonNumber("120.0") });
  const { p } = (await entries.read(name)).json({ exact: true });
  await entries.set(name, { n: 2n ** 60n }, { expected: { p } });
  assert.equal((await entries.read(name)).text(), '{"p":120.0,"n":1152921504606846976}');
});

test("unknown options and numbers that would be rounded are refused", async () => {
  await assert.rejects(entries.write("a", "1", { ID: "a" }), TypeError);
  await assert.rejects(entries.writeJson("a", 1, "id"), TypeError);
  for (const id of [7, 0, null]) {
    await assert.rejects(entries.write("a", "1", { id }), /TypeError: an id must be a string/);
  }
  await assert.rejects(entries.read("a", { at: 1 }), TypeError);
  assert.throws(() => entries.list("a", { at: 1 }), TypeError);
  assert.throws(() => entries.follow("a", { reveal: true }), TypeError);
  assert.throws(() => entries.follow("a", 0, { reveal: "false" }), TypeError);
  assert.throws(() => entries.at(), TypeError);

  await entries.write(`${PLAIN}wide`, "[9007199254740993]");
  const wide = await entries.read(`${PLAIN}wide`);
  assert.throws(() => wide.json(), { code: "not_json" });
});
