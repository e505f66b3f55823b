// Whether an Ed25519 signature holds, by the rules that members go by.
//
// Source: ZIP-215; RFC 8032, 5.1, for the curve. Holds: only public values pass through here, so
// it may take longer for some than for others. Elsewhere: signing, by the platform (key.js).

import { join, littleEndian, uint } from "./bytes.js";
import { sha512 } from "./hashes.js";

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

/** Node.js has a verifier that needs no `await`. Bundlers skip a name in a variable. */
const NODE = "node:crypto";
const platform = globalThis.process?.getBuiltinModule?.(NODE);
/** The most public keys that are kept in the platform's form. A full cache is emptied. */
const KEYS_MAX = 1024;
/** @type {Map<string, import("node:crypto").KeyObject>} */
const KEYS = new Map();

/** @param {Uint8Array} key @param {Uint8Array} signature @param {Uint8Array} message */
function isAcceptedByPlatform(key, signature, message) {
  if (!platform) return false;
  try {
    const x = Buffer.from(key).toString("base64url");
    if (!KEYS.has(x)) {
      if (KEYS.size >= KEYS_MAX) KEYS.clear();
      const jwk = { kty: "OKP", crv: "Ed25519", x };
      KEYS.set(x, platform.createPublicKey({ key: jwk, format: "jwk" }));
    }
    return platform.verify(null, message, KEYS.get(x), signature);
  } catch {
    return false;
  }
}

/**
 * Returns whether members would accept this signature. ZIP-215 accepts whatever RFC 8032 does, and
 * more, so only the platform's rejections are checked again.
 * @param {Uint8Array} key @param {Uint8Array} signature @param {Uint8Array} message
 */
export function isSigned(key, signature, message) {
  if (key.length !== 32 || signature.length !== 64) return false;
  if (littleEndian(signature.subarray(32)) >= ORDER) return false;
  return isAcceptedByPlatform(key, signature, message) || isSignedByZip215(key, signature, message);
}

/** @param {Uint8Array} key @param {Uint8Array} signature @param {Uint8Array} message */
export function isSignedByZip215(key, signature, message) {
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
