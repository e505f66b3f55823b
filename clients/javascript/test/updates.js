// @ts-check
// Decodes updates, against tests/golden/records-updates.json.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { bytes, unhex } from "../bytes.js";
import { describeOperation } from "../format3.js";

const path = new URL("../../../tests/golden/records-updates.json", import.meta.url);
const vectors = JSON.parse(readFileSync(path, "utf8"));

/** @param {{keys: string[], fields: string, expected?: string, encoding?: string}} written */
function fieldSetOf({ keys, fields, expected = "{}", encoding }) {
  const decode = encoding === "hex" ? unhex : bytes;
  return { keys: keys.map((key) => decode(key)), fields, expected };
}

test("operations are decoded", () => {
  for (const vector of vectors.operations) {
    const [[name, body]] = Object.entries(vector.json);

    const decoded = describeOperation(unhex(vector.bytes));

    assert.equal(decoded?.name, name);
    assert.deepEqual(decoded.update.sets, (body.update ?? body).set.map(fieldSetOf));
  }
});
