// @ts-check
// The values that rules work on, and the two ways in which an evaluation can end without one.

import { bytes, compare } from "../../../../clients/javascript/bytes.js";
import { JsonNumber, layoutOf, parseWithJsonNumbers } from "../../../../clients/javascript/json.js";

/** The program's evaluation fails here too, which breaks a rule unless `||` or `&&` ignores it. */
export class Failure extends Error {}
/** The page cannot tell what the program would get, so the whole rule is not checked. */
export class Unknown extends Error {}

/** @returns {never} */
export function fail() {
  throw new Failure();
}

/** @returns {never} */
export function unknown() {
  throw new Unknown();
}

export const PLACES_MAX = 18;
const NUMBER = /^(-?\d{0,20})(?:\.(\d{1,20}))?(?:e([-+]?\d{1,2}))?$/i;

export const power = (/** @type {number} */ zeros) => 10n ** BigInt(zeros);
export const magnitude = (/** @type {bigint} */ units) => (units < 0n ? -units : units);
/** @param {string} one @param {string} other */
export const byBytes = (one, other) => compare(bytes(one), bytes(other));
/** Sorts by bytes, and drops repetitions. @param {Iterable<string>} names */
export const sorted = (names) => [...new Set(names)].sort(byBytes);

/** An exact number. Its digits fit into 63 bits, so that the program's arithmetic has room too. */
export class Decimal {
  /** @param {bigint | number} units */
  constructor(units, places = 0) {
    this.units = BigInt(units) * power(Math.max(-places, 0));
    this.places = Math.max(places, 0);
    while (this.places > 0 && this.units % 10n === 0n) {
      this.units /= 10n;
      this.places--;
    }
    if (magnitude(this.units) >= 2n ** 63n || this.places > PLACES_MAX) unknown();
  }

  /** @param {string} text */
  static parse(text) {
    const [, whole, fraction = "", exponent = 0] = NUMBER.exec(text) ?? unknown();
    return new Decimal(BigInt(whole + fraction), fraction.length - Number(exponent));
  }

  /** The number in a unit that all have in common. */
  get scaled() {
    return this.units * power(PLACES_MAX - this.places);
  }

  get integer() {
    return this.places === 0 ? this.units : fail();
  }

  /** @param {Decimal} other */
  plus(other) {
    return new Decimal(this.scaled + other.scaled, PLACES_MAX);
  }
}

/** A record that may have hidden fields. A rule can select from it, but not use it as a whole. */
export class PartialRecord {
  #values = new Map();

  /**
   * @param {Map<string, string>} fields The JSON of each field.
   * @param {Set<string> | null} certain The only names that are known, if some are hidden.
   * @param {number} seconds When it was written.
   */
  constructor(fields, certain, seconds) {
    this.fields = fields;
    this.certain = certain;
    this.seconds = seconds;
    this.length = [...fields].join().length;
  }

  /** @param {string} name */
  has(name) {
    if (this.certain && !this.certain.has(name)) unknown();
    return this.fields.has(name);
  }

  /** @param {string} name */
  get(name) {
    if (this.has(name) && !this.#values.has(name)) {
      this.#values.set(name, valueOf(parseWithJsonNumbers(`${this.fields.get(name)}`)));
    }
    return this.#values.get(name);
  }
}

/** @param {any} json @returns {any} */
function valueOf(json) {
  if (json instanceof JsonNumber) return Decimal.parse(json.text);
  if (Array.isArray(json)) return json.map(valueOf);
  if (json === null || typeof json !== "object") return json;
  return new Map(sorted(Object.keys(json)).map((name) => [name, valueOf(json[name])]));
}

/** @param {any} value @returns {string} */
export function typeOf(value) {
  if (value === null) return "null";
  if (value instanceof Decimal) return "number";
  if (value instanceof PartialRecord) return "record";
  if (value instanceof Map) return "map";
  return Array.isArray(value) ? "list" : (value.type ?? typeof value);
}

/** @param {any} a @param {any} b @returns {boolean} */
export function equal(a, b) {
  if (a === null || b === null) return a === b;
  if (a instanceof PartialRecord || b instanceof PartialRecord) unknown();
  if (typeOf(a) !== typeOf(b)) return false;
  if (a instanceof Map) return equal([...a], [...b]);
  if (Array.isArray(a)) return a.length === b.length && a.every((item, i) => equal(item, b[i]));
  return order(a, b) === 0;
}

/** Returns a number with the sign of `a` minus `b`. @param {any} a @param {any} b */
export function order(a, b) {
  if (typeOf(a) !== typeOf(b)) fail();
  if (typeof a === "string") return byBytes(a, b);
  if (typeof a === "boolean") return Number(a) - b;
  return a?.scaled === undefined ? fail() : Number(a.scaled - b.scaled);
}

/** Rules cannot read JSON that is nested more deeply. */
const DEPTH_MAX = 32;

/** Returns the fields, or null unless rules can read the object. @param {string | null} [json] */
export function fieldsIn(json) {
  if (!json?.trimStart().startsWith("{")) return null;
  try {
    JSON.parse(json, (name, item) => {
      // `bytes` throws for a lone surrogate.
      bytes(name);
      if (typeof item === "string") bytes(item);
    });
    const { fields, depth } = layoutOf(json);
    return depth <= DEPTH_MAX ? fields : null;
  } catch {
    return null;
  }
}
