// The ways from a root to what it holds: the log of receipts, the map, the ordered tree.
//
// Source: RFC 9162, 2.1.3.2; docs/reference/formats.md, "Key-value machine";
// docs/reference/records.md. Holds: nothing is given out that does not lead to the root.

import { compare, hex, join, Reader, same } from "./bytes.js";
import { hash, sha256 } from "./crypto.js";
import { need, ProofError } from "./errors.js";
import { DEPTH_MAX, readPage } from "./rows.js";

/** @import { Row } from "./rows.js" */
/** @typedef {{digest: string, isLeaf: boolean, rows: Row[], below: (Page | null)[]}} Page */

/**
 * The root of a log of `size` receipts that has `receipt` at `place`.
 * @param {Uint8Array} receipt @param {number} place @param {number} size @param {Uint8Array[]} path
 */
export function logRoot(receipt, place, size, path) {
  need(place < size, "the receipt is beyond the end of the log");
  let [node, at, last] = [sha256(join([[0], receipt])), BigInt(place), BigInt(size - 1)];
  for (const sibling of path) {
    need(last > 0n, "the Merkle path is too long");
    const isRight = at % 2n === 1n || at === last;
    node = sha256(join(isRight ? [[1], sibling, node] : [[1], node, sibling]));
    while (isRight && at % 2n === 0n && at > 0n) [at, last] = [at / 2n, last / 2n];
    [at, last] = [at / 2n, last / 2n];
  }
  need(last === 0n, "the Merkle path is too short");
  return hex(node);
}

/**
 * Returns the end of the statement that a client signs for the bytes of `group`. That is their
 * digest, unless they end with a salt and a path because the signature is shared.
 * @param {Uint8Array} group
 */
export function signedHash(group) {
  const reader = new Reader(group);
  const transactions = reader.list(64, () => [reader.take(16), reader.part(64)]);
  if (reader.rest.length === 0) return hash("group", group);

  reader.take(16);
  let node = sha256(join([[0], group.subarray(0, group.length - reader.rest.length)]));
  const position = reader.uint(8);
  const depth = reader.rest.length / 32;
  const isPath = Number.isInteger(depth) && depth >= 1 && depth <= 8 && position < 2 ** depth;
  need(transactions.length === 1 && isPath, "the path of the shared signature is malformed");

  for (let level = 0; level < depth; level++) {
    const sibling = reader.take(32);
    const isRight = (position >> level) & 1;
    node = sha256(join(isRight ? [[1], sibling, node] : [[1], node, sibling]));
  }
  return join([node, [1]]);
}

/**
 * The value of `key` in the map of `root`; null where it is absent.
 * @param {string} root @param {Uint8Array} key @param {Uint8Array} way
 */
export function mapValue(root, key, way) {
  const [reader, path] = [new Reader(way), hash("map", [4], key)];
  const [version, kind] = reader.take(2);
  need(version === 1 && kind <= 2, "the Merkle path has an unknown format");
  const value = kind === 1 ? reader.part() : null;
  need(value || same(reader.take(32), path), "the Merkle path is for another key");
  let node = value ? hash("map", [1], path, hash("map", [3], value)) : hash("map", [0]);
  if (kind === 2) {
    const other = reader.take(32);
    need(!same(other, path), "the proof claims that an existing key is absent");
    node = hash("map", [1], other, reader.take(32));
  }
  const step = () => ({ bit: reader.uint(8), sibling: reader.take(32) });
  const steps = kind === 0 ? [] : reader.list(16, step);
  reader.end();
  let below = 256;
  for (const { bit, sibling } of steps.reverse()) {
    need(bit < below, "the steps of the Merkle path are out of order");
    const isHigh = (path[bit >> 3] >> (7 - (bit & 7))) & 1;
    node = hash("map", [2, bit], ...(isHigh ? [sibling, node] : [node, sibling]));
    below = bit;
  }
  need(hex(node) === root, "the Merkle path does not lead to the certified state");
  return value;
}

/** Reads as much of an ordered tree as some of its pages hold, and notes which were opened. */
export class WholePages {
  /** @type {string[]} */
  #given;
  /** @type {Set<string>} */
  #opened = new Set();
  #root;

  /** @param {string} root @param {Uint8Array[]} pages */
  constructor(root, pages) {
    const read = pages.map((data) => {
      const { digest, isLeaf, rows } = readPage(data);
      return { digest: hex(digest), isLeaf, rows, below: [] };
    });
    this.rows = read.flatMap((page) => (page.isLeaf ? page.rows : []));
    this.#given = read.map(({ digest }) => digest);
    this.#root = attach(root, new Map(read.map((page) => [page.digest, page])), DEPTH_MAX);
  }

  /** The body of the row of `key`. @param {Uint8Array} key */
  get(key) {
    return this.row(key)?.body() ?? null;
  }

  /** @param {Uint8Array} key */
  row(key) {
    let page = this.#open(this.#root);
    while (!page.isLeaf) page = this.#open(page.below[childOf(page, key)]);
    return page.rows.find((row) => same(row.key, key)) ?? null;
  }

  /**
   * The rows from the key `from` on; throws where the next page is not there.
   * @param {Uint8Array} from @returns {Generator<Row>}
   */
  *scan(from, node = this.#root) {
    const page = this.#open(node);
    if (page.isLeaf) yield* page.rows.filter((row) => compare(row.key, from) >= 0);
    for (const child of page.below.slice(childOf(page, from))) yield* this.scan(from, child);
  }

  /** Refuses pages that no read opened: every byte of a proof counts. */
  end() {
    const isExact = [...this.#opened].sort().join() === this.#given.join();
    need(isExact, "the proof has pages that are not needed or are out of order");
  }

  /** @param {Page | null | undefined} page */
  #open(page) {
    if (!page) throw new ProofError("the proof lacks a page that is needed");
    this.#opened.add(page.digest);
    return page;
  }
}

/**
 * The page of `digest` with those below it. Each is taken out of `pages`, so that made-up ones
 * cannot name each other into a tree of any size; an empty leaf may repeat.
 * @param {string} digest @param {Map<string, Page>} pages @param {number} levels
 * @returns {Page | null}
 */
function attach(digest, pages, levels) {
  const page = pages.get(digest);
  if (!page || levels === 0) return null;
  if (!page.isLeaf || page.rows.length > 0) pages.delete(digest);
  if (!page.isLeaf) page.below = page.rows.map((row) => attach(hex(row.body()), pages, levels - 1));
  return page;
}

/** Which child of an inner page may hold `key`. @param {Page} page @param {Uint8Array} key */
function childOf({ rows }, key) {
  let child = 0;
  while (child + 1 < rows.length && compare(rows[child + 1].key, key) <= 0) child++;
  return child;
}
