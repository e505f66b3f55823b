// @ts-check
// Verifies that several receipts are in the receipt log, which is a Merkle tree (RFC 9162).

import { hex, join, unhex } from "./bytes.js";
import { need } from "./errors.js";
import { headerDigest } from "./genesis.js";
import { sha256 } from "./hashes.js";

/** @import { Header } from "./genesis.js" */

const NOT_IN_LOG = "the receipts are not in the certified log";

/**
 * Checks that headers are consecutive, so that a certificate for the last one covers them all.
 * @param {Header[]} given
 */
export function linkedHeaders(given) {
  const headers = [...given];
  for (const [i, header] of headers.slice(1).entries()) {
    need(header.previous === headerDigest(headers[i]), "the headers are not a chain");
  }
  return { headers, last: headers[headers.length - 1] };
}

/**
 * Checks that the log has each receipt at its place. Returns each receipt's own Merkle path, as a
 * proof file has it.
 * @param {{size: number, root: string}} log
 * @param {{place: number, receipt: Uint8Array}[]} leaves In ascending order of their places.
 * @param {string[]} path The hash of each subtree that contains none of them, from left to right.
 */
export function checkReceipts({ size, root }, leaves, path) {
  const isAscending = leaves.every(({ place }, i) => (leaves[i - 1]?.place ?? -1) < place);
  need(leaves.length > 0 && isAscending && leaves[leaves.length - 1].place < size, NOT_IN_LOG);
  const own = leaves.map(() => /** @type {string[]} */ ([]));
  let used = 0;
  /**
   * Returns the root of the receipts from `low` up to `high`, which include the leaves from `first`
   * up to `end`.
   * @type {(low: number, high: number, first: number, end: number) => Uint8Array}
   */
  const fold = (low, high, first, end) => {
    if (first === end) {
      need(used < path.length, "the Merkle path is too short");
      return unhex(path[used++], 32);
    }
    if (high - low === 1) return sha256(join([[0], leaves[first].receipt]));
    let [half, split] = [1, first];
    while (2 * half < high - low) half *= 2;
    while (split < end && leaves[split].place < low + half) split++;
    const [left, right] = [fold(low, low + half, first, split), fold(low + half, high, split, end)];
    const [forLower, forUpper] = [hex(right), hex(left)];
    for (let i = first; i < end; i++) own[i].push(i < split ? forLower : forUpper);
    return sha256(join([[1], left, right]));
  };
  need(hex(fold(0, size, 0, leaves.length)) === root && used === path.length, NOT_IN_LOG);
  return own;
}
