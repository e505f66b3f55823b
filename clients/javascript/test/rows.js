// Proofs with nested nodes, against tests/golden/records-proofs.json. No member runs.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { bytes, text, unhex } from "../bytes.js";
import { ProofError } from "../errors.js";
import { checkAnswer, treeValue } from "../records.js";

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
