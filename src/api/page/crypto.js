// @ts-check
// The console's replacement for `clients/javascript/crypto.js`, with the same exports.
//
// Cargo builds the console without npm, and `crypto.subtle` has no BLAKE3, does not verify by
// ZIP-215, and is missing over `http://`. It never signs, so it does not need to run in
// constant time. Its sources are FIPS 180-4, the BLAKE3 specification, RFC 8032 and ZIP-215.

import { bytes, join, littleEndian, uint } from "./bytes.js";

// --- SHA-2 ---

/** The first 80 primes. @type {bigint[]} */
const PRIMES = [];
for (let n = 2n; PRIMES.length < 80; n++) if (PRIMES.every((prime) => n % prime)) PRIMES.push(n);

/** The first 64 bits of the fraction of a root. @param {bigint} n @param {bigint} degree */
function fractionOfRoot(n, degree) {
  let root = 0n;
  for (let bit = 1n << 68n; bit; bit >>= 1n) {
    if ((root | bit) ** degree <= n << (64n * degree)) root |= bit;
  }
  return BigInt.asUintN(64, root);
}

const INITIAL = PRIMES.slice(0, 8).map((prime) => fractionOfRoot(prime, 2n));
const CONSTANTS = PRIMES.map((prime) => fractionOfRoot(prime, 3n));

const MASK = (1n << 64n) - 1n;
/** @type {(x: bigint, by: bigint) => bigint} */
const rotate = (x, by) => ((x >> by) | (x << (64n - by))) & MASK;

/**
 * Appends SHA-2's end mark and the length of the whole input, of which `rest` is the end.
 * @param {Uint8Array} rest @param {number} length @param {number} blockBytes
 */
function padded(rest, length, blockBytes) {
  const blocks = Math.ceil((rest.length + 1 + blockBytes / 8) / blockBytes);
  const all = new Uint8Array(blocks * blockBytes);
  all.set(rest);
  all[rest.length] = 0x80;
  all.set(uint(64, 8 * length).reverse(), all.length - 8);
  return new DataView(all.buffer);
}

/** Only signatures need this, so it is not optimised. @param {Uint8Array} data */
function sha512(data) {
  const words = padded(data, data.length, 128);
  let state = INITIAL;
  for (let at = 0; at < words.byteLength; at += 128) {
    const w = Array.from({ length: 16 }, (_, t) => words.getBigUint64(at + 8 * t));
    for (let t = 16; t < 80; t++) {
      const [x, y] = [w[t - 15], w[t - 2]];
      const s0 = rotate(x, 1n) ^ rotate(x, 8n) ^ (x >> 7n);
      const s1 = rotate(y, 19n) ^ rotate(y, 61n) ^ (y >> 6n);
      w[t] = (s1 + w[t - 7] + s0 + w[t - 16]) & MASK;
    }
    let [a, b, c, d, e, f, g, h] = state;
    for (let t = 0; t < 80; t++) {
      const s0 = rotate(a, 28n) ^ rotate(a, 34n) ^ rotate(a, 39n);
      const s1 = rotate(e, 14n) ^ rotate(e, 18n) ^ rotate(e, 41n);
      const t1 = h + s1 + ((e & f) ^ (~e & g)) + CONSTANTS[t] + w[t];
      const t2 = s0 + ((a & b) ^ (a & c) ^ (b & c));
      [a, b, c, d, e, f, g, h] = [(t1 + t2) & MASK, a, b, c, (d + t1) & MASK, e, f, g];
    }
    state = [a, b, c, d, e, f, g, h].map((word, i) => (word + state[i]) & MASK);
  }
  return join(state.map((word) => uint(64, word).reverse()));
}

const IV = Int32Array.from(INITIAL, (word) => Number(word >> 32n));
const CONSTANTS_256 = Int32Array.from(CONSTANTS.slice(0, 64), (word) => Number(word >> 32n));
const EXPANDED = new Int32Array(64);

/** @type {(word: number, by: number) => number} */
const turn = (word, by) => (word >>> by) | (word << (32 - by));

/** Adds whole blocks to a state of SHA-256. @param {Int32Array} state @param {DataView} words */
function absorb(state, words) {
  const w = EXPANDED;
  for (let at = 0; at < words.byteLength; at += 64) {
    for (let t = 0; t < 16; t++) w[t] = words.getInt32(at + 4 * t);
    for (let t = 16; t < 64; t++) {
      const s0 = turn(w[t - 15], 7) ^ turn(w[t - 15], 18) ^ (w[t - 15] >>> 3);
      const s1 = turn(w[t - 2], 17) ^ turn(w[t - 2], 19) ^ (w[t - 2] >>> 10);
      w[t] = s1 + w[t - 7] + s0 + w[t - 16];
    }
    let [a, b, c, d] = [state[0], state[1], state[2], state[3]];
    let [e, f, g, h] = [state[4], state[5], state[6], state[7]];
    for (let t = 0; t < 64; t++) {
      const s1 = turn(e, 6) ^ turn(e, 11) ^ turn(e, 25);
      const t1 = (h + s1 + ((e & f) ^ (~e & g)) + CONSTANTS_256[t] + w[t]) | 0;
      const t2 = (turn(a, 2) ^ turn(a, 13) ^ turn(a, 22)) + ((a & b) ^ (a & c) ^ (b & c));
      h = g;
      g = f;
      f = e;
      e = (d + t1) | 0;
      d = c;
      c = b;
      b = a;
      a = (t1 + t2) | 0;
    }
    [a, b, c, d, e, f, g, h].forEach((word, i) => (state[i] += word));
  }
}

/** Starts a SHA-256 digest of data that comes in pieces. */
export function startSha256() {
  const state = IV.slice();
  let rest = new Uint8Array();
  let length = 0;
  return {
    /** @param {Uint8Array} piece */
    update(piece) {
      const data = join([rest, piece]);
      const whole = data.length - (data.length % 64);
      absorb(state, new DataView(data.buffer, 0, whole));
      rest = data.slice(whole);
      length += piece.length;
      return this;
    },
    digest() {
      absorb(state, padded(rest, length, 64));
      return bytesOf(state.reverse()).reverse();
    },
  };
}

/** @param {Uint8Array} data */
export const sha256 = (data) => startSha256().update(data).digest();

// --- BLAKE3 ---

const [CHUNK_START, CHUNK_END, PARENT, ROOT, CONTEXT, MATERIAL] = [1, 2, 4, 8, 32, 64];
const CHUNK_BYTES = 1024;
const PERMUTATION = [2, 6, 3, 10, 7, 0, 4, 13, 1, 11, 12, 5, 9, 14, 15, 8];
/** Which word of the block each of the seven rounds takes where. */
const SCHEDULE = [PERMUTATION.map((_, i) => i)];
for (let round = 0; round < 6; round++) SCHEDULE.push(PERMUTATION.map((i) => SCHEDULE[round][i]));

/** The state and the block of the compression that is under way. */
const [v, m] = [new Int32Array(16), new Int32Array(16)];

/** @type {(a: number, b: number, c: number, d: number, x: number, y: number) => void} */
const mix = (a, b, c, d, x, y) => {
  // Local variables stay in registers, which makes hashing about twice as fast.
  let p = (v[a] + v[b] + m[x]) | 0;
  let s = turn(v[d] ^ p, 16);
  let r = (v[c] + s) | 0;
  const q = turn(v[b] ^ r, 12);
  v[a] = p = (p + q + m[y]) | 0;
  v[d] = s = turn(s ^ p, 8);
  v[c] = r = (r + s) | 0;
  v[b] = turn(q ^ r, 7);
};

/**
 * Compresses the block in `m` into `value`.
 * @param {Int32Array} value @param {number} chunk @param {number} length @param {number} flags
 */
function compress(value, chunk, length, flags) {
  for (let i = 0; i < 8; i++) v[i] = value[i];
  for (let i = 0; i < 4; i++) v[8 + i] = IV[i];
  v[12] = chunk;
  v[13] = 0;
  v[14] = length;
  v[15] = flags;
  for (let round = 0; round < SCHEDULE.length; round++) {
    const s = SCHEDULE[round];
    mix(0, 4, 8, 12, s[0], s[1]);
    mix(1, 5, 9, 13, s[2], s[3]);
    mix(2, 6, 10, 14, s[4], s[5]);
    mix(3, 7, 11, 15, s[6], s[7]);
    mix(0, 5, 10, 15, s[8], s[9]);
    mix(1, 6, 11, 12, s[10], s[11]);
    mix(2, 7, 8, 13, s[12], s[13]);
    mix(3, 4, 9, 14, s[14], s[15]);
  }
  for (let i = 0; i < 8; i++) value[i] = v[i] ^ v[i + 8];
}

/**
 * The chaining value of `data`, whose first chunk has the number `chunk`.
 * @param {Int32Array} key @param {Uint8Array} data @param {number} chunk @param {number} flags
 */
function subtree(key, data, chunk, flags) {
  const [value, inner] = [key.slice(), flags & ~ROOT];
  if (data.length > CHUNK_BYTES) {
    let half = CHUNK_BYTES;
    while (2 * half < data.length) half *= 2;
    const left = subtree(key, data.subarray(0, half), chunk, inner);
    const right = subtree(key, data.subarray(half), chunk + half / CHUNK_BYTES, inner);
    m.set(left);
    m.set(right, 8);
    compress(value, 0, 64, flags | PARENT);
    return value;
  }
  for (let at = 0; at === 0 || at < data.length; at += 64) {
    const length = Math.min(64, data.length - at);
    m.fill(0);
    for (let i = 0; i < length; i++) m[i >> 2] |= data[at + i] << (8 * (i & 3));
    const last = at + 64 >= data.length ? flags | CHUNK_END : inner;
    compress(value, chunk, length, last | (at === 0 ? CHUNK_START : 0));
  }
  return value;
}

/** @param {Int32Array} words */
function bytesOf(words) {
  const digest = new Uint8Array(32);
  for (let i = 0; i < 32; i++) digest[i] = words[i >> 2] >>> (8 * (i & 3));
  return digest;
}

/** BLAKE3 without a key, which covers the pieces of a large row. @param {Uint8Array} data */
export function blake3(data) {
  const words = subtree(IV, data, 0, ROOT);
  return bytesOf(words);
}

/** The key of each domain that was used. @type {Map<string, Int32Array>} */
const KEYS = new Map();

/** The ledger's `H(domain, parts…)`. @param {string} domain @param {ArrayLike<number>[]} parts */
export function hash(domain, ...parts) {
  const key = KEYS.get(domain) ?? subtree(IV, bytes(`consortium 1 ${domain}`), 0, CONTEXT | ROOT);
  KEYS.set(domain, key);
  const words = subtree(key, join(parts), 0, MATERIAL | ROOT);
  return bytesOf(words);
}

// --- Ed25519 ---

/** @typedef {[bigint, bigint, bigint, bigint]} Point Extended coordinates X, Y, Z, T. */

const P = 2n ** 255n - 19n;
const ORDER = 2n ** 252n + 27742317777372353535851937790883648493n;

/** @type {(n: bigint) => bigint} */
const reduced = (n) => ((n % P) + P) % P;

/** @param {bigint} base @param {bigint} exponent */
function power(base, exponent) {
  let result = 1n;
  for (const bit of exponent.toString(2)) {
    result = (result * result) % P;
    if (bit === "1") result = (result * base) % P;
  }
  return reduced(result);
}

const D = reduced(-121665n * power(121666n, P - 2n));
const ROOT_OF_MINUS_ONE = power(2n, (P - 1n) / 4n);

/** The point of an encoding, canonical or not. @param {Uint8Array} data @returns {Point | null} */
function decode(data) {
  const number = littleEndian(data);
  const y = BigInt.asUintN(255, number) % P;
  const [u, v] = [reduced(y * y - 1n), reduced(D * y * y + 1n)];
  let x = (u * v ** 3n * power((u * v ** 7n) % P, (P - 5n) / 8n)) % P;
  if ((v * x * x) % P !== u) x = (x * ROOT_OF_MINUS_ONE) % P;
  if ((v * x * x) % P !== u) return null;
  if ((x & 1n) !== number >> 255n) x = reduced(-x);
  return [x, y, 1n, (x * y) % P];
}

/**
 * The sum, also of equal points; coordinates may be negative.
 * @type {(p: Point, q: Point) => Point}
 */
const add = (p, q) => {
  const [a, b] = [((p[1] - p[0]) * (q[1] - q[0])) % P, ((p[1] + p[0]) * (q[1] + q[0])) % P];
  const [c, d] = [(2n * p[3] * q[3] * D) % P, (2n * p[2] * q[2]) % P];
  const [e, f, g, h] = [b - a, d - c, d + c, b + a];
  return [(e * f) % P, (g * h) % P, (f * g) % P, (e * h) % P];
};

/** @type {(p: Point) => Point} */
const negated = ([x, y, z, t]) => [-x, y, z, -t];

const BASE = /** @type {Point} */ (decode(uint(256, reduced(4n * power(5n, P - 2n)))));

/**
 * Returns whether members would accept this signature, which they decide by ZIP-215.
 * @param {Uint8Array} key @param {Uint8Array} signature @param {Uint8Array} message
 */
export function isSigned(key, signature, message) {
  if (key.length !== 32 || signature.length !== 64) return false;
  const first = signature.subarray(0, 32);
  const [a, r, s] = [decode(key), decode(first), littleEndian(signature.subarray(32))];
  if (!a || !r || s >= ORDER) return false;
  const k = littleEndian(sha512(join([first, key, message]))) % ORDER;
  // [s]B − [k]A, both in one pass over the bits.
  const addends = [null, BASE, negated(a), add(BASE, negated(a))];
  /** @type {Point} */
  let sum = [0n, 1n, 1n, 0n];
  for (let bit = 252n; bit >= 0n; bit--) {
    const addend = addends[Number(((s >> bit) & 1n) + 2n * ((k >> bit) & 1n))];
    sum = add(sum, sum);
    if (addend) sum = add(sum, addend);
  }
  sum = add(sum, negated(r));
  for (let cofactor = 1; cofactor < 8; cofactor *= 2) sum = add(sum, sum);
  return sum[0] === 0n && (sum[1] - sum[2]) % P === 0n;
}
