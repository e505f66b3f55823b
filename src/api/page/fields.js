// @ts-check
// Reads the fields of a JSON value without changing them.
//
// `JSON.parse` rounds long numbers and drops the zeros in `12.50`, so a field stays the piece of
// JSON that its writer wrote. Fields are kept in a `Map`, in which `__proto__` is an ordinary name.

import { layoutOf } from "./json.js";

/** @typedef {import("./json.js").Fields} Fields */
/** @typedef {{name: string, size: number, sha256: string}} RecordedDocument */

/** A value with more fields is treated as text, as it is in the program's exports. */
export const FIELDS_MAX = 256;
const NUMBER = /^-?\d+(\.\d+)?([eE][-+]?\d{1,9})?$/;
const DOCUMENT_BYTES_MAX = 2 ** 40;
const ID = /^"[0-9a-f]{32}"$/;
const DIGEST = /^"[0-9a-f]{64}"$/;

/**
 * Returns the fields of a JSON object. Returns null for any other text, and for an object that
 * repeats a field, because programs disagree about which of the two counts.
 * @param {string} json @returns {Fields | null}
 */
export function fieldsOf(json) {
  if (!/^\s*\{/.test(json)) return null;
  try {
    JSON.parse(json);
    const { fields } = layoutOf(json);
    return fields.size > 0 && fields.size <= FIELDS_MAX ? fields : null;
  } catch {
    return null;
  }
}

/** Returns the text of a string, and any other JSON as it is. @param {string} json */
export function textOf(json) {
  if (json[0] !== '"') return json;
  return json.includes("\\") ? String(JSON.parse(json)) : json.slice(1, -1);
}

/**
 * Returns the document that `consortium file put` has recorded in a value, if any.
 * @param {Fields | null} fields @returns {RecordedDocument | null}
 */
export function documentIn(fields) {
  const [name, size, sha256] = ["name", "size", "sha256"].map((it) => fields?.get(it) ?? "");
  if (name[0] !== '"' || !/^\d{1,13}$/.test(size) || !DIGEST.test(sha256)) return null;
  const [id, secret] = ["id", "secret"].map((it) => fields?.get(it) ?? "null");
  const isStorable = (id === "null" || ID.test(id)) && (secret === "null" || DIGEST.test(secret));
  if (!isStorable || Number(size) > DOCUMENT_BYTES_MAX) return null;
  return { name: textOf(name), size: Number(size), sha256: textOf(sha256) };
}

/** Returns whether a field is the key that decrypts a stored document. @param {Fields} fields */
export const isSecret = (fields, /** @type {string} */ name) =>
  name === "secret" && DIGEST.test(fields.get(name) ?? "") && documentIn(fields) !== null;

/** Returns the text by which a field is searched and sorted. @param {Fields | null} fields */
export function fieldText(fields, /** @type {string} */ name) {
  const json = fields?.get(name);
  return !fields || !json || json === "null" || isSecret(fields, name) ? "" : textOf(json);
}

/** @param {string} written */
export const isNumber = (written) => NUMBER.test(written);

/** Returns a pattern that finds `typed` in any letter case. @param {string} typed */
export function containing(typed) {
  // A letter with an accent can be stored as one character or as two.
  const forms = new Set([typed, typed.normalize("NFC"), typed.normalize("NFD")]);
  const escaped = [...forms].map((it) => RegExp.escape(it));
  return new RegExp(escaped.join("|"), "iu");
}
