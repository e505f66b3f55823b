// The encryption of confidential spaces, against RFC 9180 and the vectors that all clients share.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { bytes, hex, join, unhex } from "../bytes.js";
import { EpochKeys, ReadingSecret, readReadingKey } from "../confidential.js";
import { CONTENT_BYTES_MAX, verifyDisclosure } from "../disclosure.js";
import * as hpke from "../hpke.js";
import { fileOf, Pins } from "../pins.js";

const vectors = JSON.parse(
  readFileSync(new URL("../../../tests/golden/confidential.json", import.meta.url), "utf8"),
  (name, value) => (typeof value === "string" && name !== "why" ? unhex(value) : value),
);
const { reader, signer } = vectors;
const secret = await ReadingSecret.derive(vectors.seed);
const spaces = await Promise.all(
  vectors.spaces.map(async (vector) => {
    const { origin, prefix, id, check, grant } = vector;
    const space = { origin, prefix, id, hidesNames: vector.names === 2 };
    const keys = await secret.openGrant(space, { number: vector.epoch, check }, reader, grant);
    return { vector, keys };
  }),
);

test("HPKE matches RFC 9180, appendix A.1.1", async () => {
  const pair = await hpke.deriveKeyPair(
    unhex("6db9df30aa07dd42ee5e8181afdb977e538f5e1fec8a06223f33f7013e525037"),
  );
  const randomness = unhex("7268600d403fce431561aef583ee1613527cff655c1343f29812e66706df3234");
  const [info, plaintext] = [bytes("Ode on a Grecian Urn"), bytes("Beauty is truth, truth beauty")];
  const options = { cipher: { id: 1, keyBytes: 16 }, associated: bytes("Count-0") };
  const sealed = await hpke.seal(pair.point, info, plaintext, randomness, options);
  assert.equal(
    hex(sealed),
    "37fda3567bdbd628e88668c3c8d7e97d1d1253b6d4ea6d44c150f741f1bf4431" +
      "f938558b5d72f1a23810b4be2ab4f84331acc02fc97babc53a52ae8218a355a96d8770ac83d07bea87e13c512a",
  );
  assert.deepEqual(await hpke.open(pair, info, sealed, options), plaintext);
});

test("reading keys match the vectors", async () => {
  for (const [generation, encoded] of vectors.reading_keys.entries()) {
    assert.deepEqual((await ReadingSecret.derive(vectors.seed, generation)).public, encoded);
    assert.equal(readReadingKey(encoded).generation, generation);
  }
  for (const encoded of vectors.invalid_reading_keys) {
    assert.throws(() => readReadingKey(encoded), { code: "reading_key" });
  }
});

test("a grant opens only for its reader and with the right secrets", async () => {
  for (const { vector, keys } of spaces) {
    const fails = (code, grant, { space = keys.space, to = reader } = {}) =>
      assert.rejects(secret.openGrant(space, keys.epoch, to, grant), { code });
    await fails("grant_unreadable", vector.grant, { to: signer });
    await fails("grant_unreadable", vector.grant.subarray(1));
    await fails("grant_unreadable", new Uint8Array(112));
    for (const grant of vector.mismatched_grants) await fails("grant_mismatch", grant);
    const space = { ...keys.space, hidesNames: !keys.space.hidesNames };
    await fails("grant_mismatch", vector.grant, { space });
  }
});

test("envelopes and disclosures match the vectors", async () => {
  for (const { vector, keys } of spaces) {
    for (const it of vector.envelopes) {
      const { key, value, envelope, opening, name, stored_key: storedKey } = it;
      const place = { storedKey, signer };
      assert.deepEqual(await keys.seal(key, signer, value, it.nonce), { storedKey, envelope });
      assert.deepEqual(await keys.open(place, envelope), { key, value });
      const claim = { opening, nameSecret: it.name_secret, name, value };
      assert.deepEqual(await keys.disclose(place, envelope), claim);
      assert.deepEqual(verifyDisclosure(claim, place, envelope), key);
      for (const change of [
        { value: join([value, Uint8Array.of(0)]) },
        { name: bytes("18") },
        { opening: join([opening, Uint8Array.of(0)]) },
        { nameSecret: new Uint8Array(32) },
      ]) {
        const verify = () => verifyDisclosure({ ...claim, ...change }, place, envelope);
        assert.throws(verify, { code: "disclosure" });
      }
      const copied = keys.open({ storedKey, signer: reader }, envelope);
      await assert.rejects(copied, { code: "envelope_unreadable" });
    }
  }
});

test("the envelopes of a dishonest writer do not open", async () => {
  for (const { vector, keys } of spaces) {
    for (const { why, stored_key: storedKey, envelope } of vector.invalid_envelopes) {
      const opened = keys.open({ storedKey, signer }, envelope);
      await assert.rejects(opened, { code: "envelope_unreadable" }, why);
    }
    const plain = keys.open({ storedKey: vector.prefix, signer }, bytes("price 120"));
    await assert.rejects(plain, { code: "not_envelope" });
  }
});

test("padding matches the vectors", async () => {
  const [{ keys }] = spaces;
  const seal = (length) => keys.seal(keys.space.prefix, signer, new Uint8Array(length));
  for (const size of vectors.sizes) {
    assert.equal((await seal(size.value)).envelope.length, size.envelope);
  }
  await assert.rejects(seal(CONTENT_BYTES_MAX + 1), RangeError);
});

test("a new epoch keeps the names and needs a new grant", async () => {
  const [prefix, key, value] = ["_private/alice/", "_private/alice/17", "price 120"].map(bytes);
  const first = await EpochKeys.create({ origin: new Uint8Array(32), prefix, hidesNames: true });
  const second = await first.nextEpoch();
  const { storedKey, envelope } = await second.seal(key, signer, value);
  assert.deepEqual(storedKey, await first.storedKey(key));
  assert.notDeepEqual(envelope, (await second.seal(key, signer, value)).envelope);
  await assert.rejects(first.open({ storedKey, signer }, envelope), { code: "other_epoch" });
  const grant = await second.grant(reader, secret.public);
  const granted = await secret.openGrant(first.space, second.epoch, reader, grant);
  assert.deepEqual(await granted.open({ storedKey, signer }, envelope), { key, value });
});

test("an accepted key, or the client's own new one, explains no other change", async () => {
  const keyOf = (digit) => String(digit).repeat(64);
  const prefix = bytes("_private/alice/");
  const listOf = (revision, digits) => {
    const readers = Object.entries(digits).map(([name, digit]) => ({ name, key: keyOf(digit) }));
    return { prefix, id: keyOf(0), revision, epoch: revision, check: keyOf(0), readers };
  };
  const before = listOf(1, { alice: 1, bob: 2 });

  // The owner alice has the key 1 or, if that is accepted, 4. The client has the key 9.
  for (const [isAccepted, readers, signedBy, refusal] of [
    [false, { alice: 1, bob: 9 }, 1, null],
    [false, { alice: 1, bob: 9 }, null, /has not signed/],
    [false, { alice: 9, bob: 2 }, 2, /not known as an owner/],
    [false, { alice: 1, bob: 5 }, 1, /another key for its reader bob.*consortium client accept/],
    [true, { alice: 4, bob: 2 }, 4, null],
    [true, { alice: 4, bob: 2, carol: 3 }, 4, /the new reader carol/],
    [true, { alice: 1, bob: 2, carol: 3 }, 1, /lost its name.*consortium client accept/],
  ]) {
    const pins = new Pins(new Map(), "chain");
    await pins.update(before, true, keyOf(1));
    if (isAccepted) {
      // This is what `consortium client accept` writes.
      const pin = await pins.load(prefix);
      pin.readers.alice = keyOf(4);
      pin.replaced = { [keyOf(1)]: keyOf(4) };
      Object.assign(pin.list, { approved: [keyOf(2), keyOf(4)], owners: [keyOf(4)] });
      await pins.write(fileOf(prefix), pin);
      await pins.approve(listOf(2, { bob: 2 }));
    }
    assert.ok(await pins.has(before, keyOf(9)));

    const next = listOf(2, readers);
    const advanced = pins.advance(next, signedBy ? keyOf(signedBy) : undefined, keyOf(9), true);
    if (refusal) await assert.rejects(advanced, refusal);
    else assert.ok(await advanced.then(() => pins.has(next, keyOf(9))));
  }
});
