// @ts-check
// Finds the first attempt of a write whose retry does not have the same bytes.
//
// The ledger compares operations byte for byte, but a salted or encrypted value depends on the key,
// the chain, the epoch and the ledger's state. If one of them has changed, members answer a retry
// with `conflict`, and a caller that then took a new id would write twice. The client therefore
// finds the operation that has the id, and compares its content with the retry.
//
// Members can prove that operation only while they have its block. After pruning or a restore, the
// client guesses it, and checks each guess with a *probe*. That is a transaction which has expired
// before it is signed. Members still say whether its id was used for the same operation, but it can
// never execute, so a wrong guess does no harm.

import { AccessError } from "./access.js";
import { bytes, join, part, unhex } from "./bytes.js";
import { LedgerError } from "./errors.js";
import { signGroup, unlessRejected } from "./groups.js";
import { sequenceOf } from "./ids.js";
import { isRefusal } from "./members.js";

/** @import { Connection } from "./connection.js" */
/** @import { ProvedTransaction } from "./proofs.js" */
/**
 * @typedef {ProvedTransaction | LedgerError} Outcome The result of a write, which may be a
 *   rejection, or the reason why it has none.
 */
/** @typedef {{signer: string, operation: Uint8Array, outcome: Outcome}} FirstAttempt */

/** The most versions of a key that are tried as the result of the first attempt. */
export const GUESSES_MAX = 8;
/** The tag of a read, which changes nothing. */
const GET = 2;

/** @param {Promise<ProvedTransaction>} write @returns {Promise<Outcome>} */
export function outcomeOf(write) {
  return write.catch((error) => {
    if (!(error instanceof LedgerError)) throw error;
    return error.proved ?? error;
  });
}

/** Reverses `outcomeOf`. @param {Outcome} outcome */
export function settle(outcome) {
  if (outcome instanceof LedgerError) throw outcome;
  return unlessRejected(outcome);
}

/** @param {Outcome} outcome */
export const hasSucceeded = ({ code }) => code === 0 || code === "already_executed";

/** @param {Outcome} outcome */
export const hasExecuted = ({ code }) =>
  typeof code === "number" || code === "already_executed" || code === "already_rejected";

/**
 * Asks what `operation` would get with `id` under this key or a former one. Returns nothing if the
 * ledger does not remember the id, or the members do not tell.
 * @param {Connection} ledger @param {string} id @param {Uint8Array} operation
 */
export async function recall(ledger, id, operation) {
  const own = await probe(ledger, ledger.ownKey().public, id, operation);
  return own ?? (await recallOfFormerKey(ledger, id, operation))?.outcome;
}

/**
 * Returns whether the ledger remembers a write with `id`, even if its block is gone.
 * @param {Connection} ledger @param {string} id
 */
export async function isIdUsed(ledger, id) {
  const harmless = join([Uint8Array.of(GET), part(bytes("probe"))]);
  return Boolean(await recall(ledger, id, harmless));
}

/**
 * Returns the former key whose use of `id` decides the write, and what `operation` gets.
 * @param {Connection} ledger @param {string} id @param {Uint8Array} operation
 * @returns {Promise<FirstAttempt | undefined>}
 */
async function recallOfFormerKey(ledger, id, operation) {
  let deciding;
  for (const signer of await ledger.formerKeys()) {
    const outcome = await probe(ledger, signer, id, operation);
    if (!outcome) continue;
    if (hasSucceeded(outcome)) return { signer, operation, outcome };
    // A rejected attempt decides least, because a later key may have tried again.
    if (!deciding || outcome.code === "conflict") deciding = { signer, operation, outcome };
  }
  return deciding;
}

/**
 * Asks about the transaction that `signer` has executed with `id`, and executes nothing.
 * @param {Connection} ledger @param {string} signer @param {string} id
 * @param {Uint8Array} operation
 */
async function probe(ledger, signer, id, operation) {
  const expired = { sequence: sequenceOf(unhex(signer), id), expiry: 0, operation };
  const { encoded } = await signGroup(ledger.ownKey(), ledger.verifier.genesis.chain, [expired]);

  const outcome = await outcomeOf(ledger.send(encoded));
  // With `pruned`, the members have accepted the probe as a duplicate, but cannot prove that.
  if (hasExecuted(outcome) || outcome.code === "conflict" || outcome.code === "pruned") {
    return outcome;
  }
  if (isRefusal(outcome) || outcome instanceof AccessError) return undefined;
  throw outcome;
}

/**
 * Returns the operation that has `id`. `guesses` are sent, so they must be safe to sign.
 * @param {Connection} ledger @param {string} id @param {Uint8Array[]} guesses
 * @returns {Promise<FirstAttempt | undefined>}
 */
export async function findFirst(ledger, id, guesses) {
  const own = await ledger.lookUp(id).catch((error) => {
    if (!(error instanceof AccessError)) throw error;
  });
  if (own) return { signer: own.client, operation: own.operation, outcome: own };

  let isTaken = false;
  for (const operation of guesses) {
    const outcome = await probe(ledger, ledger.ownKey().public, id, operation);
    if (outcome?.code === "conflict") isTaken = true;
    else if (outcome) return { signer: ledger.ownKey().public, operation, outcome };
  }
  if (isTaken) return undefined;

  try {
    const former = await ledger.formerAttempt(id);
    return former && { signer: former.client, operation: former.operation, outcome: former };
  } catch (error) {
    if (!(error instanceof LedgerError) || error.code !== "id_in_use") throw error;
    for (const operation of guesses) {
      const first = await recallOfFormerKey(ledger, id, operation);
      if (first && hasExecuted(first.outcome)) return first;
    }
    throw error;
  }
}
