// @ts-check
// A client's signing key, which the native part uses.

import { ed25519 } from "@noble/curves/ed25519.js";

import { checkNoSurplus } from "./arguments.js";
import { hex, unhex } from "./bytes.js";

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
const keyOf = (seed) => new Key(seed, hex(ed25519.getPublicKey(seed)));

/** @param {unknown} key */
export function seedOf(key) {
  const seed = SEEDS.get(/** @type {Key} */ (key));
  if (seed) return seed;
  throw new TypeError("key must be a Key: use await Key.generate() or await Key.fromText(text)");
}
