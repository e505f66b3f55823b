// @ts-check
// Decrypts the confidential entries of verified pages and transactions.
//
// Any writer can store an envelope that does not open. Such an entry becomes an item with an error
// that names its signer, so that it never stops a listing or a stream. Failures of the network or
// of a proof are thrown as usual.

import { AccessError } from "./access.js";
import { hex, same, startsWith, text, unhex } from "./bytes.js";
import {
  ConfidentialError,
  isEnvelope,
  isPrivate,
  readHeader,
  sealedEpoch,
  shown,
  TAG_DIGITS,
} from "./disclosure.js";
import { Fetcher } from "./erasable.js";
import { noSpace, notReader, remember } from "./keyring.js";
import { pause } from "./members.js";
import { digestIn } from "./operations.js";

/** @import { Connection } from "./connection.js" */
/** @import { Steps } from "./format3.js" */
/** @import { Keyring, View } from "./keyring.js" */
/** @import { ProvedPage } from "./proofs.js" */
/** @import { Query } from "./queries.js" */
/** @import { Entry } from "./records.js" */
/** @typedef {{client: string, signer: string | null}} Writer */
/** @typedef {{key: Uint8Array, signer: string, error: ConfidentialError}} Unreadable */
/**
 * @typedef {Omit<Entry, "state"> & {state: string, storedKey?: Uint8Array, envelope?: Uint8Array,
 *   error?: ConfidentialError}} OpenedEntry
 */

/** A new reader gets its grants one transaction after it was added, so it waits for them. */
const [GRANT_TRIES, GRANT_PAUSE_MS] = [20, 250];
/** How many versions of a deleted key are searched for its hidden name. */
const NAME_VERSIONS_MAX = 20;

/** Returns whether a stored key may be the tag of a name under `prefix`. @param {Uint8Array} key */
export function mayHide(key, prefix = key) {
  const isTag = /^[0-9a-f]{64}$/.test(text(key.subarray(-TAG_DIGITS)) ?? "");
  return isTag && isPrivate(key) && startsWith(prefix, key.subarray(0, -TAG_DIGITS));
}

export class Opener {
  #ledger;
  #keyring;
  #fetcher;
  /** The keys behind stored keys, both in hex. @type {Map<string, string>} */
  #names = new Map();
  /** The epochs whose grant has been waited for. @type {Map<string, boolean>} */
  #awaited = new Map();

  /** @param {Connection} ledger @param {Keyring} keyring */
  constructor(ledger, keyring) {
    this.#ledger = ledger;
    this.#keyring = keyring;
    this.#fetcher = new Fetcher(ledger);
  }

  /** Returns whether reading `key` involves this module. @param {Uint8Array} key */
  isNeeded(key) {
    return isPrivate(key) && this.#ledger.verifier.genesis.application === "records";
  }

  /**
   * Like `isNeeded`, but also looks for a space if the key may be from before format 3.
   * @param {Uint8Array} key
   */
  async isConfidential(key) {
    if (!this.isNeeded(key)) return false;
    if (!this.#ledger.verifier.hasOlderData) return true;
    return Boolean(this.#keyring.cached(key) ?? (await this.#keyring.find(key)));
  }

  /**
   * Returns whether a key of a transaction is under `prefix`, or is a tag that may be.
   * @param {Uint8Array} key @param {Uint8Array} prefix
   */
  mayMatch(key, prefix) {
    if (startsWith(key, prefix)) return true;
    return mayHide(key, prefix) && this.#keyring.cached(key)?.space.hidesNames !== false;
  }

  /** Returns the key under which the ledger stores `key`. @param {Uint8Array} key */
  async storedKey(key) {
    const view = this.isNeeded(key) && (await this.#keyring.find(key));
    return view ? this.#keyring.storedKey(view, key) : key;
  }

  /**
   * Yields the pages of a query with plain keys, and opens their entries.
   * @param {Query & {name: "record" | "history" | "list" | "diff"}} query
   */
  async *pages(query, skipsClosed = false) {
    if ("key" in query) {
      const key = await this.storedKey(query.key);
      if (!same(key, query.key)) remember(this.#names, hex(key), hex(query.key));
      for await (const page of this.#ledger.pages({ ...query, key })) yield await this.page(page);
      return;
    }
    const view = this.isNeeded(query.prefix) && (await this.#keyring.find(query.prefix, true));
    // A reader's listing should fail, and not be full of errors, if it has no access at all.
    if (view) await this.#keyring.nameKeys(view);
    const prefix = view && view.space.hidesNames ? view.space.prefix : query.prefix;
    await this.#checkStart(query.from);
    const isWanted = (/** @type {Uint8Array} */ key, /** @type {OpenedEntry | null} */ entry) =>
      startsWith(key, query.prefix) || entry?.state === "unreadable" || mayHide(key, query.prefix);
    for await (const stored of this.#ledger.pages({ ...query, prefix }, skipsClosed)) {
      const page = await this.page(stored);
      const entries = page.entries.filter((entry) => isWanted(entry.key, entry));
      const differences = page.differences.filter(({ key }) => isWanted(key, null));
      yield { ...page, entries, differences };
    }
  }

  /** Throws if the start of a listing is a hidden name. @param {Uint8Array} from */
  async #checkStart(from) {
    const isStored = mayHide(from) || mayHide(from.subarray(0, -1));
    const view = this.isNeeded(from) && !isStored && (await this.#keyring.find(from, true));
    if (view && view.space.hidesNames && from.length > view.space.prefix.length) {
      throw new RangeError("hidden names have no order, so from must be the next of a page");
    }
  }

  /** Returns `page` with plain keys and values. Its proof is unchanged. @param {ProvedPage} page */
  async page(page) {
    const { height } = page.certified;
    const entries = [];
    const differences = [];
    for (const entry of page.entries) entries.push(await this.entry(entry, height));
    for (const difference of page.differences) {
      const before = difference.before && (await this.entry(difference.before, height));
      const after = difference.after && (await this.entry(difference.after, height));
      const named = [after, before].find((it) => it && !same(it.key, difference.key));
      differences.push({ key: (named ?? difference).key, before, after });
    }
    return { ...page, entries, differences };
  }

  /** @param {Entry} entry @param {number} height @returns {Promise<OpenedEntry>} */
  async entry(entry, height) {
    const { key: storedKey, value: envelope } = entry;
    if (!this.isNeeded(storedKey)) return entry;
    if (!envelope) {
      const key = await this.#nameOf(storedKey, height);
      return same(key, storedKey) ? entry : { ...entry, key, storedKey };
    }
    if (!(await this.isSealed(storedKey, envelope))) return entry;
    const key = unhex(this.#names.get(hex(storedKey)) ?? hex(storedKey));
    // A hidden name is erased with its value.
    const forgotten = { ...entry, key, state: "forgotten", storedKey };
    if (entry.state === "forgotten") return forgotten;
    const opened = await this.open(storedKey, envelope, entry, height);
    if (!(opened instanceof ConfidentialError)) return { ...entry, ...opened, storedKey, envelope };
    if (opened.code === "forgotten") return forgotten;
    return { ...entry, key, state: "unreadable", value: null, storedKey, envelope, error: opened };
  }

  /**
   * Returns whether a stored value is an envelope, or the stand-in of one.
   * @param {Uint8Array} storedKey @param {Uint8Array} value
   */
  async isSealed(storedKey, value) {
    if (!digestIn(value)) return isEnvelope(value);
    // Before format 3, an ordinary forgettable space could lie under `_private/`.
    if (!this.#ledger.verifier.hasOlderData) return true;
    return Boolean(this.#keyring.cached(storedKey) ?? (await this.#keyring.load(storedKey, 0)));
  }

  /**
   * Returns the envelope that `held` is or stands for.
   * @param {Uint8Array} storedKey @param {Uint8Array} held @param {number} height
   */
  async behind(storedKey, held, height) {
    if (isEnvelope(held)) return held;
    // Someone who cannot open the envelope need not fetch it.
    await this.#withView(storedKey, 0, height, async (view) =>
      this.#keyring.nameKeys(await this.#withGrant(view, view.space.epoch)),
    );
    return this.#fetcher.fetch(storedKey, held);
  }

  /**
   * Opens the changes of a transaction. A change that does not open stays as it is.
   * @param {Steps} steps @param {Writer} writer @param {number} height
   * @param {boolean} isAgreement
   */
  async transaction(steps, writer, height, isAgreement) {
    /** @type {Steps} */
    const transaction = { if: [], do: [] };
    /** @type {Unreadable[]} */
    const unreadable = [];
    const signer = writer.signer ?? writer.client;
    const report = (/** @type {Uint8Array} */ key, /** @type {string} */ why) => {
      const message = `${shown(key)}, signed by ${signer}: ${why}`;
      const error = new ConfidentialError("envelope_unreadable", message);
      unreadable.push({ key, signer, error });
    };
    /** @type {(step: Steps["do"][number]) => Promise<Steps["do"][number]>} */
    const named = async (step) => {
      const key = await this.#nameOf(step.key, height);
      if (same(key, step.key) && (await this.#misleads(key, height, isAgreement))) {
        report(key, "the space hides names, and this is not a name that opens");
      }
      return { ...step, key };
    };
    for (const step of steps.do) {
      const { key, value } = step;
      if (!value) transaction.do.push(await named(step));
      else if (!this.isNeeded(key) || sealedEpoch(value) === null) transaction.do.push(step);
      else {
        const opened = await this.open(key, value, writer, height);
        const isOpen = !(opened instanceof ConfidentialError);
        if (!isOpen) unreadable.push({ key, signer, error: opened });
        transaction.do.push(isOpen ? opened : step);
      }
    }
    for (const step of steps.if) transaction.if.push(await named(step));
    // The ledger compares only stored keys, and a name can look like another stored key.
    const names = transaction.do.map(({ key }) => hex(key));
    /** @type {Map<string, number>} */
    const counts = new Map();
    for (const name of names) counts.set(name, (counts.get(name) ?? 0) + 1);
    const repeated = steps.do.find(
      ({ key }, at) => hex(key) !== names[at] && counts.get(names[at]) !== 1,
    );
    if (repeated && unreadable.length === 0) {
      report(repeated.key, "its name is also the key of another change");
    }
    return { transaction: repeated ? steps : transaction, unreadable };
  }

  /**
   * Opens a put or a deletion that has executed. An unknown hidden name becomes empty. Returns null
   * for the deletion of a key that cannot exist.
   * @param {Uint8Array} storedKey @param {Uint8Array | null} value @param {Writer} writer
   * @param {number} height
   */
  async change(storedKey, value, writer, height) {
    let problem = null;
    if (value) {
      if (!isEnvelope(value)) return { key: storedKey, value, problem };
      const opened = await this.open(storedKey, value, writer, height);
      if (!(opened instanceof ConfidentialError)) return { ...opened, problem };
      problem = opened.message;
    }
    const key = await this.#nameOf(storedKey, height);
    if (!same(key, storedKey)) return { key, value: null, problem };
    let isHidden = mayHide(key);
    if (this.#keyring.reader) {
      const cached = this.#keyring.cached(key);
      const isRecent = cached && cached.page.certified.height >= height;
      const space = (isRecent ? cached : await this.#keyring.load(key, 0))?.space;
      const isTag = isHidden && key.length - TAG_DIGITS === space?.prefix.length;
      isHidden = Boolean(space?.hidesNames);
      if (isHidden && !isTag && !problem) return null;
    }
    if (!isHidden) return { key, value: null, problem };
    problem ??= "the hidden name of a deleted key does not open";
    return { key: new Uint8Array(), value: null, problem };
  }

  /**
   * Returns what an outsider needs to verify an envelope, or throws.
   * @param {Uint8Array} storedKey @param {Uint8Array} envelope @param {Writer} writer
   * @param {number} height A height at which the envelope existed.
   */
  async disclose(storedKey, envelope, { client, signer }, height) {
    const { epoch } = readHeader(envelope);
    return this.#withView(storedKey, epoch, height, async (view) => {
      const keys = await this.#keyring.keys(await this.#withGrant(view, epoch), epoch);
      try {
        const content = await keys.disclose({ storedKey, signer: unhex(client) }, envelope);
        return { space: view.space, ...content };
      } catch (error) {
        if (!(error instanceof ConfidentialError)) throw error;
        const which = `${shown(storedKey)}, signed by ${signer ?? client}`;
        throw new ConfidentialError(error.code, `${which}: ${error.message}`);
      }
    });
  }

  /**
   * Returns the key and the value in an envelope or behind its stand-in, or why they do not open.
   * @param {Uint8Array} storedKey @param {Uint8Array} held @param {Writer} writer
   * @param {number} height
   */
  async open(storedKey, held, writer, height) {
    try {
      const envelope = await this.behind(storedKey, held, height);
      const { space, name, value } = await this.disclose(storedKey, envelope, writer, height);
      if (!space.hidesNames) return { key: storedKey, value };
      return {
        key: unhex(remember(this.#names, hex(storedKey), hex(space.prefix) + hex(name))),
        value,
      };
    } catch (error) {
      if (error instanceof ConfidentialError) return error;
      throw error;
    }
  }

  /**
   * Runs `use` on the cached view, and again on a new one if it fails and is older than `height`.
   * @template T
   * @param {Uint8Array} storedKey @param {number} epoch @param {number} height
   * @param {(view: View) => Promise<T>} use
   */
  async #withView(storedKey, epoch, height, use) {
    if (!this.#keyring.reader) throw notReader(storedKey);
    const cached = this.#keyring.cached(storedKey);
    try {
      if (cached) return await use(cached);
    } catch (error) {
      const isOld = cached && cached.page.certified.height < height;
      if (!(error instanceof ConfidentialError && isOld)) throw error;
    }
    return use(await this.#loadView(storedKey, epoch));
  }

  /** @param {Uint8Array} storedKey @param {number} epoch */
  async #loadView(storedKey, epoch) {
    const view = await this.#keyring.load(storedKey, epoch).catch((error) => {
      if (!(error instanceof AccessError) || error.status !== 403) throw error;
      const message = `opening ${shown(storedKey)} needs a token with the scope read`;
      throw new ConfidentialError("no_grant", message);
    });
    if (!view) throw noSpace(storedKey);
    return view;
  }

  /** Waits once for the grant of a new reader. @param {View} view @param {number} epoch */
  async #withGrant(view, epoch) {
    const { id, prefix, readers } = view.space;
    const isNew = readers.some(
      ({ key, firstEpoch }) => key === this.#keyring.reader && !firstEpoch,
    );
    if (isNew && epoch === view.space.epoch && !this.#awaited.has(`${id}/${epoch}`)) {
      remember(this.#awaited, `${id}/${epoch}`, true);
      for (let tries = 0; tries < GRANT_TRIES && view.grants.length === 0; tries++) {
        await pause(GRANT_PAUSE_MS);
        view = (await this.#keyring.load(prefix, epoch)) ?? view;
      }
    }
    return view;
  }

  /**
   * Returns whether a condition or deletion must not be shown with this stored key. In a space that
   * hides names, it would look like one on the entry of that name, but never concerns it. A party
   * must know what it agrees to. Other events keep a stored key of 64 hex digits, unless that is
   * also the name of an entry.
   * @param {Uint8Array} storedKey @param {number} height @param {boolean} isAgreement
   */
  async #misleads(storedKey, height, isAgreement) {
    if (!this.isNeeded(storedKey)) return false;
    try {
      const view = this.#keyring.cached(storedKey) ?? (await this.#loadView(storedKey, 0));
      const { prefix, hidesNames } = view.space;
      if (!hidesNames) return false;
      const isTag = mayHide(storedKey) && storedKey.length === prefix.length + TAG_DIGITS;
      if (isAgreement || !isTag) return true;
      if (!(await this.#hides(storedKey, height))) return false;
      const key = await this.#keyring.storedKey(view, storedKey);
      return (await this.#ledger.page({ name: "record", key, at: null })).entries.length > 0;
    } catch (error) {
      if (error instanceof ConfidentialError) return false;
      throw error;
    }
  }

  /**
   * Returns the key behind a stored key that has no envelope, or the stored key if no earlier
   * version shows it.
   * @param {Uint8Array} storedKey @param {number} height
   */
  async #nameOf(storedKey, height) {
    const isTag = this.isNeeded(storedKey) && mayHide(storedKey);
    if (isTag && !this.#names.has(hex(storedKey)) && (await this.#hides(storedKey, height))) {
      const query = { key: storedKey, from: null, limit: NAME_VERSIONS_MAX };
      const page = await this.#ledger.page({ name: "history", ...query });
      for (const entry of page.entries) {
        if (entry.state !== "present") continue;
        if (!(await this.entry(entry, page.certified.height)).error) break;
      }
    }
    const known = isTag && this.#names.get(hex(storedKey));
    return known ? unhex(known) : storedKey;
  }

  /** Returns whether this client can read a name behind it. @param {Uint8Array} storedKey */
  async #hides(storedKey, height = 0) {
    try {
      return await this.#withView(storedKey, 0, height, async (view) => {
        if (!view.space.hidesNames) return false;
        if (view.from === 0 && view.grants.length === 0) throw notReader(view.space.prefix);
        return Boolean(await this.#keyring.nameKeys(view));
      });
    } catch (error) {
      if (error instanceof ConfidentialError) return false;
      throw error;
    }
  }
}
