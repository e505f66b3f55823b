// @ts-check
// Reads the fields of a JSON value without changing them, and compares numbers exactly.
//
// `JSON.parse` rounds long numbers and drops the zeros in `12.50`, so a field stays the piece of
// JSON that its writer wrote. Fields are kept in a `Map`, in which `__proto__` is an ordinary name.

/** @typedef {Map<string, string>} Fields The JSON of each field, by its name. */
/** @typedef {{name: string, size: number, sha256: string}} RecordedDocument */

/** A value with more fields is treated as text, as it is in the program's exports. */
export const FIELDS_MAX = 256;
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\]:,]/g;
const NUMBER = /^(-?)(\d+)(?:\.(\d+))?(?:[eE]([-+]?\d{1,9}))?$/;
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
  } catch {
    return null;
  }
  /** @type {Fields} */
  const fields = new Map();
  let [depth, name, start] = [0, "", -1];
  for (const { 0: token, index } of json.matchAll(TOKEN)) {
    if (depth === 1 && start < 0) {
      if (token === ":") start = index + 1;
      else name = textOf(token);
    } else if (depth === 1 && (token === "," || token === "}")) {
      if (fields.has(name) || fields.size === FIELDS_MAX) return null;
      fields.set(name, json.slice(start, index).trim());
      start = -1;
    } else if (token === "{" || token === "[") depth++;
    else if (token === "}" || token === "]") depth--;
  }
  return fields.size > 0 ? fields : null;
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

/** Returns a number as `sign × 0.digits × 10^power`. @param {string} written */
function normalised(written) {
  const [, minus, whole = "", fraction = "", exponent = "0"] = NUMBER.exec(written) ?? [];
  const digits = (whole + fraction).replace(/^0+/, "");
  const power = digits.length - fraction.length + Number(exponent);
  return { sign: digits ? (minus ? -1 : 1) : 0, digits, power };
}

/** Compares two texts that `isNumber` accepts, by all their digits. @param {string} a */
export function compareNumbers(a, /** @type {string} */ b) {
  if (a === b) return 0;
  const [x, y] = [normalised(a), normalised(b)];
  if (x.sign !== y.sign || x.sign === 0) return x.sign - y.sign;
  if (x.power !== y.power) return x.sign * (x.power - y.power);
  const [left, right] = [
    x.digits.padEnd(y.digits.length, "0"),
    y.digits.padEnd(x.digits.length, "0"),
  ];
  return left === right ? 0 : x.sign * (left < right ? -1 : 1);
}

/** Returns a pattern that finds `typed` in any letter case. @param {string} typed */
export function containing(typed) {
  // A letter with an accent can be stored as one character or as two.
  const forms = new Set([typed, typed.normalize("NFC"), typed.normalize("NFD")]);
  const escaped = [...forms].map((it) => it.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&"));
  return new RegExp(escaped.join("|"), "iu");
}
