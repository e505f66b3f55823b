// @ts-check
// Finds the closing that has made members reject a read (see docs/use/closing.md).

import { AccessError } from "./access.js";
import { bytes, compare, join, startsWith } from "./bytes.js";
import { LedgerError } from "./errors.js";

/** @import { Closing } from "./answers.js" */
/** @import { ProvedPage } from "./proofs.js" */
/** @import { Query } from "./queries.js" */

const KEY_BYTES_MAX = 1024;

/** @param {unknown} error */
export const isClosed = (error) => error instanceof LedgerError && error.code === "closed";

/** Returns the first key whose entry `query` reads. It fails if that key is closed. */
export function firstKey(/** @type {Query} */ query) {
  if (query.name === "list" || query.name === "diff" || query.name === "histories") {
    return compare(query.from, query.prefix) > 0 ? query.from : query.prefix;
  }
  return "key" in query ? query.key : null;
}

/**
 * Returns the closing in which `query` starts and the state that proves it, or throws `error`.
 * @param {(query: Query) => Promise<ProvedPage>} read @param {Query} query @param {unknown} error
 */
export async function closingOf(read, query, error) {
  const key = firstKey(query);
  if (!isClosed(error) || !key) throw error;
  const found = await readClosing(read, key).catch((other) => {
    throw other instanceof AccessError ? error : other;
  });
  if (!found) throw error;
  return found;
}

/** @param {(query: Query) => Promise<ProvedPage>} read @param {Uint8Array} key */
async function readClosing(read, key) {
  const range = { prefix: key.subarray(0, KEY_BYTES_MAX), from: bytes(""), limit: 1 };
  const { closings, certified } = await read({ name: "closings", ...range });
  const [closing] = closings ?? [];
  const isDropped = closing?.phase === "dropping" || closing?.phase === "closed";
  if (!isDropped || !startsWith(key, closing.prefix)) return null;
  return { closing, time: certified.time, sequence: certified.sequence };
}

/** Returns the first key after all those of `closing`, or null. @param {Closing} closing */
export function endOf({ prefix }) {
  let length = prefix.length;
  while (length > 0 && prefix[length - 1] === 0xff) length--;
  return length > 0 ? join([prefix.subarray(0, length - 1), [prefix[length - 1] + 1]]) : null;
}
