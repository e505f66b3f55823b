// What can be asked of `records`: as the bytes that a proof names, and as an address.
//
// Source: docs/reference/records.md. Holds: one query has one encoding, so two are the same where
// their bytes are. Elsewhere: the reads that answer it (records.js).

import { bytes, hex, join, narrow, part, Reader, timeOf, uint } from "./bytes.js";
import { need } from "./errors.js";
import { digestBytes, READERS_MAX } from "./format3.js";
import { keyPart } from "./operations.js";

/** @typedef {{height: number} | {microseconds: number} | null} Moment Null is the present. */
/** @typedef {number | Date | string} When A height, or a time: `2026-12-25T18:30:00Z`. */
/** @typedef {{prefix: Uint8Array, from: Uint8Array, limit: number}} Range */
/**
 * @typedef {{name: "record", key: Uint8Array, at: Moment}
 *   | {name: "history", key: Uint8Array, from: number | null, limit: number}
 *   | {name: "list", at: Moment} & Range
 *   | {name: "histories", version: number | null, at: Moment} & Range
 *   | {name: "diff", since: Moment, until: Moment} & Range
 *   | {name: "spaces"} & Range
 *   | {name: "closings" | "erasures" | "closing-requests"} & Range
 *   | {name: "rules", prefix: Uint8Array, at: Moment}
 *   | {name: "confidential", key: Uint8Array, reader: string | null, from: number, limit: number}
 *   | {name: "reading-keys", keys: string[]}
 *   | {name: "signatures", keys: string[]}
 *   | {name: "agreement" | "agreement-terms", id: string}
 *   | {name: "agreements", member: string, from: Uint8Array, limit: number}
 *   | {name: "provenance", key: Uint8Array, version: number | null}} Query
 */

/** By their first bytes, from 0x20 on. */
const NAMES = /** @type {const} */ ([
  ...["record", "list", "history", "diff", "spaces"],
  ...["rules", "confidential", "reading-keys", "agreement", "agreements", "provenance"],
  ...["closings", "erasures", "closing-requests"],
]);
const FIRST = 0x20;
const LATER_TAGS = { histories: 0x2e, signatures: 0x2f, "agreement-terms": 0x34 };
const LIMIT_MAX = 1000;
const BYTES_MAX = { prefix: 1024, from: 1025, member: 64 };
/** ISO 8601, also with the spaces and short offsets that `psql` and `date --rfc-3339` print. */
const TIME = new RegExp(
  String.raw`^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d)(?:(:\d\d)(?:[.,](\d{1,9}))?)?` +
    String.raw` ?(?:Z|UTC|GMT|([+-]\d\d)(?::?(\d\d))?)?)?$`,
);

/** A time without an offset is UTC. @param {When | undefined} when @returns {Moment} */
export function momentOf(when) {
  if (when === undefined) return null;
  if (typeof when === "number") return { height: when };
  const written = when instanceof Date ? when.toISOString() : when;
  const [, day, minute = "00:00", second = ":00", fraction = "", hours = "+00", minutes = "00"] =
    TIME.exec(written) ?? [];
  const zone = `${hours}:${minutes}`;
  const milliseconds = Date.parse(`${day}T${minute}${second}${zone}`);
  // `Date` takes the 30th of February for a day in March.
  if (!(milliseconds >= 0) || !new Date(day).toISOString().startsWith(day)) {
    throw new RangeError(
      "a moment must be a height as a number, or a time such as 2026-12-25T18:30:00Z",
    );
  }
  const microseconds = 1000n * BigInt(milliseconds) + BigInt(fraction.padEnd(6, "0").slice(0, 6));
  return { microseconds: narrow(microseconds) };
}

/** @param {Query} query */
export function writeQuery(query) {
  const tag = [LATER_TAGS[query.name] ?? FIRST + NAMES.indexOf(query.name)];
  if (query.name === "record") return join([tag, keyPart(query.key), writeMoment(query.at)]);
  if (query.name === "rules") return join([tag, keyPart(query.prefix), writeMoment(query.at)]);
  if (query.name === "agreement" || query.name === "agreement-terms") {
    return join([tag, digestBytes(query.id, "an agreement's id")]);
  }
  if (query.name === "provenance") return join([tag, keyPart(query.key), optional(query.version)]);
  if (query.name === "reading-keys" || query.name === "signatures") {
    if (query.keys.length < 1 || query.keys.length > READERS_MAX) {
      throw new RangeError(`there must be 1 to ${READERS_MAX} keys`);
    }
    return join([tag, [query.keys.length], ...query.keys.map((key) => digestBytes(key, "a key"))]);
  }
  if (!(query.limit >= 1 && query.limit <= LIMIT_MAX)) {
    throw new RangeError(`limit must be between 1 and ${LIMIT_MAX}`);
  }
  const limit = uint(16, query.limit);
  if (query.name === "history") return join([tag, keyPart(query.key), optional(query.from), limit]);
  if (query.name === "confidential") {
    const reader = query.reader === null ? [0] : join([[1], digestBytes(query.reader, "a reader")]);
    return join([tag, keyPart(query.key), reader, uint(32, query.from), limit]);
  }
  if (query.name === "agreements") {
    if (typeof query.member !== "string" || !/^[^/]+$/.test(query.member)) {
      throw new RangeError("member must be a member's name, without a client");
    }
    return join([tag, part(query.member), part(query.from), limit]);
  }
  const fields = [tag, part(query.prefix), part(query.from), limit];
  if (query.name === "list") fields.push(writeMoment(query.at));
  if (query.name === "histories") fields.push(optional(query.version), writeMoment(query.at));
  if (query.name === "diff") fields.push(writeMoment(query.since), writeMoment(query.until));
  return join(fields);
}

/** @param {Uint8Array} data @returns {Query} */
export function readQuery(data) {
  const reader = new Reader(data);
  const tag = reader.uint(8);
  const name = NAMES[tag - FIRST] ?? Object.keys(LATER_TAGS).find((it) => LATER_TAGS[it] === tag);
  need(name, "the query is of an unknown kind");
  const range = () => ({ prefix: reader.part(), from: reader.part(), limit: reader.uint(16) });
  const moment = () => readMoment(reader);
  const from = () => (reader.flag() ? reader.wide() : null);
  const fields = {
    record: () => ({ key: reader.part(), at: moment() }),
    list: () => ({ ...range(), at: moment() }),
    history: () => ({ key: reader.part(), from: from(), limit: reader.uint(16) }),
    histories: () => ({ ...range(), version: from(), at: moment() }),
    diff: () => ({ ...range(), since: moment(), until: moment() }),
    spaces: range,
    closings: range,
    erasures: range,
    "closing-requests": range,
    rules: () => ({ prefix: reader.part(), at: moment() }),
    confidential: () => ({
      key: reader.part(),
      reader: reader.flag() ? reader.digest() : null,
      from: reader.uint(32),
      limit: reader.uint(16),
    }),
    "reading-keys": () => ({ keys: reader.list(8, () => reader.digest()) }),
    signatures: () => ({ keys: reader.list(8, () => reader.digest()) }),
    agreement: () => ({ id: reader.digest() }),
    "agreement-terms": () => ({ id: reader.digest() }),
    agreements: () => ({ member: reader.text(), from: reader.part(), limit: reader.uint(16) }),
    provenance: () => ({ key: reader.part(), version: from() }),
  };
  const query = /** @type {Query} */ ({ name, ...fields[name]() });
  reader.end();
  // Refuses what is out of its bounds.
  writeQuery(query);
  for (const [field, most] of Object.entries(BYTES_MAX)) {
    const value = field === "member" ? bytes(query.member ?? "") : query[field];
    need(!(value?.length > most), `the query's field ${field} is too long`);
  }
  need(query.name !== "diff" || query.since, "the diff query has no starting moment");
  return query;
}

/**
 * Where a member proves it, in the state of this height or its newest.
 * @param {Query} query
 * @param {number} [state]
 */
export function pathOf({ name, ...fields }, state) {
  const parameters = new URLSearchParams({ encoding: "hex", certified: "true" });
  for (const [field, value] of Object.entries({ ...fields, state })) {
    if (value instanceof Uint8Array) parameters.set(field, hex(value));
    else if (typeof value === "number") parameters.set(field, String(value));
    else if (typeof value === "string" || Array.isArray(value)) parameters.set(field, `${value}`);
    else if (value && "height" in value) parameters.set(field, String(value.height));
    else if (value) parameters.set(field, timeOf(value.microseconds));
  }
  return `v1/${name}?${parameters}`;
}

/**
 * The first page of a prefix, or the one that begins at `from`.
 * @param {import("./bytes.js").Data} prefix
 * @param {{from?: import("./bytes.js").Data, limit?: number}} options
 * @returns {Range}
 */
export function rangeOf(prefix, { from = "", limit = 100 }) {
  return { prefix: bytes(prefix), from: bytes(from), limit };
}

/** @param {number | null} version */
function optional(version) {
  return version === null ? [0] : join([[1], uint(64, version)]);
}

/** @param {Moment} moment */
function writeMoment(moment) {
  if (!moment) return [0];
  if ("height" in moment) return join([[1], uint(64, moment.height)]);
  return join([[2], uint(64, moment.microseconds)]);
}

/** @param {Reader} reader @returns {Moment} */
function readMoment(reader) {
  const kind = reader.uint(8);
  need(kind <= 2, "the query has a moment of an unknown kind");
  if (kind === 0) return null;
  return kind === 1 ? { height: reader.uint(64) } : { microseconds: reader.wide() };
}
