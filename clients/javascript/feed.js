// @ts-check
// A verified feed of what has really changed in a ledger. See `docs/use/changes.md`.
//
// Invariants:
// - The feed reads all events and filters them itself, because a member can omit events from a
//   filtered stream.
// - Nothing that a writer stores ends the feed. Only a failed request does.

import { bytes, startsWith } from "./bytes.js";
import { standInOf } from "./disclosure.js";
import { effects, mayMatch, reload } from "./effects.js";
import { LedgerError } from "./errors.js";
import { hasKeys } from "./operations.js";

/** @import { Connection } from "./connection.js" */
/** @import { Feed, FeedChange, FeedOptions } from "./index.js" */
/** @import { Opener } from "./opening.js" */

const POSITION = /^(\d{1,15})(?:\.(\d{1,9})(r?)@([0-9a-f]{8}))?$/;

/**
 * @param {Connection} ledger @param {Opener} opener @param {FeedOptions} options
 * @param {boolean} [showsStored] Adds `storedValue`, which is the value before it was decrypted.
 */
export function feed(ledger, opener, { from = 0, prefix = "", signal }, showsStored = false) {
  const follower = new Follower(ledger, opener, Uint8Array.from(bytes(prefix)), from, showsStored);
  const get = () => follower.position;
  return /** @type {Feed} */ (Object.defineProperty(follower.follow(signal), "position", { get }));
}

class Follower {
  #ledger;
  #opener;
  #prefix;
  #showsStored;
  /** The start of the chain id, because a restored ledger numbers its transactions from 0 again. */
  #chain;
  /**
   * `index` counts the passed changes of the transaction `sequence`, including those outside the
   * prefix. `isRemoving` says that the feed has yet to report the end of a removal.
   */
  #at;
  /** The height at which the members last reported on their removals. */
  #removalsHeight = 0;

  /**
   * @param {Connection} ledger @param {Opener} opener @param {Uint8Array} prefix
   * @param {number | string} from @param {boolean} showsStored
   */
  constructor(ledger, opener, prefix, from, showsStored) {
    const { application, chain } = ledger.verifier.genesis;
    if (!hasKeys(application)) throw new TypeError("only records and kv have a feed of changes");
    this.#ledger = ledger;
    this.#opener = opener;
    this.#prefix = prefix;
    this.#showsStored = showsStored;
    this.#chain = chain.slice(0, 8);
    const found = POSITION.exec(String(from).trim());
    if (!found) throw new RangeError("from must be a sequence number, or the position of a change");
    const [, sequence, index = "0", mark, origin] = found;
    if (origin && origin !== this.#chain) {
      const help = "List the keys again, and follow from that listing.";
      throw new LedgerError("other_ledger", "the position belongs to another ledger", help);
    }
    this.#at = { sequence: Number(sequence), index: Number(index), isRemoving: mark === "r" };
  }

  get position() {
    const { sequence, index, isRemoving } = this.#at;
    return `${sequence}.${index}${isRemoving ? "r" : ""}@${this.#chain}`;
  }

  /** @param {AbortSignal} [signal] @returns {AsyncGenerator<FeedChange>} */
  async *follow(signal) {
    while (!signal?.aborted) {
      try {
        for await (const event of this.#ledger.events({ from: this.#at.sequence, signal })) {
          const changes = effects(event, this.#prefix, this.#ledger.key?.public);
          yield* this.#deliver(event, changes, event.sequence + 1);
        }
      } catch (error) {
        if (!(error instanceof LedgerError && error.code === "pruned")) throw error;
        const newest = await this.#ledger.newestBlock();
        if (!newest || newest.sequence <= this.#at.sequence) throw error;
        const at = { ...newest, sequence: this.#at.sequence };
        yield* this.#deliver(at, reload(at, "pruned", this.#prefix), newest.sequence);
      }
    }
  }

  /**
   * Yields the changes that the follower wants and has not had. `sequence` follows them.
   * @param {{sequence: number, height: number, time: string}} at @param {FeedChange[]} changes
   * @param {number} sequence
   */
  async *#deliver(at, changes, sequence) {
    const [before, cause] = [this.#at, changes.at(-1)?.cause];
    const after = { ...before, sequence, index: 0 };
    // Decrypting, and the follower's own reads, must not use an older state.
    this.#ledger.reached(at.height);
    if ((cause && cause !== "grant") || (before.isRemoving && at.height > this.#removalsHeight)) {
      after.isRemoving = await this.#isRemoving();
      if (before.isRemoving && !after.isRemoving) {
        const others = changes.filter((it) => !it.cause);
        changes = [...others, ...reload(at, cause ?? "removal", this.#prefix)];
      }
    }
    const ready = [];
    for (const [index, stored] of changes.entries()) {
      // A reload is always the last change, so no position inside the transaction follows it.
      const change = stored.cause
        ? { ...stored, height: Math.max(stored.height, this.#removalsHeight) }
        : index >= before.index && (await this.#select(stored));
      const shown = this.#showsStored && { storedValue: stored.value };
      if (change) ready.push({ change: { ...change, ...shown }, index: index + 1 });
    }
    for (const item of ready) {
      const isLast = item === ready.at(-1);
      this.#at = isLast ? after : { ...before, index: item.index };
      yield { ...item.change, isLast, position: this.position };
    }
    this.#at = after;
  }

  /**
   * Decrypts `change`, and returns it unless it is known to be outside the prefix.
   * @param {FeedChange} change
   */
  async #select(change) {
    if (change.key.length > 0 && !mayMatch(change.key, this.#prefix)) return null;
    if (this.#opener.isNeeded(change.key)) {
      // A forgettable value is not copied, and neither is its hidden name, which could therefore be
      // under any prefix.
      if (change.kind === "forget") return change;
      const standIn = standInOf(change.value);
      if (standIn) return { ...change, value: standIn };
      const writer = { client: change.client ?? "", signer: change.signers[0] ?? null };
      const opened = await this.#opener.change(change.key, change.value, writer, change.height);
      if (!opened) return null;
      change = { ...change, ...opened, kind: opened.problem ? "unreadable" : change.kind };
    }
    return change.key.length === 0 || startsWith(change.key, this.#prefix) ? change : null;
  }

  /** Returns whether a removal is in progress. No proof shows this, so f + 1 members must agree. */
  async #isRemoving() {
    const { answer, height } = await this.#ledger.agreed(async (ask) => {
      const { json } = await ask("v1/usage");
      return { answer: json.removals > 0, height: json.height };
    });
    this.#removalsHeight = height;
    return answer;
  }
}
