// The verification of disclosures, against the vectors in tests/golden/confidential.json.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { bytes, join, unhex } from "../bytes.js";
import { verifyDisclosure } from "../disclosure.js";

const vectors = JSON.parse(
  readFileSync(new URL("../../../tests/golden/confidential.json", import.meta.url), "utf8"),
  (name, value) => (typeof value === "string" && name !== "why" ? unhex(value) : value),
);

test("a disclosure matches its envelope, and no changed one does", () => {
  const envelopes = vectors.spaces.flatMap((space) => space.envelopes);
  assert.ok(envelopes.length > 0);

  for (const { key, value, envelope, opening, name, stored_key, name_secret } of envelopes) {
    const place = { storedKey: stored_key, signer: vectors.signer };
    const claim = { opening, nameSecret: name_secret, name, value };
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
  }
});
