// @ts-check
// Prepares the erasure of an entry: finds its stored key, and checks that a closed key has existed.

import { isWithheld } from "./access.js";
import { hex } from "./bytes.js";
import { closingAt, isClosed } from "./closed.js";
import { ConfidentialError, shown, TAG_DIGITS } from "./disclosure.js";
import { LedgerError } from "./errors.js";
import { mayHide } from "./opening.js";
import { forget } from "./operations.js";

/** @import { Connection } from "./connection.js" */
/** @import { Keyring } from "./keyring.js" */
/** @import { Opener } from "./opening.js" */

/**
 * Returns the operation that forgets `key`, and whether the key could not be looked up first.
 * @param {Connection} ledger @param {Keyring} keyring @param {Opener} opener
 * @param {Uint8Array} key
 */
export async function prepareErasure(ledger, keyring, opener, key) {
  const isConfidential = await opener.isConfidential(key);
  const storedKey = isConfidential ? await storedKeyOf(ledger, keyring, key) : key;
  const operation = forget(storedKey);
  // The lookup below sends the key, so the guard must see it first.
  await ledger.guard().check(operation);

  // Once the members have dropped a closed key, the ledger cannot tell whether it existed. A lookup
  // that fails must not stop an erasure, so only a proof leads to a refusal.
  let page;
  try {
    page = await ledger.page({ name: "record", key: storedKey, at: null });
  } catch (error) {
    return { operation, isKeyUnchecked: await mayBeClosed(ledger, storedKey, error) };
  }

  const closing = page.entries.length === 0 && (await knownClosing(ledger, storedKey));
  if (!closing) return { operation, isKeyUnchecked: false };

  const isKeyUnchecked = page.certified.time < closing.closedBy.time;
  if (!isKeyUnchecked && closing.forgettable) {
    const message = `the closed key ${shown(key)} has never had a value, so nothing was sent`;
    throw new LedgerError("never_written", message, "Check the spelling of the key.");
  }
  return { operation, isKeyUnchecked };
}

/**
 * Returns the stored form of a confidential key. An entry whose hidden name does not open is listed
 * under its stored key, so the owner may also give that.
 * @param {Connection} ledger @param {Keyring} keyring @param {Uint8Array} key
 */
async function storedKeyOf(ledger, keyring, key) {
  const view = await keyring.find(key);
  if (!view) return key;
  await keyring.pins.checkKey(view.space, key);
  await ledger.guard().needForgettable(key);

  const { hidesNames, prefix } = view.space;
  const mayBeStored = hidesNames && mayHide(key) && key.length === prefix.length + TAG_DIGITS;
  if (!mayBeStored) return keyring.storedKey(view, key);

  try {
    const storedKey = await keyring.storedKey(view, key);
    const { entries } = await ledger.page({ name: "record", key: storedKey, at: null });
    return entries.length > 0 ? storedKey : key;
  } catch (error) {
    if (!(error instanceof ConfidentialError)) throw error;
    return key;
  }
}

/**
 * Returns whether the lookup of `key` may have failed with `error` because the key is closed.
 * @param {Connection} ledger @param {Uint8Array} key @param {unknown} error
 */
async function mayBeClosed(ledger, key, error) {
  if (!isWithheld(error)) return isClosed(error) || Boolean(await knownClosing(ledger, key));

  // A narrow token cannot read the closings, but the map says so if it has dropped a key.
  const path = `v1/kv?certified=true&encoding=hex&key=${hex(key)}`;
  return ledger.members.any((ask) => ask(path)).then(() => false, isClosed);
}

/** Like `closingAt`, but never fails. @param {Connection} ledger @param {Uint8Array} key */
function knownClosing(ledger, key) {
  return closingAt(ledger.page, key).catch(() => null);
}
