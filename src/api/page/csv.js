// @ts-check
// Writes entries as CSV that a spreadsheet opens correctly and never evaluates.
//
// The cells follow the rules of the program's own exports (docs/use/export.md), so the program can
// import the file again. Quoting does not stop a spreadsheet from interpreting a cell, so text gets
// an apostrophe wherever it could become a formula or a different number. A spreadsheet in another
// locale starts cells at another separator, so the same is done after each possible separator.

import { bytes, hex, text } from "./bytes.js";
import { textOf } from "./fields.js";
import { INVISIBLE } from "./invisible.js";
import { breathe } from "./reading.js";

/** @import { Item } from "./reading.js" */
/** @typedef {"," | ";"} Separator With semicolons, numbers have a decimal comma. */

/** Excel would start another cell with whatever exceeds 32,767 characters. */
const CELL_CHARACTERS_MAX = 32_000;
/** Spreadsheets round a number with more digits. */
const DIGITS_MAX = 15;
const ROWS_PER_PART = 200;
const AMOUNT = /^-?(?:0|[1-9]\d{0,10})(?:([.,])\d{1,4})?$/;
const FORMULA = /^["\s]*[-=+@＝＋－＠]/;
const CONTROL = /(?![\t\n\r])\p{Cc}|\p{Surrogate}/u;
/** A spreadsheet reads digits with these characters and words as a number, a date or a time. */
const NUMERIC = /[\p{N}\s.,:/+%()$€£¥−'’-]+/u;
const NUMERIC_WORD = /^(|e|t|[ap]m?|(jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec)[a-z]*)$/i;
const CONVERTED = /^([\t\r\n]|hex:|\s*(true|false|#n\/a|#.*[!?])\s*$)/i;

/** The words of dates in the user's languages, which are probably those of the spreadsheet too. */
const DATE_WORDS = (globalThis.navigator?.languages ?? []).flatMap(dateWords);
const LOCAL_BOOLEAN = /^\s*(wahr|falsch|vrai|faux|vero|falso|verdadei?ro|waar|onwaar)\s*$/i;

/** Returns the months of `language`, and the words around them. @param {string} language */
function dateWords(language) {
  try {
    const formats = [
      new Intl.DateTimeFormat(language, { month: "long" }),
      new Intl.DateTimeFormat(language, { month: "short" }),
      new Intl.DateTimeFormat(language, { dateStyle: "long" }),
    ];
    const days = Array.from({ length: 12 }, (_, month) => new Date(2000, month, 15));
    const dates = formats.flatMap((format) => days.map((day) => format.format(day)));
    return [...new Set(dates.join(" ").toLowerCase().split(NUMERIC))];
  } catch {
    // Some systems report a language that is not a valid tag, such as "en-US@posix".
    return [];
  }
}

/** Returns whether `word` can be part of a number or a date. @param {string} word */
function isNumericWord(word) {
  const lower = word.toLowerCase();
  const matches = (/** @type {string} */ known) =>
    known === lower || (lower.length >= 3 && known.startsWith(lower));
  return NUMERIC_WORD.test(word) || DATE_WORDS.some(matches);
}

/** Returns a cell that a spreadsheet treats as text. @param {string} written */
function textCell(written, /** @type {Separator} */ separator) {
  const isNumeric = /\p{N}/u.test(written) && written.split(NUMERIC).every(isNumericWord);
  const isConverted = isNumeric || CONVERTED.test(written) || LOCAL_BOOLEAN.test(written);
  const pieces = written.split(separator === "," ? /(?<=[;\t\r\n])/ : /(?<=[,\t\r\n])/);
  const marked = pieces.map((piece, i) => {
    const isFormula = FORMULA.test(piece.replace(INVISIBLE, ""));
    return (i === 0 && isConverted) || isFormula || piece[0] === "'" ? `'${piece}` : piece;
  });
  return marked.join("");
}

/** Returns the cell for a key or a whole value. @param {Uint8Array} data */
function bytesCell(data, /** @type {Separator} */ separator) {
  const written = text(data);
  return written === null || CONTROL.test(written)
    ? `hex:${hex(data)}`
    : textCell(written, separator);
}

/** Returns the cell for a value without columns. A plain amount stays a number. */
function valueCell(/** @type {Item} */ item, /** @type {Separator} */ separator) {
  const decimal = separator === ";" ? "," : ".";
  const [amount, point = decimal] = AMOUNT.exec(item.text) ?? [];
  return amount && point === decimal
    ? amount
    : bytesCell(item.value ?? bytes(item.text), separator);
}

/** Returns the cell for a field, which also shows its type. @param {string | undefined} json */
function fieldCell(json, /** @type {Separator} */ separator) {
  if (json === undefined) return "";
  if (json === "true" || json === "false") return json;
  if (/^[-.\d]+$/.test(json) && json.replace(/[-.]/g, "").length <= DIGITS_MAX) {
    return separator === ";" ? json.replace(".", ",") : json;
  }
  const written = textOf(json);
  if (json[0] !== '"' || !written || CONTROL.test(written) || written.includes("\r")) {
    return bytesCell(bytes(`json:${json}`), separator);
  }
  return (written.startsWith("json:") ? "'" : "") + textCell(written, separator);
}

/**
 * Returns the file, and the number of cells that were too long for a spreadsheet.
 * @param {Item[]} items @param {string[]} fields The fields that should have a column.
 * @param {Separator} separator
 */
export async function csvOf(items, fields, separator) {
  let truncated = 0;
  const quoted = (/** @type {string} */ cell) => {
    const isLong = cell.length > CELL_CHARACTERS_MAX;
    if (isLong) truncated++;
    const kept = isLong ? `${cell.slice(0, CELL_CHARACTERS_MAX)}… (truncated)` : cell;
    return `"${kept.replaceAll('"', '""')}"`;
  };
  const line = (/** @type {string[]} */ cells) => `${cells.map(quoted).join(separator)}\r\n`;
  const names = fields.filter((it) => !/\p{Cc}|\p{Surrogate}/u.test(it));
  const known = new Set(names);
  const row = (/** @type {Item} */ item) => {
    // A value that does not fit the columns stays in one cell, so that nothing is lost.
    const fits = item.fields && [...item.fields.keys()].every((it) => known.has(it));
    return line([
      bytesCell(item.key, separator),
      ...names.map((it) => (fits ? fieldCell(item.fields?.get(it), separator) : "")),
      fits || item.gap ? "" : valueCell(item, separator),
      item.gap ?? "present",
      item.stamp ? String(Number(item.stamp.version)) : "",
      ...[item.stamp?.signer, item.stamp?.time].map((it) => textCell(String(it ?? ""), separator)),
    ]);
  };
  // The prefix keeps a field from posing as the column `signer`.
  const headings = names.map((it) => textCell(`value.${it}`, separator));
  const own = ["value", "state", "version", "signer", "time"];
  const parts = ["\uFEFF", line(["key", ...headings, ...own])];
  for (let start = 0; start < items.length; start += ROWS_PER_PART) {
    const some = items.slice(start, start + ROWS_PER_PART);
    parts.push(some.map(row).join(""));
    await breathe();
  }
  return { file: new Blob(parts, { type: "text/csv" }), truncated };
}
