// @ts-check
// Stores and fetches the envelopes of spaces that are both confidential and forgettable.
//
// Invariant: once an envelope is erased, nothing that remains lets anyone compute it from a guess
// of the value, not even with the writer's key. Its nonce is therefore always random. A write with
// an id keeps that nonce with the pins, but only until the envelope is delivered.

import { bytes, hex, join, same, startsWith, unhex } from "./bytes.js";
import { ConfidentialError, ENVELOPE_SALT, shown, standInOf } from "./disclosure.js";
import { need } from "./errors.js";
import { download, fetchSalted, fetchValue, handOver } from "./forgettable.js";
import { stepsOf } from "./format3.js";
import { randomBytes } from "./key.js";
import { pause } from "./members.js";
import { digestIn, readOperation, SIZE_CLASSES_KIB, standIn, transact } from "./operations.js";
import { fileOf } from "./pins.js";

/** @import { Connection } from "./connection.js" */
/** @import { Ask } from "./members.js" */
/** @import { Pins } from "./pins.js" */

/** The start of the names under which nonces are kept. */
export const PENDING = "pending-";
/** How long a reader waits for an envelope that its writer is probably still uploading. */
const [WAIT_MS, PAUSE_MS] = [3000, 100];
/** How long it does not wait again after waiting in vain, which a hostile writer can cause. */
const IMPATIENT_MS = 30_000;

/** The most conditions and changes of a transaction. */
const KEYS_MAX = 4096;

/** The members do not have an envelope. */
export class NotHeld extends ConfidentialError {
  /** @param {Uint8Array} key @param {string} reason `forgotten`, `not_found` or `absent`. */
  constructor(key, reason) {
    const isErased = reason === "forgotten";
    const what = isErased ? "was forgotten" : "was not delivered, or is gone";
    super(isErased ? "forgotten" : "undelivered", `the encrypted value of ${shown(key)} ${what}`);
    this.reason = reason;
  }
}

/**
 * Returns what an operation has in place of an envelope.
 * @param {Uint8Array} key @param {Uint8Array} envelope @param {number} epoch
 */
export const sealedStandIn = (key, envelope, epoch) =>
  join([standIn(key, ENVELOPE_SALT, envelope), bytes(`@${epoch}`)]);

/**
 * Adds the size class of its envelopes to a write, unless that would cover other stand-ins.
 * @param {Uint8Array} sealed @param {number} longestBytes
 */
export function sized(sealed, longestBytes) {
  const hasStandIn = stepsOf(sealed)?.do.some(({ value }) => value && digestIn(value));
  return longestBytes > 0 && !hasStandIn ? withSizeClass(sealed, longestBytes) : sealed;
}

/**
 * Declares the size class of a write's forgettable values, if they have one.
 * @param {Uint8Array} operation @param {number} longestBytes
 */
export function withSizeClass(operation, longestBytes) {
  const kib = SIZE_CLASSES_KIB.find((it) => longestBytes <= it * 1024);
  const [name, steps] = kib ? [readOperation(operation)?.name, stepsOf(operation)] : [];
  if (!name || !steps || steps.if.length + steps.do.length >= KEYS_MAX) return operation;
  const declaration = { key: `_size/${kib}k${name === "transact" ? "" : "/kv"}`, value: null };
  return transact(/** @type {any} */ ({ if: [...steps.if, declaration], do: steps.do }));
}

/** @param {{key: Uint8Array}} condition */
export function isSizeClass({ key }) {
  return startsWith(key, bytes("_size/"));
}

/**
 * Returns the nonce of the write with `id`, and its name. Only a first attempt makes one.
 * @param {Pins} pins @param {string} signer @param {string} id @param {boolean} isFirst
 */
export async function pendingNonce(pins, signer, id, isFirst) {
  const name = fileOf(join([unhex(signer), bytes(id)]), PENDING);
  let digits = await pins.read(name);
  if (!digits && isFirst) await pins.write(name, (digits = hex(await randomBytes(32))));
  return { name, nonce: digits ? unhex(digits, 32) : undefined };
}

/**
 * Sends an envelope to all members, and requires that f + 1 of them store it.
 * @param {Connection} ledger @param {Uint8Array} key @param {Uint8Array} value
 * @param {boolean} isProposed
 */
export async function upload(ledger, key, value, isProposed) {
  try {
    await handOver(ledger.members, ledger.convincing(), { key, salt: ENVELOPE_SALT, value });
  } catch (error) {
    // The value may have been forgotten or replaced in the meantime.
    const held = standIn(key, ENVELOPE_SALT, value);
    const page = await ledger.page({ name: "history", key, from: null, limit: 100 });
    const found = page.entries.find((it) => it.value && same(it.value, held));
    if (isProposed || (found ? found.state === "present" : page.next !== null)) throw error;
  }
}

export class Fetcher {
  #ledger;
  #impatientUntil = 0;

  /** @param {Connection} ledger */
  constructor(ledger) {
    this.#ledger = ledger;
  }

  /**
   * Returns the envelope behind the stand-in `held`, and waits briefly if it is missing.
   * @param {Uint8Array} key @param {Uint8Array} held
   */
  fetch(key, held) {
    const stored = standInOf(held) ?? held;
    return this.#patiently(key, async (ask) => {
      const envelope = await fetchValue(ask, key, stored);
      need(same(standIn(key, ENVELOPE_SALT, envelope), stored), "the envelope has another salt");
      return envelope;
    });
  }

  /**
   * Like `fetch`, for a value that is not confidential. It also returns the salt.
   * @param {Uint8Array} key @param {Uint8Array} held
   */
  fetchSalted(key, held) {
    return this.#patiently(key, (ask) => fetchSalted(ask, key, held));
  }

  /** @template T @param {Uint8Array} key @param {(ask: Ask) => Promise<T>} attempt */
  async #patiently(key, attempt) {
    const start = performance.now();
    for (; ; await pause(PAUSE_MS)) {
      try {
        return await download(this.#ledger, attempt);
      } catch (error) {
        const { code } = /** @type {{code: string}} */ (error);
        if (!["forgotten", "not_found", "absent"].includes(code)) throw error;
        if (code === "forgotten" || start < this.#impatientUntil) throw new NotHeld(key, code);
        if (performance.now() > start + WAIT_MS) {
          this.#impatientUntil = performance.now() + IMPATIENT_MS;
          throw new NotHeld(key, code);
        }
      }
    }
  }
}
