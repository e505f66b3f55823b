// Writes operations and results in the JSON that members use for events, so that the client can
// compare what a member claims with the bytes that a proof contains.

import { hex, text } from "./bytes.js";
import { hasKeys, readOperation } from "./operations.js";

/** The highest first byte of an operation of `kv`. */
const KV_TAG_MAX = 5;
const WRITER_FIELDS = ["writers", "add_writers", "remove_writers"];

/**
 * Decodes an operation. Returns null if it is malformed or of another application.
 * @param {Uint8Array} data @param {string} application
 * @returns {{json: object, keys: Uint8Array[]} | null}
 */
export function renderOperation(data, application) {
  const isKnown = hasKeys(application) && (application !== "kv" || data[0] <= KV_TAG_MAX);
  const operation = isKnown ? readOperation(data) : null;
  return operation && renderDecoded(operation);
}

/** @param {{name: string, [field: string]: any}} operation The result of `readOperation`. */
export function renderDecoded(operation) {
  const steps = operation.name === "transact" ? [...operation.if, ...operation.do] : [operation];
  const parts = steps.flatMap(Object.values).filter((part) => part instanceof Uint8Array);
  const isHex = operation.name !== "raw" && parts.some((part) => text(part) === null);
  const fields = { ...fieldsOf(operation, isHex ? hex : text), ...(isHex && { encoding: "hex" }) };
  const keys = steps.map((step) => step.key ?? step.prefix).filter(Boolean);
  return { json: { [operation.name]: fields }, keys };
}

/** @param {Record<string, any>} operation @param {(data: Uint8Array) => string | null} write */
function fieldsOf(operation, write) {
  const { name, key, prefix, value, old } = operation;
  const pair = (/** @type {any} */ step) => ({
    key: write(step.key),
    ...(step.value && { value: write(step.value) }),
  });
  switch (name) {
    case "raw":
      return { bytes: hex(value) };
    case "cas":
      return { key: write(key), old: old && write(old), new: write(value) };
    case "transact": {
      const conditions = operation.if.map((/** @type {any} */ step) => {
        if (step.version === undefined) return { [step.value ? "value" : "absent"]: pair(step) };
        // As `parseExactly` reads it.
        const isSafe = step.version <= Number.MAX_SAFE_INTEGER;
        return { version: { ...pair(step), version: (isSafe ? Number : String)(step.version) } };
      });
      const changes = operation.do.map((/** @type {any} */ step) => {
        return { [step.value ? "put" : "del"]: pair(step) };
      });
      return { ...(conditions.length > 0 && { if: conditions }), do: changes };
    }
    case "create_space":
    case "change_space":
    case "remove_space": {
      const all = Object.entries({
        prefix: write(prefix),
        owner: operation.owner,
        writers: operation.writers,
        add_writers: operation.addWriters?.length ? operation.addWriters : null,
        remove_writers: operation.removeWriters?.length ? operation.removeWriters : null,
        mode: operation.mode,
        keep_versions: operation.keepVersions,
        keep_seconds: operation.keepSeconds,
        forgettable: operation.forgettable,
      });
      return Object.fromEntries(all.filter(([, field]) => field !== null && field !== undefined));
    }
    default:
      return pair(operation);
  }
}

/** Writes a result as text if it is UTF-8 without control characters. @param {Uint8Array} data */
export function renderResult(data) {
  const value = text(data);
  const isText = value !== null && !/(?![\n\t])\p{Cc}/u.test(value);
  return isText ? { value, encoding: "utf8" } : { value: hex(data), encoding: "hex" };
}

/**
 * Returns whether two JSON values are equal, ignoring the order of fields and of writers.
 * @param {unknown} a @param {unknown} b
 */
export function sameJson(a, b) {
  if (JSON.stringify(a) === JSON.stringify(b)) return true;
  /** @type {(name: string, value: any) => unknown} */
  const ordered = (name, value) => {
    if (Array.isArray(value)) return WRITER_FIELDS.includes(name) ? [...value].sort() : value;
    if (!(value instanceof Object)) return value;
    return Object.fromEntries(Object.entries(value).sort(([x], [y]) => (x < y ? -1 : 1)));
  };
  return JSON.stringify(a, ordered) === JSON.stringify(b, ordered);
}
