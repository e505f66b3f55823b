// The reads that answer each query of `records`, made again on the pages of its proof.
//
// Source: docs/reference/records.md. Holds: a proof holds no answer, so it cannot lie about one; a
// page has every item from its beginning up to where it says that the next one begins.

import { bytes, compare, hex, join, part, Reader, same } from "./bytes.js";
import { startsWith, timeOf, uint } from "./bytes.js";
import { hash } from "./crypto.js";
import { need, ProofError } from "./errors.js";
import { readRules } from "./operations.js";
import { readQuery, writeQuery } from "./queries.js";
import { NestedNodes } from "./rows.js";
import { mapValue, WholePages } from "./trees.js";

/** @import { Moment, Query, Range } from "./queries.js" */
/** @import { Row, Walk } from "./rows.js" */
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
 * @property {boolean} hasNeighbours Whether the proof shows values that were not asked for.
 */
/** @typedef {Version & {row: Row}} Stored Its `value` may be cut short until `whole` is called. */
/** @typedef {{oldest: number, forgotten: number, newest: Stored}} Head */

/** The versions of a state proof, which is the first byte of its field `map`. */
export const [WHOLE_PAGES, NESTED_NODES, SINGLE_VALUE] = [2, 3, 4];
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
  const isKnown = version === WHOLE_PAGES || version === NESTED_NODES;
  need(isKnown && same(digest, hash("map", [7], asked)), "the page has an unknown format");
  const [query, walk] = [readQuery(asked), checkTree(root, version, reader)];
  /** @type {Answer} */
  const page = { query, entries: [], differences: [], spaces: [], next: null };
  const next = answer(walk, page);
  need(next !== undefined || answerOther, "the query is of an unknown kind");
  page.next = next === undefined ? answerOther(walk, page) : next;
  walk.end();
  page.hasNeighbours = walk.rows.some((row) => row.isNeighbour);
  return page;
}

/**
 * Returns the value of `key` in a state without a map, or null if it has none.
 * @param {string} root @param {Uint8Array} key @param {Uint8Array} proof
 */
export function treeValue(root, key, proof) {
  const query = writeQuery({ name: "record", key, at: null });
  const start = join([[SINGLE_VALUE], hash("map", [7], query), part(query), part("")]);
  need(startsWith(proof, start), "the proof is for another key, or its state has a map");
  const { entries, hasNeighbours } = checkAnswer(root, join([[NESTED_NODES], proof.subarray(1)]));
  return { value: entries.at(0)?.value ?? null, ...(hasNeighbours && { hasNeighbours }) };
}

/**
 * Reads the rest of a proof, which begins with the map's path to the tree if the state has a map.
 * @param {string} root @param {number} version @param {Reader} reader
 */
function checkTree(root, version, reader) {
  const way = reader.part();
  if (version === NESTED_NODES) {
    const nodes = new NestedNodes(reader);
    const isCertified =
      way.length > 0
        ? same(mapValue(root, bytes(""), way) ?? [], nodes.root)
        : hex(hash("map", bytes("state\0"), nodes.root)) === root;
    need(isCertified, "the tree of the proof is not that of the certified state");
    return nodes;
  }

  const tree = mapValue(root, bytes(""), way);
  need(tree?.length === 32, "the state contains no records");
  const pages = [];
  while (reader.rest.length > 0) pages.push(reader.part());
  return new WholePages(hex(tree), pages);
}

/** Fills `page`, and gives where the next one begins. @param {Walk} walk @param {Answer} page */
function answer(walk, page) {
  const { query, entries, differences, spaces } = page;
  // As at the members, a key that `unlessUnborn` leaves out counts towards the limit.
  let count = 0;
  switch (query.name) {
    case "record": {
      const [entryAt, row] = [past(walk, [query.at]), walk.row(join([ENTRY, query.key]))];
      const head = row && readHead(query.key, row);
      const entry = head && unlessUnborn(walk, entryAt(head, query.at), head);
      if (entry) entries.push(whole(entry));
      return null;
    }
    case "list": {
      const entryAt = past(walk, [query.at]);
      return eachRow(walk, ENTRY, query, (key, row) => {
        const head = readHead(key, row);
        const entry = entryAt(head, query.at);
        if (!entry || entry.state === "deleted") return count;
        if (unlessUnborn(walk, entry, head)) entries.push(whole(entry));
        return ++count;
      });
    }
    case "diff": {
      const entryAt = past(walk, [query.since, query.until]);
      return eachRow(walk, ENTRY, query, (key, row) => {
        const head = readHead(key, row);
        const both = [entryAt(head, query.since), entryAt(head, query.until)];
        if (!mayDiffer(both[0], both[1])) return count;
        const [before, after] = both.map((entry) => unlessUnborn(walk, entry, head));
        if (mayDiffer(before, after)) {
          differences.push({ key, before: before && whole(before), after: after && whole(after) });
        }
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
  return eachRow(walk, kind, range, (key, row) => each(key, row.body()));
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
  const row = oldest < newest.version && walk.row(earlier(entry.key, oldest));
  const { value } = row ? readVersion(entry.key, row, forgotten) : newest;
  return !value || startsWith(value, bytes("forgettable:")) ? entry : null;
}

/**
 * Gives `each` the rows of `kind` in a range, until it has as many items as the limit.
 * @param {Walk} walk @param {Uint8Array} kind @param {Range} range
 * @param {(key: Uint8Array, row: Row) => number} each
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
      count = each(key, row);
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
  const head = walk.row(join([ENTRY, key]));
  if (!head) return null;
  const { oldest, forgotten, newest } = readHead(key, head);
  let next = Math.min(Number(from ?? newest.version), newest.version);
  const lowest = Math.max(oldest, next - limit + 1);
  if (next === newest.version) {
    found.push(whole(newest));
    next--;
  }
  if (next >= lowest) {
    try {
      for (const row of walk.scan(earlier(key, next))) {
        need(same(row.key, earlier(key, next)), "the proof lacks a version");
        found.push(whole(readVersion(key, row, forgotten)));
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

  const each = (key, row) => {
    const head = readHead(key, row);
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
      const version = readVersion(key, walk.row(earlier(key, middle)), forgotten);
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

/** @param {Uint8Array} key @param {Row} row @returns {Head} */
export function readHead(key, row) {
  const reader = new Reader(row.metadata());
  const [oldest, forgotten] = [reader.uint(64), reader.uint(64), reader.flag()];
  const newest = readVersion(key, row, forgotten, reader);
  need(oldest >= 1 && oldest <= newest.version, "a key's oldest version is out of range");
  return { oldest, forgotten, newest };
}

/**
 * @param {Uint8Array} key @param {Row | null} row @param {number} forgotten
 * @param {Reader} [reader] For an `e` row, the metadata after its first fields.
 * @returns {Stored}
 */
export function readVersion(key, row, forgotten, reader) {
  need(row, "the proof lacks a version");
  reader ??= new Reader(row.metadata());
  const [version, height, time] = [reader.uint(64), reader.uint(64), timeOf(reader.wide())];
  const [client, signer] = [reader.digest(), reader.text(8) || null];
  const value = reader.flag() ? reader.rest : null;
  if (!value) reader.end();
  const state = !value ? "deleted" : version <= forgotten ? "forgotten" : "present";
  return { key, state, value, version, height, time, client, signer, row };
}

/**
 * Returns an entry with all of its value. Only a version in the result may ask for it.
 * @param {Entry & {row?: Row}} stored @returns {Entry}
 */
export function whole({ row, ...entry }) {
  if (!entry.value) return entry;
  const rest = row.value();
  return rest.length > 0 ? { ...entry, value: join([entry.value, rest]) } : entry;
}

/** @param {Uint8Array} prefix @param {Uint8Array} body @returns {Space} */
export function readSpace(prefix, body) {
  const reader = new Reader(body);
  const space = { prefix, owner: reader.text(), ...readRules(reader) };
  reader.end();
  return space;
}
