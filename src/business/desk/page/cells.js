// @ts-check
// Shows the values of typed fields, and the people and companies that signed them.
//
// Members do not enforce the types of private fields, so any value can have any shape. A value that
// does not fit its type is shown as JSON. All text goes through `words`, and so stays text.

import { el, link, note, save, soft, tag } from "../dom.js";
import { clipped } from "../grid.js";
import { icon } from "../icons.js";
import { to } from "../places.js";
import { words } from "../shown.js";
import { size } from "../units.js";
import { privateMark, sign } from "../values.js";
import { action, warning } from "./controls.js";
import { FittedTable } from "./fitted.js";
import { amount, count, dayInWords, NUMBER, timeInWords } from "./locale.js";
import { byName, session, spaceNamed } from "./session.js";
import { thumbnail } from "./thumbnails.js";
import { localFiles } from "./uploads.js";

/** @import { Content } from "../dom.js" */
/** @import { Attachment, Field, HiddenField, Rows, Signer, Space } from "./types.js" */
/** @import { Sums, Values } from "./types.js" */
/**
 * @typedef {object} Showing
 * @property {boolean} [isBrief] Whether long values are shortened, as in a row of a table.
 * @property {(document: Attachment) => Promise<Blob>} [read] Fetches a document.
 * @property {string[]} [erased] The places of the documents that have been erased.
 */

const CELL_CHARACTERS = 48;
/** The number of colours that the style sheet has for choices and companies. */
const HUES = 6;
/** `Date` also reads other text, such as `5`, as some time. */
const TIME = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,9})?(Z|[+-]\d\d:\d\d)$/;
/** Captures the white space that a reader would miss: at either end of a text, or after a space. */
const UNSEEN_SPACE = /(^[ \n]|(?<=\S ) +|[ \n]$)/;
const PSEUDONYM = /^p-[0-9a-f]{12}\b/;
/** @type {Record<string, [string, string]>} */
const HIDDEN = {
  not_party: ["private", "Only the parties of this record can read this field."],
  no_key: ["private", "Your desk's key cannot decrypt this field. Ask your administrator."],
  forgotten: ["erased", "This field has been erased."],
  withheld: ["withheld", "The members did not provide this field."],
  unavailable: ["unavailable", "No member has this field, or it has been closed."],
  unreadable: ["unreadable", "This field does not decrypt."],
};

/**
 * Returns the rulebook's label, or makes one such as `Unit price` from the name.
 * @param {string | {name: string, label?: string}} declared @returns {string}
 */
export function labelOf(declared) {
  if (typeof declared !== "string") return declared.label ?? labelOf(declared.name);
  return declared.charAt(0).toUpperCase() + declared.slice(1).replaceAll("_", " ");
}

/** @param {string} name */
export const spaceLabel = (name) => labelOf(spaceNamed(name) ?? name);

/** @param {string} name A company, or one of its keys. */
export function companyName(name) {
  const [company] = name.split("/");
  return String(valueIn(session.rulebook.labels, company) ?? company);
}

/** @param {Field} field @param {string} value */
export const choiceLabel = (field, value) => String(valueIn(field.choice_labels, value) ?? value);

/**
 * Shows a label. Two labels can look alike, so the style sheet adds the name wherever people sign.
 * @param {string} label @param {string} name
 */
export function named(label, name) {
  const isEvident = label === name || label === labelOf(name);
  return el("span", isEvident ? {} : { "data-name": name }, words(label));
}

/** Shows all of a text, and marks what would make it look like another. @param {string} text */
export function exact(text, kept = "") {
  const pieces = text.split(UNSEEN_SPACE).map((piece, i) => {
    if (i % 2 === 0) return piece && words(piece, kept);
    if (piece === "\n") return sign("line break");
    return sign(piece === " " ? "space" : count(piece.length, "space"));
  });
  return el("span", {}, pieces, text !== text.normalize() && sign("other Unicode form"));
}

/** Like `exact`, but shortens a long text. @param {string} text */
export const brief = (text, most = CELL_CHARACTERS) =>
  text.length > most ? clipped(text, most) : exact(text);

/** Returns a field's value, even of `constructor`. @param {Values | undefined} values */
export const valueIn = (values, /** @type {string} */ name) =>
  values && Object.hasOwn(values, name) ? values[name] : undefined;

/** @param {unknown} a @param {unknown} b */
export const isSame = (a, b) => JSON.stringify(a ?? null) === JSON.stringify(b ?? null);

/** @param {Field | undefined} field */
export const isNumeric = (field) => field?.type === "integer" || field?.type === "decimal";

/**
 * Describes a value that no rulebook declares, so that it can be shown or entered like a field.
 * @param {string} name @param {Field["type"]} type @returns {Field}
 */
export const bareField = (name, type = "text") => ({
  name,
  type,
  is_optional: false,
  is_fixed: false,
  readers: [],
});

/** @type {WeakMap<Space, Field[]>} */
const TOTAL_COLUMNS = new WeakMap();

/** Returns the totals of `space` as fields, which a list can show. @param {Space} space */
export function totalColumns(space) {
  const columns =
    TOTAL_COLUMNS.get(space) ??
    space.totals.map((own) => ({ ...own, ...bareField(own.name, "decimal") }));
  TOTAL_COLUMNS.set(space, columns);
  return columns;
}

/** Returns the field whose figure stands for a record. @param {Space | undefined} space */
export const amountField = (space) => byName(space?.fields, space?.amount);

/** @param {string} space @param {string} key */
export const recordAddress = (space, key) => to("record", `${space}/${key}`);

/** @param {any} value @returns {value is Attachment} */
export const isAttachment = (value) =>
  typeof value?.name === "string" && typeof value.sha256 === "string";

/** @param {string} digits @param {import("./locale.js").Measure} [measure] */
export const figure = (digits, measure) =>
  el("span", { class: "figure", dir: "ltr" }, amount(digits, measure));

/** Shows a sum, which is a plain figure only if it lacks no value. @param {Field} field */
export function sumOf(field, /** @type {{known_totals: Sums}} */ { known_totals: sums }) {
  const { known, lacks, key } = sums[field.name];
  if (known !== undefined) {
    const sum = figure(known, field);
    return lacks ? el("span", {}, tag("open", "incomplete"), " ", sum) : el("strong", {}, sum);
  }
  if (lacks === "private" || lacks === "erased") return soft(lacks);
  return soft("not available", key !== undefined && [" because of record ", brief(key)]);
}

/** Says why a list may be old or lack records. @param {Space} space @param {Rows} found */
export function gapsOf(space, { gaps }) {
  return gaps.map(({ reason, message, key }) => {
    const cause = [words(message.charAt(0).toUpperCase() + message.slice(1)), ". "];
    if (reason === "not_current") return warning("This list may be out of date.", cause);
    const record = key !== undefined && link(recordAddress(space.name, key), "Open that record");
    return note("open", "This list is incomplete.", cause, record);
  });
}

/** Shows a time in the reader's time zone. @param {string} written */
export function moment(written, isExact = false) {
  const date = new Date(written);
  if (Number.isNaN(date.getTime())) return words(written);
  return el(
    "time",
    { datetime: date.toISOString(), title: written, dir: "auto" },
    timeInWords(date, isExact),
  );
}

/** Shows the first letter of a company, in the colour of its place in the rulebook. */
export function avatar(/** @type {string} */ name) {
  const company = name.split("/")[0];
  const hue = Math.max(session.rulebook.members.indexOf(company), 0) % HUES;
  const letter = /[\p{L}\p{N}]/u.exec(companyName(company))?.[0].toUpperCase() ?? "";
  return el("span", {
    class: `avatar hue-${hue}`,
    "data-letter": letter,
    "aria-hidden": "true",
  });
}

/** Shows who acts within a company. @param {string} name */
const actor = (name) => el("span", { class: "soft actor" }, soft(" · "), clipped(name));

/** Shows a company, followed by its client if `name` has one. @param {string} name */
export function company(name) {
  const [member, client] = name.split("/");
  const own = el("span", { class: "company" }, avatar(member), named(companyName(member), member));
  return client ? el("span", {}, own, actor(client)) : own;
}

/** Shows the company that signed, with its client and its person or program. @param {Signer} by */
export function signer({ name, person, person_name: personName }) {
  const [member, client] = name.split("/");
  const someone = personName ?? person;
  // People sign at their company's desk, so only another client needs to be named beside them.
  const key = someone && client === "desk" ? member : name;
  const title = person ? `${name} · ${person}` : name;
  return el("span", { title }, company(key), someone && !PSEUDONYM.test(someone) && actor(someone));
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
export function fieldLabel(field) {
  const title = `Private: only ${joined(field.readers)} can read it`;
  const lock = el("span", { class: "lock", role: "img", "aria-label": title, title }, icon("lock"));
  return el("span", {}, named(labelOf(field), field.name), field.readers.length > 0 && lock);
}

/** @param {Attachment} document @param {Showing} showing */
function attachment(document, { isBrief, read, erased }) {
  const name = isBrief ? clipped(document.name, CELL_CHARACTERS / 2) : words(document.name);
  if (erased?.includes(document.at ?? "")) {
    return el("span", {}, name, " ", hiddenMark({ name: "", reason: "forgotten" }));
  }

  const label = [name, !isBrief && soft(` ${size(Number(document.size))}`)];
  const local = localFiles.get(document);
  const content = local ? async () => local : read && (() => read(document));
  const chip = read
    ? action(label, async () => save(await read(document), document.name), {
        look: "attachment",
        picture: "file",
      })
    : el("span", { class: "attachment" }, icon("file"), el("span", {}, label));
  if (isBrief) return chip;

  const preview = content && thumbnail(document, content);
  if (preview) chip.prepend(preview);
  return el("span", {}, chip, el("code", { class: "printed" }, "SHA-256 ", words(document.sha256)));
}

/** Returns whether lines are just a list of documents. @param {Field[]} columns */
export const isGallery = (columns) => columns.length === 1 && columns[0].type === "document";

/** @param {Field[]} columns @param {Values[]} lines @param {Showing} showing */
function linesTable(columns, lines, showing) {
  const rows = lines.map((line) =>
    columns.map((column) => shownValue(column, valueIn(line, column.name), showing)),
  );
  if (isGallery(columns)) return el("div", { class: "gallery" }, rows);

  const headings = columns.map((column) => ({
    label: named(labelOf(column), column.name),
    isNumeric: isNumeric(column),
  }));
  return new FittedTable(headings, rows).element;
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
  const text = isBrief
    ? brief(field?.is_multiline ? value.replace(/\s+/g, " ").trim() : value)
    : exact(value, "\n");
  // Otherwise, the text "£5.00" could pass for an amount, and a label for its company.
  const misfit = () => el("code", {}, el("q", {}, text));

  switch (field?.type) {
    case "integer":
    case "decimal":
      return NUMBER.test(value) ? figure(value, field) : misfit();
    case "choice": {
      const position = field.choices?.indexOf(value) ?? -1;
      if (position < 0) return misfit();
      return el(
        "span",
        { class: `tag hue-${position % HUES}` },
        named(choiceLabel(field, value), value),
      );
    }
    case "member": {
      const { members, has_partners: hasPartners } = session.rulebook;
      const mayBeNew = hasPartners && !field.choices && !value.includes("/");
      return mayBeNew || (field.choices ?? members).includes(value) ? company(value) : misfit();
    }
    case "date": {
      const day = dayInWords(value);
      return day ? el("time", { datetime: value, dir: "auto" }, day) : misfit();
    }
    case "reference": {
      const space = spaceNamed(field.refers_to);
      return space ? link(recordAddress(space.name, value), text) : text;
    }
    case "time":
      if (!TIME.test(value) || !dayInWords(value.slice(0, 10))) return misfit();
      // The person's notation would drop a fraction of a second.
      return !isBrief && /\.0*[1-9]/.test(value) ? text : moment(value, !isBrief);
    case "boolean":
      return misfit();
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
    const thing = isGallery(field.lines) ? "document" : "line";
    if (showing.isBrief || lines.length === 0) return soft(count(lines.length, thing));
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
  const hidden = byName(record.hidden_fields, name);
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

/** @param {{breach?: string}} row */
export const breachMark = ({ breach }) =>
  breach && tag("bad", [icon("warning"), isUnchecked(breach) ? " Not checked" : " Breach"]);
