// @ts-check
// A client's signing key, which the native part uses.

import { checkNoSurplus } from "./arguments.js";
import { hex, join, unhex } from "./bytes.js";

/** The bytes before a seed in PKCS #8 (RFC 8410). */
const PKCS8 = "302e020100300506032b657004220420";
const HEAD = "consortium client key 1";

/** The secrets are stored only here, so that printing a key never shows one. */
const SEEDS = /** @type {WeakMap<Key, Uint8Array>} */ (new WeakMap());

export class Key {
  /** @param {Uint8Array} seed @param {string} publicKey */
  constructor(seed, publicKey) {
    SEEDS.set(this, seed);
    this.public = publicKey;
  }

  /** @param {unknown[]} surplus */
  static async generate(...surplus) {
    checkNoSurplus("Key.generate()", surplus);
    return keyOf(crypto.getRandomValues(new Uint8Array(32)));
  }

  /** @param {string} file @param {unknown[]} surplus */
  static async fromText(file, ...surplus) {
    checkNoSurplus("Key.fromText(text)", surplus);
    const [, digits] = new RegExp(`^\\s*${HEAD}\\s+secret ([0-9a-f]{64})\\s*$`).exec(file) ?? [];
    if (!digits) throw new TypeError(`this is not a client key file, which starts with "${HEAD}"`);
    return keyOf(unhex(digits));
  }

  async toText() {
    return `${HEAD}\nsecret ${hex(seedOf(this))}\n`;
  }
}

/** @param {Uint8Array} seed */
async function keyOf(seed) {
  const encoded = join([unhex(PKCS8), seed]);
  const secret = await crypto.subtle.importKey("pkcs8", encoded, "Ed25519", true, ["sign"]);
  const { x = "" } = await crypto.subtle.exportKey("jwk", secret);
  return new Key(seed, hex(Buffer.from(x, "base64url")));
}

/** @param {unknown} key */
export function seedOf(key) {
  const seed = SEEDS.get(/** @type {Key} */ (key));
  if (seed) return seed;
  throw new TypeError("key must be a Key: use await Key.generate() or await Key.fromText(text)");
}
