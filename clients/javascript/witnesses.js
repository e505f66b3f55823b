// Compares an event with the blocks of the members that did not stream it.
//
// This covers what no proof does, such as the signer's name, and the events of a member that is too
// old to prove them. If f other members agree with the streaming one, one of the f + 1 is correct.

import { AccessError, denial, Denials } from "./access.js";
import { timeOf } from "./bytes.js";
import { LedgerError, need } from "./errors.js";
import { eventOf, messages } from "./events.js";
import { pause, refusalOf, request } from "./members.js";
import { sameJson } from "./rendering.js";

/** @import { Event } from "./events.js" */

/** How long a witness may take to respond, or to catch up with the streaming member. */
const PATIENCE_MS = 2000;
/** How long a witness may take for all pages of one block. */
const BLOCK_MS = 12000;
/** How long a witness that failed is left out, so that it does not delay every event. */
const REST_MS = 10000;
const RETRY_MS = 100;

export class Witnesses {
  #urls;
  #chain;
  /** @type {Map<URL, number>} */
  #restingUntil = new Map();
  /**
   * The block that each witness was last asked for.
   * @type {Map<URL, {height: number, events: Map<number, object>}>}
   */
  #blocks = new Map();
  #denied = new Denials();
  /** The witnesses that show no blocks to the token. @type {Set<URL>} */
  #scoped = new Set();

  /** @param {URL[]} urls @param {string} chain */
  constructor(urls, chain) {
    this.#urls = urls;
    this.#chain = chain;
  }

  /**
   * Returns whether `needed` witnesses, or all of them, report that the event `sequence` exists.
   * @param {URL} streaming @param {number} sequence @param {number} needed
   */
  async have(streaming, sequence, needed) {
    this.#denied.expire();
    let missing = Math.min(needed, this.#urls.length - 1);
    const others = this.#urls.filter((url) => url !== streaming && !this.#denied.has(url));
    const restOf = (/** @type {URL} */ url) => this.#restingUntil.get(url) ?? 0;
    for (const url of others.sort((a, b) => restOf(a) - restOf(b))) {
      if (missing === 0) break;
      try {
        const signal = AbortSignal.timeout(PATIENCE_MS);
        const { json } = await request(url, "v1/status", { signal });
        if (json.chain === this.#chain && json.sequence > sequence) missing--;
      } catch (error) {
        if (error instanceof AccessError) this.#denied.set(url, error);
        else this.#restingUntil.set(url, performance.now() + REST_MS);
      }
    }
    if (missing > 0) this.#checkAccess(needed);
    return missing === 0;
  }

  /** Throws if a correct witness rejects the credentials. @param {number} faults */
  #checkAccess(faults) {
    if (this.#denied.size <= faults) return;
    const error = denial([...this.#denied.values()]);
    this.#denied.clear();
    throw error;
  }

  /**
   * Asks witnesses until `needed` of them agree with `event`, or none is left.
   * @param {URL} streaming @param {Event} event @param {number} needed
   */
  async compare(streaming, event, needed) {
    this.#denied.expire();
    const start = performance.now();
    const isAvailable = (/** @type {URL} */ url) =>
      url !== streaming && (this.#restingUntil.get(url) ?? start) <= start;
    const pending = this.#urls.filter(isAvailable).filter((url) => !this.#denied.has(url));
    const ours = { ...event, clientSequence: String(event.clientSequence) };
    let [agreeing, isContradicted] = [0, false];
    for (let url; agreeing < needed && (url = pending.shift()); ) {
      try {
        if (sameJson(await this.#event(url, event), ours)) agreeing++;
        else isContradicted = true;
      } catch (error) {
        const isLagging = error instanceof LedgerError && error.code === "not_found";
        if (error instanceof AccessError) this.#denied.set(url, error);
        else if (isLagging && performance.now() < start + PATIENCE_MS) {
          await pause(RETRY_MS / pending.push(url));
        } else this.#restingUntil.set(url, performance.now() + REST_MS);
      }
    }
    if (agreeing < needed) this.#checkAccess(needed);
    return { isConfirmed: agreeing >= needed, isContradicted };
  }

  /**
   * Returns a witness's version of an event, from its block or else from its stream.
   * @param {URL} url @param {Event} event
   */
  async #event(url, { height, sequence }) {
    try {
      if (!this.#scoped.has(url)) return (await this.#events(url, height)).get(sequence);
    } catch (error) {
      if (!(error instanceof AccessError && error.code === "forbidden")) throw error;
      this.#scoped.add(url);
    }
    const signal = AbortSignal.timeout(PATIENCE_MS);
    for await (const [first] of messages(url, `v1/events?from=${sequence}`, signal)) {
      if (first.event === "error") throw refusalOf(503, first.data, url);
      // The witness skips the event, so it denies that the event lies within the scope.
      if ("id" in first && !first.data) return undefined;
      const theirs = eventOf(first.data);
      return { ...theirs, clientSequence: String(theirs.clientSequence) };
    }
    need(false, "the stream ended");
  }

  /** Returns the events of a block by sequence. @param {URL} url @param {number} height */
  async #events(url, height) {
    const cached = this.#blocks.get(url);
    if (cached?.height === height) return cached.events;
    const deadline = performance.now() + BLOCK_MS;
    const page = async (/** @type {number} */ first) => {
      const path = `v1/blocks/${height}?limit=1000&first=${first}`;
      return (await request(url, path, { signal: AbortSignal.timeout(PATIENCE_MS) })).json;
    };
    const block = await page(0);
    need(block.chain === this.#chain, "the member serves another ledger");
    const listed = block.transactions;
    while (listed.length < block.transactions_count) {
      const { transactions } = await page(listed.length);
      need(transactions.length > 0 && performance.now() < deadline, "the block is incomplete");
      listed.push(...transactions);
    }
    // A transaction that a block lists twice executes only once.
    const executed = new Map();
    for (const transaction of listed) {
      const name = `${transaction.client}/${transaction.sequence}`;
      if (transaction.result && !executed.has(name)) executed.set(name, transaction);
    }
    need(executed.size > 0 || listed.length === 0, "the member did not execute this block");
    const [events, time] = [new Map(), timeOf(block.timestamp_us)];
    for (const { client, sequence: name, signer, operation, result } of executed.values()) {
      const sequence = block.receipts.size - executed.size + events.size;
      const who = { client, clientSequence: String(name), signer };
      events.set(sequence, { sequence, height, time, ...who, operation, result });
    }
    this.#blocks.set(url, { height, events });
    return events;
  }
}
