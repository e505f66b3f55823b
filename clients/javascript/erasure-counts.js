// @ts-check
// States how often a key has been erased, in a write that is meant to follow those erasures. The
// ledger rejects any other write that could restore the value.

import { bytes, hex } from "./bytes.js";
import { sha256 } from "./hashes.js";

/** @import { Parts } from "./entry-calls.js" */
/** @import { Version } from "./records.js" */
/** @typedef {{key: Uint8Array, version: number}} Count */

/** Returns the key whose version counts the erasures of a key. @param {Uint8Array} storedKey */
const countKey = (storedKey) => bytes(`_tables/erased,${hex(sha256(storedKey))}`);

/**
 * Returns the conditions that none of `keys` is erased again from now on.
 * @param {Parts} parts @param {Uint8Array[]} keys @returns {Promise<Count[]>}
 */
export async function presentCounts({ ledger, keyring, opener }, keys) {
  const conditions = [];
  for (const key of keys) {
    const view = opener.isNeeded(key) ? await keyring.find(key) : null;
    const counter = countKey(view ? await keyring.storedKey(view, key) : key);
    const { entries } = await ledger.page({ name: "record", key: counter, at: null });
    const [newest] = /** @type {Version[]} */ (entries);
    conditions.push({ key: counter, version: newest?.version ?? 0 });
  }
  return conditions;
}
