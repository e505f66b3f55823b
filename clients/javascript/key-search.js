// @ts-check
// Places a key that no listed space contains, without sending a hidden name.
//
// The prefix may be mistyped, the space may have been removed, or a member may deny that it exists.
// So the client never asks about the key itself. It reads the sorted stored keys, which are public,
// and skips every part that cannot lead to the key. One of them may lie in a removed space, or be a
// plain key from before format 3.
//
// Invariants:
// - Beyond `_private/MEMBER/`, a request has at most one byte more of the key than the key shares
//   with a stored key.
// - The number of requests for a key is bounded by its length.

import { bytes, compare, same, startsWith } from "./bytes.js";
import { isClosed } from "./closed.js";
import { isEnvelope } from "./disclosure.js";
import { digestIn } from "./operations.js";

/** @import { Connection } from "./connection.js" */
/** @import { View } from "./keyring.js" */

/**
 * Returns the space of `key`, or else how many of its bytes may be sent. If those are not all, no
 * stored key begins with them.
 * @param {Connection} ledger @param {Uint8Array} key @param {Uint8Array} prefix Its public part.
 * @param {(storedKey: Uint8Array) => Promise<View | null>} load
 * @returns {Promise<{view: View | null, publicBytes: number}>}
 */
export async function searchEntries(ledger, key, prefix, load) {
  let publicBytes = prefix.length;
  for (;;) {
    // Unlike a listing, a diff from the beginning of time also has the deleted keys.
    const range = { prefix, from: key.subarray(0, publicBytes), limit: 1 };
    const moments = { since: { microseconds: 0 }, until: null };
    const { differences, next } = await ledger.page({ name: "diff", ...range, ...moments });

    // A page without an item may have ended at a closed prefix.
    const nearest = differences.at(0);
    const storedKey = nearest?.key ?? next;
    if (!(storedKey instanceof Uint8Array)) break;

    const value = nearest?.after?.value;
    const view = !value || isEnvelope(value) || digestIn(value) ? await load(storedKey) : null;
    if (view && startsWith(key, view.space.prefix)) return { view, publicBytes };
    if (startsWith(storedKey, key)) return { view: null, publicBytes: key.length };

    // If the stored key differs within the part that was sent, none begins with that part.
    const longer = key.findIndex((byte, at) => byte !== storedKey[at]) + 1;
    if (longer <= publicBytes) break;
    publicBytes = longer;
    if (compare(storedKey, key) > 0) break;
  }
  return { view: null, publicBytes };
}

/**
 * Returns whether `key` is closed or has an entry, which may be that of its deletion.
 * @param {Connection} ledger @param {Uint8Array} key
 */
export async function isStored(ledger, key) {
  let sentBytes = 1;
  while (sentBytes <= key.length) {
    const range = { prefix: key.subarray(0, sentBytes), from: bytes(""), limit: 1 };
    const moments = { since: { microseconds: 0 }, until: null };
    const page = await ledger.page({ name: "diff", ...range, ...moments }).catch((error) => {
      if (!isClosed(error)) throw error;
    });
    if (!page) return true;

    const nearest = page.differences.at(0)?.key ?? page.next;
    if (!(nearest instanceof Uint8Array)) return false;
    if (compare(nearest, key) >= 0) return same(nearest, key);
    const sharedBytes = key.findIndex((byte, at) => byte !== nearest[at]);
    sentBytes = Math.max(sentBytes, sharedBytes) + 1;
  }
  return false;
}
