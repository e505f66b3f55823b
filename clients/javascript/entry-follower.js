// @ts-check
// Follows the changes of entries, for a program that keeps a copy of them.
//
// The feed finds and decrypts the changes. This module gives each its content, and decides what a
// follower learns about forgettable values.
//
// Invariants:
// - A forgettable value is not returned unless the program has asked for that.
// - The position passes a change only after it has been opened, so none is lost if that fails.

import { same, startsWith } from "./bytes.js";
import { isClosed } from "./closed.js";
import { ConfidentialError, isEnvelope } from "./disclosure.js";
import { Entry, Reload } from "./entry.js";
import { feed } from "./feed.js";
import { digestIn } from "./operations.js";
import { mayHide } from "./opening.js";

/** @import { Connection } from "./connection.js" */
/** @import { Contents } from "./entry-content.js" */
/** @import { Opened } from "./entry.js" */
/** @import { FeedChange } from "./index.js" */
/** @import { Keyring } from "./keyring.js" */
/** @import { Opener } from "./opening.js" */
/** @typedef {FeedChange & {storedValue?: Uint8Array | null}} Change */

export class EntryFollower {
  #ledger;
  #keyring;
  #opener;
  #contents;

  /**
   * @param {Connection} ledger @param {Keyring} keyring @param {Opener} opener
   * @param {Contents} contents
   */
  constructor(ledger, keyring, opener, contents) {
    this.#ledger = ledger;
    this.#keyring = keyring;
    this.#opener = opener;
    this.#contents = contents;
  }

  /**
   * @param {Uint8Array} prefix @param {number | string} from
   * @param {{reveal?: boolean, signal?: AbortSignal}} options
   */
  follow(prefix, from, { reveal = false, signal }) {
    const changes = feed(this.#ledger, this.#opener, { prefix, from, signal }, true);
    const describe = (/** @type {Change} */ change) => this.#describe(change, prefix, !reveal);
    let passed = changes.position;
    let isOpening = false;

    async function* follow() {
      for await (const change of changes) {
        isOpening = true;
        const described = await describe(change);
        isOpening = false;
        passed = change.position;
        if (described) yield described;
      }
    }

    const get = () => (isOpening ? passed : changes.position);
    return Object.defineProperty(follow(), "position", { get });
  }

  /**
   * Returns what `change` means for a copy of the entries under `prefix`, if anything.
   * @param {Change} change @param {Uint8Array} prefix @param {boolean} isWithholding
   */
  async #describe(change, prefix, isWithholding) {
    const { kind, storedKey } = change;
    /** @type {Opened} */
    let opened;
    if (kind === "put") {
      opened = await this.#put(change, isWithholding);
    } else if (kind === "delete") {
      opened = { content: "absent" };
    } else if (kind === "unreadable") {
      opened = { content: "unreadable", problem: change.problem ?? undefined };
    } else if (kind === "forget") {
      const space = await this.#spaceOfHiddenName(storedKey);
      if (space) return new Reload(space.length > prefix.length ? space.slice() : prefix.slice());
      opened = { content: "forgotten" };
    } else {
      return kind === "reload" ? new Reload(change.key) : null;
    }

    // The feed passes on every forgettable value whose hidden name may be under the prefix.
    const key = opened.key ?? (change.key.length > 0 ? change.key : storedKey);
    if (!same(key, storedKey) && !startsWith(key, prefix)) return null;
    return new Entry(storedKey, { ...opened, key }, change);
  }

  /** @param {Change} change @param {boolean} isWithholding @returns {Promise<Opened>} */
  async #put({ storedKey: key, storedValue, client, signers, height, ...change }, isWithholding) {
    // A value that the feed has decrypted may itself look like a digest or an envelope.
    const value = /** @type {Uint8Array} */ (change.value);
    const isDecrypted = this.#opener.isNeeded(key) && storedValue && isEnvelope(storedValue);
    if (isDecrypted) return { content: "value", value };

    const writer = client ? { client, signer: signers[0] ?? null } : null;
    const opened = await this.#contents.of({ key, value, writer, height }, isWithholding);
    const hasSpaces = this.#ledger.verifier.genesis.application === "records";
    if (!hasSpaces || opened.value !== value || !digestIn(value)) return opened;

    // No forgettable space has the key now. If the key is gone too, it may have had one.
    const page = await this.#ledger.page({ name: "record", key, at: null }).catch((error) => {
      if (!isClosed(error)) throw error;
    });
    return page?.entries.length === 0 ? { content: "forgotten" } : opened;
  }

  /**
   * Returns the prefix of the space if `storedKey` hides a name that this reader may have seen. The
   * name is erased with the value, so the reader cannot be told which key to drop.
   * @param {Uint8Array} storedKey
   */
  async #spaceOfHiddenName(storedKey) {
    if (!this.#keyring.reader || !this.#opener.isNeeded(storedKey) || !mayHide(storedKey)) {
      return null;
    }

    const view = await this.#keyring.load(storedKey, 0);
    if (!view?.space.hidesNames) return null;
    try {
      await this.#keyring.nameKeys(view);
      return view.space.prefix;
    } catch (error) {
      if (!(error instanceof ConfidentialError)) throw error;
      return null;
    }
  }
}
