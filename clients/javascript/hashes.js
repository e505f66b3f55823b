// BLAKE3 in key derivation mode, SHA-256 and SHA-512, for pages that have no `crypto.subtle`.
//
// Source: the BLAKE3 specification, section 2; FIPS 180-4. Holds: BLAKE3 takes megabytes and works
// on 32-bit words; SHA-2 takes receipts and statements, and is written for reading.

import { bytes, join, uint } from "./bytes.js";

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

/**
 * The member of the family with words of `bits`; `turns` are those of σ0, σ1, Σ0 and Σ1.
 * @param {number} bits @param {number} rounds @param {number[][]} turns
 */
function sha2(bits, rounds, turns) {
  const [width, size] = [BigInt(bits), bits / 8];
  const mask = (1n << width) - 1n;
  const upper = (/** @type {bigint} */ word) => word >> (64n - width);
  const constants = CONSTANTS.map(upper);
  /** @type {(x: bigint, by: bigint) => bigint} */
  const rotate = (x, by) => ((x >> by) | (x << (width - by))) & mask;
  const [s0, s1, S0, S1] = turns.map((three, i) => {
    const [a, b, c] = three.map(BigInt);
    return (/** @type {bigint} */ x) =>
      rotate(x, a) ^ rotate(x, b) ^ (i < 2 ? x >> c : rotate(x, c));
  });
  return (/** @type {Uint8Array} */ data) => {
    const block = 16 * size;
    const zeros = new Uint8Array((block - ((data.length + 1 + 2 * size) % block)) % block);
    const padded = join([data, [0x80], zeros, uint(2 * bits, 8 * data.length).reverse()]);
    let state = INITIAL.map(upper);
    for (let at = 0; at < padded.length; ) {
      const w = [];
      for (; w.length < 16; at += size) {
        w.push(
          padded.subarray(at, at + size).reduce((sum, byte) => (sum << 8n) | BigInt(byte), 0n),
        );
      }
      let [a, b, c, d, e, f, g, h] = state;
      for (let t = 0; t < rounds; t++) {
        if (t >= 16) w[t] = (s1(w[t - 2]) + w[t - 7] + s0(w[t - 15]) + w[t - 16]) & mask;
        const t1 = h + S1(e) + ((e & f) ^ (~e & g)) + constants[t] + w[t];
        const t2 = S0(a) + ((a & b) ^ (a & c) ^ (b & c));
        [a, b, c, d, e, f, g, h] = [(t1 + t2) & mask, a, b, c, (d + t1) & mask, e, f, g];
      }
      state = [a, b, c, d, e, f, g, h].map((word, i) => (word + state[i]) & mask);
    }
    return join(state.map((word) => uint(bits, word).reverse()));
  };
}

export const sha256 = sha2(32, 64, [
  [7, 18, 3],
  [17, 19, 10],
  [2, 13, 22],
  [6, 11, 25],
]);
export const sha512 = sha2(64, 80, [
  [1, 8, 7],
  [19, 61, 6],
  [28, 34, 39],
  [14, 18, 41],
]);

const IV = Int32Array.from(INITIAL, (word) => Number(word >> 32n));
const [CHUNK_START, CHUNK_END, PARENT, ROOT, CONTEXT, MATERIAL] = [1, 2, 4, 8, 32, 64];
const CHUNK_BYTES = 1024;
const PERMUTATION = [2, 6, 3, 10, 7, 0, 4, 13, 1, 11, 12, 5, 9, 14, 15, 8];
/** Which word of the block each of the seven rounds takes where. */
const SCHEDULE = [PERMUTATION.map((_, i) => i)];
for (let round = 0; round < 6; round++) SCHEDULE.push(PERMUTATION.map((i) => SCHEDULE[round][i]));

/** The state and the block of the compression that is under way. */
const [v, m] = [new Int32Array(16), new Int32Array(16)];

/** @type {(word: number, by: number) => number} */
const turn = (word, by) => (word >>> by) | (word << (32 - by));

/** @type {(a: number, b: number, c: number, d: number, x: number, y: number) => void} */
const mix = (a, b, c, d, x, y) => {
  v[a] += v[b] + m[x];
  v[d] = turn(v[d] ^ v[a], 16);
  v[c] += v[d];
  v[b] = turn(v[b] ^ v[c], 12);
  v[a] += v[b] + m[y];
  v[d] = turn(v[d] ^ v[a], 8);
  v[c] += v[d];
  v[b] = turn(v[b] ^ v[c], 7);
};

/**
 * Compresses the block in `m` into `value`.
 * @param {Int32Array} value @param {number} chunk @param {number} length @param {number} flags
 */
function compress(value, chunk, length, flags) {
  v.set(value);
  v.set([IV[0], IV[1], IV[2], IV[3], chunk, 0, length, flags], 8);
  for (const s of SCHEDULE) {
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

/** BLAKE3 without a key, which covers the pieces of a large row. @param {Uint8Array} data */
export function blake3(data) {
  const words = subtree(IV, data, 0, ROOT);
  return new Uint8Array(32).map((_, i) => words[i >> 2] >>> (8 * (i & 3)));
}

/** The key of each domain that was used. @type {Map<string, Int32Array>} */
const KEYS = new Map();

/** The ledger's `H(domain, parts…)`. @param {string} domain @param {ArrayLike<number>[]} parts */
export function hash(domain, ...parts) {
  const key = KEYS.get(domain) ?? subtree(IV, bytes(`consortium 1 ${domain}`), 0, CONTEXT | ROOT);
  KEYS.set(domain, key);
  const words = subtree(key, join(parts), 0, MATERIAL | ROOT);
  return new Uint8Array(32).map((_, i) => words[i >> 2] >>> (8 * (i & 3)));
}
