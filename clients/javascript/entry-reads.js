// @ts-check
// Reads, lists and proves entries by their plain keys.
//
// Hidden names have no order on the ledger, so a prefix of them is listed by reading its whole
// space. A key under `_private/` that has no space may be a hidden name too, so only a part of it
// is sent, for which the ledger has the same empty answer.

import { isWithheld } from "./access.js";
import { agreeOnClosing } from "./agreement.js";
import { signersIn } from "./answers.js";
import { attach } from "./attachment.js";
import { bytes, join, same, startsWith } from "./bytes.js";
import { closingOf, isClosed } from "./closed.js";
import { ConfidentialError } from "./disclosure.js";
import { unopened } from "./entry-content.js";
import { Entry, noValue } from "./entry.js";
import { hasNeighboursError } from "./errors.js";
import { noSpace, notReader } from "./keyring.js";

/** @import { Connection } from "./connection.js" */
/** @import { Contents } from "./entry-content.js" */
/** @import { Opened } from "./entry.js" */
/** @import { Keyring } from "./keyring.js" */
/** @import { Opener } from "./opening.js" */
/** @import { Moment, Query } from "./queries.js" */
/** @import { Confidential } from "./readers.js" */
/** @import { Entry as Version } from "./records.js" */
/** @typedef {{at: Moment, isWithholding: boolean, withNeighbours?: boolean}} Mode */
/**
 * @typedef {object} Target How the members are asked about a caller's key or prefix.
 * @property {Uint8Array} asked What the caller gave.
 * @property {Uint8Array} sent What the members may see.
 * @property {"plain" | "confidential" | "unused"} place An unused key has no space and no entry.
 */
/**
 * @typedef {{entry: Entry, opened: Opened, proof: string | null, hasNeighbours?: boolean}} Found
 */
/** @typedef {(sequence: number) => void} OnState Learns which transaction follows the state. */

/** The number of items in a page of a listing or a history. */
const PAGE_ITEMS = 256;
/** How many values of a page are fetched and decrypted at once. */
const FETCHES_MAX = 8;
/** No event shows that a total has changed, so a listing must not pass one off as a record. */
const TOTALS = bytes("_tables/total,");

export class EntryReader {
  #ledger;
  #keyring;
  #opener;
  #contents;
  #confidential;

  /**
   * @param {Connection} ledger @param {Keyring} keyring @param {Opener} opener
   * @param {Contents} contents @param {Confidential} confidential
   */
  constructor(ledger, keyring, opener, contents, confidential) {
    this.#ledger = ledger;
    this.#keyring = keyring;
    this.#opener = opener;
    this.#contents = contents;
    this.#confidential = confidential;
  }

  /** @param {Uint8Array} key @param {Mode} mode */
  async read(key, mode) {
    let target;
    try {
      target = await this.#keyTarget(key);
    } catch (error) {
      // Only a reader can compute the stored key of a hidden name.
      if (!(error instanceof ConfidentialError)) throw error;
      return new Entry(key, unopened(error));
    }
    return (await this.#lookUp(target, mode)).entry;
  }

  /** @param {Uint8Array} key @param {Mode} mode */
  async prove(key, mode) {
    let target = await this.#keyTarget(key);
    if (target.place === "unused") {
      // A proof names its key, and before format 3 such a key could have had a plain value.
      if (!this.#ledger.verifier.hasOlderData) throw noSpace(key);
      target = { asked: key, sent: key, place: "plain" };
    }

    const { entry, opened, proof, hasNeighbours } = await this.#lookUp(target, mode);
    if (proof === null) throw noValue(entry);
    const { withNeighbours } = mode;
    if (hasNeighbours && !withNeighbours) throw hasNeighboursError();

    if (opened.isDecrypted) {
      const version = entry.version ?? undefined;
      const disclosure = await this.#confidential.disclose(key, { version, withNeighbours });
      return { entry, file: disclosure.proof, revealsSecret: true };
    }
    if (opened.salt && opened.value) {
      return { entry, file: attach(proof, join([opened.salt, opened.value])), revealsSecret: true };
    }
    return { entry, file: proof, revealsSecret: false };
  }

  /** @param {Uint8Array} prefix @param {Mode} mode @param {OnState} onState */
  async *list(prefix, mode, onState) {
    const target = await this.#prefixTarget(prefix);
    const range = { prefix: target.sent, from: bytes(""), limit: PAGE_ITEMS };
    const query = /** @type {Query} */ ({ name: "list", ...range, at: mode.at });

    for await (const entry of this.#entries(query, target, mode, onState)) {
      if (startsWith(entry.key, TOTALS) && !startsWith(prefix, TOTALS)) continue;
      const mayBeInside = entry.content === "unreadable" || entry.content === "withheld";
      const isUnnamed = mayBeInside && same(entry.key, entry.storedKey);
      if (isUnnamed || entry.content === "closed" || startsWith(entry.key, prefix)) yield entry;
    }
  }

  /** @param {Uint8Array} key @param {Mode} mode @param {OnState} onState */
  async *history(key, mode, onState) {
    const target = await this.#keyTarget(key);
    let from = null;
    if (mode.at) {
      const then = await this.#lookUp(target, { ...mode, isWithholding: true });
      from = then.entry.version ?? 0;
    }

    const query = { key: target.sent, from, limit: PAGE_ITEMS };
    yield* this.#entries({ name: "history", ...query }, target, mode, onState);
  }

  /** @param {Uint8Array} key @returns {Promise<Target>} */
  async #keyTarget(key) {
    const { view, target } = await this.#place(key, false);
    return view ? { ...target, sent: await this.#keyring.storedKey(view, key) } : target;
  }

  /** @param {Uint8Array} prefix @returns {Promise<Target>} */
  async #prefixTarget(prefix) {
    const { view, target } = await this.#place(prefix, true);
    if (!view?.space.hidesNames) return target;

    const sent = view.space.prefix;
    if (!this.#keyring.reader && !same(sent, prefix)) throw notReader(sent);
    return { ...target, sent };
  }

  /** Leaves it to the caller to replace a hidden name. @param {Uint8Array} asked */
  async #place(asked, /** @type {boolean} */ isPrefix) {
    /** @type {Target} */
    const target = { asked, sent: asked, place: "plain" };
    if (!this.#opener.isNeeded(asked)) return { view: null, target };

    const { view, publicBytes } = await this.#keyring.place(asked, isPrefix);
    if (view) {
      target.place = "confidential";
    } else if (publicBytes < asked.length) {
      target.place = "unused";
      target.sent = asked.subarray(0, publicBytes);
    }
    return { view, target };
  }

  /**
   * Reads one key. The result has a proof only if that shows the entry's content.
   * @param {Target} target @param {Mode} mode @returns {Promise<Found>}
   */
  async #lookUp(target, mode) {
    const { asked: key, sent, place } = target;
    if (this.#ledger.verifier.genesis.application !== "records") {
      return this.#lookUpInMap(key, mode);
    }

    /** @type {Query} */
    const query = { name: "record", key: sent, at: mode.at };
    let page;
    try {
      page = await this.#ledger.page(query);
    } catch (error) {
      // The proof of a query can show neighbouring keys, which a narrow token may not see.
      if (isWithheld(error) && !mode.at && place === "plain") {
        return this.#lookUpWithNarrowToken(target, mode);
      }

      await closingOf(this.#ledger.page, query, error);
      return { entry: closed(target), opened: { content: "closed" }, proof: null };
    }

    const { proof, certified, hasNeighbours } = page;
    const version = place === "unused" ? undefined : page.entries.at(0);
    if (!version) {
      /** @type {Opened} */
      const opened = { content: "absent", key };
      const entry = new Entry(storedKeyOf(target), opened, { version: 0 });
      return { entry, opened, proof, hasNeighbours };
    }

    // The state of a closed key does not show a later erasure.
    const opened = await this.#contents.ofVersion(version, certified.height, mode.isWithholding);
    const hasNoValue = version.state === "deleted" || version.state === "forgotten";
    const isProved = hasNoValue || opened.content === "value";
    const entry = entryOf(version, { ...opened, key });
    return { entry, opened, proof: isProved ? proof : null, hasNeighbours };
  }

  /** @param {Target} target @param {Mode} mode @returns {Promise<Found>} */
  async #lookUpWithNarrowToken(target, mode) {
    const ledger = this.#ledger;
    try {
      return await this.#lookUpInMap(target.asked, mode);
    } catch (error) {
      if (!isClosed(error)) throw error;
      if (!(await agreeOnClosing(ledger.members, ledger.convincing(), target.asked))) throw error;
      return { entry: closed(target), opened: { content: "closed" }, proof: null };
    }
  }

  /**
   * Reads only the value of a key that is stored as it is, which needs no right to query.
   * @param {Uint8Array} key @param {Mode} mode @returns {Promise<Found>}
   */
  async #lookUpInMap(key, { isWithholding }) {
    const { value, certified, proof } = await this.#ledger.storedValue(key);

    /** @type {Opened} */
    let opened = { content: "absent" };
    if (value) {
      const stored = { key, value, writer: null, height: certified?.height ?? 0 };
      opened = await this.#contents.of(stored, isWithholding);
    }

    const isProved = !value || opened.content === "value";
    return { entry: new Entry(key, opened), opened, proof: isProved ? proof : null };
  }

  /**
   * Yields the entries of all pages of `query`, with one entry for each closed prefix.
   * @param {Query} query @param {Target} target @param {Mode} mode @param {OnState} onState
   */
  async *#entries(query, target, { isWithholding }, onState) {
    const pages = this.#ledger.pages(query, query.name === "list");
    let step;
    try {
      step = await pages.next();
    } catch (error) {
      const { sequence } = await closingOf(this.#ledger.page, query, error);
      onState(sequence);
      yield closed(target);
      return;
    }

    onState(step.value.certified.sequence);
    if (target.place === "unused") return;

    const named = query.name === "history" ? { key: target.asked } : {};
    for (; !step.done; step = await pages.next()) {
      const page = step.value;
      for (const { prefix } of page.closed ?? []) yield new Entry(prefix, { content: "closed" });

      const open = async (/** @type {Version} */ version) => {
        const { height } = page.certified;
        const opened = await this.#contents.ofVersion(version, height, isWithholding);
        return entryOf(version, { ...opened, ...named });
      };
      for (let start = 0; start < page.entries.length; start += FETCHES_MAX) {
        yield* await Promise.all(page.entries.slice(start, start + FETCHES_MAX).map(open));
      }
    }
  }
}

/** @param {Target} target */
const storedKeyOf = ({ asked, sent, place }) => (place === "unused" ? asked : sent);

/** @param {Target} target */
const closed = (target) => new Entry(storedKeyOf(target), { content: "closed", key: target.asked });

/** @param {Version} version @param {Opened} opened */
function entryOf(version, opened) {
  if (version.state === "not_kept") return new Entry(version.key, opened);
  return new Entry(version.key, opened, { ...version, signers: signersIn(version.signer) });
}
