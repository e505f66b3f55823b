// @ts-check
// Reads rows from a proof of version 3 (see docs/reference/records-queries.md).
//
// Such a proof is one nested node of the ordered tree, in which subtrees, rows and values can be
// withheld. A read that reaches something withheld throws, so it never takes that for an absence.

import { compare, join, part, Reader, same } from "./bytes.js";
import { hash } from "./crypto.js";
import { need, ProofError } from "./errors.js";

/**
 * @typedef {object} Walk The rows of a proof of either version.
 * @property {(key: Uint8Array) => Row | null} row Returns null if the row is proved absent.
 * @property {(key: Uint8Array) => Uint8Array | null} get Returns the whole body of a row.
 * @property {(from: Uint8Array) => Iterable<Row>} scan
 */

const [LEAF, INNER] = [5, 6];
const [LEAF_TAG, INNER_TAG, ROW_TAG] = [0x10, 0x11, 0x12];
const [BODY_TAG, VALUE_TAG, BOUNDS_TAG] = [0x13, 0x14, 0x15];
const [WITHHELD_NODE, WHOLE_PAGE, LEAF_NODE, INNER_NODE, INNER_NODE_WITH_BOUNDS] = [0, 1, 2, 3, 4];
const [WITHHELD_ROW, KEY_ONLY, WITHOUT_VALUE, WHOLE_ROW] = [0, 1, 2, 3];
export const DEPTH_MAX = 32;
const EMPTY = new Uint8Array();
/** The offset of the signer's name in the body of an `e` row and of an `h` row. */
const NAME_OFFSETS = new Map([
  [0x65, 73],
  [0x68, 56],
]);

/** What a proof shows of a row. In a page that is hashed whole, all of the body is metadata. */
export class Row {
  #metadata;
  #value;
  #isTaken = false;

  /** @param {Uint8Array} key @param {Uint8Array} [metadata] @param {Uint8Array} [value] */
  constructor(key, metadata, value) {
    this.key = key;
    this.#metadata = metadata;
    this.#value = value;
  }

  metadata() {
    if (!this.#metadata) throw new ProofError("the proof lacks a row that is needed");
    return this.#metadata;
  }

  /** Returns the rest of the body, and notes that the query has asked for it. */
  value() {
    if (!this.#value) throw new ProofError("the proof lacks a value that is needed");
    this.#isTaken = true;
    return this.#value;
  }

  body() {
    return join([this.metadata(), this.value()]);
  }

  /** Whether the proof shows a value that it could have withheld, and that was not asked for. */
  get isSurplus() {
    return !this.#isTaken && Boolean(this.#value?.length);
  }

  /** Whether a whole page shows a value in this row that was not asked for. */
  get isNeighbour() {
    if (this.#isTaken || !this.#metadata || !this.#value) return false;
    // A version's value follows the length of the name, the name and a flag.
    const offset = NAME_OFFSETS.get(this.key[0]);
    const valueStart = offset === undefined ? 0 : offset + this.#metadata[offset] + 2;
    return this.#metadata.length > valueStart;
  }
}

/** Decodes a page that is hashed whole. @param {Uint8Array} data */
export function readPage(data) {
  const reader = new Reader(data);
  const rows = [];
  const kind = reader.uint(8);
  need(kind === LEAF || kind === INNER, "a page of the proof is of an unknown kind");
  while (reader.rest.length > 0) rows.push(new Row(reader.part(16), reader.part(32), EMPTY));
  return { digest: hash("map", data), isLeaf: kind === LEAF, rows };
}

/** The rows of a nested node. They can be trusted once the caller has verified `root`. */
export class NestedNodes {
  /**
   * The rows and the lower bounds of subtrees in key order, with null for whatever is withheld.
   * @type {(Row | {key: Uint8Array} | null)[]}
   */
  #items = [];
  /** The key and index of each item that is not withheld. @type {[Uint8Array, number][]} */
  #places = [];
  #reader;

  /** @param {Reader} reader */
  constructor(reader) {
    this.#reader = reader;
    this.root = this.#readNode(1);
    reader.end();
    this.#items.forEach((item, place) => item && this.#places.push([item.key, place]));
  }

  /** @param {Uint8Array} key */
  row(key) {
    for (const item of this.#itemsFrom(key)) {
      const order = compare(item.key, key);
      if (order === 0 && item instanceof Row) return item;
      if (order > 0) break;
    }
    return null;
  }

  /** @param {Uint8Array} key */
  get(key) {
    return this.row(key)?.body() ?? null;
  }

  /** @param {Uint8Array} from */
  *scan(from) {
    for (const item of this.#itemsFrom(from)) {
      if (item instanceof Row && compare(item.key, from) >= 0) yield item;
    }
  }

  get rows() {
    return this.#items.filter((item) => item instanceof Row);
  }

  /** Rejects a value that no read has taken. */
  end() {
    need(!this.rows.some((row) => row.isSurplus), "the proof contains a value that is not needed");
  }

  /**
   * Starts at the last item that is not above `key`, so no earlier gap can hide the key.
   * @param {Uint8Array} key
   */
  *#itemsFrom(key) {
    let start = 0;
    for (let [low, high] = [0, this.#places.length]; low < high;) {
      const middle = (low + high) >>> 1;
      const [found, place] = this.#places[middle];
      if (compare(found, key) <= 0) [low, start] = [middle + 1, place];
      else high = middle;
    }

    for (let place = start; place < this.#items.length; place++) {
      const item = this.#items[place];
      if (!item) throw new ProofError("the proof lacks a row that is needed");
      yield item;
    }
  }

  /**
   * Adds the items of a node, and returns its digest.
   * @param {number} depth @returns {Uint8Array}
   */
  #readNode(depth) {
    need(depth <= DEPTH_MAX, "the tree of the proof is too deep");
    const reader = this.#reader;
    const kind = reader.uint(8);
    if (kind === WITHHELD_NODE) return this.#readWithheld();
    if (kind === WHOLE_PAGE) return this.#readWholePage(depth);
    if (kind === LEAF_NODE) {
      return hash("map", [LEAF_TAG], join(reader.list(16, () => this.#readRow())));
    }
    if (kind === INNER_NODE) {
      const count = reader.uint(8);
      const boundsDigest = reader.take(32);
      const children = Array.from({ length: count }, () => this.#readNode(depth + 1));
      return hash("map", [INNER_TAG], boundsDigest, ...children);
    }

    need(kind === INNER_NODE_WITH_BOUNDS, "a node is of an unknown kind");
    const bounds = reader.list(8, () => reader.part(16));
    const boundsDigest = hash("map", [BOUNDS_TAG], ...bounds.map((low) => part(low, 16)));
    return hash("map", [INNER_TAG], boundsDigest, ...this.#readChildren(depth, bounds));
  }

  #readWithheld() {
    this.#items.push(null);
    return this.#reader.take(32);
  }

  /** @param {number} depth @param {Uint8Array[]} bounds */
  #readChildren(depth, bounds) {
    return bounds.map((key, child) => {
      if (child > 0) this.#items.push({ key });
      return this.#readNode(depth + 1);
    });
  }

  /** @param {number} depth */
  #readWholePage(depth) {
    const { digest, isLeaf, rows } = readPage(this.#reader.part());
    if (isLeaf) {
      for (const row of rows) this.#items.push(row);
      return digest;
    }

    const bounds = rows.map((row) => row.key);
    const children = this.#readChildren(depth, bounds);
    const areChildren = rows.every((row, child) => same(row.body(), children[child]));
    need(areChildren, "a node is not the child of its page");
    return digest;
  }

  #readRow() {
    const reader = this.#reader;
    const kind = reader.uint(8);
    if (kind === WITHHELD_ROW) return this.#readWithheld();

    const key = reader.part(16);
    if (kind === KEY_ONLY) {
      this.#items.push(new Row(key));
      return hash("map", [ROW_TAG], key, reader.take(32));
    }

    need(kind === WITHOUT_VALUE || kind === WHOLE_ROW, "a row of the proof is of an unknown kind");
    const metadata = reader.part(16);
    const value = kind === WHOLE_ROW ? reader.part() : undefined;
    const valueDigest = value ? hash("map", [VALUE_TAG], value) : reader.take(32);
    this.#items.push(new Row(key, metadata, value));
    return hash("map", [ROW_TAG], key, hash("map", [BODY_TAG], metadata, valueDigest));
  }
}
