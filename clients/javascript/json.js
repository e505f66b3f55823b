// @ts-check
// Converts values to JSON without the silent changes of `JSON.stringify`.
//
// That function drops `undefined`, turns `NaN` into null and a `Map` into `{}`. A ledger would keep
// such a mistake for ever, so every value that would not be read back as an equal one is refused.

import { bytes } from "./bytes.js";
import { printable } from "./errors.js";

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[-+.\deE]*/g;

/** Returns the JSON of `value`, or throws a `TypeError`. @param {unknown} value */
export function toJson(value) {
  return JSON.stringify(value, function (name, converted) {
    const original = this[name];
    if (!Object.is(original, converted) || !isExact(original)) {
      const place = name === "" ? "the value" : `the property ${printable(JSON.stringify(name))}`;
      throw new TypeError(
        `JSON cannot hold ${place} exactly: use only null, booleans, strings, arrays, plain ` +
          "objects, and finite numbers that are not integers beyond 2^53",
      );
    }

    // Other languages cannot parse a lone surrogate, and `bytes` rejects one.
    bytes(name);
    if (typeof original === "string") bytes(original);
    return original;
  });
}

/** Returns whether valid JSON has an integer that a number may not hold. @param {string} json */
export function hasUnsafeInteger(json) {
  for (const [token] of json.matchAll(STRING_OR_NUMBER)) {
    if (/^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token))) return true;
  }
  return false;
}

/** Returns whether JSON can hold `value`, apart from its items. @param {unknown} value */
function isExact(value) {
  if (value === null || typeof value === "boolean" || typeof value === "string") return true;
  if (typeof value === "number") return Number.isFinite(value) && !hasUnsafeInteger(`${value}`);
  if (typeof value !== "object") return false;

  const symbols = Object.getOwnPropertySymbols(value);
  if (symbols.some((symbol) => ({}).propertyIsEnumerable.call(value, symbol))) return false;
  if (Array.isArray(value)) return Object.keys(value).length === value.length;

  // A plain object from another frame has another `Object.prototype`.
  const prototype = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}
