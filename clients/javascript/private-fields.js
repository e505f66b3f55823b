// @ts-check
// Recognises the records that have private fields, as docs/reference/private-fields.md specifies.
//
// This client neither encrypts private fields nor checks their rules. It only has to tell which
// values are safe to send, and which groups of private fields a record has.

import { text } from "./bytes.js";
import { shown } from "./disclosure.js";
import { LedgerError } from "./errors.js";
import { fieldsOf } from "./field-patch.js";

/** A space that has this among its writers has private fields. */
const MARK = "#private-fields";
/** The field of a public record that maps each group to the reference of its encrypted part. */
export const PARTS_FIELD = "_private";
/** A space that has this among its declared fields has private rules that read a total. */
export const TOTALS_MARK = "_totals";
export const ADVICE =
  "for private fields, use the Rust client, the command line or the desk's HTTP API";
const REFERENCE = /^[^/,]+\/([^/,]+(?:,[^/,]+){0,3})\/[0-9a-f]{32}$/;
const FIELD_SPACES = /^_private\/[^/]+\/_fields\//;
const PUBLIC_MESSAGE = "private and unknown fields must not be sent as plain text";
const PUBLIC_EXPRESSION = /^new == null \|\| new\.all\(f, f in (\["\w+"(?:, "\w+")*\])\)$/;

/** @param {{writers: string[]}} space */
export const hasPrivateFields = ({ writers }) => writers.includes(MARK);

/**
 * Throws if `value` has more than the fields that the `rules` of its space list as public.
 * @param {Uint8Array} key @param {Uint8Array} value
 * @param {{message: string, expression: string}[]} rules
 */
export function needPublic(key, value, rules) {
  const rule = rules.find(({ message }) => message === PUBLIC_MESSAGE);
  const found = PUBLIC_EXPRESSION.exec(rule?.expression ?? "");
  const marked = `the space of ${shown(key)} has private fields`;
  if (!found) throw unsupported(`${marked}, but no rule lists its public ones`);

  const names = JSON.parse(found[1]);
  if (!hasOnly(value, names)) {
    const why = `the value is not a JSON object with only the public ones (${names.join(", ")})`;
    throw unsupported(`${marked}, and ${why}`);
  }
}

/**
 * Returns whether `value` is a JSON object with nothing but the fields `names` and references.
 * @param {Uint8Array} value @param {string[]} names
 */
export function hasOnly(value, names) {
  const fields = fieldsIn(value);
  if (!fields) return false;

  const parts = fields.get(PARTS_FIELD);
  if (parts && !partiesByGroup(parts.value)) return false;
  return [...fields.keys()].every((name) => names.includes(name));
}

/**
 * Returns the parties of each group of private fields that a public record refers to.
 * @param {Uint8Array} value
 */
export function groupsIn(value) {
  const parts = fieldsIn(value)?.get(PARTS_FIELD);
  return (parts && partiesByGroup(parts.value)) ?? {};
}

/** Returns whether `key` lies among the encrypted parts of records. @param {Uint8Array} key */
export const isPart = (key) => FIELD_SPACES.test(new TextDecoder().decode(key));

/**
 * Returns the error for a write that needs another client.
 * @param {string} what It must not quote a value.
 */
export function unsupported(what) {
  const help = "This client can neither encrypt private fields nor check their rules.";
  return new LedgerError("private_field", `${what}, so nothing was sent: ${ADVICE}`, help);
}

/** Returns null unless `value` is a JSON object. @param {Uint8Array} value */
function fieldsIn(value) {
  try {
    return fieldsOf(text(value) ?? "");
  } catch {
    return null;
  }
}

/** Reads `PARTS_FIELD`. Returns null if it has anything but references. @param {string} json */
function partiesByGroup(json) {
  if (!json.startsWith("{")) return null;

  /** @type {[string, string[]][]} */
  const groups = [];
  for (const [group, reference] of Object.entries(JSON.parse(json))) {
    const found = typeof reference === "string" && REFERENCE.exec(reference);
    if (!found) return null;
    groups.push([group, found[1].split(",")]);
  }
  return Object.fromEntries(groups);
}
