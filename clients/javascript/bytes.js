// Bytes as the ledger writes them: little-endian numbers, parts behind their lengths, hex.
//
// Source: docs/reference/formats.md, "Conventions". Holds: no number is rounded and no text is
// repaired on its way; what does not fit is refused.

import { need } from "./errors.js";

/** @typedef {string | Uint8Array} Data Bytes, or text that stands for its UTF-8. */

const ENCODER = new TextEncoder();
const DECODER = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
/** The end of the year 9999 in microseconds. Members write every later time as this one. */
const LAST_US = 253402300799999999n;

/** The bytes of `data`. @param {Data} data @returns {Uint8Array} */
export function bytes(data) {
  if (data instanceof Uint8Array) return data;
  if (typeof data !== "string") throw new TypeError("expected a string or a Uint8Array");
  if (/\p{Surrogate}/u.test(data))
    throw new TypeError("a lone surrogate cannot be encoded as UTF-8");
  return ENCODER.encode(data);
}

/** The text of `data`; null where it is null or no UTF-8. @param {Uint8Array | null} data */
export function text(data) {
  try {
    return data && DECODER.decode(data);
  } catch {
    return null;
  }
}

/** Lower-case hex digits. @param {Uint8Array} data */
export const hex = (data) => data.toHex();

/** The bytes of lower-case hex digits. @param {string} digits @param {number} [length] */
export function unhex(digits, length) {
  const isHex = typeof digits === "string" && digits.length % 2 === 0 && !/[^0-9a-f]/.test(digits);
  need(isHex, "a field is not lower-case hex");
  need(
    length === undefined || digits.length === 2 * length,
    "a key or digest has the wrong length",
  );
  return Uint8Array.fromHex(digits);
}

/** One after the other. @param {ArrayLike<number>[]} parts */
export function join(parts) {
  const all = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
  let at = 0;
  for (const part of parts) {
    all.set(part, at);
    at += part.length;
  }
  return all;
}

/**
 * Below, at or above zero as `a` sorts before, with or after `b`.
 * @param {Uint8Array} a
 * @param {Uint8Array} b
 */
export function compare(a, b) {
  for (let i = 0; i < a.length && i < b.length; i++) if (a[i] !== b[i]) return a[i] - b[i];
  return a.length - b.length;
}

/** @param {Uint8Array} a @param {Uint8Array} b */
export const same = (a, b) => compare(a, b) === 0;

/** @param {Uint8Array} data @param {Uint8Array} prefix */
export const startsWith = (data, prefix) => same(data.subarray(0, prefix.length), prefix);

/**
 * `number` in so many `bits`, little-endian.
 * @param {number} bits
 * @param {number | bigint} number
 */
export function uint(bits, number) {
  const isBig = typeof number === "bigint";
  if (!(isBig || Number.isSafeInteger(number)) || number < 0 || number >= 2 ** bits) {
    throw new RangeError(`${number} is not an unsigned ${bits}-bit integer`);
  }
  const data = new Uint8Array(bits / 8);
  for (let [i, rest] = [0, number]; rest > 0; i++) {
    data[i] = isBig ? Number(rest & 255n) : rest % 256;
    rest = isBig ? rest >> 8n : Math.floor(rest / 256);
  }
  return data;
}

/** The number of little-endian bytes. @param {Uint8Array} data */
export const littleEndian = (data) =>
  data.reduceRight((sum, byte) => (sum << 8n) | BigInt(byte), 0n);

/** `data` behind its length. @param {Data} data */
export function part(data, bits = 32) {
  const all = bytes(data);
  return join([uint(bits, all.length), all]);
}

/** Returns a number if that is exact, and otherwise the bigint. @type {(big: bigint) => any} */
export const narrow = (big) => (Number.isSafeInteger(Number(big)) ? Number(big) : big);

/** Reads an encoding from the front; whatever is wrong with it is a `ProofError`. */
export class Reader {
  /** @param {Uint8Array} data */
  constructor(data) {
    this.rest = data;
  }

  /** @param {number} length */
  take(length) {
    need(length <= this.rest.length, "the data is truncated");
    const taken = this.rest.subarray(0, length);
    this.rest = this.rest.subarray(length);
    return taken;
  }

  /** A number that needs all of its 64 bits. */
  big() {
    return littleEndian(this.take(8));
  }

  /** Reads 64 bits that may exceed 2^53, such as a time. See `narrow`. */
  wide() {
    return narrow(this.big());
  }

  /** @param {number} bits */
  uint(bits) {
    const number = this.take(bits / 8).reduceRight((sum, byte) => sum * 256 + byte, 0);
    need(Number.isSafeInteger(number), "a number exceeds 2^53");
    return number;
  }

  flag() {
    const byte = this.uint(8);
    need(byte < 2, "a flag is neither 0 nor 1");
    return byte === 1;
  }

  /** A digest or a key, in hex. */
  digest() {
    return hex(this.take(32));
  }

  part(bits = 32) {
    return this.take(this.uint(bits));
  }

  text(bits = 32) {
    const found = text(this.part(bits));
    need(found !== null, "a name is not valid UTF-8");
    return found;
  }

  /** Items behind their count. @template T @param {number} bits @param {() => T} item */
  list(bits, item) {
    const items = [];
    for (let left = this.uint(bits); left > 0; left--) items.push(item());
    return items;
  }

  end() {
    need(this.rest.length === 0, "the data has trailing bytes");
  }
}

/**
 * `2026-12-25T18:14:27.000000Z`, as members write times.
 * @param {number | bigint | string} microseconds
 */
export function timeOf(microseconds) {
  const time = BigInt(microseconds) < LAST_US ? BigInt(microseconds) : LAST_US;
  const fraction = time % 1000000n;
  const second = new Date(Number(time / 1000n)).toISOString().slice(0, 19);
  return `${second}.${String(fraction).padStart(6, "0")}Z`;
}

/**
 * Decodes a file that an editor or a shell saved as UTF-8 or UTF-16, without its byte order mark.
 * @param {Uint8Array} file
 */
export function savedText(file) {
  const [first, second] = file;
  const isBigEndian = first === 0 || (first === 0xfe && second === 0xff);
  const isLittleEndian = second === 0 || (first === 0xff && second === 0xfe);
  const encoding = isBigEndian ? "utf-16be" : isLittleEndian ? "utf-16le" : "utf-8";
  return new TextDecoder(encoding).decode(file);
}
