// Decodes the operations of `kv` and `records`.
//
// Source: docs/reference/formats.md, "Key-value machine"; docs/reference/records.md.

import { bytes, hex, part, Reader, text } from "./bytes.js";
import { hash } from "./crypto.js";
import { need, ProofError } from "./errors.js";

/** @import { Data } from "./bytes.js" */
/** @typedef {"change" | "grow" | "once"} Mode What may become of an entry. */
/**
 * @typedef {object} Rules
 * @property {string[]} writers `alice`, `alice/billing`, a key in hex, or `everybody`.
 * @property {Mode} [mode]
 * @property {number} [keepVersions] Of each key; 0 is no bound.
 * @property {number} [keepSeconds] After the next version replaced one; 0 is no bound.
 * @property {boolean} [forgettable]
 */

const [PUT, GET, DELETE, CAS, RAW] = [1, 2, 3, 4, 5];
const [TRANSACT, CREATE_SPACE, CHANGE_SPACE, FORGET, REMOVE_SPACE] = [0x10, 0x11, 0x12, 0x13, 0x14];
const KEY_BYTES_MAX = 1024;
/** @type {Mode[]} */
const MODES = ["change", "grow", "once"];
const CODES = `done absent mismatch full malformed raw denied fixed unmet occupied needs_vote
  bad_rules no_space forgettable costly reserved rule confidential stale_epoch agreement
  closed undeclared erased`.split(/\s+/);
/** What a value of a forgettable space begins with. */
const MARK = "forgettable:";

/** Whether the operations of `application` are those of this file. @param {string} application */
export const hasKeys = (application) => application === "kv" || application === "records";

/** The word for the code of an outcome. @param {string} application @param {number} code */
export const codeName = (application, code) =>
  ((code === 0 || hasKeys(application)) && CODES[code]) || `code_${code}`;

/** A key behind its length. @param {Data} key */
export function keyPart(key) {
  const { length } = bytes(key);
  if (length < 1 || length > KEY_BYTES_MAX) {
    throw new RangeError(`a key must have 1 to ${KEY_BYTES_MAX} bytes, not ${length}`);
  }
  return part(key);
}

/**
 * What stands in the ledger for a forgettable value.
 * @param {Data} key
 * @param {Uint8Array} salt
 * @param {Data} value
 */
export function standIn(key, salt, value) {
  if (!(salt instanceof Uint8Array)) throw new TypeError("a salt must be a Uint8Array");
  if (salt.length !== 32) throw new RangeError("a salt must have 32 bytes");
  return bytes(MARK + hex(hash("map", [8], keyPart(key), salt, bytes(value))));
}

/** The salted digest that `value` is, if it has that form. @param {Uint8Array | null} value */
export function digestIn(value) {
  const written = text(value) ?? "";
  const digits = written.slice(MARK.length);
  return written.startsWith(MARK) && /^[0-9a-f]{64}$/.test(digits) ? digits : null;
}

/** @param {Reader} reader */
function readMode(reader) {
  const mode = MODES[reader.uint(8)];
  need(mode, "a space has an unknown mode");
  return mode;
}

/** @param {Reader} reader @returns {Required<Rules>} */
export function readRules(reader) {
  return {
    writers: reader.list(8, () => reader.text()),
    mode: readMode(reader),
    keepVersions: reader.uint(32),
    keepSeconds: reader.uint(32),
    forgettable: reader.flag(),
  };
}

/** Reads conditions and changes. @param {Reader} reader @returns {import("./format3.js").Steps} */
export function readSteps(reader) {
  const condition = () => {
    const [key, kind] = [reader.part(), reader.uint(8)];
    need(kind <= 2, "a condition is of an unknown kind");
    if (kind === 2) return { key, version: reader.big() };
    return { key, value: kind ? reader.part() : null };
  };
  const change = () => ({ key: reader.part(), value: reader.flag() ? reader.part() : null });
  return { if: reader.list(16, condition), do: reader.list(16, change) };
}

/**
 * An operation by name and fields; null where the bytes are none of `kv` or `records`.
 * @param {Uint8Array} data @returns {{name: string, [field: string]: any} | null}
 */
export function readOperation(data) {
  const reader = new Reader(data);
  const some = (/** @type {() => unknown} */ read) => (reader.flag() ? read() : null);
  const [field, names] = [() => reader.part(), () => reader.list(8, () => reader.text())];
  /** @type {Record<number, () => {name: string}>} */
  const forms = {
    [PUT]: () => ({ name: "put", key: field(), value: field() }),
    [GET]: () => ({ name: "get", key: field() }),
    [DELETE]: () => ({ name: "del", key: field() }),
    [CAS]: () => ({ name: "cas", key: field(), old: some(field), value: field() }),
    [RAW]: () => ({ name: "raw", value: field() }),
    [TRANSACT]: () => ({ name: "transact", ...readSteps(reader) }),
    [CREATE_SPACE]: () => ({ name: "create_space", prefix: field(), ...readRules(reader) }),
    [CHANGE_SPACE]: () => ({
      name: "change_space",
      prefix: field(),
      owner: some(() => reader.text()),
      addWriters: names(),
      removeWriters: names(),
      mode: some(() => readMode(reader)),
      keepVersions: some(() => reader.uint(32)),
      keepSeconds: some(() => reader.uint(32)),
    }),
    [FORGET]: () => ({ name: "forget", key: field() }),
    [REMOVE_SPACE]: () => ({ name: "remove_space", prefix: field() }),
  };
  return readForm(reader, forms);
}

/**
 * Decodes all that is left with the form for its first byte. Returns null if it fits none.
 * @template T @param {Reader} reader @param {Record<number, () => T>} forms
 */
export function readForm(reader, forms) {
  try {
    const operation = forms[reader.uint(8)]?.() ?? null;
    reader.end();
    return operation;
  } catch (error) {
    if (error instanceof ProofError) return null;
    throw error;
  }
}
