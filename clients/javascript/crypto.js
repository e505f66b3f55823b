// @ts-check
// The hashes and signatures of proofs, from the noble libraries.
//
// The console cannot use npm packages, so `src/api/page/crypto.js` replaces this module there.

import { ed25519 } from "@noble/curves/ed25519.js";
import { blake3 } from "@noble/hashes/blake3.js";
import { sha256 } from "@noble/hashes/sha2.js";

import { bytes, join } from "./bytes.js";

/** @typedef {ReturnType<typeof blake3.create>} Hasher */

export { blake3, sha256 };

/** Starts a SHA-256 digest of data that comes in pieces. */
export const startSha256 = () => sha256.create();

/** Copying a hasher is quicker than deriving its key. @type {Map<string, Hasher>} */
const HASHERS = new Map();

/** The ledger's `H(domain, parts…)`. @param {string} domain @param {ArrayLike<number>[]} parts */
export function hash(domain, ...parts) {
  const hasher = HASHERS.get(domain) ?? blake3.create({ context: bytes(`consortium 1 ${domain}`) });
  HASHERS.set(domain, hasher);
  return hasher.clone().update(join(parts)).digest();
}

/**
 * Returns whether members would accept this signature, which they decide by ZIP-215.
 * @param {Uint8Array} key @param {Uint8Array} signature @param {Uint8Array} message
 */
export function isSigned(key, signature, message) {
  if (key.length !== 32 || signature.length !== 64) return false;
  return ed25519.verify(signature, message, key, { zip215: true });
}
