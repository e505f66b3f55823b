// @ts-check
// The operators and functions that depend only on their arguments.
//
// Invariants:
// - A function that is listed has a row for all types of JSON values that the program accepts,
//   because any other types count as a failure.

import * as time from "./time.js";
import { Decimal, equal, fail, magnitude, order, power, typeOf, unknown } from "./values.js";
import { PLACES_MAX } from "./values.js";

/** The patterns of the type `document`. Others can mean something else to a browser. */
const DIGEST_PATTERN = /^\^\[0-9a-f\]\{(32|64)\}\$$/;

/**
 * Each function by its name, followed by the types of its arguments unless it takes any.
 * @type {Record<string, (...values: any[]) => any>}
 */
const FUNCTIONS = {
  "==": equal,
  "!=": (a, b) => !equal(a, b),
  "<": (a, b) => order(a, b) < 0,
  "<=": (a, b) => order(a, b) <= 0,
  ">": (a, b) => order(a, b) > 0,
  ">=": (a, b) => order(a, b) >= 0,
  in: contains,
  list: (...items) => items,
  "! boolean": (a) => !a,
  "- number": (a) => new Decimal(-a.units, a.places),
  "+ number number": (a, b) => a.plus(b),
  "- number number": (a, b) => new Decimal(a.scaled - b.scaled, PLACES_MAX),
  "* number number": (a, b) => new Decimal(a.units * b.units, a.places + b.places),
  "/ number number": (a, b) => new Decimal(a.integer / (b.integer || fail())),
  "% number number": (a, b) => new Decimal(a.integer % (b.integer || fail())),
  "round number number number": round,
  "sum list": (/** @type {any[]} */ items) =>
    items.reduce((sum, item) => apply("+", [sum, item]), new Decimal(0)),
  "int number": (a) => new Decimal(a.units / power(a.places)),
  "int string": (a) => (/^[-+]?\d+$/.test(a) ? Decimal.parse(a) : fail()),
  "string string": String,
  "string boolean": String,
  "string number": (a) => (a.places === 0 ? String(a.units) : unknown()),
  "+ string string": (a, b) => a + b,
  "+ list list": (a, b) => [...a, ...b],
  "size string": (a) => new Decimal([...a].length),
  "size list": (a) => new Decimal(a.length),
  "size map": (a) => new Decimal(a.size),
  "[] list number": (a, index) => (index.integer in a ? a[index.integer] : fail()),
  "[] map string": fieldOf,
  "[] record string": fieldOf,
  "contains string string": (a, b) => a.includes(b),
  "startsWith string string": (a, b) => a.startsWith(b),
  "endsWith string string": (a, b) => a.endsWith(b),
  "substring string number": substring,
  "substring string number number": substring,
  "matches string string": (a, b) => (DIGEST_PATTERN.test(b) ? new RegExp(b).test(a) : unknown()),
  "timestamp string": time.parseTimestamp,
  "timestamp number": (a) => time.timestamp(a.integer),
  "duration string": time.parseDuration,
  "int timestamp": (a) => new Decimal(time.secondsOf(a)),
  "+ timestamp duration": (a, b) => time.timestamp(0, a.scaled + b.scaled),
  "- timestamp duration": (a, b) => time.timestamp(0, BigInt(a.scaled - b.scaled)),
  "- timestamp timestamp": (a, b) => time.duration(BigInt(a.scaled - b.scaled)),
  "date number string": (a, zone) => time.localDate(Number(a.integer), zone),
  "date timestamp string": (a, zone) => time.localDate(time.secondsOf(a), zone),
  "addDays string number": addDays,
};
const NAMES = new Set(Object.keys(FUNCTIONS).map((signature) => signature.split(" ")[0]));

/** @param {string} name @param {any[]} values @returns {any} */
export function apply(name, values) {
  if (!NAMES.has(name)) unknown();
  const types = values.map(typeOf).join(" ");
  const found = FUNCTIONS[name] ?? FUNCTIONS[`${name} ${types}`];
  if (found) return found(...values);
  return /record|timestamp|duration/.test(types) ? unknown() : fail();
}

/** @param {any} value @param {string} name @returns {boolean} */
export function hasField(value, name) {
  return ["map", "record"].includes(typeOf(value)) ? value.has(name) : fail();
}

/** @param {any} value @param {string} name */
export function fieldOf(value, name) {
  return hasField(value, name) ? value.get(name) : fail();
}

/** @param {any} item @param {any} collection */
function contains(item, collection) {
  if (Array.isArray(collection)) return collection.some((other) => equal(item, other));
  return typeof item === "string" ? hasField(collection, item) : unknown();
}

/** A half is rounded away from zero. @param {Decimal} a @param {Decimal} b */
function round(a, b, /** @type {Decimal} */ wanted) {
  const places = Number(wanted.integer);
  if (places < 0 || places > PLACES_MAX || b.units === 0n) fail();

  const dividend = magnitude(a.units) * power(b.places + places);
  const divisor = magnitude(b.units) * power(a.places);
  // The program has only 38 digits for it.
  if (dividend >= power(38)) unknown();
  const units = (2n * dividend + divisor) / (2n * divisor);
  return new Decimal(a.units * b.units < 0n ? -units : units, places);
}

/** @param {string} text @param {Decimal[]} bounds */
function substring(text, ...bounds) {
  const characters = [...text];
  const [start, end = characters.length] = bounds.map(({ integer }) => Number(integer));
  if (start < 0 || start > end || end > characters.length) fail();
  return characters.slice(start, end).join("");
}

/** @param {string} date @param {Decimal} days */
function addDays(date, days) {
  if (date.includes("T")) fail();
  const start = time.secondsOf(time.parseTimestamp(date));
  return time.dateOf(start + Number(days.integer) * time.DAY_SECONDS);
}
