// @ts-check
// Computes the figures that a file from `get --totals --proof` proves. The file states none.
//
// Invariants:
// - A figure has a value only if the file has the whole answer for each of its inputs.

import { text } from "../../../clients/javascript/bytes.js";
import { fieldsOf } from "../../api/page/fields.js";
import { RULEBOOK } from "./record-file.js";
import { valueOf } from "./rules/evaluate.js";
import { expand } from "./rules/names.js";
import { isPrivate, readRulebook } from "./rules/rulebook.js";
import { byBytes, Decimal, Failure, PartialRecord, Unknown, unknown } from "./rules/values.js";
import { cellsOf, digitsOf, entriesOf, placesOf, SEPARATOR, TOTALS } from "./tally.js";

/** @import { WholeAnswer } from "../../../clients/javascript/pages-file.js" */
/** @import { Moment } from "../../../clients/javascript/queries.js" */
/** @import { Tools } from "./record-file.js" */
/** @import { Space, Total } from "./rules/rulebook.js" */
/** @import { Question } from "./tally.js" */
/** @typedef {{name: string, value: string | null}} Figure It has no value if it is not proved. */
/** @typedef {{key: Uint8Array, at: Moment, month: string, figures: Figure[]}} ProvedFigures */

/** The file names its month by asking for this key, which never exists. */
const MONTH_KEY = new RegExp(`^${TOTALS}month,(\\d{4}-(?:0[1-9]|1[0-2]))?$`);
/** As in the program, a figure with more cells than this shows only those that have an amount. */
const COLUMNS_MAX = 64;

/** Returns null if `work` needs what the file lacks. @template T @param {() => T} work */
function ifKnown(work) {
  try {
    return work();
  } catch (error) {
    if (error instanceof Unknown || error instanceof Failure) return null;
    if (error instanceof SyntaxError) return null;
    throw error;
  }
}

/**
 * Returns null unless the verified `answers` are those of such a file.
 * @param {WholeAnswer[]} answers @param {Tools} tools @returns {ProvedFigures | null}
 */
export function figuresIn(answers, { parseToml, zones }) {
  const [first, , third] = answers.map(({ query }) => query);
  const named = third?.name === "record" && MONTH_KEY.exec(text(third.key) ?? "");
  if (first.name !== "record" || !named) return null;

  const { key, at } = first;
  const [, month = ""] = named;
  const textAt = (/** @type {Uint8Array} */ wanted) =>
    text(entriesOf(answers, "record", wanted, at)[0]?.value ?? unknown()) ?? unknown();

  return ifKnown(() => {
    const rulebook = readRulebook(parseToml(textAt(RULEBOOK)), zones);
    const wholeKey = text(key) ?? unknown();
    const prefixOf = (/** @type {Space} */ space) => text(space.prefix) ?? unknown();
    const space = rulebook.spaces.find((own) => wholeKey.startsWith(prefixOf(own)));
    if (!space || !rulebook.isUnderstood) return null;

    const record = new PartialRecord(fieldsOf(textAt(key)) ?? unknown(), null, 0);
    const question = { answers, group: wholeKey.slice(prefixOf(space).length), at, month };
    const cells = new Map(space.totals.map((total) => [total, knownCells(total, question)]));
    const names = Object.keys(space.settings.totals ?? {});
    const figures = names.flatMap((name) => figuresOf(name, { space, record, cells, month }));
    return { key, at, month, figures };
  });
}

/** @param {Total} total @param {Question} question */
const knownCells = (total, question) =>
  isPrivate(total) ? null : ifKnown(() => cellsOf(total, question));

/**
 * Returns a figure for each cell of the total or the formula `name`.
 * @param {string} name
 * @param {{space: Space, record: PartialRecord, month: string,
 *   cells: Map<Total, import("./tally.js").Cells | null>}} inputs
 * @returns {Figure[]}
 */
function figuresOf(name, { space, record, cells, month }) {
  const { node, inputs } = expand(name, space, { isFormula: true });
  const totals = inputs.flatMap(({ value }) => ("source" in value ? [value] : []));
  const hasMonths = inputs.every(({ value }) => ("source" in value ? value.month : value.isKept));
  if (month && !hasMonths) return [];

  const divided = totals.filter(({ per }) => per.length > 0);
  const found = divided.flatMap((total) => [...(cells.get(total)?.keys() ?? [])]).sort(byBytes);
  const all = new Set([...listedCells(divided[0]), ...found]);
  if (all.size === 0 && totals.some((total) => !cells.get(total))) return [{ name, value: null }];

  const places = Math.max(...totals.map(placesOf));
  return [...all].flatMap((cell) => {
    const total = (/** @type {Total} */ used) =>
      (cells.get(used) ?? unknown()).get(used.per.length > 0 ? cell : "") ?? new Decimal(0);
    const key = text(space.prefix) ?? "";
    const write = { key, now: 0, height: 0, signers: [], record: () => record, total };

    /** @type {Figure} */
    const figure = { name: name + suffixOf(cell), value: null };
    const lacksField = inputs.some(({ value }) => !("source" in value) && !record.has(value.name));
    if (lacksField || totals.some((used) => !cells.get(used))) return [figure];
    try {
      const amount = valueOf(node, write, "UTC0");
      return amount instanceof Decimal ? [{ ...figure, value: digitsOf(amount, places) }] : [];
    } catch (error) {
      // A formula that fails, for example because it divides by zero, is left out.
      if (error instanceof Failure) return [];
      if (error instanceof Unknown) return [figure];
      throw error;
    }
  });
}

/** Returns the cells that follow from the rulebook alone. @param {Total | undefined} total */
function listedCells(total) {
  let cells = [""];
  for (const { settings } of total?.per ?? []) {
    /** @type {string[]} */
    const choices = settings.type === "member" ? [] : (settings.one_of ?? []);
    cells = cells.flatMap((cell) => choices.map((choice) => cell + SEPARATOR + choice));
  }
  return cells.length > COLUMNS_MAX ? [] : cells;
}

/** Any value but a word is quoted, so that no two cells have one name. @param {string} cell */
function suffixOf(cell) {
  const values = cell.split(SEPARATOR).slice(1);
  const isPlain = (/** @type {string} */ value) => /^[\p{Alphabetic}\p{N}_-]+$/u.test(value);
  const quoted = (/** @type {string} */ value) =>
    JSON.stringify(value).replaceAll(":", "\\u003a").replaceAll(",", "\\u002c");
  return values.map((value) => `.${isPlain(value) ? value : quoted(value)}`).join("");
}
