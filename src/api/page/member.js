// Asks the member that served this page, and nobody else.
//
// Holds: addresses are relative to the page's files, so a path before them stays; a view that the
// reader has left asks nothing more. Elsewhere: what is believed (trust.js).

import { Tally } from "./attestations.js";
import { timeOf } from "./bytes.js";
import { ProofError } from "./errors.js";
import { request } from "./members.js";
import { Verifier } from "./proofs.js";
import { pathOf } from "./queries.js";
import { authorizedMember } from "./token.js";
import { fetchProof } from "./view-chain.js";

/** Where the member is. */
export const BASE = new URL("..", import.meta.url);

const ANSWER_MS = 20000;
/** Requests at once, as many as a browser makes to one host. */
const AT_ONCE = 6;
/** One look through blocks ends after so many of them, or after so many transactions. */
const [LOOK_BLOCKS, LOOK_TRANSACTIONS] = [200, 20000];

/** Of the document that the member gave. @type {Verifier | undefined} */
let verifier;
/** The time in that document, written so that it sorts like the time of a version. */
let founded = "";

/**
 * The paths that each view was denied. A view that updates itself does not ask for them again,
 * because the member logs every denial.
 * @type {WeakMap<AbortSignal, Set<string>>}
 */
const FORBIDDEN = new WeakMap();

/** The member, as one view sees it. */
export class Member {
  /** @param {AbortSignal} signal @param {any} status @param {Verifier} ledger */
  constructor(signal, status, ledger) {
    this.signal = signal;
    this.status = status;
    this.verifier = ledger;
    this.genesis = ledger.genesis;
    this.forbidden = FORBIDDEN.get(signal) ?? new Set();
    FORBIDDEN.set(signal, this.forbidden);
  }

  /** Gives the status alone where the member is starting. @param {AbortSignal} signal */
  static async meet(signal) {
    const status = (await ask("v1/status", signal)).json;
    if (status.bootstrap) return { status };
    if (!verifier || verifier.genesis.chain !== status.chain) {
      const { text, json } = await ask("v1/genesis", signal);
      verifier = new Verifier(text, String(status.chain));
      founded = timeOf(json.founded_us);
    }
    return { status, member: new Member(signal, status, verifier) };
  }

  /**
   * Returns whether a version or a rule set comes from an earlier ledger, whose height it then has.
   * @param {{time: string}} stamp
   */
  hasInherited({ time }) {
    return this.verifier.predecessor !== null && time <= founded;
  }

  /** What the member says. @param {string} path */
  async said(path) {
    return (await ask(path, this.signal)).json;
  }

  /** Like `said`, but null if the reader's credentials lack the scope. @param {string} path */
  async ifPermitted(path) {
    if (this.forbidden.has(path)) return null;
    return this.said(path).catch((error) => {
      if (error.code !== "forbidden") throw error;
      this.forbidden.add(path);
      return null;
    });
  }

  /**
   * Returns the membership list, or null if the reader lacks the scope. Operators need it most when
   * there is no quorum, so the list may be `stale`, which is the member's last known one.
   * @returns {Promise<{current?: any, stale?: any} | null>}
   */
  async membership() {
    try {
      const current = await this.ifPermitted("v1/membership");
      return current && { current };
    } catch (error) {
      if (error.code !== "not_current") throw error;
      return this.said("v1/membership?stale=true");
    }
  }

  /** The proof in its answer. @param {string} path @returns {Promise<object>} */
  async proof(path) {
    return fetchProof((it) => ask(it, this.signal), this.verifier, path);
  }

  /**
   * Reads the newest state. It fails unless the member relays a quorum's attestations.
   * @template {import("./proofs.js").Proved} T
   * @param {string} path @param {(proof: any) => T} verify @returns {Promise<T>}
   */
  async newest(path, verify) {
    const tally = new Tally(this.verifier, crypto.getRandomValues(new Uint8Array(32)));
    const prove = async (asking) => verify(await fetchProof(asking, this.verifier, path));
    const askMember = (path) => ask(path, this.signal);
    const { proved, attestations } = await tally.fetch(askMember, prove);
    tally.add(attestations);
    tally.requireCurrent(proved);
    return proved;
  }

  /** @param {import("./queries.js").Query} query @param {number} [state] */
  async page(query, state) {
    if (state === undefined) {
      return this.newest(pathOf(query, state), (proof) => this.verifier.page(proof, query));
    }
    const page = this.verifier.page(await this.proof(pathOf(query, state)), query);
    if (page.certified.height === state) return page;
    throw new ProofError("the page is from another state");
  }

  /**
   * So many blocks from `top` down, as far as the member keeps them.
   * @param {number} top @param {number} count @param {number} limit Transactions of each.
   */
  async blocks(top, count, limit) {
    const lowest = this.lowest();
    const heights = Array.from({ length: count }, (_, i) => top - i).filter((it) => it >= lowest);
    const found = heights.map((height) =>
      this.said(`v1/blocks/${height}?limit=${limit}`).catch((error) => {
        if (error.code !== "pruned") throw error;
      }),
    );
    return (await Promise.all(found)).filter(Boolean);
  }

  /** The lowest height from which on every block is here. */
  lowest() {
    return this.status.first_block > 1 ? this.status.first_block : 0;
  }

  /** Whole blocks from `top` down, until enough was looked at. @param {number} top */
  async lookBack(top) {
    const blocks = [];
    for (let seen = 0; blocks.length < LOOK_BLOCKS && seen < LOOK_TRANSACTIONS; ) {
      const count = Math.min(AT_ONCE, LOOK_BLOCKS - blocks.length);
      const some = await this.blocks(top - blocks.length, count, 1000);
      for (const { height, transactions, transactions_count: all } of some) {
        while (transactions.length < all) {
          const more = await this.said(
            `v1/blocks/${height}?limit=1000&first=${transactions.length}`,
          );
          if (more.transactions.length === 0) break;
          transactions.push(...more.transactions);
        }
        seen += transactions.length;
      }
      blocks.push(...some);
      if (some.length < count) break;
    }
    return blocks;
  }
}

/** @param {string} path @param {AbortSignal} left */
async function ask(path, left) {
  left.throwIfAborted();
  const signal = AbortSignal.any([left, AbortSignal.timeout(ANSWER_MS)]);
  return request(authorizedMember(), path, { signal });
}
