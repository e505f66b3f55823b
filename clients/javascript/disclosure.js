// @ts-check
// The public parts of a confidential value: the header of its envelope, and its disclosure.
//
// `docs/reference/confidential.md` specifies both. Like the other proofs, a disclosure is verified
// without Web Cryptography, which a page that is served over plain HTTP does not have.

import { bytes, hex, join, littleEndian, part, same, startsWith, text, uint } from "./bytes.js";
import { sha256 } from "./crypto.js";
import { printable } from "./errors.js";

/** @typedef {{names: number, epoch: number, salt: Uint8Array, commitment: Uint8Array}} Header */
/**
 * Where an envelope is stored, and the public key that signed it. It opens nowhere else.
 * @typedef {{storedKey: Uint8Array, signer: Uint8Array}} Place
 */
/**
 * A claim about the content of one envelope. Trust it only after `verifyDisclosure`.
 * @typedef {object} Disclosure
 * @property {Uint8Array} opening
 * @property {Uint8Array | null} nameSecret
 * @property {Uint8Array} name
 * @property {Uint8Array} value
 */

/** The prefix of every confidential space. Never send a plain value for a key under it. */
export const PRIVATE = bytes("_private/");
/** The most bytes that a value and its hidden name can have together. */
export const CONTENT_BYTES_MAX = 130_938;
export const VISIBLE = 1;
export const HIDDEN = 2;
export const KEY_BYTES_MAX = 1024;
export const TAG_DIGITS = 64;
export const HEADER_BYTES = 69;
export const LENGTHS_BYTES = 6;
/** The salt of an envelope's stand-in in a forgettable space. The envelope has its own. */
export const ENVELOPE_SALT = new Uint8Array(32);
/** What an operation has in place of such an envelope: its stand-in and its epoch. */
const SEALED_STAND_IN = /^forgettable:[0-9a-f]{64}@([1-9][0-9]{0,9})$/;
const OVERHEAD_BYTES = HEADER_BYTES + 16;

/** A value cannot be sealed or opened, or a disclosure is invalid. */
export class ConfidentialError extends Error {
  name = "ConfidentialError";

  /** @param {string} code The manual lists the codes. @param {string} message */
  constructor(code, message) {
    super(printable(message));
    this.code = code;
  }
}

/** @param {Uint8Array} key */
export const isPrivate = (key) => startsWith(key, PRIVATE);

/** Returns a key as messages show it. @param {Uint8Array} key */
export const shown = (key) => `'${text(key) ?? hex(key)}'`;

/** Returns the input of HMAC. @param {string} label @param {Uint8Array[]} fields */
export function encode(label, fields) {
  return join(["consortium confidential 1", label, ...fields].map((field) => part(field)));
}

/** Rounds a length up to one of 16 sizes between two powers of two. @param {number} length */
export function padded(length) {
  const unit = Math.max(64, 2 ** (32 - Math.clz32(length - 1)) / 32);
  return Math.min(Math.ceil(length / unit) * unit, LENGTHS_BYTES + CONTENT_BYTES_MAX);
}

/** Returns the size of the envelope for a name and a value. @param {number} contentBytes */
export const envelopeBytes = (contentBytes) =>
  OVERHEAD_BYTES + padded(LENGTHS_BYTES + contentBytes);

/** Returns whether `value` has the form of an envelope. @param {Uint8Array} value */
export function isEnvelope(value) {
  const [names, body] = [value[0], value.length - OVERHEAD_BYTES];
  return body > 0 && padded(body) === body && (names === VISIBLE || names === HIDDEN);
}

/**
 * Reads the header, and checks that `envelope` has the form of an envelope.
 * @param {Uint8Array} envelope
 * @returns {Header}
 */
export function readHeader(envelope) {
  if (!isEnvelope(envelope)) {
    throw new ConfidentialError("not_envelope", "the value is not an envelope");
  }
  return {
    names: envelope[0],
    epoch: Number(littleEndian(envelope.subarray(1, 5))),
    salt: envelope.subarray(5, 37),
    commitment: envelope.subarray(37, HEADER_BYTES),
  };
}

/**
 * Returns what the state keeps of an envelope's stand-in in an operation, or null for other values.
 * @param {Uint8Array | null} value
 */
export function standInOf(value) {
  const isStandIn = value && SEALED_STAND_IN.test(text(value) ?? "");
  return isStandIn ? value.subarray(0, value.indexOf("@".charCodeAt(0))) : null;
}

/**
 * Returns the fields to which an envelope commits.
 * @param {Omit<Header, "commitment">} header @param {Place} place
 * @param {{name: Uint8Array, value: Uint8Array}} content
 */
export function committed({ names, epoch, salt }, { storedKey, signer }, { name, value }) {
  return [uint(8, names), uint(32, epoch), salt, storedKey, signer, name, value];
}

/**
 * Returns HMAC-SHA-256 (RFC 2104) under a disclosed key of 32 bytes.
 * @param {Uint8Array} key @param {string} label @param {Uint8Array[]} fields
 */
function mac(key, label, fields) {
  /** @param {number} mask */
  const pad = (mask) => new Uint8Array(64).map((_, i) => (key[i] ?? 0) ^ mask);
  return sha256(join([pad(0x5c), sha256(join([pad(0x36), encode(label, fields)]))]));
}

/**
 * Checks that the signer committed to the disclosed value, and returns the key as the writer gave
 * it. `place` and `envelope` must come from a verified proof.
 * @param {Disclosure} disclosure @param {Place} place @param {Uint8Array} envelope
 */
export function verifyDisclosure(disclosure, place, envelope) {
  const { opening, nameSecret, name, value } = disclosure;
  const header = readHeader(envelope);
  const isHidden = header.names === HIDDEN;
  const prefix = isHidden ? place.storedKey.subarray(0, -TAG_DIGITS) : place.storedKey;
  const isNamed = isHidden
    ? nameSecret?.length === 32 &&
      same(place.storedKey, join([prefix, bytes(hex(mac(nameSecret, "tag", [name])))]))
    : nameSecret === null && name.length === 0;
  const content = name.length + value.length;
  const isValid =
    isNamed &&
    startsWith(prefix, PRIVATE) &&
    prefix.length + name.length <= KEY_BYTES_MAX &&
    content <= CONTENT_BYTES_MAX &&
    envelope.length === envelopeBytes(content) &&
    opening.length === 32 &&
    same(header.commitment, mac(opening, "commit", committed(header, place, disclosure)));
  if (!isValid) {
    throw new ConfidentialError("disclosure", "the disclosed value is not the one in the envelope");
  }
  return join([prefix, name]);
}
