// The reads that answer each query of `records`, made again on the pages of its proof.
//
// Source: docs/reference/records.md. Holds: a proof holds no answer, so it cannot lie about one; a
// page has every item from its beginning up to where it says that the next one begins.

import { bytes, compare, hex, join, Reader, same, startsWith, timeOf, uint } from "./bytes.js";
import { need, ProofError } from "./errors.js";
import { hash } from "./hashes.js";
import { readRules } from "./operations.js";
import { readQuery } from "./queries.js";
import { mapValue, Walk } from "./trees.js";

/** @import { Moment, Query, Range } from "./queries.js" */
/**
 * @typedef {object} Version What one change made of a key.
 * @property {Uint8Array} key
 * @property {"present" | "deleted" | "forgotten"} state
 * @property {Uint8Array | null} value In a forgettable space, its salted digest.
 * @property {number} version Counts the changes of the key, from 1.
 * @property {number} height
 * @property {string} time Of its block, in UTC.
 * @property {string} client The key that signed; zeros for a vote of the members.
 * @property {string | null} signer What that key was called then: `alice`, `alice/billing`.
 */
/** @typedef {Version | {key: Uint8Array, state: "not_kept", value: null, version: null}} Entry */
/** @typedef {{key: Uint8Array, before: Entry | null, after: Entry | null}} Difference */
/**
 * @typedef {{prefix: Uint8Array, owner: string} & Required<import("./operations.js").Rules>} Space
 */
/** @typedef {Lists & import("./answers.js").Fields} Answer */
/**
 * @typedef {object} Lists One page. Of its lists the one that belongs to the query is filled.
 * @property {Query} query
 * @property {Entry[]} entries
 * @property {Difference[]} differences
 * @property {Space[]} spaces
 * @property {Uint8Array | number | null} next The `from` of the next page; null on the last.
 * @property {number | null} [nextVersion] For `histories`, the `version` of the next page.
 */
/** @typedef {{oldest: number, forgotten: number, newest: Version}} Head */

const [ENTRY, EARLIER, SUCCEEDED, SPACE] = ["e", "h", "m", "s"].map(bytes);

/**
 * What the state of `root` answers to the query in `proof`.
 * @param {string} root
 * @param {Uint8Array} proof
 * @param {(walk: Walk, page: Answer) => Answer["next"]} [answerOther] For the queries of format 3.
 * @returns {Answer}
 */
export function checkAnswer(root, proof, answerOther) {
  const reader = new Reader(proof);
  const [version, digest, asked] = [reader.uint(8), reader.take(32), reader.part()];
  need(version === 2 && same(digest, hash("map", [7], asked)), "the page has an unknown format");
  const [query, tree] = [readQuery(asked), mapValue(root, bytes(""), reader.part())];
  need(tree?.length === 32, "the state contains no records");
  const pages = [];
  while (reader.rest.length > 0) pages.push(reader.part());
  const walk = new Walk(hex(tree), pages);
  /** @type {Answer} */
  const page = { query, entries: [], differences: [], spaces: [], next: null };
  const next = answer(walk, page);
  need(next !== undefined || answerOther, "the query is of an unknown kind");
  page.next = next === undefined ? answerOther(walk, page) : next;
  walk.end();
  return page;
}

/** Fills `page`, and gives where the next one begins. @param {Walk} walk @param {Answer} page */
function answer(walk, page) {
  const { query, entries, differences, spaces } = page;
  // As at the members, a key that `unlessUnborn` leaves out counts towards the limit.
  let count = 0;
  switch (query.name) {
    case "record": {
      const [entryAt, body] = [past(walk, [query.at]), walk.get(join([ENTRY, query.key]))];
      const head = body && readHead(query.key, body);
      const entry = head && unlessUnborn(walk, entryAt(head, query.at), head);
      if (entry) entries.push(entry);
      return null;
    }
    case "list": {
      const entryAt = past(walk, [query.at]);
      return eachRow(walk, ENTRY, query, (key, body) => {
        const head = readHead(key, body);
        const entry = entryAt(head, query.at);
        if (!entry || entry.state === "deleted") return count;
        if (unlessUnborn(walk, entry, head)) entries.push(entry);
        return ++count;
      });
    }
    case "diff": {
      const entryAt = past(walk, [query.since, query.until]);
      return eachRow(walk, ENTRY, query, (key, body) => {
        const head = readHead(key, body);
        const both = [entryAt(head, query.since), entryAt(head, query.until)];
        if (!mayDiffer(both[0], both[1])) return count;
        const [before, after] = both.map((entry) => unlessUnborn(walk, entry, head));
        if (mayDiffer(before, after)) differences.push({ key, before, after });
        return ++count;
      });
    }
    case "spaces":
      return overlapping(walk, SPACE, query, (key, body) => spaces.push(readSpace(key, body)));
    case "history":
      return history(walk, query, entries);
    case "histories":
      return histories(walk, query, page);
  }
}

/**
 * Like `eachRow`, for the rows whose prefixes overlap the range. They never overlap each other.
 * @param {Walk} walk @param {Uint8Array} kind @param {Range} range
 * @param {(key: Uint8Array, body: Uint8Array) => number} each
 */
export function overlapping(walk, kind, range, each) {
  for (let length = 1; length < range.prefix.length; length++) {
    const shorter = range.prefix.subarray(0, length);
    const body = walk.get(join([kind, shorter]));
    if (!body) continue;
    each(shorter, body);
    return null;
  }
  return eachRow(walk, kind, range, each);
}

/**
 * Returns whether `diff` reports a key. Versions that are not retained may have differed.
 * @param {Entry | null} before @param {Entry | null} after
 */
const mayDiffer = (before, after) =>
  before?.version !== after?.version || before?.state === "not_kept";

/**
 * Removes a `not_kept` entry if the key began above version 1 and has lost no version since.
 * @param {Walk} walk @param {Entry | null} entry @param {Head} head
 */
function unlessUnborn(walk, entry, { oldest, forgotten, newest }) {
  if (entry?.state !== "not_kept" || forgotten !== oldest - 1) return entry;
  const body = oldest < newest.version && walk.get(earlier(entry.key, oldest));
  const { value } = body ? readVersion(entry.key, new Reader(body), forgotten) : newest;
  return !value || startsWith(value, bytes("forgettable:")) ? entry : null;
}

/**
 * Gives `each` the rows of `kind` in a range, until it has as many items as the limit.
 * @param {Walk} walk @param {Uint8Array} kind @param {Range} range
 * @param {(key: Uint8Array, body: Uint8Array) => number} each
 */
export function eachRow(walk, kind, { prefix, from, limit }, each) {
  const wanted = join([kind, prefix]);
  let [last, count] = [/** @type {Uint8Array | null} */ (null), 0];
  const start = compare(from, prefix) > 0 ? from : prefix;
  let first = null;
  try {
    for (const row of walk.scan(join([kind, start]))) {
      if (!startsWith(row.key, wanted)) break;
      const key = row.key.subarray(1);
      if (count >= limit) return key;
      if (same(kind, ENTRY) && compare(key, start) > 0) first ??= key;
      count = each(key, row.body);
      last = key;
    }
    return null;
  } catch (error) {
    // Where the proof has no more pages the answer ends, provided that it has advanced.
    if (!(error instanceof ProofError) || !(last ?? first)) throw error;
    return last ? join([last, [0]]) : first;
  }
}

/** @param {Walk} walk @param {Query & {name: "history"}} query @param {Entry[]} found */
function history(walk, { key, from, limit }, found) {
  const body = walk.get(join([ENTRY, key]));
  if (!body) return null;
  const { oldest, forgotten, newest } = readHead(key, body);
  let next = Math.min(Number(from ?? newest.version), newest.version);
  const lowest = Math.max(oldest, next - limit + 1);
  if (next === newest.version) {
    found.push(newest);
    next--;
  }
  if (next >= lowest) {
    try {
      for (const row of walk.scan(earlier(key, next))) {
        need(same(row.key, earlier(key, next)), "the proof lacks a version");
        found.push(readVersion(key, new Reader(row.body), forgotten));
        if (--next < lowest) break;
      }
    } catch (error) {
      if (!(error instanceof ProofError)) throw error;
    }
    need(found.length > 0, "the proof lacks a page that is needed");
  }
  return next >= oldest ? next : null;
}

/** @param {Walk} walk @param {Query & {name: "histories"}} query @param {Answer} page */
function histories(walk, query, page) {
  const entryAt = past(walk, [query.at]);
  const found = page.entries;
  let count = 0;
  let unfinished = null;
  page.nextVersion = null;

  const each = (key, body) => {
    const head = readHead(key, body);
    // A closing stores a deletion at height 0 under its prefix, which nobody has written.
    const isMarker = head.newest.state === "deleted" && head.newest.height === 0;
    const newest = isMarker ? null : entryAt(head, query.at);
    if (!newest) return count;

    let from = newest.version ?? 0;
    if (same(key, query.from)) from = Math.min(from, Number(query.version ?? from));
    const before = found.length;
    page.nextVersion = history(walk, { key, from, limit: query.limit - count }, found);
    if (page.nextVersion !== null) {
      unfinished = key;
      throw new ProofError("the page ends within this key");
    }

    count += Math.max(found.length - before, 1);
    if (head.oldest > 1) found.push({ key, state: "not_kept", value: null, version: null });
    return count;
  };

  try {
    const next = eachRow(walk, ENTRY, query, each);
    return unfinished ?? next;
  } catch (error) {
    if (!unfinished) throw error;
    return unfinished;
  }
}

/**
 * Returns a function that tells whether the state at a moment includes a block.
 * @param {Walk} walk @param {Moment[]} moments Those that will be asked for.
 * @returns {(block: {height: number, time: string}, moment: Moment) => boolean}
 */
export function wasThereAt(walk, moments) {
  const row = moments.some((moment) => moment && "height" in moment) && walk.get(SUCCEEDED);
  // Versions before this time are a predecessor's, and so older than every height here.
  const succeeded = timeOf(row ? new Reader(row).wide() : 0);
  // Times are written so that their text sorts as they do.
  return ({ height, time }, moment) =>
    !moment ||
    ("height" in moment
      ? height <= moment.height || time < succeeded
      : time <= timeOf(moment.microseconds));
}

/**
 * Finds the newest version of a key at a moment; null where it had none yet.
 * @param {Walk} walk @param {Moment[]} moments Those that will be asked for.
 * @returns {(head: Head, moment: Moment) => Entry | null}
 */
function past(walk, moments) {
  const includes = wasThereAt(walk, moments);
  return ({ oldest, forgotten, newest }, moment) => {
    const wasThere = (/** @type {Version} */ version) => includes(version, moment);
    if (wasThere(newest)) return newest;
    const key = newest.key;
    /** @type {Entry | null} */
    let found = oldest > 1 ? { key, state: "not_kept", value: null, version: null } : null;
    // The first version that was not there is from `low` to `high`.
    for (let [low, high] = [oldest, newest.version]; low < high; ) {
      const middle = low + Math.floor((high - low) / 2);
      const body = walk.get(earlier(key, middle));
      need(body, "the proof lacks a version");
      const version = readVersion(key, new Reader(body), forgotten);
      if (wasThere(version)) [low, found] = [middle + 1, version];
      else high = middle;
    }
    return found;
  };
}

/** The row of a version that was replaced. @param {Uint8Array} key @param {number} version */
export function earlier(key, version) {
  const inverted = uint(64, version).map((byte) => ~byte);
  return join([EARLIER, uint(16, key.length).reverse(), key, inverted.reverse()]);
}

/** @param {Uint8Array} key @param {Uint8Array} body @returns {Head} */
export function readHead(key, body) {
  const reader = new Reader(body);
  const [oldest, forgotten] = [reader.uint(64), reader.uint(64), reader.flag()];
  const newest = readVersion(key, reader, forgotten);
  need(oldest >= 1 && oldest <= newest.version, "a key's oldest version is out of range");
  return { oldest, forgotten, newest };
}

/** @param {Uint8Array} key @param {Reader} reader @param {number} forgotten @returns {Version} */
export function readVersion(key, reader, forgotten) {
  const [version, height, time] = [reader.uint(64), reader.uint(64), timeOf(reader.wide())];
  const [client, signer] = [reader.digest(), reader.text(8) || null];
  const value = reader.flag() ? reader.rest : null;
  if (!value) reader.end();
  const state = !value ? "deleted" : version <= forgotten ? "forgotten" : "present";
  return { key, state, value, version, height, time, client, signer };
}

/** @param {Uint8Array} prefix @param {Uint8Array} body @returns {Space} */
export function readSpace(prefix, body) {
  const reader = new Reader(body);
  const space = { prefix, owner: reader.text(), ...readRules(reader) };
  reader.end();
  return space;
}
