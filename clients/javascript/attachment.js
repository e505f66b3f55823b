// @ts-check
// Verifies the content that a proof file carries for a digest on the ledger.
//
// The content is a forgettable value or a large shared row. `docs/reference/documents.md`
// specifies it.

import { bytes, compare, hex, Reader, same, text, unhex } from "./bytes.js";
import { blake3 } from "./crypto.js";
import { need } from "./errors.js";
import { digestIn, hasKeys, readOperation, standIn } from "./operations.js";

/** @import { ProvedDisclosure, ProvedPage, ProvedTransaction, ProvedValue } from "./proofs.js" */
/** @typedef {ProvedTransaction | ProvedValue | ProvedPage | ProvedDisclosure} Shown */
/** @typedef {{key: Uint8Array, value?: Uint8Array | null}} Pair */
/** @typedef {"forgettable value" | "large row"} Kind */
/** @typedef {{kind: Kind, key: Uint8Array, value: Uint8Array}} Attachment */

export const ATTACHMENT_BYTES_MAX = 16 << 20;
const [OPENING, FIELD, END] = ["{\n", '  "attachment": "', '",\n'];
const [SALT_BYTES, PIECES_MAX, COLUMNS_MAX] = [32, 4096, 1600];
const [TEXT, BINARY, OMITTED] = [0, 1, 2];
const HEAD =
  /^\{"":\{"id":(0|[1-9]\d{0,19}),"pieces":([1-9]\d{0,3}),"digest":"([0-9a-f]{64})"\}\}$/;
const MISMATCH = "the attachment does not match the digest that the proof shows";
const INVALID_ROW = "the attachment is not a valid row";

/**
 * Splits a file or its parsed JSON into an ordinary proof and the unverified attachment.
 * @param {string | object} proof @returns {{rest: string | object, content: Uint8Array | null}}
 */
export function detach(proof) {
  if (typeof proof !== "string") {
    if (!("attachment" in proof)) return { rest: proof, content: null };
    const { attachment, ...rest } = proof;
    return { rest, content: decode(/** @type {string} */ (attachment)) };
  }
  const start = OPENING.length + FIELD.length;
  const end = proof.startsWith(OPENING + FIELD) ? proof.indexOf(END, start) : -1;
  if (end < 0) return { rest: proof, content: null };
  const rest = OPENING + proof.slice(end + END.length);
  return { rest, content: decode(proof.slice(start, end)) };
}

/** @param {string} digits */
function decode(digits) {
  need(digits.length <= 2 * ATTACHMENT_BYTES_MAX, "the attachment is too long");
  return unhex(digits);
}

/**
 * Returns the keys and values that a proof shows to have been written.
 * @param {Shown} shown @param {string} application @returns {Pair[]}
 */
function pairsIn(shown, application) {
  if (shown.kind === "page") {
    const executed = (shown.agreements ?? []).filter(({ state }) => state === "executed");
    return [...shown.entries, ...executed.flatMap(({ transaction }) => transaction.do)];
  }
  if (shown.kind !== "transaction") return [shown];
  if (shown.code !== 0 || !hasKeys(application)) return [];
  const operation = /** @type {any} */ (readOperation(shown.operation));
  if (operation?.name === "transact") return operation.do;
  return ["put", "cas"].includes(operation?.name) ? [operation] : [];
}

/**
 * Checks `content` against the only value that a verified proof shows.
 * @param {Uint8Array} content @param {Shown} shown @param {string} application
 * @returns {Attachment}
 */
export function verifyAttachment(content, shown, application) {
  const pairs = pairsIn(shown, application);
  const values = pairs.flatMap(({ key, value }) => (value ? [{ key, held: value }] : []));
  need(values.length === 1, "a proof with an attachment must show exactly one value");
  const [{ key, held }] = values;
  if (digestIn(held)) {
    const [salt, value] = [content.slice(0, SALT_BYTES), content.slice(SALT_BYTES)];
    need(salt.length === SALT_BYTES && same(standIn(key, salt, value), held), MISMATCH);
    return { kind: "forgettable value", key, value };
  }
  const [, id, pieces, digest] = HEAD.exec(text(held) ?? "") ?? [];
  need(digest && new TextDecoder().decode(key).includes("_tables/"), MISMATCH);
  need(BigInt(id) < 1n << 64n && Number(pieces) <= PIECES_MAX, MISMATCH);
  need(hex(blake3(content)) === digest, MISMATCH);
  return { kind: "large row", key, value: bytes(rowJson(content)) };
}

/**
 * Converts the binary form of a large row to the JSON that `consortium verify` prints.
 * @param {Uint8Array} joined
 */
function rowJson(joined) {
  const reader = new Reader(joined);
  /** @type {Map<string, unknown>} */
  const row = new Map();
  const leftOut = [];
  while (reader.rest.length > 0) {
    const [field, tag] = [text(reader.take(reader.uint(8))) ?? "", reader.uint(8)];
    const value = reader.take(reader.take(4).reduce((sum, byte) => 256 * sum + byte, 0));
    const written = tag === TEXT ? text(value) : tag === BINARY ? `\\x${hex(value)}` : null;
    need(field && row.size + leftOut.length < COLUMNS_MAX, INVALID_ROW);
    need(written !== null || tag === OMITTED, INVALID_ROW);
    if (tag === OMITTED) leftOut.push(field);
    else row.set(field, written);
  }
  if (leftOut.length > 0) row.set("", leftOut);
  // An object would put numeric fields first, and would not store a field named `__proto__`.
  const sorted = [...row].sort(([one], [other]) => compare(bytes(one), bytes(other)));
  return `{${sorted.map((pair) => pair.map((it) => JSON.stringify(it)).join(":")).join(",")}}`;
}
