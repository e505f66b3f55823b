// The verifier against proofs of a real member, as they are and with changes.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join as joinPath } from "node:path";
import { after, before, test } from "node:test";

import * as answers from "../answers.js";
import { bytes, hex, join, part, Reader, text, unhex } from "../bytes.js";
import { blake3, hash } from "../crypto.js";
import { ProofError, Verifier } from "../index.js";
import { pathOf, rangeOf, readQuery, writeQuery } from "../queries.js";
import { NestedNodes } from "../rows.js";
import { chance, changed, Ledger } from "./support.js";

const DEALS = "_private/alice/deals/";

let ledger, maker;
/** One proof of each kind of query. */
const proofs = [];

async function fetched(path) {
  const response = await fetch(`${ledger.apis[0]}/${path}`);
  return maker.verifier.check((await response.json()).proof);
}

before(async () => {
  ledger = await Ledger.start("--names", "alice", "--members", "1");
  maker = await ledger.named(0, "maker");
  await maker.createSpace("a/", { writers: ["everybody"], rules: { named: 'key != "a/none"' } });
  await maker.createSpace(DEALS, { writers: ["alice"], readers: [] });
  await maker.put(`${DEALS}1`, "price");
  await maker.putMany(Array.from({ length: 40 }, (_, i) => [`a/l/${i}`, "value"]));
  await maker.agreements.propose(["alice"], { do: [{ key: "a/agreed", value: "1" }] });

  const { client } = await maker.entries().read("a/l/1");
  const found = [
    await maker.rules.get("a/"),
    await maker.rules.provenance("a/l/1"),
    await maker.confidential.disclose(`${DEALS}1`),
    await fetched(pathOf({ name: "agreements", member: "alice", from: bytes(""), limit: 9 })),
    await fetched(
      pathOf({ name: "confidential", key: bytes(DEALS), reader: client, from: 0, limit: 9 }),
    ),
  ];
  proofs.push(...found.map(({ proof }) => proof));
});

after(() => ledger?.stop());

test("no changed byte of a page passes", async () => {
  const page = await fetched(pathOf({ name: "list", ...rangeOf("a/l/", {}), at: null }));
  assert.equal(page.entries.length, 40);

  const draw = chance(4);
  for (let round = 0; round < 60; round++) {
    const at = draw(round % 2 ? page.proof.length : 1500);
    assert.throws(() => maker.verifier.check(changed(page.proof, at)), ProofError, `at ${at}`);
  }
  const padded = JSON.parse(page.proof);
  padded.map += "00";
  assert.throws(() => maker.verifier.check(padded), /trailing bytes/);
});

test("a state does not answer a query about a later height", async () => {
  const query = { name: "record", key: bytes("a/l/1"), at: null };
  const { height } = (await fetched(pathOf(query))).certified;
  const asked = (height) => {
    const encoded = writeQuery({ ...query, at: { height } });
    return hex(hash("map", [7], encoded)) + hex(part(encoded));
  };

  const { proof } = await fetched(pathOf({ ...query, at: { height } }));
  const ahead = proof.replace(asked(height), asked(height + 1000));
  assert.throws(() => maker.verifier.check(ahead), /before the height that was asked for/);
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
    for (const { proof } of [await (await maker.put(key, held)).prove(), await maker.get(key)]) {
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

test("a file with other records is made only on request, and has no unneeded node", async (t) => {
  const older = await Ledger.start("--names", "alice", "--members", "1", "--format", "6");
  t.after(() => older.stop());
  const client = await older.client();
  await client.put("a", "asked for");
  await client.put("b", "beside it");

  await assert.rejects(client.entries().prove("a"), { code: "proof_has_neighbours" });
  const { file } = await client.entries().withNeighbours().prove("a");
  assert.ok(file.includes(hex(bytes("beside it"))));
  assert.equal(text(client.verifier.value(file, "a").value), "asked for");

  const padded = JSON.parse(file);
  padded.map += "0100000005";
  assert.throws(() => client.verifier.check(padded), /not needed/);
});
