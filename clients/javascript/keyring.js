// @ts-check
// Finds confidential spaces on the ledger, and opens this client's grants.
//
// Invariants:
// - Spaces, epochs and grants come only from verified proofs.
// - No request contains a name that may be hidden. A space is found by listing its member's spaces.
// - `current` returns only a state that a quorum or a new block has confirmed, and whose readers
//   follow from what this client remembers.

import { bytes, hex, startsWith, unhex } from "./bytes.js";
import { ReadingSecret } from "./confidential.js";
import { ConfidentialError, PRIVATE, shown } from "./disclosure.js";
import { need } from "./errors.js";
import { searchEntries } from "./key-search.js";
import { transact } from "./operations.js";
import { changed, revokedReader } from "./pins.js";
import { Signatures } from "./signatures.js";
import { PAGE_SPACES, resume } from "./space-search.js";
import { faultsOf } from "./views.js";

/** @import { ConfidentialSpace, StoredGrant } from "./answers.js" */
/** @import { Connection } from "./connection.js" */
/** @import { EpochKeys } from "./confidential.js" */
/** @import { NamedKey } from "./format3.js" */
/** @import { Pins } from "./pins.js" */
/** @import { ProvedPage } from "./proofs.js" */
/**
 * @typedef {object} View A confidential space in one certified state.
 * @property {ConfidentialSpace} space
 * @property {ProvedPage} page
 * @property {StoredGrant[]} grants This client's grants for the epochs from `from` up to `until`.
 * @property {number} from
 * @property {number} until
 */

/** The most spaces, and the most epochs, that are cached. A full cache is emptied. */
const CACHE_MAX = 4096;
const GRANTS_PER_PAGE = 100;
/** How often a space is read if its readers keep changing while they are checked. */
const READS_MAX = 4;
const SLASH = 0x2f;

/** Returns `_private/MEMBER/`, or `_private/` if `key` names no member. @param {Uint8Array} key */
export function memberPrefix(key) {
  return key.subarray(0, Math.max(key.indexOf(SLASH, PRIVATE.length) + 1, PRIVATE.length));
}

/** @template K, V @param {Map<K, V>} cache @param {K} key @param {V} value */
export function remember(cache, key, value) {
  if (cache.size >= CACHE_MAX) cache.clear();
  cache.set(key, value);
  return value;
}

export class Keyring {
  #ledger;
  /** The last view of each space, by its prefix in hex. @type {Map<string, View>} */
  #views = new Map();
  /** Opened grants, by `ID/EPOCH`. `ID` alone has any of them. @type {Map<string, EpochKeys>} */
  #keys = new Map();

  /** @param {Connection} ledger @param {Pins} pins */
  constructor(ledger, pins) {
    this.#ledger = ledger;
    this.pins = pins;
    this.warn = ledger.warn;
    this.signatures = new Signatures(ledger, pins, (generation) => this.readingSecret(generation));
  }

  /** The public key whose grants this client can open, if it has one. */
  get reader() {
    const { key } = this.#ledger;
    return typeof key?.toText === "function" ? key.public : null;
  }

  /** @param {number} generation */
  async readingSecret(generation) {
    const file = await this.#ledger.ownKey().toText();
    return ReadingSecret.derive(unhex(file.trim().slice(-64)), generation);
  }

  /** Returns the last view of the space that contains `key`. @param {Uint8Array} key */
  cached(key) {
    const views = [...this.#views.values()].filter(({ space }) => startsWith(key, space.prefix));
    return views.sort((a, b) => b.page.certified.height - a.page.certified.height).at(0);
  }

  /**
   * Reads the space that contains `storedKey`, which is sent to the members.
   * @param {Uint8Array} storedKey @param {number} from The first epoch whose grant is needed.
   * @returns {Promise<View | null>}
   */
  async load(storedKey, from) {
    const query = { key: storedKey, reader: this.reader, from, limit: GRANTS_PER_PAGE };
    const page = await this.#ledger.page({ name: "confidential", ...query });
    if (!page.confidential) return null;
    const { confidential: space, grants = [], next } = page;
    const until = typeof next === "number" ? next : Infinity;
    return remember(this.#views, hex(space.prefix), { space, page, grants, from, until });
  }

  /**
   * Reads the space that contains a key or prefix, without sending it to the members. Returns null
   * if it is in no confidential space and may be sent, and throws `no_space` if it may not.
   * @param {Uint8Array} key @param {boolean} [isPrefix]
   */
  async find(key, isPrefix = false) {
    const wasKnown = Boolean(this.cached(key));
    const { view, isListed } = await this.place(key, isPrefix);
    if (view || isListed || (this.#ledger.verifier.hasOlderData && !wasKnown)) return view;
    throw noSpace(key);
  }

  /**
   * Like `find`, but a key without a space is not an error. Only its first `publicBytes` may then
   * be sent. `isListed` says that the list of spaces was enough to place it.
   * @param {Uint8Array} key @param {boolean} isPrefix
   * @returns {Promise<{view: View | null, publicBytes: number, isListed: boolean}>}
   */
  async place(key, isPrefix) {
    const listed = { publicBytes: key.length, isListed: true };
    const known = this.cached(key)?.space;
    const again = known && !known.isRemoved && (await this.load(known.prefix, known.epoch));
    if (again && !again.space.isRemoved) return { ...listed, view: again };
    const base = memberPrefix(key);
    let isPublic = isPrefix && key.length <= base.length;
    const query = { prefix: base, limit: PAGE_SPACES };
    /** @type {Uint8Array | null} */
    let from = bytes("");
    while (from) {
      const page = await this.#ledger.page({ name: "spaces", ...query, from });
      const covering = page.spaces.find(({ prefix }) => startsWith(key, prefix));
      if (covering) return { ...listed, view: await this.load(covering.prefix, 0) };
      isPublic ||= isPrefix && page.spaces.some(({ prefix }) => startsWith(prefix, key));
      isPublic ||= isPrefix && page.next instanceof Uint8Array && startsWith(page.next, key);
      from = resume(key, page.next);
    }
    if (isPublic) return { ...listed, view: null };

    // The entries of a removed space stay readable. If it has none, only a prefix that is public
    // already can lead to it.
    const found = await searchEntries(this.#ledger, key, base, (stored) => this.load(stored, 0));
    const view = found.view ?? (await this.load(known?.prefix ?? base, 0));
    return { ...found, view, isListed: false };
  }

  /**
   * Returns the newest state of the space that contains `key`, for sealing or granting.
   * @param {Uint8Array} key @param {boolean} [isTrusted] Replaces the pin instead of checking it.
   */
  async current(key, isTrusted = false) {
    let view = await this.#confirmed(key);
    if (isTrusted) {
      await this.signatures.trust(view.space);
      return view;
    }
    for (let reads = 1; ; reads++) {
      try {
        await this.pins.checkKey(view.space, key);
        await this.signatures.checkList(view.space);
        return view;
      } catch (error) {
        if (!(error instanceof ConfidentialError) || reads === READS_MAX) throw error;
        // The signature or the pin may be newer than the list that was read.
        const { revision } = view.space;
        view = await this.#confirmed(key);
        if (view.space.revision === revision) throw error;
      }
    }
  }

  /** Returns the secrets with which to seal, for a result of `current`. @param {View} view */
  async currentKeys(view) {
    const { prefix, epoch, check } = view.space;
    const keys = await this.keys(view, epoch);
    // A grant has a check of its own, which nobody has signed.
    if (hex(keys.epoch.check) === check) return keys;
    throw changed(prefix, `has been shown with two secrets for epoch ${epoch}`);
  }

  /** @param {Uint8Array} key */
  async #confirmed(key) {
    let view = await this.existing(key);
    // A single member could show a state from a time when the ledger tolerated no fault.
    const listed = this.#ledger.members.urls.length;
    if (listed <= Math.max(faultsOf(view.page.certified.seats), 1)) {
      // Its block did not exist before this call, and later reads are at least as new as it.
      await this.#ledger.submit(transact({ do: [] }));
      view = await this.existing(key);
    }
    const { space, page } = view;
    const isInherited = page.succeeded && space.created < page.succeeded;
    if (space.origin !== this.#ledger.verifier.genesis.chain && !isInherited) {
      const message = `the space ${shown(space.prefix)} was made for another ledger`;
      throw new ConfidentialError("changed", `${message}: ask its owner to create it again`);
    }
    return view;
  }

  /** Like `find`, but throws unless a confidential space exists there. @param {Uint8Array} key */
  async existing(key) {
    const view = await this.find(key);
    if (!view || view.space.isRemoved) throw noSpace(key);
    return view;
  }

  /**
   * Returns what `pick` makes of the named keys, on which f + 1 members must agree. They have no
   * proof, so no secret may depend on the result alone. If `keys` are given, the members leave out
   * all others, of which there can be thousands.
   * @template T @param {(signers: NamedKey[]) => T} pick @param {string[]} [keys]
   */
  async names(pick, keys = []) {
    const selection = keys.length > 0 ? `?keys=${keys.join(",")}` : "";
    const { answer } = await this.#ledger.agreed(async (ask) => {
      const { json } = await ask(`v1/signers${selection}`);
      const isSound = (/** @type {NamedKey} */ { name, key }) =>
        typeof name === "string" && typeof key === "string" && /^[0-9a-f]{64}$/.test(key);
      need(json.signers.every(isSound), "the list of signers is malformed");
      return { answer: pick(json.signers), height: json.height };
    });
    return answer;
  }

  /**
   * Throws if a reader's key has lost its name, because it may have been stolen.
   * @param {Uint8Array} prefix @param {NamedKey[]} readers
   */
  async checkNamed(prefix, readers) {
    const keys = readers.map(({ key }) => key);
    const [revoked] = await this.names((signers) => {
      const named = new Set(signers.map(({ name, key }) => `${key}${name}`));
      return readers.filter(({ name, key }) => !named.has(`${key}${name}`));
    }, keys);
    if (revoked) throw revokedReader(prefix, revoked.name);
  }

  /** Returns the secrets of one epoch. @param {View} view @param {number} epoch */
  async keys(view, epoch) {
    const { space } = view;
    const known = this.#keys.get(`${space.id}/${epoch}`);
    if (known) return known;
    const isCovered = epoch >= view.from && epoch < view.until;
    const other = isCovered ? view : await this.load(space.prefix, epoch);
    const grant = other?.space.id === space.id && other.grants.find((it) => it.epoch === epoch);
    if (!grant) throw this.#noGrant(space, epoch);
    return this.open(space, grant);
  }

  /** Returns the secrets of any epoch, which all have the same name key. @param {View} view */
  async nameKeys({ space }) {
    const known = this.#keys.get(space.id);
    if (known) return known;
    let failure = this.#noGrant(space, space.epoch);
    for await (const grant of this.grants(space)) {
      try {
        return await this.open(space, grant);
      } catch (error) {
        if (!(error instanceof ConfidentialError)) throw error;
        failure = error;
      }
    }
    throw failure;
  }

  /** Yields this client's grants in the order of their epochs. @param {ConfidentialSpace} space */
  async *grants(space, first = 0) {
    for (let from = first; from < Infinity;) {
      const view = await this.load(space.prefix, from);
      if (view?.space.id !== space.id) return;
      yield* view.grants;
      from = view.until;
    }
  }

  /** @param {ConfidentialSpace} space @param {StoredGrant} grant */
  async open({ origin, prefix, hidesNames, id }, { reader, generation, epoch, ...stored }) {
    const secret = await this.readingSecret(generation);
    const space = { origin: unhex(origin), prefix, hidesNames, id: unhex(id) };
    const facts = { number: epoch, check: unhex(stored.check) };
    try {
      const keys = await secret.openGrant(space, facts, unhex(reader), unhex(stored.grant));
      return remember(this.#keys, id, remember(this.#keys, `${id}/${epoch}`, keys));
    } catch (error) {
      if (!(error instanceof ConfidentialError)) throw error;
      const which = `epoch ${epoch} of ${shown(prefix)}, granted by ${stored.granter}`;
      throw new ConfidentialError(error.code, `${which}: ${error.message}`);
    }
  }

  /** @param {ConfidentialSpace} space @param {number} epoch */
  #noGrant({ prefix, readers }, epoch) {
    if (!readers.some(({ key }) => key === this.reader)) return notReader(prefix);
    const message = `this key has no grant for epoch ${epoch} of ${shown(prefix)}`;
    return new ConfidentialError("no_grant", `${message}: ask the owner to add it with the past`);
  }

  /** Returns the stored form of `key`. @param {View} view @param {Uint8Array} key */
  async storedKey(view, key) {
    return view.space.hidesNames ? (await this.nameKeys(view)).storedKey(key) : key;
  }
}

/** @param {Uint8Array} key The space's prefix, or a stored key in it. */
export function notReader(key) {
  const message = `this client is not a reader of ${shown(key)}: ask the space's owner to add it`;
  return new ConfidentialError("not_reader", message);
}

/** @param {Uint8Array} key */
export function noSpace(key) {
  const message = `${shown(key)} is in no confidential space: create one with the option readers`;
  return new ConfidentialError("no_space", message);
}
