// A client's key. The platform's Ed25519 signs: no secret meets arithmetic that is written here.
//
// Source: Web Cryptography, Ed25519; RFC 8410 for the form in which it takes a seed.

import { checkNoSurplus } from "./arguments.js";
import { hex, join, unhex } from "./bytes.js";

/** What stands before a seed in PKCS #8. */
const PKCS8 = "302e020100300506032b657004220420";
const HEAD = "consortium client key 1";

/** @param {number} count */
export async function randomBytes(count) {
  return crypto.getRandomValues(new Uint8Array(count));
}

export class Key {
  #secret;

  /** Take `fromText` or `generate`. @param {CryptoKey} secret @param {string} publicKey */
  constructor(secret, publicKey) {
    this.#secret = secret;
    /** The public key in hex: what the ledger calls the client. */
    this.public = publicKey;
  }

  /** A new key; `toText` keeps it. */
  static async generate(...surplus) {
    checkNoSurplus("Key.generate()", surplus);
    const seed = await randomBytes(32);
    return Key.fromText(`${HEAD}\nsecret ${hex(seed)}\n`);
  }

  /** The key of a file `NAME.key`, as the command line keeps them. @param {string} file */
  static async fromText(file, ...surplus) {
    checkNoSurplus("Key.fromText(text)", surplus);
    const [, digits] = new RegExp(`^\\s*${HEAD}\\s+secret ([0-9a-f]{64})\\s*$`).exec(file) ?? [];
    if (!digits) throw new TypeError(`this is not a client key file, which starts with "${HEAD}"`);
    const { subtle } = crypto;
    if (!subtle)
      throw new TypeError(
        "a browser can sign only on a page that is served over HTTPS or from localhost",
      );
    const seed = join([unhex(PKCS8), unhex(digits)]);
    const secret = await subtle.importKey("pkcs8", seed, "Ed25519", true, ["sign"]);
    const { x } = await subtle.exportKey("jwk", secret);
    return new Key(secret, hexOf(x));
  }

  /** The text of its file. It is the secret: let nobody else read it. */
  async toText() {
    const { subtle } = crypto;
    const { d } = await subtle.exportKey("jwk", this.#secret);
    return `${HEAD}\nsecret ${hexOf(d)}\n`;
  }

  /** @param {Uint8Array<ArrayBuffer>} message */
  async sign(message) {
    const { subtle } = crypto;
    return new Uint8Array(await subtle.sign("Ed25519", this.#secret, message));
  }
}

/** The hex of base64url. */
function hexOf(base64url = "") {
  const binary = atob(base64url.replaceAll("-", "+").replaceAll("_", "/"));
  return hex(Uint8Array.from(binary, (character) => character.charCodeAt(0)));
}
