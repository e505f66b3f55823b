// @ts-check
// Remembers each confidential space's id, its highest epoch and its readers' keys.
//
// A vote can replace a space or give a reader's name to someone else, and the ledger then certifies
// that. A writer therefore compares the space with what it saw before, and stops at a difference
// until the user accepts it. The names and contents of pins are those of the command line's files.

import { hex, parseExactly } from "./bytes.js";
import { ConfidentialError, PRIVATE, shown } from "./disclosure.js";
import { sha256 } from "./hashes.js";

/** @import { ConfidentialSpace } from "./answers.js" */
/**
 * @typedef {object} PinStore For example a `Map`. Both methods may return promises.
 * @property {(name: string) => string | null | undefined | Promise<string | null | undefined>} get
 * @property {(name: string, text: string) => unknown} set
 */
/**
 * @typedef {{id: string, epoch: number, readers: Record<string, string>, trusted: boolean}} Pin
 *   A space that the user has created or trusted supersedes overlapping pins.
 */
/**
 * @typedef {Pick<ConfidentialSpace, "prefix" | "id" | "epoch"> &
 *   {readers: {name: string, key: string}[]}} Pinned
 */

/** The most names in a pin, including those of former readers. */
const NAMES_MAX = 256;
const ADVICE = "If you expected that, call confidential.trust(prefix).";

export class Pins {
  #store;
  #chain;

  /** @param {PinStore} store @param {string} chain */
  constructor(store, chain) {
    if (typeof store?.get !== "function" || typeof store.set !== "function") {
      throw new TypeError("pins must have the methods get and set, as a Map has");
    }
    this.#store = store;
    this.#chain = chain;
  }

  /** @param {Uint8Array} prefix @returns {Promise<Pin | null>} */
  async load(prefix) {
    const written = await this.#store.get(this.#nameOf(prefix));
    if (written === undefined || written === null) return null;
    try {
      const { id, epoch, readers, trusted } = parseExactly(written);
      const keys = [id, ...Object.values(readers)];
      if (Number.isSafeInteger(epoch) && keys.every((it) => /^[0-9a-f]{64}$/.test(it))) {
        return { id, epoch, readers, trusted: trusted === true };
      }
    } catch {
      // Reported below.
    }
    const message = `the pin ${this.#nameOf(prefix)} of ${shown(prefix)} is damaged`;
    throw new ConfidentialError("changed", `${message}. Call confidential.trust(prefix).`);
  }

  /**
   * Throws if another space has contained `key`, whatever its prefix was.
   * @param {Pinned} space @param {Uint8Array} key
   */
  async checkKey({ prefix, id }, key) {
    const own = await this.load(prefix);
    if (own && own.id !== id) throw changed(prefix, "has been replaced by another space");
    for (let length = PRIVATE.length; !own?.trusted && length <= key.length; length++) {
      const other = key.subarray(0, length);
      if (length !== prefix.length && (await this.#store.get(this.#nameOf(other)))) {
        throw changed(prefix, `has replaced the space ${shown(other)}`);
      }
    }
  }

  /**
   * Throws if `space` contradicts `pin`, and otherwise remembers what is new.
   * @param {Pin | null} pin @param {Pinned} space
   */
  async check(pin, space) {
    const what = pin && difference(pin, space);
    if (what) throw changed(space.prefix, what);
    const isComplete = space.readers.every(({ name }) => Object.hasOwn(pin?.readers ?? {}, name));
    if (pin?.epoch !== space.epoch || !isComplete) await this.update(space);
  }

  /** Remembers `space`, and keeps the names of its former readers. @param {Pinned} space */
  async update(space) {
    const pin = await this.load(space.prefix);
    const former = pin?.id === space.id ? pin : null;
    await this.replace(space, former, former?.trusted ?? false);
  }

  /** @param {Pinned} space @param {Pin | null} [former] */
  async replace({ prefix, id, epoch, readers }, former = null, trusted = true) {
    const current = new Map(readers.map(({ name, key }) => [name, key]));
    const others = Object.entries(former?.readers ?? {}).filter(([name]) => !current.has(name));
    const names = Object.fromEntries([...current, ...others].slice(0, NAMES_MAX));
    const pin = { id, epoch: Math.max(epoch, former?.epoch ?? 0), readers: names, trusted };
    await this.#store.set(this.#nameOf(prefix), `${JSON.stringify(pin, null, 2)}\n`);
  }

  /** @param {Uint8Array} prefix */
  #nameOf(prefix) {
    return `${this.#chain}/${hex(sha256(prefix))}.json`;
  }
}

/** @param {Uint8Array} prefix @param {string} what */
function changed(prefix, what) {
  return new ConfidentialError("changed", `the space ${shown(prefix)} ${what}. ${ADVICE}`);
}

/** Returns how `space` contradicts `pin`, if it does. @param {Pin} pin @param {Pinned} space */
export function difference(pin, { id, epoch, readers }) {
  if (id !== pin.id) return "has been replaced by another space";
  if (epoch < pin.epoch) return `is in epoch ${epoch}, but this client has seen ${pin.epoch}`;
  const changed = readers.find(
    ({ name, key }) => Object.hasOwn(pin.readers, name) && pin.readers[name] !== key,
  );
  return changed && `has another key for its reader ${changed.name}`;
}
