// @ts-check
// Turns what the ledger stores for a key into its content. Every read of entries uses it.
//
// A stored value usually shows what it is. From format 3, only a forgettable space accepts a value
// with the form of a salted digest, and every value under `_private/` is encrypted. A ledger that
// is older, or continues an older one, can also have plain values there, so its spaces are looked
// up.
//
// Invariants:
// - Ciphertext and salted digests never have the content `value`.
// - A value that does not open fails no call, because one hostile writer could otherwise stop every
//   listing of its space.

import { hex, startsWith } from "./bytes.js";
import { closingAt, isClosed } from "./closed.js";
import { ConfidentialError, isEnvelope, isPrivate } from "./disclosure.js";
import { Fetcher, NotHeld } from "./erasable.js";
import { noSpace, remember } from "./keyring.js";
import { digestIn } from "./operations.js";
import { Spaces } from "./space-search.js";

/** @import { Connection } from "./connection.js" */
/** @import { Opened } from "./entry.js" */
/** @import { Opener, Writer } from "./opening.js" */
/** @import { Entry as Version } from "./records.js" */
/**
 * @typedef {object} Stored One value as the ledger stores it.
 * @property {Uint8Array} key
 * @property {Uint8Array} value
 * @property {Writer | null} writer Who signed it, without whom it cannot be decrypted.
 * @property {number} height The height of a state that has it.
 */

export class Contents {
  #ledger;
  #opener;
  #fetcher;
  /** The known forgettable prefixes, by their hex. @type {Map<string, Uint8Array>} */
  #forgettable = new Map();

  /** @param {Connection} ledger @param {Opener} opener */
  constructor(ledger, opener) {
    this.#ledger = ledger;
    this.#opener = opener;
    this.#fetcher = new Fetcher(ledger);
  }

  /**
   * Opens one item of a page from the state at `height`.
   * @param {Version} version @param {number} height @param {boolean} isWithholding
   * @returns {Promise<Opened>}
   */
  async ofVersion(version, height, isWithholding) {
    if (version.state === "not_kept") {
      return { content: "unreadable", problem: "its version is no longer retained" };
    }
    if (version.state === "forgotten") return { content: "forgotten" };

    const { key, value } = version;
    if (!value) return { content: "absent" };
    return this.of({ key, value, writer: version, height }, isWithholding);
  }

  /** @param {Stored} stored @param {boolean} isWithholding @returns {Promise<Opened>} */
  async of(stored, isWithholding) {
    const { key, value } = stored;
    if (this.#ledger.verifier.genesis.application !== "records") return { content: "value", value };
    if (isPrivate(key) && isEnvelope(value)) return this.#decrypt(stored);
    if (!digestIn(value)) return { content: "value", value };

    const isEncrypted = isPrivate(key) && (await this.#opener.isSealed(key, value));
    if (!isEncrypted && !(await this.#isForgettable(key))) {
      // Under `_private/`, a vote may have removed every trace of the value's space.
      return isPrivate(key) ? unopened(noSpace(key)) : { content: "value", value };
    }
    if (isWithholding) return { content: "withheld" };

    try {
      return await (isEncrypted ? this.#decrypt(stored) : this.#fetch(stored));
    } catch (error) {
      if (!isClosed(error) || !(await closingAt(this.#ledger.page, key))) throw error;
      return { content: "closed" };
    }
  }

  /** @param {Stored} stored @returns {Promise<Opened>} */
  async #decrypt({ key, value, writer, height }) {
    const opened = writer ? await this.#opener.open(key, value, writer, height) : noSpace(key);
    if (opened instanceof ConfidentialError) return unopened(opened);
    return { content: "value", ...opened, isDecrypted: true };
  }

  /** @param {Stored} stored @returns {Promise<Opened>} */
  async #fetch({ key, value: digest }) {
    try {
      const { salt, value } = await this.#fetcher.fetchSalted(key, digest);
      if (isPrivate(key) && isEnvelope(value)) return unopened(noSpace(key));
      return { content: "value", value, salt };
    } catch (error) {
      if (!(error instanceof NotHeld)) throw error;
      return unopened(error);
    }
  }

  /** Returns whether a lookalike of a digest under `key` is one. @param {Uint8Array} key */
  async #isForgettable(key) {
    if (!this.#ledger.verifier.hasOlderData) return true;
    if ([...this.#forgettable.values()].some((prefix) => startsWith(key, prefix))) return true;

    // Closed entries outlast their space.
    const space = await new Spaces(this.#ledger, null).covering(key);
    const found = space?.forgettable ? space : await closingAt(this.#ledger.page, key);
    if (!found?.forgettable) return false;

    // A view of the prefix would keep its whole proof in memory.
    remember(this.#forgettable, hex(found.prefix), found.prefix.slice());
    return true;
  }
}

/**
 * Returns the content of a value that cannot be had because of `error`.
 * @param {ConfidentialError} error @returns {Opened}
 */
export function unopened({ code, message }) {
  if (code === "forgotten") return { content: "forgotten" };
  const missing = "it is forgettable, and has not been delivered";
  const problem = code === "undelivered" ? missing : message;
  return { content: "unreadable", problem };
}
