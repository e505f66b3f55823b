// The bytes of forgettable values, which travel beside the ledger.
//
// Source: docs/use/forgetting.md. Holds: bytes are given out only where they lead to the salted
// digest that the ledger holds.

import { bytes, hex, same, unhex } from "./bytes.js";
import { need } from "./errors.js";
import { digestIn, standIn } from "./operations.js";

/** @param {Uint8Array} key */
const pathOf = (key) => `v1/forgettable?encoding=hex&key=${hex(key)}`;

/**
 * The value that `standing` stands for under `key`, from one member.
 * @param {import("./members.js").Ask} ask @param {Uint8Array} key @param {Uint8Array} standing
 */
export async function fetchValue(ask, key, standing) {
  const { json } = await ask(`${pathOf(key)}&digest=${digestIn(standing)}`);
  const isText = typeof json.value === "string" && !/\p{Surrogate}/u.test(json.value);
  need(isText, "the forgettable value is malformed");
  const value = json.encoding === "hex" ? unhex(json.value) : bytes(json.value);
  const salt = unhex(json.salt, 32);
  need(
    same(standIn(key, salt, value), standing),
    "the value does not match its digest in the ledger",
  );
  return value;
}
