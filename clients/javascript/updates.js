// @ts-check
// Decodes updates, which set fields of records, and the titles of agreements.
//
// They exist from format 5 of a ledger. `docs/reference/records.md` specifies their bytes.

import { bytes, compare, join, Reader, same, startsWith, text } from "./bytes.js";
import { KEY_BYTES_MAX } from "./disclosure.js";
import { need } from "./errors.js";
import { readSteps } from "./operations.js";

/** @import { Steps } from "./format3.js" */
/** @typedef {{keys: Uint8Array[], fields: string, expected: string}} FieldSet */
/** @typedef {{transaction: Steps, sets: FieldSet[]}} Update */

const PLACEHOLDER_KEY = bytes("_update/upgrade-the-client-to-read-it");
const TITLE = bytes("_title/");
const TITLE_BYTES_MAX = 200;

/** @param {Uint8Array} data @returns {Update} */
export function readUpdate(data) {
  const reader = new Reader(data);
  const transaction = readSteps(reader);
  const sets = reader.list(16, () => readSet(reader));
  reader.end();
  return { transaction, sets };
}

/** @param {Reader} reader @returns {FieldSet} */
function readSet(reader) {
  const fields = reader.text();
  const expected = reader.text();

  let previous = bytes("");
  const keys = reader.list(16, () => {
    const shared = reader.uint(8);
    const key = join([previous.subarray(0, shared), reader.part(16)]);
    const isValid = shared <= previous.length && compare(previous, key) < 0;
    need(isValid && key.length <= KEY_BYTES_MAX, "the keys of an update are malformed");
    previous = key;
    return key;
  });
  return { keys, fields, expected };
}

/**
 * Returns the number of changes of the update for which an agreement's transaction may stand.
 * @param {Steps} transaction
 */
export function placeholderChanges({ do: changes }) {
  if (changes.length !== 1 || !same(changes[0].key, PLACEHOLDER_KEY)) return null;
  const digits = text(changes[0].value ?? null) ?? "";
  return /^\+?\d+$/.test(digits) && Number(digits) < 2 ** 16 ? Number(digits) : null;
}

/** Returns the title that an agreement's last condition carries. @param {Steps} transaction */
export function titleOf(transaction) {
  const last = transaction.if.at(-1);
  if (!last || last.value || last.version !== undefined || !startsWith(last.key, TITLE)) return null;
  const title = last.key.subarray(TITLE.length);
  return title.length >= 1 && title.length <= TITLE_BYTES_MAX ? text(title) : null;
}
