// @ts-check
// Remembers each confidential space's id, its newest list of readers, and their keys.
//
// A vote can replace a space or give a reader's name to someone else, and a colluding quorum can
// certify anything. A writer therefore compares the space with what it saw before, and stops at a
// difference until the user accepts it. The names and contents of pins are those of the command
// line's files.

import { bytes, hex, parseExactly, part, uint, unhex } from "./bytes.js";
import { ConfidentialError, PRIVATE, shown } from "./disclosure.js";
import { statement } from "./genesis.js";
import { sha256 } from "./hashes.js";

/** @import { ConfidentialSpace } from "./answers.js" */
/**
 * @typedef {object} PinStore For example a `Map`. All methods may return promises.
 * @property {(name: string) => string | null | undefined | Promise<string | null | undefined>} get
 * @property {(name: string, text: string) => unknown} set
 * @property {(name: string) => unknown} [delete]
 */
/**
 * @typedef {{revision: number, digest: string, signed: boolean, approved: string[],
 *   owners: string[]}} PinnedList
 *   Only the approved readers may sign the next list, or get an epoch from this client. For them,
 *   it has more than the members' word. Only an owner's signature approves a new reader.
 */
/**
 * @typedef {{id: string, epoch: number, readers: Record<string, string>, trusted: boolean,
 *   list: PinnedList | null, replaced?: Record<string, string>}} Pin
 *   A space that the user has created or trusted supersedes overlapping pins. `replaced` has the
 *   keys whose replacement the user has accepted since that list, with their successors.
 */
/**
 * The readers and the current epoch of a space, as its owner signs them.
 * @typedef {Pick<ConfidentialSpace, "prefix" | "id" | "revision" | "epoch" | "check"> &
 *   {readers: {name: string, key: string}[]}} List
 */
/** @typedef {{key: string, generation: number, signed: boolean}} KnownKey */

/** The most names in a pin, including those of former readers. */
const NAMES_MAX = 256;
const ADVICE =
  "If a reader has replaced its key, get the new one from its company, and run `consortium " +
  "client accept READER KEY`, which updates pinFiles. If you expected another change, or keep " +
  "the pins elsewhere, call confidential.trust(prefix).";
const UNSIGNED =
  "has readers that its owner has not signed. Either they date from before format 4, and the " +
  "owner can sign them by starting an epoch, or the members are lying";

/** @param {List} list */
export function listStatement({ id, revision, epoch, check, readers }) {
  const sorted = [...readers].sort((a, b) => (a.key < b.key ? -1 : 1));
  const named = sorted.flatMap(({ key, name }) => [unhex(key), part(name)]);
  return statement("readers", id, [
    [1],
    uint(32, revision),
    uint(32, epoch),
    unhex(check),
    ...named,
  ]);
}

/** @param {Uint8Array} subject */
export const fileOf = (subject, start = "") => `${start}${hex(sha256(subject))}.json`;
/** @param {List} list */
const digestOf = (list) => hex(sha256(listStatement(list)));
/** @param {Pin | null} pin */
const approvedIn = (pin) => pin?.list?.approved ?? Object.values(pin?.readers ?? {});

export class Pins {
  #store;
  #chains;

  /**
   * @param {PinStore} store @param {string} chain
   * @param {string | null} [predecessor] Its entries count where this ledger has none.
   */
  constructor(store, chain, predecessor) {
    if (typeof store?.get !== "function" || typeof store.set !== "function") {
      throw new TypeError("pins must have the methods get and set, as a Map has");
    }
    this.#store = store;
    this.#chains = predecessor ? [chain, predecessor] : [chain];
  }

  /** @param {Uint8Array} prefix @returns {Promise<Pin | null>} */
  async load(prefix) {
    const written = await this.#text(fileOf(prefix));
    if (written === null) return null;
    try {
      const { id, epoch, readers, trusted, list = null, replaced } = parseExactly(written);
      const keys = [
        id,
        ...Object.values(readers),
        ...Object.entries(replaced ?? {}).flat(),
        ...(list ? [list.digest, ...list.approved, ...list.owners] : []),
      ];
      const numbers = [epoch, list ? list.revision : 0];
      if (numbers.every(Number.isSafeInteger) && keys.every((it) => /^[0-9a-f]{64}$/.test(it))) {
        return { id, epoch, readers, trusted: trusted === true, list, replaced };
      }
    } catch {
      // Reported below.
    }
    const message = `the pin ${this.#chains[0]}/${fileOf(prefix)} of ${shown(prefix)} is damaged`;
    throw new ConfidentialError("changed", `${message}. Call confidential.trust(prefix).`);
  }

  /**
   * Throws if another space has contained `key`, whatever its prefix was.
   * @param {Pick<List, "prefix" | "id">} space @param {Uint8Array} key
   */
  async checkKey({ prefix, id }, key) {
    const own = await this.load(prefix);
    if (own && own.id !== id) throw changed(prefix, "has been replaced by another space");
    for (let length = PRIVATE.length; !own?.trusted && length <= key.length; length++) {
      const other = key.subarray(0, length);
      if (length !== prefix.length && (await this.#text(fileOf(other)))) {
        throw changed(prefix, `has replaced the space ${shown(other)}`);
      }
    }
  }

  /**
   * Throws if `list` contradicts its pin, or returns whether it is pinned.
   * @param {List} list @param {string | undefined} own The client's key.
   */
  async has(list, own) {
    return (await this.#consistent(list, own))?.list?.digest === digestOf(list);
  }

  /**
   * Pins a list that the members show, unless nobody whom the client knows has signed it.
   * @param {List} list @param {string | undefined} signer
   * @param {string} own The client's key. @param {boolean} isStrict
   */
  async advance(list, signer, own, isStrict) {
    const earlier = await this.#consistent(list, own);
    // Another process may have pinned the list, and accepted further keys since.
    if (earlier?.list?.digest === digestOf(list)) return;

    if (!signer && (isStrict || earlier?.list?.signed)) throw changed(list.prefix, UNSIGNED);
    const isApproved = (/** @type {string} */ key) => !earlier || approvedIn(earlier).includes(key);
    if (signer && !isApproved(signer)) {
      const what = `has readers that are signed by ${signer}, which this client does not know`;
      throw changed(list.prefix, what);
    }
    // The first signer that the client sees counts as an owner.
    const owners = earlier?.list?.owners ?? [];
    const isOwner = owners.length === 0 || [own, ...owners].includes(signer ?? "");
    // A reader could otherwise add an accomplice, who would outlast its own removal.
    const added = list.readers.find(({ key }) => !isApproved(key));
    if (added && signer && !isOwner) {
      const what = `has got the reader ${added.name} from ${signer}, who is not known as an owner`;
      throw changed(list.prefix, what);
    }
    // A thief of the owner's old key could have added one, too.
    const successors = Object.values(earlier?.replaced ?? {});
    if (added && signer && signer !== own && successors.includes(signer)) {
      throw changed(list.prefix, `has the new reader ${added.name} besides its owner's new key`);
    }

    const pin = pinOf(list, Boolean(signer), isOwner ? signer : undefined, earlier);
    if (!signer) pin.list.approved = pin.list.approved.filter(isApproved);
    await this.write(fileOf(list.prefix), pin);
  }

  /** Throws unless all readers are approved or meant. @param {List} it @param {string[]} meant */
  async checkApproved({ prefix, readers }, meant) {
    const approved = [...meant, ...approvedIn(await this.load(prefix))];
    const other = readers.find(({ key }) => !approved.includes(key));
    if (!other) return;
    const what = `has got the reader ${other.name} with the key ${other.key}, without a signature`;
    throw changed(prefix, what);
  }

  /** Approves the readers that the client wants as one of several owners. @param {List} asked */
  async approve({ prefix, readers }) {
    const pin = await this.load(prefix);
    if (!pin?.list) return;
    pin.list.approved = [...new Set([...pin.list.approved, ...readers.map(({ key }) => key)])];
    await this.write(fileOf(prefix), pin);
  }

  /**
   * Remembers a list that the client has made, or that the user has trusted.
   * @param {List} list @param {boolean} isSigned @param {string | undefined} owner
   */
  async update(list, isSigned, owner, isTrusted = false) {
    const earlier = await this.load(list.prefix).catch((error) => {
      // A damaged pin is replaced too.
      if (error instanceof ConfidentialError) return null;
      throw error;
    });
    const pin = pinOf(list, isSigned, owner, earlier);
    await this.write(fileOf(list.prefix), { ...pin, trusted: isTrusted || pin.trusted });
    for (const { name, key } of list.readers) {
      if ((await this.keyOf(name)) !== key) await this.write(fileOf(bytes(name), "name-"), key);
    }
  }

  /**
   * Returns the key that `name` had in the last list that the user has made or trusted.
   * @param {string} name @returns {Promise<string | null>}
   */
  keyOf(name) {
    return this.read(fileOf(bytes(name), "name-"));
  }

  /** @param {string} name */
  async read(name) {
    try {
      return JSON.parse((await this.#text(name)) || "null");
    } catch (error) {
      if (!(error instanceof SyntaxError)) throw error;
      throw new ConfidentialError("changed", `the pin ${name} is damaged. Delete it.`);
    }
  }

  /** @param {string} name @param {unknown} content */
  async write(name, content) {
    await this.#store.set(`${this.#chains[0]}/${name}`, `${JSON.stringify(content, null, 2)}\n`);
  }

  /** Also removes the predecessor's entry, which would count instead. @param {string} name */
  async remove(name) {
    const store = this.#store;
    for (const path of this.#chains.map((chain) => `${chain}/${name}`)) {
      await (store.delete ? store.delete(path) : store.set(path, ""));
    }
  }

  /** @param {string} name */
  async #text(name) {
    for (const chain of this.#chains) {
      const written = await this.#store.get(`${chain}/${name}`);
      if (written !== undefined && written !== null) return written;
    }
    return null;
  }

  /** @param {List} list @param {string | undefined} own */
  async #consistent(list, own) {
    const pin = await this.load(list.prefix);
    if (!pin) return null;

    // The pinned list may have a replaced key, which its owner must still be able to remove.
    const revoked = list.readers.find(({ key }) => Object.hasOwn(pin.replaced ?? {}, key));
    if (revoked && list.id === pin.id && pin.list?.digest !== digestOf(list)) {
      throw revokedReader(list.prefix, revoked.name);
    }

    const what = difference(pin, list, own);
    if (what) throw changed(list.prefix, what);
    return pin;
  }
}

/**
 * Returns the pin for `list`, with the names of the former readers in `earlier`.
 * @param {List} list @param {boolean} signed @param {string | undefined} owner
 * @param {Pin | null} earlier
 */
function pinOf(list, signed, owner, earlier) {
  const { id, epoch, revision, readers } = list;
  const former = earlier?.id === id ? earlier : null;
  const current = new Map(readers.map(({ name, key }) => [name, key]));
  const others = Object.entries(former?.readers ?? {}).filter(([name]) => !current.has(name));
  const names = Object.fromEntries([...current, ...others].slice(0, NAMES_MAX));
  const approved = [...current.values()];
  const owners = approved.filter((key) => key === owner || former?.list?.owners.includes(key));
  const pinned = { revision, digest: digestOf(list), signed, approved, owners };
  return { id, epoch, readers: names, trusted: former?.trusted ?? false, list: pinned };
}

/** @param {Uint8Array} prefix @param {string} what */
export function changed(prefix, what) {
  return new ConfidentialError("changed", `the space ${shown(prefix)} ${what}. ${ADVICE}`);
}

/** @param {Uint8Array} prefix @param {string} name */
export function revokedReader(prefix, name) {
  const message =
    `the key of the reader ${name} of ${shown(prefix)} has lost its name: the owner must run ` +
    "`consortium client accept` if that key was replaced, and otherwise remove that reader";
  return new ConfidentialError("revoked_reader", message);
}

/**
 * Returns how `list` contradicts `pin`, if it does. A name may have passed to the client's `own`
 * key, because that gives no secret to anyone else.
 * @param {Pin} pin @param {List} list @param {string | undefined} own
 */
function difference(pin, list, own) {
  const { id, epoch, revision, readers } = list;
  if (id !== pin.id) return "has been replaced by another space";
  if (epoch < pin.epoch) return `is in epoch ${epoch}, but this client has seen ${pin.epoch}`;
  const successors = pin.replaced ?? {};
  const others = readers.filter(({ key }) => key !== own && !Object.hasOwn(successors, key));
  const replaced = others.find(
    ({ name, key }) => Object.hasOwn(pin.readers, name) && pin.readers[name] !== key,
  );
  if (replaced) return `has another key for its reader ${replaced.name}`;
  const isOld = pin.list && revision <= pin.list.revision && digestOf(list) !== pin.list.digest;
  return isOld ? "has other or older readers than this client has seen" : null;
}
