// @ts-check
// Updates and their effect on records, against tests/golden/records-updates.json.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { bytes, text, unhex } from "../bytes.js";
import { Patch } from "../field-patch.js";
import { describeUpdate } from "../updates.js";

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

    const decoded = describeUpdate(unhex(vector.bytes));

    assert.equal(decoded?.name, name);
    assert.deepEqual(decoded.update.sets, (body.update ?? body).set.map(fieldSetOf));
  }
});

test("records change as on a member", () => {
  for (const { record, fields, expected, changed, error } of vectors.records) {
    const apply = () => new Patch(fields, expected).apply(record === null ? null : bytes(record));
    if (changed) assert.equal(text(apply()), changed);
    else assert.throws(apply, { code: "unmet", message: `${error}, so nothing was sent` });
  }
});
