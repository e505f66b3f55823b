// The calls for entries, in the cases that the shared table of behaviours cannot express.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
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
const DIGEST = `forgettable:${"a".repeat(64)}`;
const REFUSAL = { status: 400, body: JSON.stringify({ code: "invalid", status: 400 }) };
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

test("a value for the prefix of shared tables is not sent", async () => {
  const key = "_tables/alice/t/1";
  for (const write of [
    () => client.put(key, "1"),
    () => client.compareAndSet(key, null, "1"),
  ]) {
    await assert.rejects(write, { code: "undeclared", message: /reserved for shared tables/ });
  }
});

async function take(follower, count) {
  const found = [];
  for await (const change of follower) if (found.push(describe(change)) === count) break;
  return found;
}

const follow = (prefix, position, reveal) =>
  direct.follow(prefix, position, { reveal, signal: AbortSignal.timeout(PATIENCE_MS) });

/** Returns whether a request contained `secret`. Uploads of forgettable values do not count. */
function wasSent(secret) {
  const requests = front.seen.filter(({ method }) => method !== "PUT");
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
  for (const grouping of [undefined, "any"]) {
    const shared = (await ledger.client({ key, members: front.url, grouping })).entries();
    const start = front.seen.length;
    const writes = names.map((name) => shared.write(name, "public"));
    await Promise.all([...writes, shared.write(`${PEOPLE}among`, "secret among")]);

    const posts = front.seen.slice(start).filter(({ method }) => method === "POST");
    assert.ok(posts.length < names.length / 2, `${posts.length} requests`);
    const { proved } = await writes[0];
    assert.equal(proved.proof.includes(hex(bytes(names[1]))), grouping === "any");
  }
  assert.equal((await entries.read(`${PEOPLE}among`)).text(), "secret among");
  assert.ok(!wasSent("secret"));

  const large = "x".repeat(client.verifier.genesis.transactionBytesMax);
  await assert.rejects(entries.write(`${PLAIN}large`, large), { code: "too_large" });
  await entries.write(`${PEOPLE}large`, large);
  assert.equal((await entries.read(`${PEOPLE}large`)).text(), large);
});

test("a retry finishes an interrupted upload", async () => {
  await client.createSpace("once/", { writers: ["alice"], mode: "once", forgettable: true });
  front.meddle = (path, forward) => (path.startsWith("/v1/forgettable") ? REFUSAL : forward());
  const write = () => entries.write(`${PEOPLE}late`, "Ann", { id: "late" });
  await assert.rejects(write(), { code: "not_held" });
  await assert.rejects(entries.write("once/1", "Ben"), { code: "not_held" });
  front.meddle = null;
  assert.match((await entries.read(`${PEOPLE}late`)).problem, /not been delivered/);

  await write();
  await assert.rejects(entries.write("once/1", "Ben"), { code: "fixed" });
  assert.equal((await entries.read(`${PEOPLE}late`)).text(), "Ann");
  assert.equal((await entries.read("once/1")).text(), "Ben");
});

test("one member cannot call a value forgotten", async (t) => {
  const fronts = await Promise.all([0, 1, 2, 3].map(() => Front.before(ledger.apis[0])));
  t.after(() => fronts.forEach((each) => each.stop()));
  const answerDownloads = (each, status, code) => {
    const refusal = { status, body: JSON.stringify({ code, status }) };
    each.meddle = (path, forward) => (path.includes("&digest=") ? refusal : forward());
  };
  const members = fronts.map(({ url }) => url);
  const names = [`${PEOPLE}claimed`, `${FILES}claimed`];
  for (const name of names) await entries.write(name, "Ann", { id: name });

  answerDownloads(fronts[0], 410, "forgotten");
  for (const each of fronts.slice(1)) answerDownloads(each, 404, "not_found");
  const misled = (await ledger.client({ key, members })).entries();
  const contents = () => Promise.all(names.map(async (name) => (await misled.read(name)).content));
  assert.deepEqual(await contents(), ["unreadable", "unreadable"]);
  await assert.rejects(misled.write(names[1], "Ann", { id: names[1] }), { code: "undelivered" });

  // The client need not wait for a slow member, so two of any three must confirm the erasure.
  for (const each of fronts.slice(1, 3)) answerDownloads(each, 410, "forgotten");
  assert.deepEqual(await contents(), ["forgotten", "forgotten"]);
});

test("only a confidential space stores a value that looks like a digest", async () => {
  await assert.rejects(entries.write(`${PEOPLE}alike`, DIGEST), RangeError);
  for (const space of [DEALS, FILES]) {
    const { proved } = await entries.write(`${space}alike`, DIGEST);
    const followed = await take(follow(space, proved.sequence, space === FILES), 1);
    assert.deepEqual(followed, [`${space}alike ${DIGEST}`]);
    assert.equal((await entries.read(`${space}alike`)).text(), DIGEST);
  }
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

  // A change that could not be opened is not passed.
  const refusing = async (url, init) =>
    url.includes("/v1/forgettable") ? new Response(REFUSAL.body, REFUSAL) : fetch(url, init);
  const unlucky = (await ledger.client({ fetch: refusing })).entries();
  const failed = unlucky.follow(PEOPLE, position, { reveal: true });
  await assert.rejects(failed.next(), { code: "invalid" });
  assert.deepEqual(await take(follow(PEOPLE, failed.position, true), 1), [`${PEOPLE}f Ada`]);

  const { proved } = await entries.forget(`${PEOPLE}f`);
  await entries.forget(`${FILES}f`);
  await entries.forget((await entries.read(`${FILES}other`)).storedKey);
  const erasures = await take(follow("", proved.sequence), 2);
  assert.deepEqual(erasures, [`${PEOPLE}f forgotten`, `reload ${FILES}`]);
  for (const name of [`${PEOPLE}f`, `${FILES}f`, `${FILES}other`]) {
    assert.equal((await entries.prove(name)).entry.content, "forgotten");
  }
});

test("a key that is not a reader gets no ciphertext", async () => {
  for (const options of [{}, { key: undefined }]) {
    const outsider = (await ledger.client(options)).entries();
    for (const space of [DEALS, FILES]) {
      const entry = await outsider.read(`${space}alike`);
      assert.throws(() => entry.value(), { code: "unreadable", message: /not a reader/ });
      const contents = (await all(outsider.list(space))).map(({ content }) => content);
      assert.ok(contents.includes("unreadable") && !contents.includes("value"));
    }
  }
});

test("a name in no listed space is not sent, and a removed space stays readable", async () => {
  const gone = "_private/alice/gone/";
  await client.createSpace(gone, { writers: ["alice"], readers: [], hideKeys: true });
  await entries.write(`${gone}merger/1`, "kept");
  await ledger.run("space", "remove", gone, "--vote", "--dir", "ledger");

  const fresh = await ledger.client({ key, members: front.url });
  const mistyped = "_private/alice/flies/merger/1";
  assert.equal((await fresh.entries().read(mistyped)).content, "absent");
  assert.deepEqual(await all(fresh.entries().list(mistyped)), []);
  await assert.rejects(fresh.entries().prove(mistyped), { code: "no_space" });
  await assert.rejects(fresh.entries().write(mistyped, "1"), { code: "no_space" });
  await assert.rejects(fresh.get(mistyped), { code: "no_space" });
  assert.equal(text((await fresh.get(`${gone}merger/1`)).value), "kept");
  assert.ok(!wasSent("merger"));
});

test("a listing continues after closed prefixes, also adjacent ones", async () => {
  const keys = ["0", "1a", "2a", "3"].map((name) => `${PEOPLE}year${name}`);
  for (const name of keys) await entries.write(name, "paid");
  for (const prefix of [`${PEOPLE}year1`, `${PEOPLE}year2`]) {
    const words = ["space", "close", prefix, "--archive", "books", "--key", "shop"];
    await ledger.run(...words, "--dir", "ledger");
  }

  const listed = (await described(entries.list(`${PEOPLE}year`))).map((line) => line.slice(11));
  assert.deepEqual(listed, ["0 paid", "1 closed", "2 closed", "3 paid"]);
  assert.deepEqual(await described(entries.history(keys[1])), [`${keys[1]} closed`]);
  await assert.rejects(entries.prove(keys[1]), { code: "closed" });
  assert.equal((await entries.forget(keys[2])).isKeyUnchecked, true);

  const file = join(ledger.members[0].dir, "member.toml");
  writeFileSync(file, `closed_books = "${ledger.folder}/books"\n${readFileSync(file)}`);
  await ledger.kill(0);
  await ledger.restart(0);
  assert.equal((await entries.read(keys[1])).text(), "paid");
  await assert.rejects(entries.forget(`${keys[1]}x`), { code: "never_written" });
  assert.equal((await entries.forget(keys[1])).isKeyUnchecked, false);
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
    const entry = new Entry(bytes("a"), { content: "value", value: bytes(json) });
    assert.equal(toJson(entry.json({ exact: true })), json);
    if (ordinary.includes(number)) assert.equal(entry.json().p, Number(number));
    else assert.throws(() => entry.json(), { code: "not_json" }, number);
  }

  const price = new JsonNumber("1.50");
  assert.equal(toJson([2n ** 60n, price]), "[1152921504606846976,1.50]");
  assert.throws(() => price + 1, TypeError);
  assert.throws(() => JSON.stringify(price), TypeError);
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
  for (const id of /** @type {any[]} */ ([7, 0, null])) {
    await assert.rejects(entries.write("a", "1", { id }), /TypeError: id must be a string/);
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
