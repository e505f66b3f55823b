// A read is current if a quorum of seats attests it, and otherwise fails.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { Tally } from "../attestations.js";
import { bytes, hex } from "../bytes.js";
import { Key, NotCurrent, text, Verifier } from "../index.js";
import { viewChainOf } from "../proofs.js";
import { GRACE_MS, Round } from "../read-round.js";
import { Front, Ledger, unchallenged, until } from "./support.js";

const NONCE = new Uint8Array(32).fill(7);
const HEIGHT = 10;

let ledger, writer, keys;
const fronts = [];

before(async () => {
  ledger = await Ledger.start("--names", "alice,bob,carol,dave");
  writer = await ledger.client();
  const identityOf = ({ name }) => {
    const [line] = /secret \w+/.exec(ledger.read(`ledger/${name}/identity.key`));
    return Key.fromText(`consortium client key 1\n${line}\n`);
  };
  keys = [...(await Promise.all(ledger.members.map(identityOf))), await Key.generate()];
});

after(async () => {
  for (const front of fronts) front.stop();
  await ledger?.stop();
});

/** Returns the address of a proxy for the member at `place`. */
async function proxy(place, meddle) {
  fronts.push(Object.assign(await Front.before(ledger.apis[place]), { meddle }));
  return fronts.at(-1).url;
}

const mute = () => proxy(0, () => null);
const notRelaying = (place) =>
  proxy(place, (path, forward) => forward(path.replace("&relay=true", "")));
const read = async (members, key) => (await ledger.client({ members })).get(key);

async function attest(place, changed, typ = "consortium-attestation+jwt") {
  const usual = { iss: keys[place].public, chain: ledger.chain, nonce: hex(NONCE) };
  const claims = { ...usual, view: 0, height: HEIGHT, ...changed };
  const encode = (data) => Buffer.from(data).toString("base64url");
  const signed = [{ alg: "EdDSA", typ }, claims].map((part) => encode(JSON.stringify(part)));
  return [...signed, encode(await keys[place].sign(bytes(signed.join("."))))].join(".");
}

async function assertSignsNothing(members) {
  const client = await ledger.client({ members, timeoutMs: 1000 });
  await assert.rejects(client.put("unsent", "1"), { code: "timed_out" });
  assert.ok(!fronts.some(({ seen }) => seen.some(({ body }) => body.includes("unsent"))));
}

test("only a valid attestation of a further seat counts", async () => {
  const tally = new Tally(new Verifier(ledger.genesis), NONCE);
  const confirmed = (...texts) => {
    tally.add(tally.parse(texts));
    return tally.count(HEIGHT).confirmed;
  };
  assert.equal(confirmed(await attest(0), await attest(1, { height: HEIGHT - 1 })), 2);
  for (const [name, attestation] of Object.entries({
    "the same seat": await attest(0, { height: 1 }),
    "no seat": await attest(4),
    "a greater height": await attest(2, { height: HEIGHT + 1 }),
    "a huge height": await attest(2, { height: 2 ** 63 }),
    "a height that is no integer": await attest(2, { height: null }),
    "an unknown view": await attest(2, { view: 1 }),
    "another nonce": await attest(2, { nonce: "00".repeat(32) }),
    "another chain": await attest(2, { chain: "00".repeat(32) }),
    "another kind": await attest(2, {}, "consortium-greeting+jwt"),
    "another signer": await attest(4, { iss: keys[2].public }),
    "a short signature": (await attest(2)).slice(0, -4),
    "too long": await attest(2, { padding: "x".repeat(1000) }),
    "no statement": "a.b.c",
    "no text": { iss: 1 },
  })) {
    assert.equal(confirmed(attestation), 2, name);
  }
  assert.equal(confirmed(...Array(256).fill(""), await attest(2)), 2);
  assert.equal(confirmed("", await attest(2)), 3);
});

/** Returns a round in which `answers` of `listed` members have answered. */
function roundOf(count, listed, answers) {
  const urls = Array.from({ length: listed }, (_, place) => new URL(`http://127.0.0.1/${place}`));
  const { seats } = count;
  const round = new Round(urls, { height: 0, seats }, { count: () => count, add() {} });
  for (const url of urls.slice(0, answers)) round.add(url, { certified: { height: 1, seats } }, []);
  return round;
}

test("a read from a sole founder waits for a witness if the client lists one", () => {
  const count = { confirmed: 1, quorum: 1, seats: 1 };
  assert.ok(roundOf(count, 1, 1).isComplete);
  for (const listed of [2, 3, 4]) {
    const alone = roundOf(count, listed, 1);
    assert.deepEqual([alone.isComplete, alone.isAttested], [false, true]);
    assert.ok(roundOf(count, listed, 2).isComplete);
  }
});

test("without a quorum, only a query of moments that the state includes is accepted", () => {
  const certified = { height: 10, seats: 4, time: "1970-01-01T00:00:01.000000Z" };
  for (const [query, isAccepted] of [
    [undefined, false],
    [{ name: "list", at: null }, false],
    [{ name: "list", at: { height: 10 } }, true],
    [{ name: "list", at: { height: 11 } }, false],
    [{ name: "record", at: { microseconds: 999_999 } }, true],
    [{ name: "record", at: { microseconds: 1_000_000 } }, false],
    [{ name: "diff", since: { height: 1 }, until: null }, false],
    [{ name: "diff", since: { height: 1 }, until: { height: 2 } }, true],
  ]) {
    const round = roundOf({ confirmed: 2, quorum: 3, seats: 4 }, 4, 0);
    round.add(new URL("http://127.0.0.1/0"), { certified, query }, []);
    assert.equal(round.accepted !== null, isAccepted, JSON.stringify(query));
  }
});

test("members that deny access do not count as listed", () => {
  const round = Object.assign(roundOf({ confirmed: 1, quorum: 3, seats: 4 }, 4, 1), { denied: 3 });
  assert.equal(round.serving, 1);
});

test("a write waits briefly once a correct member has denied access", () => {
  const round = roundOf({ confirmed: 0, quorum: 3, seats: 4 }, 4, 0);
  const patienceMs = (denied) =>
    Object.assign(round, { denied, isForSigning: true }).patienceMs(0, 1);
  assert.deepEqual([1, 2].map(patienceMs), [Infinity, GRACE_MS]);
});

test("a member relays for a client that reaches no quorum", async () => {
  for (const members of [[ledger.apis[3]], [ledger.apis[3], await mute(), await mute()]]) {
    await writer.put("relayed", String(members.length));
    assert.equal(text((await read(members, "relayed")).value), String(members.length));
  }
});

test("a repeated answer is outvoted or refused", async () => {
  const old = new Map();
  const repeater = await proxy(0, (path, forward) => {
    if (!path.includes("certified=")) return forward();
    if (!old.has(unchallenged(path))) old.set(unchallenged(path), forward());
    return old.get(unchallenged(path));
  });
  await writer.put("repeated", "old");
  await read(repeater, "repeated");
  await writer.put("repeated", "new");
  const outvoted = await read([repeater, ...ledger.apis.slice(1)], "repeated");
  assert.equal(text(outvoted.value), "new");
  await assert.rejects(read(repeater, "repeated"), NotCurrent);
});

test("a huge attested height does not block a read", async () => {
  const boasting = await proxy(0, async (path, forward) => {
    const [told, nonce] = [await forward(), /nonce=(\w+)/.exec(path)?.[1]];
    const attestations = [await attest(0, { nonce, view: 2 ** 40, height: 2 ** 50 })];
    return { ...told, body: JSON.stringify({ ...JSON.parse(told.body), attestations }) };
  });
  await writer.put("huge", "1");
  const { value } = await read([boasting, ...ledger.apis.slice(1)], "huge");
  assert.equal(text(value), "1");
});

test("two addresses of one member are one seat", async () => {
  await writer.put("seats", "1");
  const members = [];
  for (const place of [0, 0, 1, 1]) members.push(await notRelaying(place));
  await assert.rejects(read(members, "seats"), { code: "not_current", message: /only 2 of the 3/ });
  await assertSignsNothing(members);
});

test("attestations of a newer view count once its step is verified", async () => {
  const earlier = await writer.get("huge");
  const rotate = () => ledger.run("key", "rotate", "--dir", ledger.members[1].dir);
  await until("a rotation", () => rotate().then(() => true).catch(() => false));
  const { certified } = await until("the next view", async () => {
    const result = await writer.put("view", "1");
    return result.certified.view > 0 && result;
  });

  // The answer is from the first view, and its attestations name the second.
  const verifier = new Verifier(ledger.genesis);
  const tally = new Tally(verifier, NONCE);
  const { height } = viewChainOf(writer.verifier).stepsTo(1).view.opened;
  const texts = await Promise.all([0, 1, 2].map((place) => attest(place, { view: 1, height })));
  const ask = async (path) => {
    if (!path.startsWith("v1/views")) return { json: { attestations: texts } };
    return { json: await (await fetch(`${ledger.apis[0]}/${path}`)).json() };
  };
  const prove = (asking) => asking("v1/kv?key=00&views=false").then(() => earlier);
  await until("the step", async () => {
    tally.add((await tally.fetch(ask, true, prove)).attestations);
    return viewChainOf(verifier).newest === 1;
  });
  const counts = [height - 1, height, certified.height].map((at) => tally.count(at).confirmed);
  assert.deepEqual(counts, [0, 3, 3]);

  // A client that knows the second view no longer believes the first committee.
  const later = new Tally(verifier, NONCE);
  const retired = [0, 1, 2].map((place) => attest(place, { height: height - 1 }));
  later.add(later.parse(await Promise.all(retired)));
  assert.equal(later.count(height - 1).confirmed, 0);
});
