// @ts-check
// Holds the entries under a prefix as rows and columns, and filters and sorts them.
//
// Any writer can invent fields and write large values, so the columns and the memory are bounded.
// The most common fields get the columns, and a few odd entries therefore cannot displace them.
// Long computations pause regularly, so that the page keeps responding.

import { containing, fieldText, isNumber } from "./fields.js";
import { compareNumbers } from "./json.js";
import { breathe, hasMatch } from "./reading.js";

/** @import { Item } from "./reading.js" */
/**
 * @typedef {object} Choice What the reader has chosen. A column is named by its id, which is `key`,
 *   `value`, `signer`, `time`, or a full stop followed by the name of a field.
 * @property {string} search
 * @property {Map<string, string>} filters
 * @property {string} sort
 * @property {boolean} isDescending
 */

/** The estimated memory at which a sheet is full. That is about 200,000 entries of eight fields. */
const SHEET_BYTES_MAX = 300 << 20;
const [ITEM_BYTES, FIELD_BYTES] = [600, 80];
/** When this many names have been counted, the rarer half is dropped. */
const NAMES_MAX = 4096;
/** Cells are sorted by their beginning, because comparing long ones is slow. */
const SORTED_CHARACTERS = 200;
/** The number of rows that are handled between two chances to pause. */
const STEP = 512;
const COLLATOR = new Intl.Collator(undefined, { numeric: true });

export class Sheet {
  /** In the order of their keys. @type {Item[]} */
  items = [];
  #bytes = 0;
  /** How many items have each field. @type {Map<string, number>} */
  #counts = new Map();
  #withoutFields = 0;
  #hasDroppedNames = false;

  get isFull() {
    return this.#bytes >= SHEET_BYTES_MAX;
  }

  /** @param {Item} item */
  add(item) {
    this.items.push(item);
    const length = item.key.length + Math.max(item.text.length, item.value?.length ?? 0);
    this.#bytes += ITEM_BYTES + 2 * length + FIELD_BYTES * (item.fields?.size ?? 0);
    if (!item.fields) this.#withoutFields++;
    for (const name of item.fields?.keys() ?? []) {
      this.#counts.set(name, (this.#counts.get(name) ?? 0) + 1);
    }
    if (this.#counts.size < NAMES_MAX) return;
    this.#counts = new Map(this.#ranked().slice(0, NAMES_MAX / 2));
    this.#hasDroppedNames = true;
  }

  #ranked() {
    return [...this.#counts].sort(([, a], [, b]) => b - a);
  }

  /** Returns the names of the most common fields, and what they leave out. @param {number} most */
  columns(most) {
    const ranked = this.#ranked();
    const hasOthers = ranked.length > most || this.#hasDroppedNames;
    const names = ranked.slice(0, most).map(([name]) => name);
    return { names, hasOthers, needsValue: hasOthers || this.#withoutFields > 0 };
  }

  /**
   * Returns the items that the reader has chosen, in the chosen order.
   * @param {Choice} choice @param {AbortSignal} signal
   */
  async select({ search, filters, sort, isDescending }, signal) {
    const rest = async () => {
      await breathe();
      signal.throwIfAborted();
    };
    const pattern = search.trim() && containing(search.trim());
    const tests = [...filters].map(([id, typed]) => ({ id, test: filterOf(typed) }));
    const chosen = [];
    for (const [i, item] of this.items.slice().entries()) {
      if (i % STEP === 0) await rest();
      if (!tests.every(({ id, test }) => test(cellText(item, id)))) continue;
      if (!pattern || hasMatch(item, pattern)) chosen.push(item);
    }
    return sort ? sorted(chosen, sort, isDescending ? -1 : 1, rest) : chosen;
  }
}

/** Returns the text that filters and sorts a cell. @param {Item} item @param {string} id */
export function cellText({ name, text, fields, stamp }, id) {
  if (id === "key") return name;
  if (id === "value") return fields ? "" : text;
  if (id === "signer") return stamp?.signer ?? stamp?.client ?? "";
  if (id === "time") return stamp?.time.replace("T", " ") ?? "";
  return fieldText(fields, id.slice(1));
}

/**
 * Returns how a cell compares with a bound, or NaN if the two cannot be compared.
 * @param {string} cell @param {string} bound
 */
function against(cell, bound) {
  if (isNumber(cell)) return isNumber(bound) ? compareNumbers(cell, bound) : NaN;
  if (!cell || (isNumber(bound) && !/^\d{4}-\d\d/.test(cell))) return NaN;
  // Only the beginning counts, so that `<= 2026-03` includes all of March.
  return COLLATOR.compare(cell.slice(0, bound.length).toLowerCase(), bound.toLowerCase());
}

/**
 * Returns the test for a filter such as `paid`, `=paid`, `!=paid`, `>=100` or `100..200`.
 * @param {string} typed @returns {(cell: string) => boolean}
 */
export function filterOf(typed) {
  const [, operator, operand = ""] = /^([<>!]?=|[<>])?\s*(.*)$/s.exec(typed.trim()) ?? [];
  if (operator === "=" || operator === "!=") {
    const whole = new RegExp(`^(?:${containing(operand).source})$`, "iu");
    const isEqual = (/** @type {string} */ cell) =>
      isNumber(cell) && isNumber(operand) ? against(cell, operand) === 0 : whole.test(cell);
    return (cell) => isEqual(cell) === (operator === "=");
  }
  if (!operand) return () => true;
  if (operator) {
    const sign = operator[0] === ">" ? 1 : -1;
    return (cell) => {
      const order = sign * against(cell, operand);
      return order > 0 || (order === 0 && operator.endsWith("="));
    };
  }
  const [low, high, ...more] = operand.split("..").map((it) => it.trim());
  if (low && high && more.length === 0) {
    return (cell) => against(cell, low) >= 0 && against(cell, high) <= 0;
  }
  const pattern = containing(operand);
  return (cell) => pattern.test(cell);
}

/**
 * Sorts numbers before texts, and empty cells last in either direction. It is a merge sort, because
 * the built-in sort cannot pause.
 * @param {Item[]} items @param {string} id @param {number} direction
 * @param {() => Promise<void>} rest
 */
async function sorted(items, id, direction, rest) {
  /** @typedef {{item: Item, text: string, rank: number, rounded: number}} Sortable */
  /** @type {(a: Sortable, b: Sortable) => number} */
  const compare = (a, b) => {
    if (a.rank !== b.rank) return a.rank - b.rank;
    if (a.rank > 0) return a.text === b.text ? 0 : direction * COLLATOR.compare(a.text, b.text);
    return direction * (a.rounded - b.rounded || compareNumbers(a.text, b.text));
  };
  /** @type {Sortable[][]} */
  let runs = [];
  for (let start = 0; start < items.length; start += STEP) {
    const run = items.slice(start, start + STEP).map((item) => {
      const text = cellText(item, id).slice(0, SORTED_CHARACTERS);
      return { item, text, rank: isNumber(text) ? 0 : text ? 1 : 2, rounded: Number(text) };
    });
    runs.push(run.sort(compare));
    await rest();
  }
  while (runs.length > 1) {
    const longer = [];
    for (let at = 0; at < runs.length; at += 2) {
      const [left, right = []] = runs.slice(at, at + 2);
      const merged = [];
      for (let [i, j] = [0, 0]; i < left.length || j < right.length;) {
        const isLeft = j === right.length || (i < left.length && compare(left[i], right[j]) <= 0);
        if (merged.push(isLeft ? left[i++] : right[j++]) % STEP === 0) await rest();
      }
      longer.push(merged);
    }
    runs = longer;
  }
  return (runs[0] ?? []).map(({ item }) => item);
}
