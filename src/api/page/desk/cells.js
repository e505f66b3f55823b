// @ts-check
// Shows the values of typed fields, and the people and companies that signed them.
//
// Members do not enforce the types of private fields, so any value can have any shape. A value that
// does not fit its type is shown as JSON. All text goes through `words`, and so stays text.

import { el, link, soft, tag } from "../dom.js";
import { clipped } from "../grid.js";
import { icon } from "../icons.js";
import { to } from "../places.js";
import { count, words } from "../shown.js";
import { size } from "../units.js";
import { privateMark, sign } from "../values.js";
import { action } from "./controls.js";
import { session, spaceNamed } from "./session.js";

/** @import { Content } from "../dom.js" */
/** @import { Attachment, Field, HiddenField, Signer, Values } from "./types.js" */
/**
 * @typedef {object} Showing
 * @property {boolean} [isBrief] Whether long values are shortened, as in a row of a table.
 * @property {(document: Attachment) => Promise<void>} [download]
 */

const CELL_CHARACTERS = 48;
/** The number of colours that the style sheet has for choices and companies. */
const HUES = 6;
const NUMBER = /^(-?\d+)(?:\.(\d+))?$/;
/** `Date` also reads other text, such as `5`, as some time. */
const TIME = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,9})?(Z|[+-]\d\d:\d\d)$/;
const MOMENT = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "short" });
/** @type {Record<string, [string, string]>} */
const HIDDEN = {
  not_party: ["private", "Only the parties of this record can read this field."],
  no_key: ["private", "Your desk's key cannot decrypt this field. Ask your administrator."],
  forgotten: ["erased", "This field has been erased."],
  withheld: ["withheld", "The members did not provide this field."],
  unavailable: ["unavailable", "This field has not been uploaded, or it has been closed."],
  unreadable: ["unreadable", "This field does not decrypt."],
};

/** Turns a name from the rulebook into a label, such as `Unit price`. @param {string} name */
export const labelOf = (name) => name.charAt(0).toUpperCase() + name.slice(1).replaceAll("_", " ");

/** Returns a field's value, even of `constructor`. @param {Values | undefined} values */
export const valueIn = (values, /** @type {string} */ name) =>
  values && Object.hasOwn(values, name) ? values[name] : undefined;

/** @param {unknown} a @param {unknown} b */
export const isSame = (a, b) => JSON.stringify(a ?? null) === JSON.stringify(b ?? null);

/** @param {Field | undefined} field */
export const isNumeric = (field) => field?.type === "integer" || field?.type === "decimal";

/** @param {string} space @param {string} key */
export const recordAddress = (space, key) => to("record", `${space}/${key}`);

/** @param {any} value @returns {value is Attachment} */
export const isAttachment = (value) =>
  typeof value?.name === "string" && typeof value.sha256 === "string";

/**
 * Writes a number with every digit, so that it means the same in every country. That rules out
 * `1,250` and `1.250`, which become `1250` and `1.2500`.
 * @param {string} digits
 */
export function amount(digits, places = 0) {
  const [, whole, fraction = ""] = NUMBER.exec(digits) ?? [];
  if (!whole || whole.length > CELL_CHARACTERS) return digits;

  const grouped = whole.replace(/\B(?=(\d{3})+$)/g, ",");
  const decimals = fraction.padEnd(places, "0");
  if (decimals === "") return grouped.split(",").length === 2 ? whole : grouped;
  return `${grouped}.${decimals}${decimals.length === 3 ? "0" : ""}`;
}

/** Shows a time in the reader's time zone. @param {string} written */
export function moment(written) {
  const date = new Date(written);
  if (Number.isNaN(date.getTime())) return words(written);
  return el("time", { datetime: date.toISOString(), title: written }, MOMENT.format(date));
}

/** Shows the first letter of a company, in the colour of its place in the rulebook. */
export function avatar(/** @type {string} */ name) {
  const company = name.split("/")[0];
  const hue = Math.max(session.rulebook.members.indexOf(company), 0) % HUES;
  const letter = /[\p{L}\p{N}]/u.exec(company)?.[0].toUpperCase() ?? "";
  return el("span", {
    class: `avatar hue-${hue}`,
    "data-letter": letter,
    "aria-hidden": "true",
  });
}

/** @param {string} name */
export const company = (name) => el("span", { class: "company" }, avatar(name), clipped(name));

/** Shows the key that signed, and the person whom its company names. @param {Signer} by */
export function signer(by) {
  const person = by.person_name ?? by.person;
  return el("span", {}, company(by.name), person && soft(" · ", clipped(person)));
}

/** Marks a field that the company cannot read. @param {HiddenField} hidden */
export function hiddenMark({ reason }) {
  const [word, explanation] = HIDDEN[reason] ?? HIDDEN.withheld;
  if (reason === "unreadable") return tag("bad", word);
  return privateMark(word, explanation);
}

/** Joins names as in "a, b and c". @param {string[]} names */
export const joined = (names) => new Intl.ListFormat("en-GB").format(names);

/** Shows a field's label, with a lock if it is private. @param {Field} field */
export function fieldLabel({ name, readers }) {
  const title = `Private: only ${joined(readers)} can read it`;
  const lock = el("span", { class: "lock", role: "img", "aria-label": title, title }, icon("lock"));
  return el("span", {}, labelOf(name), readers.length > 0 && lock);
}

/** @param {Attachment} document @param {Showing} showing */
function attachment(document, { isBrief, download }) {
  const name = isBrief ? clipped(document.name, CELL_CHARACTERS / 2) : words(document.name);
  const label = [name, !isBrief && soft(` ${size(Number(document.size))}`)];
  if (!download) return el("span", { class: "attachment" }, icon("file"), el("span", {}, label));
  return action(label, () => download(document), { look: "attachment", picture: "file" });
}

/** @param {Field[]} columns @param {Values[]} lines @param {Showing} showing */
function linesTable(columns, lines, showing) {
  const look = (/** @type {Field} */ column) => ({ class: isNumeric(column) ? "numeric" : "" });
  const head = columns.map((column) =>
    el("th", { scope: "col", ...look(column) }, labelOf(column.name)),
  );
  const rows = lines.map((line) => {
    const cells = columns.map((it) =>
      el("td", look(it), shownValue(it, valueIn(line, it.name), showing)),
    );
    return el("tr", {}, cells);
  });
  return el(
    "div",
    { class: "grid card lines", tabindex: "0" },
    el("table", {}, el("thead", {}, el("tr", {}, head)), el("tbody", {}, rows)),
  );
}

/** Returns whether a table with these columns shows all of a value. @param {Field[]} columns */
function fitsLines(columns, /** @type {unknown} */ value) {
  const isColumn = (/** @type {string} */ name) => columns.some((column) => column.name === name);
  return (
    Array.isArray(value) &&
    value.every((line) => line instanceof Object && Object.keys(line).every(isColumn))
  );
}

/** @param {Field | undefined} field @param {string} value @param {Showing} showing */
function shownString(field, value, { isBrief }) {
  if (value === "") return sign("empty");
  const text = isBrief ? clipped(value, CELL_CHARACTERS) : words(value, "\n");

  switch (field?.type) {
    case "decimal":
      return NUMBER.test(value) ? amount(value, field.places) : text;
    case "choice": {
      const position = field.choices?.indexOf(value) ?? -1;
      return position < 0 ? text : el("span", { class: `tag hue-${position % HUES}` }, text);
    }
    case "member":
      return el("span", { class: "company" }, avatar(value), text);
    case "reference": {
      const space = spaceNamed(field.refers_to);
      return space ? link(recordAddress(space.name, value), text) : text;
    }
    case "time":
      return isBrief && TIME.test(value) ? moment(value) : text;
    default:
      return text;
  }
}

/**
 * @param {Field | undefined} field It is missing if the rulebook does not declare the field.
 * @param {unknown} value @param {Showing} showing @returns {Node | string}
 */
export function shownValue(field, value, showing = {}) {
  if (value === undefined || value === null) return el("span", { class: "none" });
  if (typeof value === "string") return shownString(field, value, showing);
  if (typeof value === "boolean" && field?.type === "boolean") return value ? "Yes" : "No";
  if (field?.type === "document" && isAttachment(value)) return attachment(value, showing);

  if (field?.lines && fitsLines(field.lines, value)) {
    const lines = /** @type {Values[]} */ (value);
    if (showing.isBrief || lines.length === 0) return soft(count(lines.length, "line"));
    return linesTable(field.lines, lines, showing);
  }

  const json = JSON.stringify(value);
  return el("code", {}, showing.isBrief ? clipped(json, CELL_CHARACTERS) : words(json));
}

/**
 * Shows a field of a record or of a term, or the mark that it is hidden.
 * @param {{fields?: Values, hidden_fields?: HiddenField[]}} record
 * @param {string} name @param {Field | undefined} field @param {Showing} showing
 */
export function shownField(record, name, field, showing) {
  const hidden = record.hidden_fields?.find((it) => it.name === name);
  return hidden ? hiddenMark(hidden) : shownValue(field, valueIn(record.fields, name), showing);
}

/** Shows that a value replaces another. @param {Node | string} old @param {Node | string} fresh */
export const replacement = (old, fresh) =>
  el(
    "div",
    { class: "replacement" },
    el("div", { class: "old" }, old),
    el("span", { class: "soft", role: "img", "aria-label": "becomes" }, "→"),
    el("div", {}, fresh),
  );

/**
 * Returns the fields that occur in some values: first the declared ones, and then any others.
 * @param {Field[]} declared @param {string[]} names
 * @returns {{name: string, field?: Field, label: Content}[]}
 */
export function columnsFor(declared, names) {
  const rest = new Set(names);
  const known = declared.filter((field) => rest.delete(field.name));
  return [
    ...known.map((field) => ({ name: field.name, field, label: fieldLabel(field) })),
    ...[...rest].map((name) => ({ name, label: el("code", {}, words(name)) })),
  ];
}

/** Returns whether a row's `breach` only says that a private rule could not be checked. */
export function isUnchecked(/** @type {string} */ breach) {
  return breach.startsWith("not checked: ");
}
