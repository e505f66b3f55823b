// @ts-check
// Reads the keys, schemas and rows of shared tables, as `docs/reference/tables.md` defines them.
//
// A member can write anything into its own space. Each reader therefore returns null for a
// malformed value, so that one bad row or schema does not hide the others.

import { hex, Reader, text } from "./bytes.js";
import { ProofError } from "./errors.js";

/** @typedef {{name: string, type: string, field: string, isKey: boolean}} Column */
/**
 * @typedef {object} Schema
 * @property {Column[]} columns
 * @property {Column[]} key Empty if rows are stored under serial numbers.
 * @property {boolean} isComparing The rows may be incomplete or out of date.
 * @property {string | null} ended Why the table is no longer shared.
 */
/** @typedef {Map<string, string | typeof LEFT_OUT>} Row By field. Null values are absent. */
/** @typedef {{id: number, pieces: number, digest: string}} Head The head of a large row. */

export const TABLES = "_tables/";
/** Stands for a value that was too long to share. */
export const LEFT_OUT = Symbol("left out");
const [NAME_BYTES_MAX, COLUMNS_MAX, FORMAT] = [63, 1600, 2];
const [TEXT, BINARY, OMITTED] = [0, 1, 2];

/** @param {unknown} value @returns {value is string} */
const isName = (value) => typeof value === "string" && value !== "";

/** Returns whether a table can have this name. @param {string} name */
export const isTableName = (name) =>
  /^[^/\p{Cc}]+$/u.test(name) && new TextEncoder().encode(name).length <= NAME_BYTES_MAX;

/** Returns the fields of a JSON object. @param {Uint8Array | null} stored @returns {any} */
export function objectIn(stored) {
  try {
    const json = JSON.parse(text(stored) ?? "");
    return json instanceof Object && !Array.isArray(json) ? json : null;
  } catch {
    return null;
  }
}

/** Returns the table and the row that a ledger key names, if it does. @param {Uint8Array} key */
export function placeOf(key) {
  const form = /^_tables\/([^/]+)\/(?:schema\/([^/]+)|table\/([^/]+)\/(.*))$/s;
  const [, owner, schema, table, row] = form.exec(text(key) ?? "") ?? [];
  return owner ? { owner, table: schema ?? table, row: table ? row : null } : null;
}

/** Splits a row's key into the values of its key columns. @param {string} key */
export const splitKey = (key) =>
  key.split("/").map((value) => value.replaceAll("%2F", "/").replaceAll("%25", "%"));

/**
 * Returns the stored form of a key that the reader typed. If the table has several key columns,
 * `/` separates their values, and `%2F` stands for a slash within a value.
 * @param {Schema} schema @param {string} typed
 */
export function storedKey(schema, typed) {
  if (schema.key.length > 1) return typed.replace(/%(?!2F)/g, "%25");
  return typed.replaceAll("%", "%25").replaceAll("/", "%2F");
}

/** @param {Uint8Array | null} stored @returns {Schema | null} */
export function readSchema(stored) {
  const json = objectIn(stored);
  const names = json?.format === FORMAT ? json.key_columns : !json?.format && json?.key;
  if (!Array.isArray(names) || !Array.isArray(json.columns)) return null;
  if (json.columns.length === 0 || json.columns.length > COLUMNS_MAX) return null;
  const fields = new Map(json.fields instanceof Object ? Object.entries(json.fields) : []);
  const keyNames = new Set(names);
  /** @type {Map<unknown, Column>} */
  const columns = new Map();
  for (const column of json.columns) {
    const [name, type] = [column?.name, column?.type];
    const field = fields.get(name) ?? name;
    if (!isName(name) || !isName(type) || !isName(field) || columns.has(name)) return null;
    columns.set(name, { name, type, field, isKey: keyNames.has(name) });
  }
  const key = [...keyNames].flatMap((name) => columns.get(name) ?? []);
  if (key.length !== names.length) return null;
  const ended = isName(json.ended) ? json.ended : null;
  return { columns: [...columns.values()], key, isComparing: !json.copied, ended };
}

/** @param {Uint8Array | null} stored @returns {Head | null} */
export function readHead(stored) {
  const json = objectIn(stored);
  const { id, pieces, digest } = json?.[""] ?? {};
  const isCount = (/** @type {any} */ it) => Number.isSafeInteger(it) && it >= 0;
  const isHead = isCount(id) && isCount(pieces) && isName(digest);
  return isHead && Object.keys(json).length === 1 ? { id, pieces, digest } : null;
}

/** Reads a row that is not large. @param {Schema} schema @param {Uint8Array | null} stored */
export function readRow(schema, stored) {
  const json = objectIn(stored);
  const leftOut = json?.[""] ?? [];
  if (!json || !Array.isArray(leftOut) || !leftOut.every(isName)) return null;
  const fields = new Set(schema.columns.map(({ field }) => field));
  /** @type {Row} */
  const row = new Map(leftOut.map((field) => [field, LEFT_OUT]));
  for (const [field, value] of Object.entries(json)) {
    if (typeof value === "string") row.set(field, value);
    else if (value !== null && fields.has(field)) return null;
  }
  return row;
}

/** Reads the joined pieces of a large row. @param {Uint8Array} joined @returns {Row | null} */
export function readLargeRow(joined) {
  const reader = new Reader(joined);
  /** @type {Row} */
  const row = new Map();
  try {
    for (let count = 0; reader.rest.length > 0; count++) {
      const [field, tag] = [reader.text(8), reader.uint(8)];
      const value = reader.take(reader.take(4).reduce((sum, byte) => 256 * sum + byte, 0));
      const written = tag === TEXT ? text(value) : tag === BINARY ? `\\x${hex(value)}` : null;
      if (!field || count >= COLUMNS_MAX || (written === null && tag !== OMITTED)) return null;
      row.set(field, written ?? LEFT_OUT);
    }
  } catch (error) {
    if (error instanceof ProofError) return null;
    throw error;
  }
  return row;
}
