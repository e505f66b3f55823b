// @ts-check
// Reads and writes JSON without the silent changes of `JSON.parse` and `JSON.stringify`.
//
// The first rounds long numbers, and keeps only the last of two fields with one name. The second
// drops `undefined`, and turns `NaN` into null and a `Map` into `{}`. A ledger would keep such a
// mistake for ever, so every value that would not be read back as an equal one is refused.

import { bytes } from "./bytes.js";
import { printable } from "./errors.js";

/** @typedef {Map<string, string>} Fields The JSON of each field as it is written, by its name. */

const TOKEN = /("[^"\\]*(?:\\.[^"\\]*)*")(\s*:)?|[{}[\],]/g;
const NUMBER = /^(-?)(\d+)(?:\.(\d+))?(?:[eE]([-+]?\d+))?$/;

/** A number of any size and precision, which is written to JSON exactly as `text`. */
export class JsonNumber {
  /** @param {string} text */
  constructor(text) {
    if (typeof text !== "string" || !NUMBER.test(text) || /^-?0\d/.test(text)) {
      throw new TypeError('a JsonNumber needs a JSON number as a string, such as "120.50"');
    }
    this.text = text;
    // As an own property, this also stops `structuredClone`, which would return a plain object.
    this.toJSON = () => JSON.rawJSON(text);
    Object.freeze(this);
  }

  toString() {
    return this.text;
  }

  /** @returns {never} */
  valueOf() {
    throw new TypeError("cannot convert a JsonNumber: use its text, or write it as JSON");
  }
}

/** Returns the JSON of `value`, or throws a `TypeError`. @param {unknown} value */
export const toJson = (value) => JSON.stringify(value, exactItem);

/** Checks the item itself, and not the result of its `toJSON`. @this {any} @param {string} name */
function exactItem(name) {
  const item = this[name];
  // Other languages cannot parse a lone surrogate, and `bytes` rejects one.
  bytes(name);
  if (typeof item === "string") bytes(item);

  if (item instanceof JsonNumber || typeof item === "bigint") return JSON.rawJSON(`${item}`);
  if (isExact(item)) return item;
  const place = name === "" ? "the value" : `the property ${printable(JSON.stringify(name))}`;
  throw new TypeError(
    `JSON cannot hold ${place} exactly: use only null, booleans, strings, arrays, plain ` +
      "objects and finite numbers, and a bigint or a JsonNumber for an integer beyond 2^53",
  );
}

/**
 * Parses JSON, and lets `numberOf` make each number from its digits.
 * @param {string} json @param {(written: string) => unknown} numberOf
 */
export function parseWith(json, numberOf) {
  /** @type {(name: string, item: unknown, context?: any) => unknown} */
  const revive = (_name, item, context) =>
    typeof item === "number" ? numberOf(context.source) : item;
  return JSON.parse(json, revive);
}

/** Parses JSON, and returns each number as a `JsonNumber`. @param {string} json */
export const parseWithJsonNumbers = (json) => parseWith(json, (written) => new JsonNumber(written));

/**
 * Parses what members write. A whole number beyond 2^53 becomes the string of its digits, and an
 * object must not repeat a field.
 * @param {string} json
 */
export function parseExactly(json) {
  try {
    const parsed = parseWith(json, (written) => (isWide(written) ? written : Number(written)));
    layoutOf(json);
    return parsed;
  } catch (cause) {
    // The message quotes the input, which may come from a faulty member.
    // eslint-disable-next-line preserve-caught-error
    throw new SyntaxError(printable(/** @type {Error} */ (cause).message));
  }
}

/** Returns whether `parseExactly` gives `value` for a number beyond 2^53. @param {unknown} value */
export const isWide = (value) =>
  typeof value === "string" && /^[1-9]\d{15,}$/.test(value) && isUnsafeInteger(value);

/**
 * Returns the fields of valid JSON, if it is an object, and the depth to which it is nested.
 * Throws if any object repeats a field, because parsers disagree about which value counts.
 * @param {string} json
 */
export function layoutOf(json) {
  /** @type {Fields} */
  const fields = new Map();
  /** The field names of each object or array that is open. @type {Set<string>[]} */
  const open = [];
  let depth = 0;
  /** The last field of the outermost object. @type {{name: string, start: number} | null} */
  let field = null;

  for (const { 0: token, 1: quoted, 2: colon, index } of json.matchAll(TOKEN)) {
    if (field && open.length === 1 && (token === "," || token === "}")) {
      fields.set(field.name, json.slice(field.start, index).trim());
    }
    if (token === "{" || token === "[") depth = Math.max(depth, open.push(new Set()));
    if (token === "}" || token === "]") open.pop();
    if (!colon) continue;

    const name = JSON.parse(quoted);
    const names = open[open.length - 1];
    if (names.has(name)) throw new SyntaxError(`the JSON repeats the field ${quoted}`);
    names.add(name);
    if (open.length === 1) field = { name, start: index + token.length };
  }
  return { fields, depth };
}

/** Returns whether JavaScript reads a JSON number without rounding it. @param {string} written */
export function fitsNumber(written) {
  const number = Number(written);
  return !isUnsafeInteger(written) && isExact(number) && compareNumbers(written, `${number}`) === 0;
}

/** @param {string} written */
function isUnsafeInteger(written) {
  return /^-?\d+$/.test(written) && !Number.isSafeInteger(Number(written));
}

/** Returns a number as `sign × 0.digits × 10^power`. @param {string} written */
function normalised(written) {
  const [, minus, whole = "", fraction = "", exponent = "0"] = NUMBER.exec(written) ?? [];
  const digits = (whole + fraction).replace(/^0+/, "");
  const power = digits.length - fraction.length + Number(exponent);
  return { sign: digits ? (minus ? -1 : 1) : 0, digits, power };
}

/** Compares two numbers as they are written, by all their digits. @param {string} a */
export function compareNumbers(a, /** @type {string} */ b) {
  if (a === b) return 0;
  const [x, y] = [normalised(a), normalised(b)];
  if (x.sign !== y.sign || x.sign === 0) return x.sign - y.sign;
  if (x.power !== y.power) return x.sign * (x.power - y.power);
  const [left, right] = [
    x.digits.padEnd(y.digits.length, "0"),
    y.digits.padEnd(x.digits.length, "0"),
  ];
  return left === right ? 0 : x.sign * (left < right ? -1 : 1);
}

/** Returns whether JSON can hold `value`, apart from its items. @param {unknown} value */
function isExact(value) {
  if (value === null || typeof value === "boolean" || typeof value === "string") return true;
  if (typeof value === "number") return Number.isFinite(value) && !isUnsafeInteger(`${value}`);
  if (typeof value !== "object") return false;

  const symbols = Object.getOwnPropertySymbols(value);
  if (symbols.some((symbol) => ({}).propertyIsEnumerable.call(value, symbol))) return false;
  if (Array.isArray(value)) return Object.keys(value).length === value.length;

  // A plain object from another frame has another `Object.prototype`.
  const prototype = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}
