// @ts-check
// Builds the control for each type of field, and works out what the person meant to enter.
//
// The desk checks the values. The page refuses only what it would have to guess, such as `1,2.5` or
// the year `26`, because the desk would get a valid value and could not tell that it is a guess.

import { el, soft } from "../dom.js";
import { inSpace, request } from "./api.js";
import { choiceLabel, companyName, isGallery, isSame } from "./cells.js";
import { choice, uniqueId } from "./controls.js";
import { documentInput, galleryInput } from "./file-inputs.js";
import { LinesInput } from "./lines.js";
import { affixesOf, amount, count, readAmount, readDay, readTime } from "./locale.js";
import { session, spaceNamed } from "./session.js";
import { Latest, TYPING_MS } from "./waiting.js";

/** @import { Field, Rows } from "./types.js" */
/**
 * @typedef {object} Input
 * @property {HTMLElement} element
 * @property {HTMLElement} control The part that gets the label and the focus.
 * @property {() => unknown} read Returns the value, or undefined if the control is blank.
 * @property {() => string | undefined} [doubt] Says why `read` may not return what was meant.
 * @property {(cell: string) => boolean} [paste] Takes a spreadsheet's cell, if it can.
 * @property {(index: number) => number} [numberOf] Finds a line that `read` returns in the grid.
 */

/** An iPhone's keypad has no minus sign, and can have another decimal sign than the page. */
const AMOUNT_KEYBOARD = CSS.supports("-webkit-touch-callout", "none") ? "text" : "decimal";
const SUGGESTIONS_MAX = 20;
/** Accents, Korean vowels and Japanese sound marks that are stored apart from their letters. */
const COMBINING = /[\u0300-\u036f]|[\u1160-\u11ff]|[\u3099-\u309a]/;

/**
 * @param {HTMLInputElement | HTMLSelectElement | HTMLTextAreaElement} control
 * @param {(cell: string) => string | undefined} valueFor Translates a pasted cell.
 * @returns {Input}
 */
function plain(control, valueFor = (cell) => cell) {
  const paste = (/** @type {string} */ cell) => {
    const value = valueFor(cell);
    control.value = value ?? "";
    return control.value === value;
  };
  return { element: control, control, read: () => control.value || undefined, paste };
}

/** @param {Record<string, string>} attributes @param {string} value */
const textField = (attributes, value) =>
  Object.assign(el("input", { type: "text", autocomplete: "off", ...attributes }), { value });

/**
 * @param {string[]} values @param {(value: string) => string} labelFor
 * @param {string} chosen @param {string} blank
 */
function oneOf(values, labelFor, chosen, blank) {
  /** @type {[string, string][]} */
  const options = [...new Set([...values, chosen])]
    .filter(Boolean)
    .map((value) => [value, labelFor(value)]);
  return plain(choice({}, [["", blank], ...options], chosen), (cell) => {
    const alike = options.filter((names) =>
      names.some((name) => name.toLowerCase() === cell.toLowerCase()),
    );
    return alike.length === 1 ? alike[0][0] : cell;
  });
}

/** @param {unknown} value @param {string} blank @returns {Input} */
function yesOrNo(value, blank) {
  const chosen = typeof value === "boolean" ? String(value) : "";
  const input = oneOf(["true", "false"], (word) => (word === "true" ? "Yes" : "No"), chosen, blank);
  return { ...input, read: () => input.read() && input.read() === "true" };
}

/** @param {Field} field @param {string} written @param {string} blank @returns {Input} */
function number(field, written, blank) {
  // A field of the type "number" would round long numbers, and ignore mistyped ones.
  const bare = { type: field.type };
  const initial = amount(written, bare);
  const control = textField({ placeholder: blank, inputmode: AMOUNT_KEYBOARD }, initial);
  const [before, after] = affixesOf(field.unit).map((affix) => affix && soft(affix.trim()));
  const element = el("div", { class: "measured" }, before, control, after);
  if (field.unit) control.title = `In ${field.unit}`;

  const doubt = () => {
    if (control.value === initial || control.value.trim() === "") return undefined;
    const digits = readAmount(control.value, field);
    const places = field.type === "integer" ? 0 : (field.places ?? Infinity);
    const example = amount(places > 0 ? "12345.6" : "12345", field);
    if (digits === undefined) return `Type a number such as ${example}.`;

    // The desk would accept 1.250 as 1.25, although its last zero suggests that 1250 was meant.
    if (places >= 3 || !/\.\d{3}$/.test(digits)) return undefined;
    return `Type at most ${count(places, "decimal place")}, as in ${example}.`;
  };

  // Writing the number again shows how it was understood, and removes a typed unit.
  const tidied = (/** @type {string} */ text) => {
    const digits = readAmount(text, field);
    return digits === undefined ? text : amount(digits, digits.includes(".") ? {} : bare);
  };
  control.onchange = () => (control.value = tidied(control.value));
  const read = () => readAmount(control.value, field) ?? (control.value.trim() || undefined);
  return { ...plain(control, tidied), element, read, doubt };
}

/** Checks a control for a date or a time. @param {HTMLInputElement} control */
function doubtAboutDate({ value, defaultValue, validity }) {
  // A date that is only partly typed reads as blank, although the person meant one.
  if (validity.badInput) return "This date or time is incomplete, or does not exist.";
  if (value === defaultValue) return undefined;

  // Browsers take the year 26 literally.
  return value.startsWith("0") ? "Type the year with four digits." : undefined;
}

/** @param {string} value @returns {Input} */
function day(value) {
  const control = textField({ type: "date", max: "9999-12-31" }, value);
  control.defaultValue = control.value;
  return { ...plain(control, readDay), doubt: () => doubtAboutDate(control) };
}

/** Returns what the person's clock shows at a moment. @param {Date} date */
function onLocalClock(date) {
  const local = new Date(date.getTime() - date.getTimezoneOffset() * 60_000);
  return Number.isNaN(local.getTime()) ? "" : local.toISOString().slice(0, 19);
}

/** Asks for a time in the person's own time zone. @param {string} value @returns {Input} */
function localTime(value) {
  const control = textField(
    { type: "datetime-local", step: "1", max: "9999-12-31T23:59" },
    onLocalClock(new Date(value)),
  );
  control.defaultValue = control.value;

  const offset = new Date(value).getTimezoneOffset();
  const read = () => {
    if (!control.value) return undefined;

    // An hour occurs twice when the clocks go back, and an edit must stay in the same one.
    const kept = new Date(Date.parse(`${control.value}Z`) + offset * 60_000);
    return (kept.getTimezoneOffset() === offset ? kept : new Date(control.value)).toISOString();
  };
  const doubt = () => {
    const aboutDate = doubtAboutDate(control);
    if (aboutDate || !control.value) return aboutDate;

    // `Date` moves a time that daylight saving skips.
    const [, hour] = /T(\d\d)/.exec(control.value) ?? [];
    const isSkipped = new Date(control.value).getHours() !== Number(hour);
    return isSkipped ? "This time does not exist, because the clocks go forward." : undefined;
  };
  return { ...plain(control, readTime), read, doubt };
}

/** Suggests the keys of the other space while the person types. @param {Field} field */
function reference(field, /** @type {string} */ value, /** @type {string} */ blank) {
  const list = el("datalist", { id: uniqueId() });
  const control = textField({ list: list.id, placeholder: blank }, value);
  const target = spaceNamed(field.refers_to);
  const latest = new Latest();

  const suggest = async (/** @type {AbortSignal} */ signal) => {
    if (!target) return;
    const query = { search: control.value || undefined, limit: SUGGESTIONS_MAX };
    /** @type {Rows} */
    const found = await request("GET", inSpace(target, "partial-records"), { query, signal });
    list.replaceChildren(...found.known_records.map(({ key }) => el("option", { value: key })));
  };
  // The person can still type a key if there are no suggestions.
  control.onfocus = control.oninput = () => latest.run(TYPING_MS, suggest).catch(() => {});
  return { ...plain(control), element: el("div", {}, control, list) };
}

/** Text in a grid wraps, so that all of it stays in view. @param {Field} column */
const cellFor = (column, /** @type {unknown} */ value) =>
  inputFor({ ...column, is_multiline: true }, value);

/**
 * Returns a control that reads as exactly `value` until the person changes it. The browser's
 * controls alone would lose a time's offset and fraction, or a text's carriage returns.
 * @param {Field} field @param {unknown} value
 * @param {string} blank What the control says while it is blank.
 * @returns {Input}
 */
export function inputFor(field, value, blank = "") {
  const input = controlFor(field, value, blank);
  const untouched = input.read();
  const read = () => {
    const current = input.read();
    return isSame(current, untouched) ? (value ?? undefined) : current;
  };
  return { ...input, read };
}

/**
 * Asks for text that becomes a new key or a part of one. It is tidied like a cell of an import (see
 * `tidy` in `src/business/sheets/row.rs`), so that keys which look the same are the same.
 * @returns {Input}
 */
export function newKeyInput() {
  const control = textField({}, "");
  const read = () => {
    const text = control.value.trim().replaceAll("\u00a0", " ");
    return (COMBINING.test(text) ? text.normalize("NFC") : text) || undefined;
  };
  return { ...plain(control), read };
}

/** @param {Field} field @param {unknown} value @param {string} blank @returns {Input} */
function controlFor(field, value, blank) {
  const written = typeof value === "string" ? value : "";
  switch (field.type) {
    case "choice":
      return oneOf(field.choices ?? [], (value) => choiceLabel(field, value), written, blank);
    case "member":
      return oneOf(field.choices ?? session.rulebook.members, companyName, written, blank);
    case "boolean":
      return yesOrNo(value, blank);
    case "date":
      return day(written);
    case "time":
      return localTime(written);
    case "reference":
      return reference(field, written, blank);
    case "document":
      return documentInput(field, value);
    case "lines":
      if (field.lines && isGallery(field.lines)) return galleryInput(field.lines[0], value);
      return new LinesInput(field.lines ?? [], value, cellFor);
    case "integer":
    case "decimal":
      return number(field, written, blank);
    case "text":
      if (field.is_multiline || written.includes("\n")) return longText(written, blank);
      return plain(textField({ placeholder: blank }, written));
  }
}

/** @param {string} value */
export const longText = (value, blank = "") =>
  plain(Object.assign(el("textarea", { placeholder: blank }), { value }));
