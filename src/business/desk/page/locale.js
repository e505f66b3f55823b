// @ts-check
// Writes and reads numbers and dates in the notation of the person's browser.
//
// A number stays a string of digits, so nothing is rounded. Only the person's own notation is read,
// because `1.250` means different numbers in different countries.

/** @typedef {{type?: string, places?: number, unit?: string}} Measure A field or a total. */

export const LOCALE = new Intl.NumberFormat().resolvedOptions().locale;
/** A number as the desk writes it. The limits keep a partner's digits cheap to show. */
export const NUMBER = /^(-?)(\d{1,80})(?:\.(\d{1,80}))?$/;

/** Partners must be able to compare what they see, so all use the same digits and calendar. */
const COMMON = { numberingSystem: "latn", calendar: "gregory" };
const NUMBERS = new Intl.NumberFormat(LOCALE, COMMON);
const POINT = NUMBERS.format(0.5)[1];
const CURRENCIES = new Set(Intl.supportedValuesOf("currency"));
/** Digits without groups, in groups of three, or in India's groups. A space separates them. */
const WHOLE = /^(\d*|[1-9]\d{0,2}( \d{3})+|[1-9]\d?( \d\d)+ \d{3})$/;
const GROUP_SEPARATORS = POINT === "." ? /[,'’]/g : /[.'’]/g;

/** A month has its name, so that nobody takes it for the day. */
const dateFormat = (/** @type {Intl.DateTimeFormatOptions} */ options) =>
  new Intl.DateTimeFormat(LOCALE, {
    ...COMMON,
    day: "numeric",
    month: "short",
    year: "numeric",
    ...options,
  });
const DAYS = dateFormat({ timeZone: "UTC" });
const MINUTES = dateFormat({ hour: "numeric", minute: "2-digit" });
const SECONDS = dateFormat({
  hour: "numeric",
  minute: "2-digit",
  second: "2-digit",
  timeZoneName: "shortOffset",
});

/** `Intl` uses special spaces and marks, which the page would flag. @param {string} text */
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
  const zero = new Intl.NumberFormat(LOCALE, { ...COMMON, ...style }).format(0);
  const found = visible(zero).split(/0(?:.0+)?/);
  affixes.set(unit, found);
  return found;
}

/** Writes a number with every digit. @param {string} digits @param {Measure} measure */
export function amount(digits, { type, places = 0, unit } = {}) {
  const [, sign, whole, fraction = ""] = NUMBER.exec(digits) ?? [];
  // An integer without a unit is often a year or a serial number.
  if (!whole || (type === "integer" && !unit)) return digits;

  const [before, after] = affixesOf(unit);
  const grouped = visible(NUMBERS.format(BigInt(whole)));
  const decimals = fraction.padEnd(places, "0");
  return sign + before + grouped + (decimals && POINT + decimals) + after;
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
    .split(POINT);
  const whole = grouped.replace(GROUP_SEPARATORS, " ");
  const isNumber = WHOLE.test(whole) && /^\d*$/.test(fraction) && rest.length === 0;
  if (!isNumber || whole + fraction === "") return undefined;

  const digits = whole.replaceAll(" ", "").replace(/^0+/, "") || "0";
  return sign + digits + (fraction && `.${fraction}`);
}

/** Writes a date such as `2027-01-31`, or returns undefined if there is no such day. */
export function dayInWords(/** @type {string} */ written) {
  const date = new Date(written);
  // `Date` turns 30 February into a day in March, and the year 0026 would be written as 26.
  const isDay = /^[1-9]/.test(written) && date.toJSON()?.slice(0, 10) === written;
  return isDay ? visible(DAYS.format(date)) : undefined;
}

/** Reads a date as the page shows it, or as digits in the person's or in ISO order. */
export function readDay(/** @type {string} */ typed) {
  const [fullYear] = /\d{4}/.exec(typed) ?? [];
  for (const day of typed.match(/\b\d\d?\b/g)?.slice(0, 2) ?? []) {
    for (let month = 1; month <= 12; month++) {
      const candidate = `${fullYear}-${String(month).padStart(2, "0")}-${day.padStart(2, "0")}`;
      if (dayInWords(candidate) === visible(typed)) return candidate;
    }
  }

  const parts = typed.split(/[-./] ?/).map((part) => part.padStart(2, "0"));
  const isMonthFirst = dateFormat({ month: "numeric" }).formatToParts()[0].type === "month";
  if (parts.length !== 3) return undefined;

  const [first, second, year] = parts;
  const reordered = isMonthFirst ? [year, first, second] : [year, second, first];
  const written = (first.length === 4 ? parts : reordered).join("-");
  return dayInWords(written) && written;
}

/** @param {Date} date @param {boolean} isExact Adds the seconds and the time zone. */
export const timeInWords = (date, isExact) => visible((isExact ? SECONDS : MINUTES).format(date));
