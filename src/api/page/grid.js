// @ts-check
// Shows the rows of a shared table, whose column names and values are all other people's text.
//
// Every piece of text is shortened, so that a hostile row cannot make the page slow.

import { el, soft, tag } from "./dom.js";
import { count, words } from "./shown.js";
import { LEFT_OUT } from "./table-format.js";

/** @import { Content } from "./dom.js" */
/** @import { Column, Row } from "./table-format.js" */

/** The most columns that are shown side by side. */
export const COLUMNS_SHOWN = 20;
/** The most characters in a cell, in a name, and in a value that the reader has opened. */
const [CELL_CHARACTERS, NAME_CHARACTERS, OPENED_CHARACTERS] = [40, 63, 20_000];
/** A cell that starts at a difference shows this many characters before it. */
const CONTEXT_CHARACTERS = 15;
const NUMERIC = /^(smallint|integer|bigint|numeric|real|double precision|money)(\(|$)/;

/** Shows the beginning of someone's text. @param {string} written */
export function clipped(written, most = NAME_CHARACTERS, kept = "") {
  const shown = Array.from(written.slice(0, 2 * most))
    .slice(0, most)
    .join("");
  const rest = shown.length < written.length && el("span", { class: "sign" }, "…");
  return el("span", {}, words(shown, kept), rest);
}

/** Shows a value in a cell. Null has a frame, which no text can imitate. */
export function cell(/** @type {Row} */ row, /** @type {Column} */ { field }) {
  const value = row.get(field);
  if (value === LEFT_OUT) return tag("open", "left out");
  if (value) return clipped(value, CELL_CHARACTERS);
  return el("span", { class: "sign" }, value === undefined ? "null" : "empty");
}

/**
 * Returns the position from which a cell must show `value` so that it differs from `other`.
 * @param {unknown} value @param {unknown} other
 */
export function startOfDifference(value, other) {
  if (typeof value !== "string" || typeof other !== "string") return 0;
  let same = 0;
  while (same < value.length && value[same] === other[same]) same++;
  if (same < CELL_CHARACTERS) return 0;
  const start = same - CONTEXT_CHARACTERS;
  // Do not start in the middle of a surrogate pair.
  return /[\uDC00-\uDFFF]/.test(value[start]) ? start - 1 : start;
}

/**
 * Like `cell`, but a long value can be opened.
 * @param {Row} row @param {Column} column
 * @param {{start?: number, most?: number}} closed Which characters are shown until it is opened.
 */
export function openable(row, column, { start = 0, most = CELL_CHARACTERS } = {}) {
  const value = row.get(column.field);
  if (typeof value !== "string" || !value) return cell(row, column);
  const part = clipped(value.slice(start), most);
  if (start === 0 && value.length <= most) return part;
  const length = soft(` ${count(value.length, "character")}`);
  const skipped = start > 0 && el("span", { class: "sign" }, "…");
  const details = el("details", {}, el("summary", {}, skipped, part, length));
  const open = () => {
    const whole = clipped(value, OPENED_CHARACTERS, "\n\t");
    details.append(el("div", { class: "value", tabindex: "0" }, whole));
  };
  details.addEventListener("toggle", open, { once: true });
  return details;
}

/**
 * Returns a table that scrolls sideways if it is too wide.
 * @param {string} label
 * @param {(string | Column)[]} columns A string is one of the page's own columns.
 * @param {Content[][]} rows
 */
export function grid(label, columns, rows) {
  const looks = columns.map((it) => {
    if (typeof it === "string") return "own";
    return !it.isKey && NUMERIC.test(it.type) ? "numeric" : "";
  });
  const head = columns.map((it, i) => {
    const name =
      typeof it === "string"
        ? it
        : [clipped(it.name), el("small", {}, clipped(it.type), it.isKey && ", key")];
    return el("th", { scope: "col", class: looks[i] }, name);
  });
  const body = rows.map((row) =>
    el("tr", {}, ...row.map((it, i) => el("td", { class: looks[i] }, it))),
  );
  return el(
    "div",
    { class: "grid card", role: "region", "aria-label": label, tabindex: "0" },
    el("table", {}, el("thead", {}, el("tr", {}, head)), el("tbody", {}, body)),
  );
}
