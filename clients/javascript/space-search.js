// @ts-check
// Finds the space that contains a key, without reading the whole list of spaces.
//
// One member can create thousands of spaces. The client therefore reads short pages of the sorted
// list, and skips every part that cannot have a prefix of the key.
//
// Invariants:
// - The number of requests for a key is bounded by its length, whatever the number of spaces.
// - A request has at most the key's first segment, or one byte more than the key shares with some
//   space's prefix. It therefore never contains a hidden name.

import { isWithheld } from "./access.js";
import { bytes, compare, hex, startsWith, unhex } from "./bytes.js";
import { isPrivate, PRIVATE } from "./disclosure.js";
import { need } from "./errors.js";
import { hasPrivateFields } from "./private-fields.js";

/** @import { Question } from "./agreement.js" */
/** @import { Connection } from "./connection.js" */
/** @typedef {{prefix: Uint8Array, mode: string, forgettable: boolean, writers: string[]}} Found */
/** @typedef {{spaces: Found[], next: unknown}} Page */
/** @typedef {{message: string, expression: string}} Rule */

/** The size of a page. It is small because the proof of one space can have several KiB. */
export const PAGE_SPACES = 16;
/** The size of a page if the whole list is needed, which is the most that members allow. */
const LONG_PAGE_SPACES = 1000;
/**
 * For a narrow token, a member reads past all the spaces that the token may not see, so requests
 * name a prefix. After this many, it is cheaper to ask without one.
 */
const NARROW_PAGES_MAX = 16;
/** A ledger has at most 16,384 spaces, and a page of 1,000 may end early if they are large. */
const SPACE_PAGES_MAX = 256;
const SLASH = 0x2f;

/**
 * Returns where the search for the space of `key` continues after a page that ends before `until`.
 * @param {Uint8Array} key @param {unknown} until
 */
export function resume(key, until) {
  if (!(until instanceof Uint8Array) || compare(until, key) > 0) return null;
  return key.subarray(0, until.findIndex((byte, at) => byte !== key[at]) + 1 || until.length);
}

/** Returns `key` up to and including its first slash. @param {Uint8Array} key */
const firstSegment = (key) => key.subarray(0, key.indexOf(SLASH) + 1 || key.length);

/**
 * Returns whether a plain value could be a secret here, apart from confidential spaces.
 * @param {{forgettable: boolean, writers: string[]}} space
 */
const hasSecrets = (space) => space.forgettable || hasPrivateFields(space);

/** @type {(from: Uint8Array) => import("./queries.js").Query} */
export const pageQuery = (from) => {
  return { name: "spaces", prefix: bytes(""), from, limit: PAGE_SPACES };
};

/** The spaces that one call has read. With a narrow token, only those with secrets are found. */
export class Spaces {
  #ledger;
  /** @type {{prefix: Uint8Array, from: Uint8Array, until: Uint8Array | null}[]} */
  #parts = [];
  /** @type {Map<string, Rule[]>} */
  #rules = new Map();
  /** @type {Found[]} */
  known = [];

  /** @param {Connection} ledger @param {Page | null} [first] The first page, if it is at hand. */
  constructor(ledger, first) {
    this.#ledger = ledger;
    this.isScoped = ledger.isScoped();
    if (first) this.#add(bytes(""), bytes(""), first);
  }

  /** Returns the space that contains `key`. @param {Uint8Array} key */
  async covering(key) {
    if (this.#parts.length === 0 && !this.isScoped) {
      await this.read(bytes("")).catch((error) => {
        if (!isWithheld(error)) throw error;
        this.isScoped = true;
      });
    }
    /** @type {Uint8Array | null} */
    let start = this.#isNarrow() ? firstSegment(key) : key.subarray(0, 1);
    for (; start?.length; start = resume(key, this.part(start)?.until)) {
      if (!this.part(start)) await this.read(start);
      const found = this.known.find(({ prefix }) => startsWith(key, prefix));
      if (found) return found;
    }
    return null;
  }

  /** Returns the part of the list that has been read around `start`. @param {Uint8Array} start */
  part(start) {
    return this.#parts.find(({ prefix, from, until }) => {
      const isBelow = !until || compare(start, until) < 0;
      return startsWith(start, prefix) && compare(from, start) <= 0 && isBelow;
    });
  }

  async hasConfidentialSpace() {
    if (!this.part(PRIVATE)) await this.read(PRIVATE);
    const next = this.#parts.flatMap(({ until }) => (until ? [until] : []));
    return [...this.known.map(({ prefix }) => prefix), ...next].some(isPrivate);
  }

  /** Returns whether any space is confidential or forgettable, or has private fields. */
  async hasProtectedSpace() {
    const first = this.part(bytes(""));
    /** @type {Page} */
    let page = { spaces: this.known, next: first ? first.until : bytes("") };
    while (!page.spaces.some((space) => hasSecrets(space) || isPrivate(space.prefix))) {
      if (!(page.next instanceof Uint8Array)) return false;
      const range = { prefix: bytes(""), from: page.next, limit: LONG_PAGE_SPACES };
      page = await this.#ledger.page({ name: "spaces", ...range });
    }
    return true;
  }

  /** Reads the page that begins at `from`. @param {Uint8Array} from */
  async read(from) {
    const prefix = this.#isNarrow() ? from : bytes("");
    const page = this.isScoped
      ? (await this.#ledger.agreed(pageWithSecrets(prefix, from))).answer
      : await this.#ledger.page(pageQuery(from));
    this.#add(prefix, from, page);
  }

  /** Returns the current rules of the space at `prefix`. @param {Uint8Array} prefix */
  async rules(prefix) {
    const rules = this.#rules.get(hex(prefix)) ?? (await this.#readRules(prefix));
    this.#rules.set(hex(prefix), rules);
    return rules;
  }

  /** @param {Uint8Array} prefix @returns {Promise<Rule[]>} */
  async #readRules(prefix) {
    if (!this.isScoped) {
      const { ruleSet } = await this.#ledger.page({ name: "rules", prefix, at: null });
      return ruleSet?.rules ?? [];
    }

    const { answer } = await this.#ledger.agreed(async (ask) => {
      const { json } = await ask(`v1/rules?encoding=hex&prefix=${hex(prefix)}`);
      const rules = json.rules?.rules;
      return { answer: Array.isArray(rules) ? rules : [], height: json.height };
    });
    return answer;
  }

  /** @param {Uint8Array} prefix @param {Uint8Array} from @param {Page} page */
  #add(prefix, from, { spaces, next }) {
    this.known.push(...spaces);
    this.#parts.push({ prefix, from, until: next instanceof Uint8Array ? next : null });
  }

  #isNarrow() {
    return this.isScoped && this.#parts.length < NARROW_PAGES_MAX;
  }
}

/**
 * Asks for a page of the spaces with secrets that overlap `shared`. Other spaces are left out,
 * because members list different ones for tokens of different scopes.
 * @param {Uint8Array} shared @param {Uint8Array} from
 * @returns {Question<{spaces: Found[], next: Uint8Array | null}>}
 */
const pageWithSecrets = (shared, from) => async (ask) => {
  const path = `v1/spaces?encoding=hex&limit=1000&prefix=${hex(shared)}&from=`;
  let page = (await ask(path + hex(from))).json;
  const { height } = page;
  /** @type {Found[]} */
  const spaces = [];
  for (let pages = 1; ; pages++) {
    for (const { prefix: written, encoding, mode, forgettable, writers } of page.spaces) {
      if (!hasSecrets({ forgettable, writers })) continue;
      const prefix = decode(written, encoding);
      if (spaces.length === PAGE_SPACES) return { answer: { spaces, next: prefix }, height };
      spaces.push({ prefix, mode, forgettable, writers });
    }
    if (page.next === null) return { answer: { spaces, next: null }, height };
    need(pages <= SPACE_PAGES_MAX, "there are too many spaces");
    page = (await ask(path + hex(decode(page.next, page.next_encoding)))).json;
  }
};

/** @param {string} written @param {string} encoding */
const decode = (written, encoding) => (encoding === "hex" ? unhex(written) : bytes(written));
