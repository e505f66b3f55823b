// @ts-check
// SHA-256 of a file, which is read in pieces (FIPS 180-4).
//
// The browser's own `crypto.subtle` needs the whole input in memory, and is missing over `http://`.

import { hex } from "./bytes.js";

const BLOCK_BYTES = 64;
/** A multiple of the block size. Hashing one piece takes about 10 ms. */
const PIECE_BYTES = 1 << 20;

/** @type {number[]} */
const PRIMES = [];
for (let n = 2; PRIMES.length < 64; n++) if (PRIMES.every((prime) => n % prime)) PRIMES.push(n);
const fraction = (/** @type {number} */ root) => (root % 1) * 2 ** 32;
const INITIAL = Int32Array.from(PRIMES.slice(0, 8), (it) => fraction(Math.sqrt(it)));
const CONSTANTS = Int32Array.from(PRIMES, (it) => fraction(Math.cbrt(it)));

/** @type {(word: number, by: number) => number} */
const rotate = (word, by) => (word >>> by) | (word << (32 - by));

/** Adds whole blocks to `state`. @param {Int32Array} state @param {DataView} blocks */
function absorb(state, blocks) {
  const w = new Int32Array(64);
  for (let at = 0; at < blocks.byteLength; at += BLOCK_BYTES) {
    for (let t = 0; t < 16; t++) w[t] = blocks.getInt32(at + 4 * t);
    for (let t = 16; t < 64; t++) {
      const s0 = rotate(w[t - 15], 7) ^ rotate(w[t - 15], 18) ^ (w[t - 15] >>> 3);
      const s1 = rotate(w[t - 2], 17) ^ rotate(w[t - 2], 19) ^ (w[t - 2] >>> 10);
      w[t] = s1 + w[t - 7] + s0 + w[t - 16];
    }
    let { 0: a, 1: b, 2: c, 3: d, 4: e, 5: f, 6: g, 7: h } = state;
    for (let t = 0; t < 64; t++) {
      const s0 = rotate(a, 2) ^ rotate(a, 13) ^ rotate(a, 22);
      const s1 = rotate(e, 6) ^ rotate(e, 11) ^ rotate(e, 25);
      const t1 = (h + s1 + ((e & f) ^ (~e & g)) + CONSTANTS[t] + w[t]) | 0;
      const t2 = (s0 + ((a & b) ^ (a & c) ^ (b & c))) | 0;
      h = g;
      g = f;
      f = e;
      e = (d + t1) | 0;
      d = c;
      c = b;
      b = a;
      a = (t1 + t2) | 0;
    }
    const sums = [a, b, c, d, e, f, g, h];
    for (let i = 0; i < 8; i++) state[i] += sums[i];
  }
}

/**
 * Returns the digest in hex.
 * @param {Blob} file @param {(bytesRead: number) => void} onProgress It may throw to cancel.
 */
export async function sha256Of(file, onProgress) {
  const [state, whole] = [INITIAL.slice(), file.size - (file.size % BLOCK_BYTES)];
  for (let at = 0; at < whole; at += PIECE_BYTES) {
    onProgress(at);
    const piece = file.slice(at, Math.min(at + PIECE_BYTES, whole));
    absorb(state, new DataView(await piece.arrayBuffer()));
  }
  const rest = new Uint8Array(await file.slice(whole).arrayBuffer());
  // The padding is a one bit, zeros, and the length in eight bytes.
  const padded = new Uint8Array(rest.length + 9 > BLOCK_BYTES ? 2 * BLOCK_BYTES : BLOCK_BYTES);
  padded.set([...rest, 0x80]);
  const blocks = new DataView(padded.buffer);
  blocks.setBigUint64(padded.length - 8, 8n * BigInt(file.size));
  absorb(state, blocks);
  return hex(Uint8Array.from({ length: 32 }, (_, i) => state[i >> 2] >>> (24 - 8 * (i & 3))));
}
