// @ts-check
// Finds the public sums and counts of one record in the answers of a proof file.
//
// The present ones are entries of the ledger, whose keys contain a digest of each total's
// definition (docs/reference/records-state.md). Past ones are counted from the records.

import { bytes, hex, join, part, same, text } from "../../../clients/javascript/bytes.js";
import { sha256 } from "../../../clients/javascript/crypto.js";
import { JsonNumber, parseWithJsonNumbers } from "../../../clients/javascript/json.js";
import { Decimal, magnitude, unknown } from "./rules/values.js";

/** @import { WholeAnswer } from "../../../clients/javascript/pages-file.js" */
/** @import { Moment } from "../../../clients/javascript/queries.js" */
/** @import { Field, Total } from "./rules/rulebook.js" */
/** @typedef {{answers: WholeAnswer[], group: string, at: Moment, month: string}} Question */
/** @typedef {Map<string, Decimal>} Cells By the values that choose them, each after `SEPARATOR`. */

export const TOTALS = "_tables/total,";
export const SEPARATOR = "\x1f";
const [SUM, COUNT, CELLS] = [0, 1, 4];
/** The members leave a record out of the cells if it exceeds one of these. */
const LINES_MAX = 256;
const VALUE_CHARACTERS_MAX = 80;
const COUNTED_MONTH = /^(19[5-9]\d|20\d\d|21[0-4]\d)-(0[1-9]|1[0-2])/;

const ZERO = new Decimal(0);

/** @param {Total} total */
const isDivided = ({ per, month }) => per.length > 0 || Boolean(month);
/** @param {Total} total */
export const placesOf = ({ summed }) => Number(summed?.settings.places ?? 0);

/** Returns the id of a total with this definition. @param {Total} total */
export const digestOf = ({ source }, /** @type {ArrayLike<number>[]} */ ...definition) =>
  hex(sha256(join([bytes("total\0"), part(source.prefix), ...definition]))).slice(0, 32);

/** Throws if the smallest units exceed 64 bits. @param {Total} total @param {Decimal} amount */
export const fitsPlaces = (total, { units, places }) =>
  new Decimal(units, places - placesOf(total)).places === 0;

/** @param {Total} total */
function idOf(total) {
  const { reference, summed, condition, lines, per, month } = total;
  const path = (/** @type {Field} */ field) =>
    part(lines?.columns.includes(field) ? `${lines.name}.${field.name}` : field.name, 8);
  const optional = (/** @type {Field | undefined} */ field) => (field ? [[1], path(field)] : [[0]]);

  const tested = total.tested && condition ? [path(total.tested), part(condition[1], 8)] : [];
  let kind = summed ? SUM : COUNT;
  /** @type {ArrayLike<number>[]} */
  let names = [...(summed ? [path(summed)] : []), ...tested];
  if (lines || isDivided(total)) {
    kind = CELLS;
    const optionals = [summed, lines, month].flatMap(optional);
    names = [...tested, ...optionals, [per.length], ...per.map(path)];
  }

  return digestOf(total, [kind, placesOf(total), condition ? 1 : 0], path(reference), ...names);
}

/**
 * Returns the entries of the whole answer for one key, or for a prefix if `name` is `list`.
 * @param {WholeAnswer[]} answers @param {"record" | "list"} name @param {Uint8Array} key
 * @param {Moment} at
 */
export function entriesOf(answers, name, key, at) {
  const found = answers.find(({ query }) => {
    if (query.name !== name || JSON.stringify(query.at) !== JSON.stringify(at)) return false;
    return same(query.name === "list" ? query.prefix : query.key, key);
  });
  return found?.closed.length === 0 ? found.entries : unknown();
}

/** @param {Uint8Array | null} value @returns {any} */
const objectIn = (value) => parseWithJsonNumbers((value && text(value)) ?? unknown());

/** @param {Cells} cells @param {string} cell @param {Decimal} amount */
const add = (cells, cell, amount) => cells.set(cell, amount.plus(cells.get(cell) ?? ZERO));

/** Throws `Unknown` unless the answers show all of `total`. @param {Total} total */
export const cellsOf = (total, /** @type {Question} */ question) =>
  question.at ? recounted(total, question) : stored(total, question);

/** @param {Total} total @param {Question} question */
function stored(total, { answers, group, month }) {
  const id = idOf(total);
  const marks = entriesOf(answers, "list", bytes(`${TOTALS}incomplete,`), null);
  if (marks.some(({ key }) => text(key)?.endsWith(id))) unknown();

  /** @type {Cells} */
  const cells = new Map();
  /** @param {string} period @param {(part: string) => boolean} isCounted */
  function read(period, isCounted) {
    const start = `${TOTALS}${id},${period}${group}`;
    const entries =
      total.per.length > 0
        ? entriesOf(answers, "list", bytes(start + SEPARATOR), null)
        : entriesOf(answers, "record", bytes(start), null);
    for (const { key, value } of entries) {
      const cell = (text(key) ?? unknown()).slice(start.length);
      add(cells, cell, ZERO);
      for (const [name, amount] of Object.entries(objectIn(value))) {
        if (isCounted(name)) add(cells, cell, Decimal.parse(amount.text));
      }
    }
  }

  if (month && total.month) {
    // The name `total` is sorted after every year and month.
    const year = month.slice(0, 4);
    read("all,", (name) => name < year);
    read(`${year},`, (name) => name <= month);
  } else {
    read(isDivided(total) ? "all," : "", (name) => name === "total");
  }
  return cells;
}

/** @param {Total} total @param {Question} question */
function recounted(total, { answers, group, at, month }) {
  const { source, lines } = total;
  // A deleted record could be gone without a trace.
  if (source.settings.keep_versions || source.settings.keep_for) unknown();

  /** @type {Cells} */
  const cells = new Map();
  for (const { value } of entriesOf(answers, "list", source.prefix, at)) {
    const record = objectIn(value);
    const items = lines ? record?.[lines.name] : [record];
    if (!Array.isArray(items) || items.length > LINES_MAX) continue;

    for (const item of items) {
      const valueOf = (/** @type {Field} */ field) =>
        (lines?.columns.includes(field) ? item : record)?.[field.name];
      const cell = cellOf(total, valueOf, group);
      if (cell === null) continue;

      const isLater = month && total.month && valueOf(total.month).slice(0, 7) > month;
      add(cells, cell, isLater ? ZERO : amountOf(total, valueOf));
    }
  }
  return cells;
}

/** Returns null if the item is in no cell of `group`. @param {Total} total @param {string} group */
function cellOf(total, /** @type {(field: Field) => any} */ valueOf, group) {
  const { reference, tested, condition, lines, per, month } = total;
  if (valueOf(reference) !== group || (tested && valueOf(tested) !== condition?.[1])) return null;
  if (!lines && !isDivided(total)) return "";

  const values = per.map(valueOf);
  const fits = (/** @type {unknown} */ value) =>
    typeof value === "string" &&
    [...value].length <= VALUE_CHARACTERS_MAX &&
    !value.includes(SEPARATOR);
  const date = month && valueOf(month);
  const isDated = !month || (typeof date === "string" && COUNTED_MONTH.test(date));
  if (!isDated || ![group, ...values].every(fits)) return null;
  return values.map((value) => SEPARATOR + value).join("");
}

/** A value that does not fit the field counts as 0. @param {Total} total */
function amountOf(total, /** @type {(field: Field) => any} */ valueOf) {
  if (!total.summed) return new Decimal(1);
  const number = valueOf(total.summed);
  if (!(number instanceof JsonNumber)) return ZERO;

  const amount = Decimal.parse(number.text);
  return fitsPlaces(total, amount) ? amount : ZERO;
}

/** Returns a number with at least `placesMin` decimal places. @param {Decimal} amount */
export function digitsOf({ units, places }, /** @type {number} */ placesMin) {
  const digits = String(magnitude(units)).padStart(places + 1, "0");
  const whole = digits.slice(0, digits.length - places);
  const fraction = digits.slice(digits.length - places).padEnd(placesMin, "0");
  return (units < 0n ? "-" : "") + whole + (fraction && `.${fraction}`);
}
