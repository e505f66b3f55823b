// @ts-check
// Keeps plain values out of `_private/`, unless the ledger is proved not to reserve that prefix.
//
// Before format 3, `_private/` is an ordinary prefix. A ledger that was founded with such a format
// may have been upgraded since, which a member that lies or lags would deny. So the client submits
// a probe, a transaction that changes nothing and that executes only before format 3. Its proof
// shows that no confidential space existed when the call began. The result is never cached.

import { ConfidentialError, PRIVATE } from "./disclosure.js";
import { LedgerError } from "./errors.js";
import { hasPlainPrivateValue } from "./format3.js";
import { Key } from "./key.js";
import { readOperation, transact } from "./operations.js";
import { hasPlainPrivateField } from "./updates.js";

/** @import { Connection } from "./connection.js" */

/**
 * Returns whether the genesis file allows that `_private/` is an ordinary prefix for `operation`.
 * @param {Connection} ledger @param {Uint8Array} operation
 */
export function mayBeUnreserved({ verifier }, operation) {
  return verifier.format < 3 && Boolean(readOperation(operation));
}

/** Submits a probe, and returns whether it has executed. @param {Connection} ledger */
export async function isUnreserved(ledger) {
  // A condition on a plain value under `_private/` is invalid from format 3.
  const probe = transact({ if: [{ key: PRIVATE, value: "" }], do: [] });
  try {
    // A client without a key can still send what another one has signed.
    await ledger.submitUnchecked(ledger.key ?? (await Key.generate()), probe);
    return true;
  } catch (error) {
    if (!(error instanceof LedgerError && (error.proved || error.code === "invalid"))) throw error;
    return error.proved?.codeName === "unmet";
  }
}

/**
 * Throws if `operation` has a plain value under `_private/`, and that prefix may be reserved.
 * @param {Connection} ledger @param {Uint8Array} operation
 */
export async function keepOutPrivateValues(ledger, operation) {
  const isRecords = ledger.verifier.genesis.application === "records";
  if (!isRecords || !(hasPlainPrivateValue(operation) || hasPlainPrivateField(operation))) return;
  if (mayBeUnreserved(ledger, operation) && (await isUnreserved(ledger))) {
    ledger.warn(
      "values under _private/ are not encrypted on this ledger, and every member can read them. " +
        "Confidential spaces need format 3",
    );
    return;
  }
  const message = "a value under _private/ must be encrypted, so nothing was sent";
  throw new ConfidentialError("plain_value", `${message}: write it with put or transact`);
}
