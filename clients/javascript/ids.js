// @ts-check
// Makes a write with an id execute once, although each attempt is signed again.
//
// The ledger remembers a transaction until the latest expiry with which it was ordered. A faulty
// member could keep an attempt that expires later, and submit it when the first one is forgotten.
// All clients therefore compute the same expiry, which rises in large steps, and an attempt that
// outlives the executed one must reach f + 1 members. See docs/use/write-a-client.md.

/** @import { Ask, Members } from "./members.js" */
/** @import { ProvedTransaction } from "./proofs.js" */

const EXPIRY_STEP_BLOCKS = 1000;

/**
 * Rounds an expiry up, by at most half of the margin that it leaves below the ledger's maximum.
 * @param {number} expiry @param {number} expiryBlocksMax
 */
export function roundExpiry(expiry, expiryBlocksMax) {
  const step = Math.min(Math.max(Math.floor(expiryBlocksMax / 20), 1), EXPIRY_STEP_BLOCKS);
  return Math.ceil(expiry / step) * step;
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
  const proved = await members.any(submit, needed);
  if (needed === 1 || proved.expiry >= expiry) return proved;
  const results = await members.several(needed, submit, needed);
  // A faulty member can still prove a use of the id that the ledger has forgotten.
  return results.reduce((a, b) => (b.height > a.height ? b : a));
}
