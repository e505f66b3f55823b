// @ts-check
// The encryption of confidential spaces: reading keys, epochs, grants and envelopes.
//
// `docs/reference/confidential.md` specifies them and gives the attack behind each check. This
// module does not know the ledger, so its caller must take every space, epoch, reading key and
// signer from verified state. The construction has had no independent audit.
//
// Invariant: secrets are stored only in private fields, so printing an object never shows one.

import { bytes, hex, join, littleEndian, same, startsWith, uint } from "./bytes.js";
import {
  committed,
  ConfidentialError,
  CONTENT_BYTES_MAX,
  encode,
  HEADER_BYTES,
  HIDDEN,
  KEY_BYTES_MAX,
  LENGTHS_BYTES,
  padded,
  PRIVATE,
  readHeader,
  TAG_DIGITS,
  VISIBLE,
} from "./disclosure.js";
import * as hpke from "./hpke.js";
import { randomBytes } from "./key.js";

/** @typedef {import("./disclosure.js").Disclosure} Disclosure */
/** @typedef {import("./disclosure.js").Place} Place */
/**
 * The public facts about a confidential space, which never change.
 * @typedef {{origin: Uint8Array, prefix: Uint8Array, hidesNames: boolean, id: Uint8Array}} Space
 */
/** @typedef {{number: number, check: Uint8Array}} Epoch */

const SUITE = Uint8Array.of(1);
const GRANT_BYTES = 112;
const PRIME = 2n ** 255n - 19n;
const LOW_ORDER = [
  0n,
  1n,
  0x00b8495f16056286fdb1329ceb8d09da6ac49ff1fae35616aeb8413b7c7aebe0n,
  0x57119fd0dd4e22d8868e1c58c45c44045bef839c55b1d0b1248c50a3bc959c5fn,
  PRIME - 1n,
];

/** Rejects a key in another form, such as hex. @param {Uint8Array} key @param {string} what */
function exactly32(key, what) {
  if (key instanceof Uint8Array && key.length === 32) return key;
  throw new TypeError(`${what} must be a Uint8Array of 32 bytes`);
}

/** @param {Uint8Array} key @param {string} label @param {Uint8Array[]} fields */
const mac = (key, label, fields) => hpke.hmac(exactly32(key, "a secret"), encode(label, fields));

/** @param {{hidesNames: boolean}} space */
const namesOf = (space) => (space.hidesNames ? HIDDEN : VISIBLE);

/** @param {Space} space @param {Epoch} epoch @param {Uint8Array} reader */
function grantInfo(space, { number, check }, reader) {
  return encode("grant", [space.id, uint(32, number), check, exactly32(reader, "the reader")]);
}

/** Validates an encoded reading key, and returns its parts. @param {Uint8Array} encoded */
export function readReadingKey(encoded) {
  const point = encoded.subarray(5);
  const isSuite = encoded.length === 37 && startsWith(encoded, SUITE);
  if (!isSuite || littleEndian(point) >= PRIME || LOW_ORDER.includes(littleEndian(point))) {
    const message = "the reading key is invalid: its holder must announce a new one";
    throw new ConfidentialError("reading_key", message);
  }
  return { generation: Number(littleEndian(encoded.subarray(1, 5))), point };
}

/**
 * Computes the space's id and the epoch's check from the secrets.
 * @param {Omit<Space, "id">} space @param {number} number
 * @param {Uint8Array} secret @param {Uint8Array} nameKey
 */
async function keysOf({ origin, prefix, hidesNames }, number, secret, nameKey, isErasable = false) {
  if (!startsWith(prefix, PRIVATE) || prefix.length > KEY_BYTES_MAX - TAG_DIGITS) {
    throw new RangeError("the prefix must begin with _private/ and have at most 960 bytes");
  }
  const names = uint(8, namesOf({ hidesNames }));
  const label = isErasable ? "erasable space" : "space";
  const id = await mac(nameKey, label, [exactly32(origin, "the origin"), prefix, names]);
  const check = await mac(secret, "epoch", [id, uint(32, number)]);
  const space = { origin, prefix, hidesNames, id };
  return new EpochKeys(space, { number, check }, secret, nameKey, isErasable);
}

/** The secrets with which a reader seals and opens the values of one epoch. */
export class EpochKeys {
  #secret;
  #nameKey;

  /**
   * Use `create`, `nextEpoch` or `ReadingSecret.openGrant` instead.
   * @param {Space} space @param {Epoch} epoch
   * @param {Uint8Array} secret @param {Uint8Array} nameKey
   */
  constructor(space, epoch, secret, nameKey, isErasable = false) {
    /** Whether the space is forgettable. Its id says so, so no member can deny it. */
    this.isErasable = isErasable;
    this.space = space;
    this.epoch = epoch;
    this.#secret = secret;
    this.#nameKey = nameKey;
  }

  /**
   * Creates a space and its first epoch. Its `origin` is the chain id of the ledger.
   * @param {Omit<Space, "id">} space
   */
  static async create(space, isErasable = false) {
    return keysOf(space, 1, await randomBytes(32), await randomBytes(32), isErasable);
  }

  /** Creates the epoch that follows `current`. Its secret is independent of all earlier ones. */
  async nextEpoch(current = this.epoch.number) {
    return keysOf(this.space, current + 1, await randomBytes(32), this.#nameKey, this.isErasable);
  }

  /**
   * Returns a grant for the holder of the public signing key `reader`.
   * @param {Uint8Array} reader @param {Uint8Array} readingKey
   */
  async grant(reader, readingKey) {
    const { point } = readReadingKey(readingKey);
    const info = grantInfo(this.space, this.epoch, reader);
    return hpke.seal(point, info, join([this.#secret, this.#nameKey]), await randomBytes(32));
  }

  /** Returns the key under which the ledger stores `key` in every epoch. @param {Uint8Array} key */
  async storedKey(key) {
    const name = this.#nameIn(key);
    const secret = await this.#nameSecret(name);
    return secret ? join([this.space.prefix, bytes(hex(await mac(secret, "tag", [name])))]) : key;
  }

  /**
   * Encrypts a value for a transaction that the public key `signer` will sign.
   * @param {Uint8Array} key @param {Uint8Array} signer @param {Uint8Array} value
   * @param {Uint8Array} [nonce] The transaction's id, if a retry must produce the same bytes.
   */
  async seal(key, signer, value, nonce) {
    // The copy keeps the caller from changing the value after its salt has been derived.
    const plain = new Uint8Array(bytes(value));
    const storedKey = await this.storedKey(key);
    const place = { storedKey, signer: exactly32(signer, "the signer") };
    const name = this.space.hidesNames ? this.#nameIn(key) : new Uint8Array();
    if (name.length + plain.length > CONTENT_BYTES_MAX) {
      throw new RangeError("a value and its hidden name can have at most 130,938 bytes together");
    }
    const fields = [this.epoch.check, nonce ?? (await randomBytes(32)), storedKey, signer, plain];
    const salt = await mac(this.#secret, "salt", fields);
    const header = { names: namesOf(this.space), epoch: this.epoch.number, salt };
    const opening = await this.#derive("opening", salt, place);
    const content = committed(header, place, { name, value: plain });
    const commitment = await mac(opening, "commit", content);
    const head = join([uint(8, header.names), uint(32, header.epoch), salt, commitment]);
    const body = new Uint8Array(padded(LENGTHS_BYTES + name.length + plain.length));
    body.set(join([uint(16, name.length), uint(32, plain.length), name, plain]));
    const ciphertext = await hpke.aesGcm("encrypt", await this.#cipher(head, salt, place), body);
    return { storedKey, envelope: join([head, ciphertext]) };
  }

  /**
   * Decrypts an envelope, and returns the key as the writer gave it and the value.
   * @param {Place} place @param {Uint8Array} envelope
   */
  async open(place, envelope) {
    const { name, value } = await this.disclose(place, envelope);
    return { key: this.#keyOf(place, name), value };
  }

  /**
   * Decrypts an envelope, and returns what an outsider needs to verify its content.
   * @param {Place} place @param {Uint8Array} envelope @returns {Promise<Disclosure>}
   */
  async disclose(place, envelope) {
    this.#nameIn(place.storedKey);
    exactly32(place.signer, "the signer");
    const header = readHeader(envelope);
    if (header.epoch !== this.epoch.number) {
      const message = `the envelope needs the grant for epoch ${header.epoch}`;
      throw new ConfidentialError("other_epoch", message);
    }
    const cipher = await this.#cipher(envelope.subarray(0, HEADER_BYTES), header.salt, place);
    const decrypted = hpke.aesGcm("decrypt", cipher, envelope.subarray(HEADER_BYTES));
    const body = await decrypted.catch(hpke.nullIfRejected);
    const content = body && readBody(body);
    if (content) {
      // These are an outsider's checks too, but here the platform computes them on secret data.
      const key = this.#keyOf(place, content.name);
      const opening = await this.#derive("opening", header.salt, place);
      const isSound =
        header.names === namesOf(this.space) &&
        (this.space.hidesNames || content.name.length === 0) &&
        key.length <= KEY_BYTES_MAX &&
        same(await this.storedKey(key), place.storedKey) &&
        same(await mac(opening, "commit", committed(header, place, content)), header.commitment);
      if (isSound) return { opening, nameSecret: await this.#nameSecret(content.name), ...content };
    }
    const message = "the envelope does not open: ask its signer to write the value again";
    throw new ConfidentialError("envelope_unreadable", message);
  }

  /** @param {Place} place @param {Uint8Array} name */
  #keyOf(place, name) {
    return this.space.hidesNames ? join([this.space.prefix, name]) : place.storedKey;
  }

  /** @param {Uint8Array} key */
  #nameIn(key) {
    if (!startsWith(key, this.space.prefix) || key.length > KEY_BYTES_MAX) {
      throw new RangeError("the key must have its space's prefix and at most 1,024 bytes");
    }
    return key.subarray(this.space.prefix.length);
  }

  /** @param {Uint8Array} name */
  async #nameSecret(name) {
    return this.space.hidesNames ? mac(this.#nameKey, "name", [this.space.id, name]) : null;
  }

  /** @param {string} label @param {Uint8Array} salt @param {Place} place */
  #derive(label, salt, { storedKey, signer }) {
    return mac(this.#secret, label, [this.epoch.check, salt, storedKey, signer]);
  }

  /** @param {Uint8Array} associated @param {Uint8Array} salt @param {Place} place */
  async #cipher(associated, salt, place) {
    const key = await this.#derive("cipher", salt, place);
    return { key, nonce: new Uint8Array(12), associated };
  }
}

/** Returns the name and the value, or `null` if the padding is wrong. @param {Uint8Array} body */
function readBody(body) {
  const nameEnd = LENGTHS_BYTES + Number(littleEndian(body.subarray(0, 2)));
  const valueEnd = nameEnd + Number(littleEndian(body.subarray(2, LENGTHS_BYTES)));
  const isPadded = valueEnd <= body.length && padded(valueEnd) === body.length;
  if (!isPadded || body.subarray(valueEnd).some((byte) => byte !== 0)) return null;
  return { name: body.slice(LENGTHS_BYTES, nameEnd), value: body.slice(nameEnd, valueEnd) };
}

/** The secret half of a reading key. It can open grants, but it cannot sign. */
export class ReadingSecret {
  #pair;

  /** Use `derive` instead. @param {hpke.KeyPair} pair @param {number} generation */
  constructor(pair, generation) {
    this.#pair = pair;
    /** The encoded reading key, which the holder announces. */
    this.public = join([SUITE, uint(32, generation), pair.point]);
  }

  /** Derives a reading key from the seed of an Ed25519 signing key. @param {Uint8Array} seed */
  static async derive(seed, generation = 0) {
    const material = await mac(seed, "reading key", [SUITE, uint(32, generation)]);
    return new ReadingSecret(await hpke.deriveKeyPair(material), generation);
  }

  /**
   * Opens a grant for the holder of the public signing key `reader`.
   * @param {Space} space @param {Epoch} epoch @param {Uint8Array} reader @param {Uint8Array} grant
   */
  async openGrant(space, epoch, reader, grant) {
    const info = grantInfo(space, epoch, reader);
    const both = grant.length === GRANT_BYTES && (await hpke.open(this.#pair, info, grant));
    if (!both) {
      const message =
        "the grant does not open with this reading key: ask the owner for a new grant";
      throw new ConfidentialError("grant_unreadable", message);
    }
    const [secret, nameKey] = [both.slice(0, 32), both.slice(32)];
    let keys = await keysOf(space, epoch.number, secret, nameKey);
    if (!same(keys.space.id, space.id))
      keys = await keysOf(space, epoch.number, secret, nameKey, true);
    if (!same(keys.space.id, space.id) || !same(keys.epoch.check, epoch.check)) {
      const message = "the grant contains the wrong secrets: ask the owner for a new grant";
      throw new ConfidentialError("grant_mismatch", message);
    }
    return keys;
  }
}
