// The checking, against the vectors of tests/golden and against the platform. No member runs.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { bytes, hex, join, part, Reader, text, uint, unhex } from "../bytes.js";
import { hash, isSigned } from "../crypto.js";
import { describeOperation } from "../format3.js";
import { headerDigest, statement } from "../genesis.js";
import { Key, ProofError, Verifier } from "../index.js";
import { parseExactly } from "../json.js";
import { readOperation } from "../operations.js";
import { momentOf, readQuery, writeQuery } from "../queries.js";
import { signedHash } from "../trees.js";
import { certifiers, readHeader } from "../views.js";
import { chance, changed, signerOf } from "./support.js";

const golden = (name) =>
  readFileSync(new URL(`../../../tests/golden/${name}`, import.meta.url), "utf8");
const rows = (name) =>
  golden(name)
    .split("\n")
    .filter((line) => /^\w/.test(line))
    .map((line) => line.split(" "));
const vectors = Object.fromEntries(rows("vectors.txt"));

test("digests are the frozen ones", () => {
  assert.equal(hex(hash("group", unhex(vectors["encoded.transactions"]))), vectors["digest.group"]);
  assert.equal(hex(hash("batch", unhex(vectors["encoded.batch"]))), vectors["digest.batch"]);
  for (const name of ["header", "header.stateless"]) {
    const header = readHeader(new Reader(unhex(vectors[`encoded.${name}`])));
    assert.equal(headerDigest(header), vectors[`digest.${name}`]);
  }
  const { genesis } = new Verifier(golden("genesis.json"));
  assert.equal(genesis.chain, vectors.chain);
  assert.equal(genesis.block.digest, vectors["digest.header.genesis"]);
});

test("the chain id is of what a document says, with all 64 bits", () => {
  const chainOf = (json) => new Verifier(json).genesis.chain;
  const document = JSON.parse(golden("genesis.json"));
  const [chain, digest, state] = ["01", "03", "04"].map((byte) => byte.repeat(32));
  const successor = {
    ...document,
    successor_of: { chain, height: 2, digest, state_digest: state },
  };
  assert.equal(chainOf(JSON.stringify(successor)), vectors["chain.successor"]);
  delete document.parameters.window;
  assert.equal(chainOf(`\uFEFF${JSON.stringify(document)}`), vectors.chain);
  const wide = Buffer.from(`\uFEFF${JSON.stringify(document)}`, "utf16le");
  assert.equal(chainOf(wide), vectors.chain);
  const risking = (digits) =>
    chainOf(golden("genesis.json").replace(/("one_in": )\d+/, `$1${digits}`));
  assert.notEqual(risking("18446744073709551614"), risking("18446744073709551615"));
  assert.notEqual(chainOf(JSON.stringify({ ...document, version: 2 })), vectors.chain);
  const admitting = (clients) =>
    chainOf(JSON.stringify({ ...document, version: 3, parameters: { clients } }));
  const entry = Buffer.from("every client that a member names").toString("hex");
  assert.equal(admitting("members"), admitting({ listed: [entry] }));
  for (const wrong of ["", "null", "{}", JSON.stringify({ ...document, version: 5 })]) {
    assert.throws(() => new Verifier(wrong), ProofError);
  }
  assert.throws(() => new Verifier(golden("genesis.json"), "00".repeat(32)), /another ledger/);
});

test("signatures hold where ZIP-215 says so", () => {
  const cases = rows("taming.txt");
  assert.equal(cases.length, 12);
  for (const [message, key, signature, verdict] of cases) {
    assert.equal(
      isSigned(unhex(key), unhex(signature), unhex(message)),
      verdict === "holds",
      signature,
    );
  }
});

test("what the platform signs holds, and with any part changed it does not", async () => {
  const draw = chance(1);
  for (let round = 0; round < 12; round++) {
    const generated = await Key.fromText(await (await Key.generate()).toText());
    const key = signerOf((await generated.toText()).trim().slice(-64));
    assert.equal(generated.public, key.public);
    const message = randomBytes(1 + draw(300));
    const parts = [unhex(key.public), key.sign(message), message];
    assert.ok(isSigned(...parts));
    parts[round % 3][draw(parts[round % 3].length)] ^= 1 << draw(8);
    assert.ok(!isSigned(...parts));
  }
  await assert.rejects(Key.fromText("secret 00"), TypeError);
});

test("a proof with a shared signature holds, and shows no other transaction", () => {
  const verifier = new Verifier(golden("proof-genesis.json"));
  const file = golden("shared-signature.proof.json");
  const proved = verifier.check(file);
  assert.deepEqual([text(proved.operation), proved.neighbours], ["put b 2", 0]);

  const { bytes: group, signature } = JSON.parse(file).group;
  const forged = file.replace(signature, "00".repeat(64));
  assert.throws(() => verifier.check(forged), /signature is invalid/);
  for (const malformed of [group.slice(0, -2), group.slice(0, -192), group + "00".repeat(192)]) {
    assert.throws(() => signedHash(unhex(malformed)), /malformed/);
  }
});

test("a frozen proof holds, and no changed one does", () => {
  const verifier = new Verifier(golden("proof-genesis.json"));
  const proved = verifier.check(golden("transaction.proof.json"));
  assert.deepEqual(
    [text(proved.operation), proved.clientSequence, proved.height],
    ["put b 2", 9n, 8],
  );
  assert.throws(() => verifier.transaction(proved.proof, proved.client, 7n), /another transaction/);
  assert.throws(() => verifier.value(proved.proof, "b"), ProofError);
  assert.throws(() => new Verifier(golden("genesis.json")).check(proved.proof), /another ledger/);
  const draw = chance(2);
  const file = proved.proof;
  for (let round = 0; round < 100; round++) {
    const at = draw(file.length);
    assert.throws(() => verifier.check(changed(file, at)), ProofError, `at ${at}`);
  }
  assert.throws(() => verifier.check(JSON.stringify(JSON.parse(file))), /not as the ledger writes/);
});

test("frozen steps lead to their view, and no changed one does", () => {
  const verifier = new Verifier(golden("proof-genesis.json"));
  const { views, header, certificate } = JSON.parse(golden("view-2.proof.json"));
  assert.equal(certifiers(verifier.walk(views), header, certificate).length, 3);
  assert.throws(
    () => certifiers(verifier.walk(views.slice(0, 1)), header, certificate),
    /another view/,
  );
  const draw = chance(5);
  for (let round = 0; round < 100; round++) {
    const at = draw(views[1].length);
    assert.throws(() => verifier.walk([views[0], changed(views[1], at)]), ProofError, `at ${at}`);
  }
});

test("a view that is known to have ended certifies nothing above its end", () => {
  const verifier = new Verifier(golden("proof-genesis.json"));
  /** The frozen proof in a block of `height`, signed with the founders' frozen keys. */
  const certifiedAt = (height) => {
    const proof = JSON.parse(golden("transaction.proof.json"));
    proof.header.height = height;
    const digest = headerDigest(proof.header);
    const fields = [uint(64, 0), uint(64, 0), uint(64, height), unhex(digest)];
    const vote = statement("persist", proof.header.chain, fields);
    const signatures = ["20", "21", "22"].map((byte) => hex(signerOf(byte.repeat(32)).sign(vote)));
    Object.assign(proof.certificate, { signers: "07", signatures });
    Object.assign(proof.certificate.ballot, { height, digest });
    return proof;
  };
  const [last, above] = [certifiedAt(10), certifiedAt(11)];
  assert.equal(verifier.check(above).certified.height, 11);
  const { views } = JSON.parse(golden("view-2.proof.json"));
  assert.equal(verifier.walk(views.slice(0, 1)).opened.height, 10);
  assert.equal(verifier.check(last).certified.height, 10);
  assert.throws(() => verifier.check(above), /above the end of its view/);
});

test("a certificate needs a quorum of different seats, and a view each step to it", () => {
  const verifier = new Verifier(golden("proof-genesis.json"));
  const refused = (name, change, why) => {
    const proof = JSON.parse(golden(name));
    change(proof);
    assert.throws(() => verifier.check(proof), why);
  };
  const certificate = (change, why) =>
    refused("transaction.proof.json", (it) => change(it.certificate), why);
  certificate(
    (it) => Object.assign(it, { signers: "03", signatures: it.signatures.slice(0, 2) }),
    /too few/,
  );
  certificate((it) => it.signatures.fill(it.signatures[0]), /is invalid/);
  certificate((it) => Object.assign(it, { signers: "13" }), /is invalid/);
  refused("transaction.proof.json", (it) => Object.assign(it.header, { height: "9" }), ProofError);
  refused("view-2.proof.json", (it) => it.views.pop(), /another view/);
  refused("view-2.proof.json", (it) => it.views.reverse(), /left out/);
});

test("JSON keeps every digit, and strings as they are", () => {
  const json =
    '{"a": 18446744073709551615, "b": "\\" 18446744073709551615", "c": [9007199254740991, -1e30]}';
  const read = {
    a: "18446744073709551615",
    b: '" 18446744073709551615',
    c: [2 ** 53 - 1, -1e30],
  };
  assert.deepEqual(parseExactly(json), read);
  assert.equal(parseExactly(`"${"ab".repeat(4 << 20)}"`).length, 8 << 20);
});

test("JSON that repeats a field is rejected", () => {
  for (const json of ['{"a":1,"a":1}', '{"a":1,"\\u0061" :2}', '[{"b":{"a":{},"a":[]}}]']) {
    assert.throws(() => parseExactly(json), /repeats the field/, json);
  }
  const fine = '{"a":{"a":"a"},"b":[{"a":"}"},{"a":"\\"a\\":"}],"__proto__":1}';
  assert.deepEqual(parseExactly(fine), JSON.parse(fine));
  const twice = golden("genesis.json").replace("{", '{"name": "other",');
  assert.throws(() => new Verifier(twice), ProofError);
});

test("times are accepted as psql and date print them", () => {
  const times = ["01:00:01+01", "01:00:01 +0100", "00:00:01 UTC", "00:00:01,000000999+00:00"];
  for (const time of times) {
    assert.deepEqual(momentOf(`1970-01-01 ${time}`), { microseconds: 1000000 }, time);
  }
});

test("operations and queries read back, and damaged ones are read or refused", () => {
  const draw = chance(3);
  const some = () => Uint8Array.from({ length: 1 + draw(20) }, () => draw(256));
  for (let round = 0; round < 500; round++) {
    const [key, value, limit] = [some(), some(), 1 + draw(1000)];
    const steps = {
      if: [
        { key, value: null },
        { key, value },
      ],
      do: [{ key, value }],
    };
    const tests = [uint(16, 2), part(key), [0], part(key), [1], part(value)];
    const written = join([[0x10], ...tests, uint(16, 1), part(key), [1], part(value)]);
    assert.deepEqual(readOperation(written), { name: "transact", ...steps });
    assert.equal(readOperation(written.subarray(0, draw(written.length))), null);
    assert.equal(readOperation(join([written, [0]])), null);
    const query = {
      name: "diff",
      prefix: key,
      from: value,
      limit,
      since: { height: round },
      until: null,
    };
    const asked = writeQuery(query);
    assert.deepEqual(readQuery(asked), query);
    asked[draw(asked.length)] = draw(256);
    try {
      assert.deepEqual(writeQuery(readQuery(asked)), asked);
    } catch (error) {
      assert.ok(error instanceof ProofError || error instanceof RangeError, error);
    }
  }
});

test("what does not fit is refused, not repaired", () => {
  assert.throws(() => bytes("\ud800"), TypeError);
  for (const number of [-1, 1.5, 2 ** 53, 2n ** 64n, "1"])
    assert.throws(() => uint(64, number), RangeError);
  for (const when of ["yesterday", "17", "2026-02-30", "1969-12-31"])
    assert.throws(() => momentOf(when), RangeError);
  assert.deepEqual(momentOf("1970-01-01T01:00:01.000002+01:00"), { microseconds: 1000002 });
  assert.equal(text(bytes("\uFEFFa")), "\uFEFFa");
});

test("operations and queries of format 3 decode as the vectors say", () => {
  const { operations, queries } = JSON.parse(golden("records-format-3.json"));
  for (const { json, bytes: digits } of operations) {
    const decoded = describeOperation(unhex(digits)) ?? readOperation(unhex(digits));
    assert.equal(decoded.name, Object.keys(json)[0]);
    assert.equal(describeOperation(unhex(`${digits}00`)), null);
  }
  for (const { json, bytes: digits } of queries) {
    const query = readQuery(unhex(digits));
    assert.deepEqual([query.name, hex(writeQuery(query))], [json.route, digits]);
  }
});
