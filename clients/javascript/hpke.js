// @ts-check
// Single-shot HPKE (RFC 9180) in base mode, with DHKEM(X25519, HKDF-SHA256) and AES-GCM.
//
// Web Cryptography has no HPKE, and this package has no dependencies. This file is therefore the
// RFC's key schedule, while the platform computes every primitive.

import { bytes, join, unhex } from "./bytes.js";

/** @typedef {{secret: CryptoKey, point: Uint8Array}} KeyPair */
/** @typedef {{id: number, keyBytes: number}} Cipher */

/** The bytes before an X25519 private key in PKCS #8 (RFC 8410). */
const PKCS8 = unhex("302e020100300506032b656e04220420");
const BASE_POINT = Uint8Array.from({ length: 32 }, (_, index) => (index === 0 ? 9 : 0));
const EMPTY = new Uint8Array();
const KEM = join([bytes("KEM"), Uint8Array.of(0, 0x20)]);
/** @type {Cipher} */
const AES_256_GCM = { id: 2, keyBytes: 32 };

function platform() {
  const { subtle } = crypto;
  if (subtle) return subtle;
  throw new TypeError("a browser can encrypt only on a page from HTTPS or from localhost");
}

/** Returns a copy, because Web Cryptography takes no shared memory. @param {Uint8Array} data */
const own = (data) => new Uint8Array(data);

/** Returns HMAC-SHA-256. @param {Uint8Array} key @param {Uint8Array} message */
export async function hmac(key, message) {
  const subtle = platform();
  const algorithm = { name: "HMAC", hash: "SHA-256" };
  const imported = await subtle.importKey("raw", own(key), algorithm, false, ["sign"]);
  return new Uint8Array(await subtle.sign("HMAC", imported, own(message)));
}

/**
 * Runs AES-GCM. Decrypting throws a `DOMException` if the data is not authentic.
 * @param {"encrypt" | "decrypt"} direction
 * @param {{key: Uint8Array, nonce: Uint8Array, associated: Uint8Array}} parameters
 * @param {Uint8Array} data
 */
export async function aesGcm(direction, { key, nonce, associated }, data) {
  const subtle = platform();
  const imported = await subtle.importKey("raw", own(key), "AES-GCM", false, [direction]);
  const algorithm = { name: "AES-GCM", iv: own(nonce), additionalData: own(associated) };
  return new Uint8Array(await subtle[direction](algorithm, imported, own(data)));
}

/**
 * Returns `null` if the platform rejected the data, and rethrows any other error, such as that of a
 * platform without X25519.
 * @param {unknown} error
 */
export function nullIfRejected(error) {
  if (error instanceof Error && ["OperationError", "DataError"].includes(error.name)) return null;
  throw error;
}

/** Throws for a point of low order. @param {CryptoKey} secret @param {Uint8Array} point */
async function x25519(secret, point) {
  const subtle = platform();
  const imported = await subtle.importKey("raw", own(point), "X25519", false, []);
  return new Uint8Array(await subtle.deriveBits({ name: "X25519", public: imported }, secret, 256));
}

/**
 * `LabeledExtract`. HKDF replaces an absent salt with zeros.
 * @param {Uint8Array} suite @param {string} label @param {Uint8Array} material
 * @param {Uint8Array} salt
 */
function extract(suite, label, material, salt = new Uint8Array(32)) {
  return hmac(salt, join([bytes("HPKE-v1"), suite, bytes(label), material]));
}

/**
 * `LabeledExpand`, for at most 32 bytes.
 * @param {Uint8Array} suite @param {Uint8Array} key @param {string} label @param {Uint8Array} info
 */
async function expand(suite, key, label, info, length = 32) {
  const labelled = [Uint8Array.of(0, length), bytes("HPKE-v1"), suite, bytes(label), info];
  return (await hmac(key, join([...labelled, Uint8Array.of(1)]))).subarray(0, length);
}

/** `DeriveKeyPair`. @param {Uint8Array} material @returns {Promise<KeyPair>} */
export async function deriveKeyPair(material) {
  const scalar = await expand(KEM, await extract(KEM, "dkp_prk", material), "sk", EMPTY);
  const encoded = own(join([PKCS8, scalar]));
  const subtle = platform();
  const secret = await subtle.importKey("pkcs8", encoded, "X25519", false, ["deriveBits"]);
  return { secret, point: await x25519(secret, BASE_POINT) };
}

/**
 * `ExtractAndExpand` and `KeySchedule`.
 * @param {Uint8Array} agreed @param {Uint8Array[]} points @param {Uint8Array} info
 * @param {Cipher} cipher
 */
async function schedule(agreed, points, info, cipher) {
  const extracted = await extract(KEM, "eae_prk", agreed);
  const shared = await expand(KEM, extracted, "shared_secret", join(points));
  const suite = join([bytes("HPKE"), Uint8Array.of(0, 0x20, 0, 1, 0, cipher.id)]);
  const context = join([
    Uint8Array.of(0),
    await extract(suite, "psk_id_hash", EMPTY),
    await extract(suite, "info_hash", info),
  ]);
  const secret = await extract(suite, "secret", EMPTY, shared);
  return {
    key: await expand(suite, secret, "key", context, cipher.keyBytes),
    nonce: await expand(suite, secret, "base_nonce", context, 12),
  };
}

/**
 * Returns the encapsulated key followed by the ciphertext. `cipher` and `associated` exist so that
 * the RFC's vector can be checked.
 * @param {Uint8Array} point @param {Uint8Array} info @param {Uint8Array} plaintext
 * @param {Uint8Array} randomness 32 random bytes, which must never be used again.
 * @param {{cipher?: Cipher, associated?: Uint8Array}} options
 */
export async function seal(point, info, plaintext, randomness, options = {}) {
  const { cipher = AES_256_GCM, associated = EMPTY } = options;
  const ephemeral = await deriveKeyPair(randomness);
  const agreed = await x25519(ephemeral.secret, point);
  const keys = await schedule(agreed, [ephemeral.point, point], info, cipher);
  return join([ephemeral.point, await aesGcm("encrypt", { ...keys, associated }, plaintext)]);
}

/**
 * Returns the plaintext, or `null` if `sealed` does not open.
 * @param {KeyPair} pair @param {Uint8Array} info @param {Uint8Array} sealed
 * @param {{cipher?: Cipher, associated?: Uint8Array}} options
 */
export async function open(pair, info, sealed, options = {}) {
  const { cipher = AES_256_GCM, associated = EMPTY } = options;
  const point = sealed.subarray(0, 32);
  const agreed = await x25519(pair.secret, point).catch(nullIfRejected);
  if (!agreed) return null;
  const keys = await schedule(agreed, [point, pair.point], info, cipher);
  return aesGcm("decrypt", { ...keys, associated }, sealed.subarray(32)).catch(nullIfRejected);
}
