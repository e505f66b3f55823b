// @ts-check
// Reads and writes JSON without the silent changes of `JSON.parse` and `JSON.stringify`.
//
// The first rounds long numbers. The second drops `undefined`, and turns `NaN` into null and a
// `Map` into `{}`. A ledger would keep such a mistake for ever, so every value that would not be
// read back as an equal one is refused.

import { bytes } from "./bytes.js";
import { printable } from "./errors.js";

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[-+.\deE]*/g;
const NUMBER = /^-?(0|[1-9]\d*)(?:\.(\d+))?(?:[eE]([-+]?\d+))?$/;

/** A number of any size and precision, which is written to JSON exactly as `text`. */
export class JsonNumber {
  /** @param {string} text */
  constructor(text) {
    if (typeof text !== "string" || !NUMBER.test(text)) {
      throw new TypeError('a JsonNumber needs a JSON number as a string, such as "120.50"');
    }
    this.text = text;
    // As an own property, this also stops `structuredClone`, which would return a plain object.
    this.toJSON = refuseConversion;
    Object.freeze(this);
  }

  toString() {
    return this.text;
  }

  valueOf() {
    return refuseConversion();
  }
}

/** @returns {never} */
function refuseConversion() {
  throw new TypeError("cannot convert a JsonNumber: use its text, or pass it to writeJson or set");
}

/** Returns the JSON of `value`, or throws a `TypeError`. @param {unknown} value */
export function toJson(value) {
  return encode(value, "", []);
}

/** @param {unknown} value @param {string} name @param {unknown[]} parents @returns {string} */
function encode(value, name, parents) {
  if (value instanceof JsonNumber || typeof value === "bigint") return `${value}`;
  if (!isExact(value) || parents.includes(value)) {
    const place = name === "" ? "the value" : `the property ${printable(JSON.stringify(name))}`;
    throw new TypeError(
      `JSON cannot hold ${place} exactly: use only null, booleans, strings, arrays, plain ` +
        "objects and finite numbers, and a bigint or a JsonNumber for an integer beyond 2^53",
    );
  }

  // Other languages cannot parse a lone surrogate, and `bytes` rejects one.
  if (typeof value === "string") bytes(value);
  if (value === null || typeof value !== "object") return JSON.stringify(value);

  const path = [...parents, value];
  if (Array.isArray(value)) {
    return `[${Array.from(value, (item, index) => encode(item, `${index}`, path)).join(",")}]`;
  }
  const fields = Object.entries(value).map(
    ([field, item]) => `${toJson(field)}:${encode(item, field, path)}`,
  );
  return `{${fields.join(",")}}`;
}

/** Parses valid JSON, and returns each number as a `JsonNumber`. @param {string} json */
export function parseWithJsonNumbers(json) {
  /** @type {(name: string, item: unknown, context?: {source: string}) => unknown} */
  const revive = (_name, item, context) =>
    typeof item === "number" ? new JsonNumber(/** @type {string} */ (context?.source)) : item;
  return JSON.parse(json, revive);
}

/** Returns whether `JSON.parse` may round a number of valid JSON. @param {string} json */
export function hasInexactNumber(json) {
  for (const [token] of json.matchAll(STRING_OR_NUMBER)) {
    if (token.startsWith('"')) continue;
    const number = Number(token);
    if (isUnsafeInteger(token) || !isExact(number)) return true;
    if (magnitude(token) !== magnitude(`${number}`)) return true;
  }
  return false;
}

/** @param {string} token */
function isUnsafeInteger(token) {
  return /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token));
}

/** Returns one text for all ways to write a number, without its sign. @param {string} token */
function magnitude(token) {
  const [, whole, fraction = "", exponent = "0"] = NUMBER.exec(token) ?? [];
  const digits = `${whole}${fraction}`.replace(/^0+/, "");
  if (digits === "") return "0";

  // A regular expression would need quadratic time to find the trailing zeros.
  let end = digits.length;
  while (digits[end - 1] === "0") end -= 1;
  return `0.${digits.slice(0, end)}e${Number(exponent) + digits.length - fraction.length}`;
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
