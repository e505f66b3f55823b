// @ts-check
// Keeps the refusal of a retry from denying its earlier attempt.
//
// A retry is checked against the present state, which may no longer allow what has already
// executed. If the caller heard "nothing was sent", it would take a new id and write twice. A write
// with an id is therefore refused only if none of its rounds can have taken effect.

import { ConfidentialError } from "./disclosure.js";
import { ROUNDS_MAX, idOfRound } from "./entry-fields.js";
import { LedgerError } from "./errors.js";
import { findFirst, hasExecuted, hasSucceeded, isIdUsed } from "./first-attempt.js";
import { idInUse, idOfAttempt } from "./ids.js";

/** @import { Connection } from "./connection.js" */
/** @typedef {"unused" | "failed" | "may have executed"} Fate Of an id and those derived from it. */

/** The loops in which a write starts again under a derived id, beginning with the outermost. */
const LOOPS = [idOfRound, idOfAttempt];

/** The codes which say that the present state does not allow a write that was not sent. */
const REFUSALS = [
  "closed",
  "forgotten",
  "needs_upgrade",
  "never_written",
  "no_space",
  "private_field",
  "undeclared",
  "unmet",
  "unreadable",
];

/**
 * Runs `write`, and replaces its refusal with `id_in_use` if its `id` may have taken effect.
 * @template T
 * @param {Connection} ledger @param {string | undefined} id @param {() => Promise<T>} write
 */
export async function unlessExecuted(ledger, id, write) {
  try {
    return await write();
  } catch (error) {
    if (id === undefined || !isRefusal(error)) throw error;
    if ((await fateOf(ledger, id, LOOPS)) === "may have executed") throw idInUse();
    throw error;
  }
}

/** @param {unknown} error */
function isRefusal(error) {
  // If a value is undelivered, the write itself has executed.
  if (error instanceof ConfidentialError) return error.code !== "undelivered";
  return error instanceof LedgerError && !error.proved && REFUSALS.includes(error.code);
}

/**
 * Follows the nested `loops` from `id`. A round starts only after the previous one has failed.
 * @param {Connection} ledger @param {string} id @param {typeof LOOPS} loops
 * @returns {Promise<Fate>}
 */
async function fateOf(ledger, id, [idOf, ...innerLoops]) {
  if (!idOf) return fateOfRound(ledger, id);

  /** @type {Fate} */
  let fate = "unused";
  for (let round = 1; round <= ROUNDS_MAX; round++) {
    const found = await fateOf(ledger, idOf(id, round), innerLoops);
    if (found === "may have executed") return found;
    if (found === "unused") break;
    fate = "failed";
  }
  return fate;
}

/** @param {Connection} ledger @param {string} id @returns {Promise<Fate>} */
async function fateOfRound(ledger, id) {
  const first = await findFirst(ledger, id, []);
  // The ledger remembers an id for longer than the members keep its block.
  if (!first) return (await isIdUsed(ledger, id)) ? "may have executed" : "unused";

  const hasFailed = hasExecuted(first.outcome) && !hasSucceeded(first.outcome);
  return hasFailed ? "failed" : "may have executed";
}
