// @ts-check
// Writes and reads numbers and dates in the person's locale.
//
// The desk sends the conventions (see `src/business/sheets/conventions.rs`), so that it finds and
// imports whatever the page shows. A number stays a string of digits, so nothing is rounded. Only
// the person's own notation is read, because `1.250` means different numbers in other countries.

/** @typedef {{type?: string, places?: number, unit?: string}} Measure A field or a total. */
/**
 * @typedef {object} Conventions
 * @property {string} decimal
 * @property {string} group
 * @property {number} group_digits
 * @property {number} grouped_digits_min
 * @property {"day_first" | "month_first" | null} order
 * @property {string[]} days
 * @property {string[]} times
 * @property {string} currencies
 */

const { locale, timeZone = "" } = new Intl.DateTimeFormat().resolvedOptions();
const wanted = new URLSearchParams({ locale, time_zone: timeZone });
/** @type {{locale: string, time_zone: string | null, conventions: Conventions}} */
const notation = await (await fetch(`/notation.json?${wanted}`)).json();
const { decimal, group, order, days, times, ...conventions } = notation.conventions;

/** A number as the desk writes it. The limits keep a partner's digits cheap to show. */
export const NUMBER = /^(-?)(\d{1,80})(?:\.(\d{1,80}))?$/;
const GROUP_STARTS = new RegExp(`\\B(?=(\\d{${conventions.group_digits}})*\\d{3}$)`, "g");
/** Digits without groups, in groups of three, or in India's groups. A space separates them. */
const WHOLE = /^(\d*|[1-9]\d{0,2}( \d{3})+|[1-9]\d?( \d\d)+ \d{3})$/;
const GROUP_SEPARATORS = decimal === "." ? /[,'’]/g : /[.'’]/g;
const CURRENCIES = new Set(Intl.supportedValuesOf("currency"));

/** @param {number | string} value */
const twoDigits = (value) => String(value).padStart(2, "0");

/** Returns the offset of the person's clock, such as `+01:00`. @param {Date} date */
function offsetAt(date) {
  const minutes = Math.round(Math.abs(date.getTimezoneOffset()));
  const sign = date.getTimezoneOffset() > 0 ? "-" : "+";
  return `${sign}${twoDigits(Math.floor(minutes / 60))}:${twoDigits(minutes % 60)}`;
}

export const LOCALE = notation.locale;
export const TIME_ZONE = notation.time_zone ?? offsetAt(new Date());

/** Replaces special spaces and marks, which the page would flag. @param {string} text */
const visible = (text) => text.replace(/\p{Cf}/gu, "").replace(/\s/g, " ");

/** A format is slow to create, and a list needs it for each row. @type {Map<string, string[]>} */
const affixes = new Map();

/** Returns the texts before and after a number that has this unit. */
export function affixesOf(unit = "") {
  const known = affixes.get(unit);
  if (known) return known;
  if (unit !== "%" && !CURRENCIES.has(unit)) return ["", unit && ` ${unit}`];

  /** @type {Intl.NumberFormatOptions} */
  const style = unit === "%" ? { style: "percent" } : { style: "currency", currency: unit };
  const zero = new Intl.NumberFormat(LOCALE, { numberingSystem: "latn", ...style }).format(0);
  const local = visible(zero).split(/0(?:.0+)?/);

  // The desk must be able to read the symbol.
  const names = conventions.currencies.split(",").find((names) => names.startsWith(unit)) ?? "%";
  const found = names.split(" ").includes(local.join("").trim()) ? local : ["", ` ${unit}`];
  affixes.set(unit, found);
  return found;
}

/** Writes a number with every digit. @param {string} digits @param {Measure} measure */
export function amount(digits, { type, places = 0, unit } = {}) {
  const [, sign, whole, fraction = ""] = NUMBER.exec(digits) ?? [];
  // An integer without a unit is often a year or a serial number.
  if (!whole || (type === "integer" && !unit)) return digits;

  const [before, after] = affixesOf(unit);
  const hasGroups = whole.length >= conventions.grouped_digits_min;
  const grouped = hasGroups ? whole.replace(GROUP_STARTS, group) : whole;
  const decimals = fraction.padEnd(places, "0");
  return sign + before + grouped + (decimals && decimal + decimals) + after;
}

/** @param {number} value */
export const number = (value) => amount(String(value));

/** @param {number} value @param {string} thing */
export const count = (value, thing) => `${number(value)} ${thing}${value === 1 ? "" : "s"}`;

/**
 * Returns a number in the desk's notation, or undefined if the text is not one with this unit.
 * @param {string} typed @param {Measure} measure
 */
export function readAmount(typed, { unit = "" }) {
  let text = visible(typed).trim().replace("−", "-");
  for (const mark of [unit, affixesOf(unit).join("").trim()]) {
    if (text.endsWith(mark)) text = text.slice(0, text.length - mark.length);
    else if (text.replace(/^-/, "").startsWith(mark)) text = text.replace(mark, "");
  }

  const sign = text.trim().startsWith("-") ? "-" : "";
  const [grouped, fraction = "", ...rest] = text
    .replace(/^ *[-+]?/, "")
    .trim()
    .split(decimal);
  // French separates thousands with a space, so `1.250` may as well have a decimal point.
  const isAmbiguous = /^\d+[.,]\d{3}$/.test(grouped) && !grouped.includes(group) && !fraction;
  if (isAmbiguous) return undefined;

  const whole = grouped.replace(GROUP_SEPARATORS, " ").replaceAll(group, " ");
  const isNumber = WHOLE.test(whole) && /^\d*$/.test(fraction) && rest.length === 0;
  if (!isNumber || whole + fraction === "") return undefined;

  const digits = whole.replaceAll(" ", "").replace(/^0+/, "") || "0";
  return sign + digits + (fraction && `.${fraction}`);
}

/** @param {string} pattern @param {Record<string, string | undefined>} parts */
const filled = (pattern, parts) => pattern.replace(/\{(\w+)\}/g, (_, name) => parts[name] ?? "");

/** Returns the parts with which one of `patterns` gives `text`, and that pattern's `index`. */
function fitted(/** @type {string[]} */ patterns, /** @type {string} */ text) {
  for (const [index, pattern] of patterns.entries()) {
    const pieces = pattern.split(/[{}]/).map((piece, i) => {
      if (i % 2 === 0) return RegExp.escape(piece);
      return `(?<${piece}>${piece === "date" ? ".*\\d{4}.*" : "\\d+"})`;
    });
    const parts = new RegExp(`^${pieces.join("")}$`).exec(text)?.groups;
    if (parts && (!parts.date || fitted(days, parts.date))) return { parts, index };
  }
  return undefined;
}

/** Writes a date such as `2027-01-31`, or returns undefined if there is no such day. */
export function dayInWords(/** @type {string} */ written) {
  // `Date` turns 30 February into a day in March.
  const isDay = /^[1-9]/.test(written) && new Date(written).toJSON()?.slice(0, 10) === written;
  if (!isDay) return undefined;

  const [y, month, dd] = written.split("-");
  return filled(days[Number(month) - 1], { y, dd, d: String(Number(dd)) });
}

/** Reads a date as the page shows it, or as digits in the person's or in ISO order. */
export function readDay(/** @type {string} */ typed) {
  const shown = fitted(days, visible(typed));
  const [first, second, third, ...rest] = typed.split(/[-./] ?/);
  let parts = [first, second, third];
  if (shown) parts = [shown.parts.y, String(shown.index + 1), shown.parts.d ?? shown.parts.dd];
  else if (rest.length > 0) return undefined;
  else if (first.length < 4 && order === "day_first") parts = [third, second, first];
  else if (first.length < 4 && order === "month_first") parts = [third, first, second];

  const written = parts.map(twoDigits).join("-");
  return dayInWords(written) && written;
}

/** @param {Date} date @param {boolean} isExact Adds the seconds and the offset. */
export function timeInWords(date, isExact) {
  const day = [date.getFullYear(), date.getMonth() + 1, date.getDate()].map(twoDigits).join("-");
  const text = filled(times[date.getHours() + (isExact ? 24 : 0)], {
    date: dayInWords(day) ?? day,
    mm: twoDigits(date.getMinutes()),
    ss: twoDigits(date.getSeconds()),
  });
  return isExact ? `${text} UTC${offsetAt(date).replace("+00:00", "")}` : text;
}

/** Reads a time on the person's clock, in the form `2027-01-31T09:30`. @param {string} typed */
export function readTime(typed) {
  const [, text, offset] = /^(.*?)(?: UTC(\S*))?$/.exec(visible(typed)) ?? [];
  const shown = fitted(times, text);
  const plain = /^(?<date>.{8,12})[ T](?<hh>\d\d):(?<mm>\d\d)(?::(?<ss>\d\d))?$/.exec(text)?.groups;
  const { date = "", hh, mm, ss = "00" } = shown?.parts ?? plain ?? {};

  const hour = shown ? twoDigits(shown.index % 24) : hh;
  const local = readDay(date)?.concat(`T${hour}:${mm}`, ss === "00" ? "" : `:${ss}`);
  // A time of another zone would silently become another moment.
  const isOwn = offset === undefined || (offset || "+00:00") === offsetAt(new Date(local ?? ""));
  return isOwn ? local : undefined;
}
