// @ts-check
// Sets fields of a confidential or forgettable record, which members must never see.
//
// The client reads the record, sets the fields itself, and writes the whole value on the condition
// that its version is still the same. If another write came first, it starts again.
//
// With an id, each round has an id of its own, which all clients derive alike. A retry finds the
// round that took effect, and builds the same write from the version in its condition.

import { bytes, hex } from "./bytes.js";
import { LedgerError } from "./errors.js";
import { Patch } from "./field-patch.js";
import { findFirst } from "./first-attempt.js";
import { stepsOf } from "./format3.js";
import { sha256 } from "./hashes.js";
import { idInUse } from "./ids.js";
import { transact } from "./operations.js";

/** @import { Parts } from "./entry-calls.js" */
/** @import { Count } from "./erasure-counts.js" */
/** @import { FirstAttempt } from "./first-attempt.js" */

/** The most rounds of one write. A lost round means that another write to the record succeeded. */
export const ROUNDS_MAX = 32;
const PRESENT = { at: null, isWithholding: false };

/**
 * @param {Parts} parts @param {Uint8Array} key @param {Patch} patch
 * @param {Count[]} counts The erasures that the write states. @param {string} [id]
 */
export async function setSecretFields(parts, key, patch, counts, id) {
  for (let round = 1; ; round++) {
    const isLast = round === ROUNDS_MAX;
    const roundId = id === undefined ? undefined : idOfRound(id, round);
    const earlier = roundId === undefined ? undefined : await findFirst(parts.ledger, roundId, []);
    if (earlier && hasLost(earlier) && !isLast) continue;

    const write = earlier ? repeated(parts, key, patch, earlier) : current(parts, key, patch);
    const steps = await write;
    const plain = transact({ if: [...steps.if, ...counts], do: steps.do });
    try {
      return await parts.salter.submit(plain, roundId);
    } catch (error) {
      if (!(error instanceof LedgerError) || error.code !== "unmet" || isLast) throw error;
    }
  }
}

/** @param {string} id @param {number} round */
export function idOfRound(id, round) {
  return round === 1 ? id : `round ${round} of ${hex(sha256(bytes(id)))}`;
}

/** Returns whether a round has changed nothing. @param {FirstAttempt} earlier */
function hasLost({ outcome }) {
  if (outcome instanceof LedgerError) return outcome.code === "already_rejected";
  return outcome.codeName === "unmet";
}

/**
 * Returns the write that sets the fields in the record's current value.
 * @param {Parts} parts @param {Uint8Array} key @param {Patch} patch
 */
async function current({ reader }, key, patch) {
  const entry = await reader.read(key, PRESENT);
  const old = entry.value();
  const value = patch.apply(old);

  // A token for a prefix does not learn the version.
  const condition = entry.version === null ? { key, value: old } : { key, version: entry.version };
  return { if: [condition], do: [{ key, value }] };
}

/**
 * Builds the write of an `earlier` round again. If the fields differ now, it will conflict.
 * @param {Parts} parts @param {Uint8Array} key @param {Patch} patch @param {FirstAttempt} earlier
 */
async function repeated({ reader }, key, patch, earlier) {
  const number = stepsOf(earlier.operation)?.if[0]?.version;
  if (number === undefined) throw idInUse();
  const version = Number(number);

  // If that version is gone, the next one serves too, because setting the fields again keeps it.
  let oldest = null;
  for await (const entry of reader.history(key, PRESENT, () => {})) {
    const found = entry.version ?? 0;
    if (found < version) break;
    if (found <= version + 1 && entry.content === "value") oldest = entry.value();
  }
  if (!oldest) throw idInUse();

  const value = new Patch(patch.fields).apply(oldest);
  return { if: [{ key, version }], do: [{ key, value }] };
}
