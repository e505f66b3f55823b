// The console accepts a read only if a quorum of seats attests it.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { Tally } from "../attestations.js";
import { bytes, hex } from "../bytes.js";
import { NotCurrent, Verifier } from "../index.js";
import { Ledger, signerOf } from "./support.js";

const NONCE = new Uint8Array(32).fill(7);
const HEIGHT = 10;

let ledger, keys;

before(async () => {
  ledger = await Ledger.start("--names", "alice,bob,carol,dave");
  const seedOf = ({ name }) => /secret (\w+)/.exec(ledger.read(`ledger/${name}/identity.key`))[1];
  keys = [...ledger.members.map(seedOf), "01".repeat(32)].map(signerOf);
});

after(() => ledger?.stop());

function attest(place, changed, typ = "consortium-attestation+jwt") {
  const usual = { iss: keys[place].public, chain: ledger.chain, nonce: hex(NONCE) };
  const claims = { ...usual, view: 0, height: HEIGHT, ...changed };
  const encode = (data) => Buffer.from(data).toString("base64url");
  const signed = [{ alg: "EdDSA", typ }, claims].map((part) => encode(JSON.stringify(part)));
  return [...signed, encode(keys[place].sign(bytes(signed.join("."))))].join(".");
}

test("only a valid attestation of a further seat counts", () => {
  const tally = new Tally(new Verifier(ledger.genesis), NONCE);
  const confirmed = (...texts) => {
    tally.add(tally.parse(texts));
    return tally.count(HEIGHT).confirmed;
  };
  assert.equal(confirmed(attest(0), attest(1, { height: HEIGHT - 1 })), 2);
  for (const [name, attestation] of Object.entries({
    "the same seat": attest(0, { height: 1 }),
    "no seat": attest(4),
    "a greater height": attest(2, { height: HEIGHT + 1 }),
    "a huge height": attest(2, { height: 2 ** 63 }),
    "a height that is no integer": attest(2, { height: null }),
    "an unknown view": attest(2, { view: 1 }),
    "another nonce": attest(2, { nonce: "00".repeat(32) }),
    "another chain": attest(2, { chain: "00".repeat(32) }),
    "another kind": attest(2, {}, "consortium-greeting+jwt"),
    "another signer": attest(4, { iss: keys[2].public }),
    "a short signature": attest(2).slice(0, -4),
    "too long": attest(2, { padding: "x".repeat(1000) }),
    "no statement": "a.b.c",
    "no text": { iss: 1 },
  })) {
    assert.equal(confirmed(attestation), 2, name);
  }
  assert.equal(confirmed(...Array(256).fill(""), attest(2)), 2);
  assert.equal(confirmed("", attest(2)), 3);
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
    const check = () =>
      new Tally(new Verifier(ledger.genesis), NONCE).requireCurrent({ certified, query });
    if (isAccepted) check();
    else assert.throws(check, NotCurrent, JSON.stringify(query));
  }
});
