// Operations of `kv` and `records` as the bytes that are signed, and back.
//
// Source: docs/reference/formats.md, "Key-value machine"; docs/reference/records.md.
// Holds: what is written is within the bounds of keys and values, and reads back the same.

import { checkOptions } from "./arguments.js";
import { bytes, compare, hex, join, part, Reader, text, uint } from "./bytes.js";
import { need, ProofError } from "./errors.js";
import { hash } from "./hashes.js";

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
/**
 * @typedef {{owner?: string, addWriters?: string[], removeWriters?: string[], mode?: Mode,
 *   keepVersions?: number, keepSeconds?: number}} SpaceChange
 */
/** @typedef {{key: Data, value: Data | null}} Change Null deletes. */
/**
 * @typedef {{key: Data, value: Data | null} | {key: Data, version: number}} Condition Null is
 *   absent.
 */
/** @typedef {{if?: Condition[], do: Change[]}} Transaction */

const [PUT, GET, DELETE, CAS, RAW] = [1, 2, 3, 4, 5];
const [TRANSACT, CREATE_SPACE, CHANGE_SPACE, FORGET, REMOVE_SPACE] = [0x10, 0x11, 0x12, 0x13, 0x14];
const KEY_BYTES_MAX = 1024;
const VALUE_BYTES_MAX = 131072;
/** The bytes that a put needs in addition to its key and value: a tag and two lengths. */
export const PUT_OVERHEAD_BYTES = 9;
/** The other properties of an entry that was read, which may be passed as a condition or change. */
const ENTRY_PROPERTIES = ["state", "version", "height", "time", "client", "signer"];
/** @type {Mode[]} */
const MODES = ["change", "grow", "once"];
const CODES = `done absent mismatch full malformed raw denied fixed unmet occupied needs_vote
  bad_rules no_space forgettable costly reserved rule confidential stale_epoch agreement
  closed undeclared erased`.split(/\s+/);
/** What a value of a forgettable space begins with. */
const MARK = "forgettable:";
export const SIZE_CLASSES_KIB = [4, 16, 64];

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

/** @param {Data} value */
function valuePart(value) {
  const { length } = bytes(value);
  if (length > VALUE_BYTES_MAX) {
    const room = VALUE_BYTES_MAX - PUT_OVERHEAD_BYTES;
    throw new RangeError(
      `a value of ${length} bytes is too long: with the default transaction_bytes_max, ` +
        `the key and the value of a put can have ${room} bytes together`,
    );
  }
  return part(value);
}

/** Throws if members would not accept a forgettable value. @param {Data} key @param {Data} value */
export function checkForgettable(key, value) {
  keyPart(key);
  const { length } = bytes(value);
  if (length > VALUE_BYTES_MAX) {
    throw new RangeError(`a forgettable value has at most ${VALUE_BYTES_MAX} bytes, not ${length}`);
  }
}

/** @type {(value: Data | null) => ArrayLike<number>} */
const valueOrNone = (value) => (value === null ? [0] : join([[1], valuePart(value)]));

/**
 * @type {<T>(value: T | undefined, write: (value: T) => ArrayLike<number>) => ArrayLike<number>}
 */
const optional = (value, write) => (value === undefined ? [0] : join([[1], write(value)]));

/** @param {Mode} mode */
function modePart(mode) {
  if (!MODES.includes(mode)) throw new RangeError(`mode must be one of ${MODES.join(", ")}`);
  return [MODES.indexOf(mode)];
}

/** @param {string[]} names */
export function writersPart(names) {
  if (!Array.isArray(names)) throw new TypeError('writers must be an array, such as ["alice"]');
  const sorted = [...new Set(names)].map(bytes).sort(compare);
  return join([uint(8, sorted.length), ...sorted.map((name) => part(name))]);
}

/**
 * Checks a condition or a change of a transaction.
 * @param {string} what @param {any} step @param {string[]} known
 */
function checkStep(what, step, known) {
  const isEntry = step?.state !== undefined && step.height !== undefined;
  checkOptions(what, step, isEntry ? [...known, ...ENTRY_PROPERTIES] : known);
}

/**
 * Encodes a condition. If it names both a value and a version, it becomes two conditions.
 * @param {any} condition
 */
function conditionParts(condition) {
  checkStep("a condition", condition, ["key", "value", "version"]);
  const { key, value, version } = condition;
  const tests = [];
  if ("version" in condition) tests.push(join([[2], uint(64, version)]));
  if (value !== undefined || tests.length === 0) tests.push(valueOrNone(value));
  return tests.map((test) => join([keyPart(key), test]));
}

/** @param {Data} key @param {Data} value */
export const put = (key, value) => join([[PUT], keyPart(key), valuePart(value)]);

/** @param {Data} key */
export const del = (key) => join([[DELETE], keyPart(key)]);

/** @param {Data} key @param {Data | null} old @param {Data} value */
export const cas = (key, old, value) =>
  join([[CAS], keyPart(key), valueOrNone(old), valuePart(value)]);

/** @param {Data} key */
export const forget = (key) => join([[FORGET], keyPart(key)]);

/** @param {Transaction} transaction */
export function transact(transaction) {
  checkOptions("a transaction", transaction, ["if", "do"]);
  const { if: conditions = [], do: changes } = transaction;
  if (!Array.isArray(conditions) || !Array.isArray(changes)) {
    throw new TypeError("the if and the do of a transaction must be arrays");
  }
  for (const change of changes) checkStep("a change", change, ["key", "value"]);
  const tests = conditions.flatMap(conditionParts);
  return join([
    [TRANSACT],
    uint(16, tests.length),
    ...tests,
    uint(16, changes.length),
    ...changes.flatMap(({ key, value }) => [keyPart(key), valueOrNone(value)]),
  ]);
}

/** @param {Data} prefix @param {Rules} rules */
export function createSpace(prefix, rules) {
  const known = ["writers", "mode", "keepVersions", "keepSeconds", "forgettable"];
  checkOptions("the rules of a space", rules, known);
  const { writers, mode = "change", keepVersions = 0, keepSeconds = 0, forgettable } = rules;
  const rest = [
    modePart(mode),
    uint(32, keepVersions),
    uint(32, keepSeconds),
    [forgettable ? 1 : 0],
  ];
  return join([[CREATE_SPACE], keyPart(prefix), writersPart(writers), ...rest]);
}

/** @param {Data} prefix @param {SpaceChange} change */
export function changeSpace(prefix, change) {
  const known = ["owner", "addWriters", "removeWriters", "mode", "keepVersions", "keepSeconds"];
  checkOptions("the change of a space", change, known);
  const { owner, addWriters, removeWriters, mode, keepVersions, keepSeconds } = change;
  return join([
    [CHANGE_SPACE],
    keyPart(prefix),
    optional(typeof owner === "string" ? owner.replace(/, +/g, ",") : owner, part),
    writersPart(addWriters ?? []),
    writersPart(removeWriters ?? []),
    optional(mode, modePart),
    optional(keepVersions, (count) => uint(32, count)),
    optional(keepSeconds, (count) => uint(32, count)),
  ]);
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

/**
 * Encodes the put of a stand-in, with the size class of its value.
 * @param {Data} key @param {Uint8Array} standing @param {number} valueBytes
 */
export function sizedPut(key, standing, valueBytes) {
  const kib = SIZE_CLASSES_KIB.find((it) => valueBytes <= it * 1024);
  if (!kib) return put(key, standing);
  const declaration = { key: `_size/${kib}k/kv`, value: null };
  return transact({ if: [declaration], do: [{ key, value: standing }] });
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

/**
 * An operation by name and fields; null where the bytes are none of `kv` or `records`.
 * @param {Uint8Array} data @returns {{name: string, [field: string]: any} | null}
 */
export function readOperation(data) {
  const reader = new Reader(data);
  const some = (/** @type {() => unknown} */ read) => (reader.flag() ? read() : null);
  const [field, names] = [() => reader.part(), () => reader.list(8, () => reader.text())];
  const condition = () => {
    const [key, kind] = [field(), reader.uint(8)];
    need(kind <= 2, "a condition is of an unknown kind");
    return kind === 2 ? { key, version: reader.big() } : { key, value: kind ? field() : null };
  };
  /** @type {Record<number, () => {name: string}>} */
  const forms = {
    [PUT]: () => ({ name: "put", key: field(), value: field() }),
    [GET]: () => ({ name: "get", key: field() }),
    [DELETE]: () => ({ name: "del", key: field() }),
    [CAS]: () => ({ name: "cas", key: field(), old: some(field), value: field() }),
    [RAW]: () => ({ name: "raw", value: field() }),
    [TRANSACT]: () => ({
      name: "transact",
      if: reader.list(16, condition),
      do: reader.list(16, () => ({ key: field(), value: some(field) })),
    }),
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
  try {
    const operation = forms[reader.uint(8)]?.() ?? null;
    reader.end();
    return operation;
  } catch (error) {
    if (error instanceof ProofError) return null;
    throw error;
  }
}
