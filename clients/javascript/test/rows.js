// Proofs with nested nodes, against tests/golden/records-proofs.json. No member runs.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { answerFormat3 } from "../answers.js";
import { bytes, hex, join, part, Reader, text, timeOf, uint, unhex } from "../bytes.js";
import { hash } from "../crypto.js";
import { ProofError } from "../errors.js";
import { joinPages } from "../pages-file.js";
import { checkAnswer, treeValue } from "../records.js";
import { NestedNodes } from "../rows.js";

const path = new URL("../../../tests/golden/records-proofs.json", import.meta.url);
const cases = JSON.parse(readFileSync(path, "utf8"));

function described({ key, version, value }) {
  if (version === null) return `${text(key)} not_kept`;
  return `${text(key)} ${version} ${value ? `=${text(value)}` : "deleted"}`;
}

/** Returns what a proof shows, in the fields of the vectors. */
function outcome(root, key, proof) {
  try {
    if (key) return { value: text(treeValue(root, bytes(key), proof).value) };

    const { entries, differences, next, nextVersion } = checkAnswer(root, proof);
    const changed = differences.flatMap(({ before, after }) => [before, after]).filter(Boolean);
    return {
      entries: [...entries, ...changed].map(described),
      next: next instanceof Uint8Array ? text(next) : next,
      ...(nextVersion && { next_version: nextVersion }),
    };
  } catch (error) {
    if (!(error instanceof ProofError)) throw error;
    return { rejected: true };
  }
}

test("each proof has its stated outcome", () => {
  for (const { name, root, key, proof, ...stated } of cases) {
    assert.deepEqual(outcome(root, key, unhex(proof)), stated, name);
  }
});

test("a proof with any byte changed is rejected", () => {
  const names = ["a diff has no unchanged value", "an absence before a dropped cover"];
  for (const name of [...names, "a value in a page that is hashed whole"]) {
    const { root, key, proof } = cases.find((vector) => vector.name === name);
    for (let at = 0; at < proof.length / 2; at++) {
      const changed = unhex(proof);
      changed[at] ^= 1;
      assert.deepEqual(outcome(root, key, changed), { rejected: true }, `${name}, byte ${at}`);
    }
  }
});

test("only a page that is hashed whole shows the values of neighbours", () => {
  const hasNeighbours = (name) => {
    const { root, key, proof } = cases.find((vector) => vector.name === name);
    const shown = key ? treeValue(root, bytes(key), unhex(proof)) : checkAnswer(root, unhex(proof));
    return shown.hasNeighbours;
  };
  assert.equal(hasNeighbours("a value in a page that is hashed whole"), true);
  assert.equal(hasNeighbours("a diff has no unchanged value"), false);
});

const [ERASURES, CLOSING_REQUESTS] = [0x2c, 0x2d];
const ALL_VERSIONS = 2n ** 64n - 1n;
const STAMP = { height: 7, time: timeOf(800), client: "01".repeat(32), signer: "alice" };
const STORED_STAMP = join([uint(64, 7), uint(64, 800), unhex(STAMP.client), part("alice", 8)]);

const wholeRow = (key, body) => join([[3], part(key, 16), part(body, 16), part("")]);
const leafOf = (rows) => join([[2], uint(16, rows.length), ...rows]);
const rootOf = (rows) => new NestedNodes(new Reader(leafOf(rows))).root;

/** Returns the state root of a tree that is one leaf with `rows`, and the proof of a query. */
function proofOf(rows, tag, prefix, from = "") {
  const query = join([[tag], part(prefix), part(from), uint(16, 2)]);
  return {
    root: hex(hash("map", bytes("state\0"), rootOf(rows))),
    proof: join([[3], hash("map", [7], query), part(query), part(""), leafOf(rows)]),
  };
}

const pageOf = ({ root, proof }) => checkAnswer(root, proof, answerFormat3);

function assertNoByteCanChange({ root, proof }) {
  for (let at = 0; at < proof.length; at++) {
    const changed = proof.with(at, proof[at] ^ 1);
    assert.throws(() => pageOf({ root, proof: changed }), ProofError, `byte ${at}`);
  }
}

test("erasures are listed in pages, and none can be changed or withheld", () => {
  const payment = join([part("alice", 8), uint(64, 200)]);
  const erasure = (version) => join([payment, uint(64, version), STORED_STAMP]);
  const versions = { "qa/1": 3, "qa/2": ALL_VERSIONS, "qa/3": 1, "qb/1": 1 };
  const rows = Object.entries(versions).map(([key, version]) => wholeRow(key, erasure(version)));

  const first = proofOf(rows, ERASURES, "a/");
  const pages = [first, proofOf(rows, ERASURES, "a/", "a/3")].map(pageOf);
  assert.deepEqual([pages[0].query.name, text(pages[0].next)], ["erasures", "a/3"]);
  assert.deepEqual(joinPages(pages)[0].erasures, [
    { key: bytes("a/1"), version: 3, erasedBy: STAMP },
    { key: bytes("a/2"), version: null, erasedBy: STAMP },
    { key: bytes("a/3"), version: 1, erasedBy: STAMP },
  ]);
  assertNoByteCanChange(first);

  // A withheld row leaves the root as it is, and must end the page.
  const bodyDigest = hash("map", [0x13], erasure(ALL_VERSIONS), hash("map", [0x14]));
  const withheld = join([[0], hash("map", [0x12], bytes("qa/2"), bodyDigest)]);
  const { proof } = proofOf(rows.with(1, withheld), ERASURES, "a/");
  const short = pageOf({ root: first.root, proof });
  assert.deepEqual([short.erasures.length, text(short.next)], [1, "a/1\0"]);
});

test("a closing request names its contents once they are examined, and cannot be changed", () => {
  const names = (...all) => join([uint(16, all.length), ...all.map((name) => part(name, 8))]);
  const parties = join([names("alice"), names("bob", "carol")]);
  const body = join([STORED_STAMP, part("alice", 8), uint(64, 900), parties]);
  const digest = "02".repeat(32);
  const examination = (nextRow) => join([unhex(digest), uint(64, 5), part(nextRow)]);
  const request = {
    prefix: bytes("a/"),
    requestedBy: STAMP,
    expires: timeOf(900),
    agreed: ["alice"],
    awaited: ["bob", "carol"],
  };

  for (const [rest, contents] of [
    [[], null],
    [examination("ea/7"), null],
    [examination(""), digest],
  ]) {
    const rows = [wholeRow("ba/", join([body, rest]))];
    for (const prefix of ["", "a/7"]) {
      const { closingRequests, next } = pageOf(proofOf(rows, CLOSING_REQUESTS, prefix));
      assert.deepEqual([closingRequests, next], [[{ ...request, contents }], null]);
    }
    assertNoByteCanChange(proofOf(rows, CLOSING_REQUESTS, ""));
  }
});
