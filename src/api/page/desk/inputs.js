// @ts-check
// Builds the control for each type of field, and works out what the person meant to enter.
//
// The desk checks the values. The page refuses only what it would have to guess, such as `1.250` or
// the year `26`, because the desk would get a valid value and could not tell that it is a guess.

import { el, nodes, soft } from "../dom.js";
import { inSpace, request } from "./api.js";
import { amount, isAttachment, isSame, labelOf, shownValue, valueIn } from "./cells.js";
import { action, choice, uniqueId } from "./controls.js";
import { session, spaceNamed } from "./session.js";
import { standInFor } from "./uploads.js";
import { Latest, TYPING_MS } from "./waiting.js";

/** @import { Field, Rows, Values } from "./types.js" */
/**
 * @typedef {object} Input
 * @property {HTMLElement} element
 * @property {HTMLElement} control The part that gets the label and the focus.
 * @property {() => unknown} read Returns the value, or undefined if the control is blank.
 * @property {() => string | undefined} [doubt] Says why `read` may not return what was meant.
 */

const SUGGESTIONS_MAX = 20;
/** A number with a decimal point, and one with a decimal comma. Both can group their thousands. */
const NOTATIONS = [
  /^(?<whole>\d*|[1-9]\d{0,2}([,\s'’])\d{3}(?:\2\d{3})*)(?:\.(?<fraction>\d+))?$/,
  /^(?<whole>\d*|[1-9]\d{0,2}([.\s'’])\d{3}(?:\2\d{3})*)(?:,(?<fraction>\d+))?$/,
];
/** Accents, Korean vowels and Japanese sound marks that are stored apart from their letters. */
const COMBINING = /[\u0300-\u036f]|[\u1160-\u11ff]|[\u3099-\u309a]/;

/** Returns the numbers that a text can mean, in JSON's notation. @param {string} typed */
function readingsOf(typed) {
  const sign = /^[-−]/.test(typed) ? "-" : "";
  const unsigned = typed.replace(/^[-−+]/, "");

  /** @type {Set<string>} */
  const readings = new Set();
  for (const notation of NOTATIONS) {
    const { whole, fraction } = notation.exec(unsigned)?.groups ?? {};
    if (!whole && !fraction) continue;
    const digits = whole.replace(/\D/g, "").replace(/^0+/, "") || "0";
    readings.add(sign + digits + (fraction ? `.${fraction}` : ""));
  }
  return [...readings];
}

/** @param {HTMLInputElement | HTMLSelectElement | HTMLTextAreaElement} control @returns {Input} */
const plain = (control) => ({ element: control, control, read: () => control.value || undefined });

/** @param {Record<string, string>} attributes @param {string} value */
const textField = (attributes, value) =>
  Object.assign(el("input", { type: "text", autocomplete: "off", ...attributes }), { value });

/** @param {string[]} values @param {string} chosen @param {string} blank */
function oneOf(values, chosen, blank) {
  /** @type {[string, string][]} */
  const options = [...new Set([...values, chosen])].filter(Boolean).map((value) => [value, value]);
  return plain(choice({}, [["", blank], ...options], chosen));
}

/** @param {unknown} value @param {string} blank @returns {Input} */
function yesOrNo(value, blank) {
  const chosen = typeof value === "boolean" ? String(value) : "";
  const control = choice(
    {},
    [
      ["", blank],
      ["true", "Yes"],
      ["false", "No"],
    ],
    chosen,
  );
  return { ...plain(control), read: () => (control.value ? control.value === "true" : undefined) };
}

/** @param {string} written @param {string} blank @returns {Input} */
function number(written, blank) {
  // A field of the type "number" would round long numbers, and ignore mistyped ones.
  const initial = readingsOf(written).length > 1 ? amount(written) : written;
  const control = textField({ placeholder: blank }, initial);

  const read = () => {
    const typed = control.value.trim();
    const readings = readingsOf(typed);
    return readings.length === 1 ? readings[0] : typed || undefined;
  };
  const doubt = () => {
    const typed = control.value.trim();
    if (readingsOf(typed).length <= 1) return undefined;
    return (
      `${typed} means different numbers in different countries. Type ` +
      `${typed.replace(/[.,]/, "")} if it has no decimals, or ${typed}0 if it has.`
    );
  };
  return { ...plain(control), read, doubt };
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
  return { ...plain(control), doubt: () => doubtAboutDate(control) };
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
  return { ...plain(control), read, doubt };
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
    const { records } = await request("GET", inSpace(target, "records"), { query, signal });
    list.replaceChildren(...records.map(({ key }) => el("option", { value: key })));
  };
  // The person can still type a key if there are no suggestions.
  control.onfocus = control.oninput = () => latest.run(TYPING_MS, suggest).catch(() => {});
  return { ...plain(control), element: el("div", {}, control, list) };
}

/** @param {Field} field */
function attachment(field, /** @type {unknown} */ initial) {
  let value = isAttachment(initial) ? initial : undefined;
  const control = el("input", { type: "file" });
  const status = el("div", { role: "status" });
  const element = el("div", { class: "upload" }, status, control);

  const take = (/** @type {typeof value} */ document) => {
    value = document;
    draw();
    element.dispatchEvent(new Event("input", { bubbles: true }));
  };
  const remove = () => take(undefined);
  const draw = () => {
    const options = /** @type {const} */ ({
      look: "quiet",
      picture: "close",
      name: "Remove the file",
    });
    const prompt = soft("Drop a file here, or ", el("span", { class: "as-link" }, "choose one"));
    status.replaceChildren(
      ...nodes(value ? [shownValue(field, value), action(null, remove, options)] : [prompt]),
    );
    element.classList.toggle("filled", value !== undefined);
  };

  control.onchange = () => {
    if (control.files?.[0]) take(standInFor(control.files[0]));
    // Otherwise a browser would not report that the same file is chosen again after an edit.
    control.value = "";
  };
  draw();
  return { element, control, read: () => value };
}

/** @param {Field[]} columns @param {unknown} initial @returns {Input} */
function lines(columns, initial) {
  /** The cells of each line, and the values that it began with. @type {Map<Input[], Values>} */
  const rows = new Map();
  const list = el("div", {});

  const add = (/** @type {Values} */ values) => {
    const inputs = columns.map((column) => inputFor(column, valueIn(values, column.name)));
    const remove = () => {
      rows.delete(inputs);
      line.remove();
      control.focus();
      list.dispatchEvent(new Event("input", { bubbles: true }));
    };
    const line = el(
      "div",
      { class: "line" },
      inputs.map((input, i) => el("label", {}, soft(labelOf(columns[i].name)), input.element)),
      action(null, remove, { look: "quiet", picture: "close", name: "Remove the line" }),
    );
    rows.set(inputs, values);
    list.append(line);
    return inputs[0];
  };

  const more = action("Add a line", () => add({})?.control.focus(), { picture: "plus" });
  const control = el("div", { role: "group", tabindex: "-1" }, list, more);
  if (Array.isArray(initial)) initial.forEach(add);

  const readLine = (/** @type {Input[]} */ inputs) => {
    const line = { ...rows.get(inputs) };
    for (const [i, { name }] of columns.entries()) {
      const value = inputs[i].read();
      if (!isSame(value, valueIn(line, name))) line[name] = value;
    }
    return line;
  };
  const read = () => (rows.size > 0 ? [...rows.keys()].map(readLine) : undefined);
  const doubt = () => {
    for (const [position, inputs] of [...rows.keys()].entries()) {
      for (const [i, { name }] of columns.entries()) {
        const reason = inputs[i].doubt?.();
        if (reason) return `${labelOf(name)} in line ${position + 1}: ${reason}`;
      }
    }
    return undefined;
  };
  return { element: control, control, read, doubt };
}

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
 * `tidy` in `src/tools/sheets/row.rs`), so that keys which look the same are the same.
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
      return oneOf(field.choices ?? [], written, blank);
    case "member":
      return oneOf(session.rulebook.members, written, blank);
    case "boolean":
      return yesOrNo(value, blank);
    case "date":
      return day(written);
    case "time":
      return localTime(written);
    case "reference":
      return reference(field, written, blank);
    case "document":
      return attachment(field, value);
    case "lines":
      return lines(field.lines ?? [], value);
    case "integer":
    case "decimal":
      return number(written, blank);
    case "text":
      if (written.includes("\n")) return longText(written);
      return plain(textField({ placeholder: blank }, written));
  }
}

/** @param {string} value */
export const longText = (value) => plain(Object.assign(el("textarea", { rows: "5" }), { value }));
