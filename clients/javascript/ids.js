// @ts-check
// Makes a write with an id execute once, although each attempt is signed again.
//
// A rounded expiry marks a transaction as having an id, which the ledger remembers for 24 hours
// from format 4. Writes without an id must avoid that mark.
//
// Earlier formats remember a transaction until the latest expiry that was ordered for it. A faulty
// member could keep an attempt that expires later, and submit it when the first one is forgotten.
// All clients therefore compute the same expiry, which rises in large steps, and an attempt that
// outlives the executed one must reach f + 1 members. See docs/use/clients.md.

import { bytes, hex, littleEndian } from "./bytes.js";
import { LedgerError } from "./errors.js";
import { hash, sha256 } from "./hashes.js";

/** @import { Ask, Members } from "./members.js" */
/** @import { ProvedTransaction } from "./proofs.js" */

const EXPIRY_STEP_BLOCKS = 1000;
const ID_BYTES_MAX = 128;
/** How often a confidential write is sealed if its space keeps starting new epochs. */
export const ATTEMPTS_MAX = 3;

/**
 * Returns the sequence that stands for `id` in the transactions of the key `client`.
 * @param {Uint8Array} client @param {string} id
 */
export function sequenceOf(client, id) {
  if (bytes(id).length > ID_BYTES_MAX)
    throw new RangeError(`an id can have at most ${ID_BYTES_MAX} bytes`);
  return littleEndian(hash("operation", bytes("id\0"), client, bytes(id)).subarray(0, 8));
}

/**
 * Returns the id of an attempt of a confidential write. A rejected one has used up its id.
 * @param {string} id @param {number} number
 */
export function idOfAttempt(id, number) {
  return number === 1 ? id : `resealed-${number}-${hex(sha256(bytes(id)))}`;
}

/** Returns the error for an id that provably has another operation. */
export function conflict() {
  return new LedgerError("conflict", "this id was used for another operation", "Use a new id.");
}

/** Returns the error for a write that may be the one that has executed with its id. */
export function idInUse() {
  const message =
    "a write with this id has already executed, and the client cannot tell whether it was this " +
    "one, so nothing more was written";
  const help =
    "Do not repeat the write with a new id, or it may take effect twice. Check the history of " +
    "its keys, and write only what is missing.";
  return Object.assign(new LedgerError("id_in_use", message, help), { status: 409 });
}

/**
 * Raises an expiry so that it is a multiple of the ledger's step exactly if there is an id.
 * @param {number} expiry @param {number} expiryBlocksMax @param {boolean} hasId
 */
export function adjustExpiry(expiry, expiryBlocksMax, hasId) {
  const step = Math.min(Math.max(Math.floor(expiryBlocksMax / 20), 1), EXPIRY_STEP_BLOCKS);
  if (hasId) return Math.ceil(expiry / step) * step;
  return step > 1 && expiry % step === 0 ? expiry + 1 : expiry;
}

/**
 * Submits a transaction to as many members as it takes for the ledger to remember it until
 * `expiry`, and returns its result.
 * @param {Members} members
 * @param {number} needed The number of members that includes a correct one.
 * @param {bigint} expiry
 * @param {(ask: Ask) => Promise<ProvedTransaction>} submit
 */
export async function submitUntilRemembered(members, needed, expiry, submit) {
  const proved = await members.submit(submit, needed);
  if (needed === 1 || proved.expiry >= expiry) return proved;
  const results = await members.several(needed, submit, needed);
  // A faulty member can still prove a use of the id that the ledger has forgotten.
  return results.reduce((a, b) => (b.height > a.height ? b : a));
}
