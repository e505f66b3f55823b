// @ts-check
// Reads entries for people: with a proof if the credentials allow one, and with their real values.
//
// A token that is limited to prefixes gets no proofs of lists and histories. Such a page has a null
// `proved`, so that trust.js cannot mark it as checked.

import { isWithheld } from "./access.js";
import { bytes, hex, startsWith, text, unhex } from "./bytes.js";
import { fieldsOf, fieldText } from "./fields.js";
import { fetchValue } from "./forgettable.js";
import { pause } from "./members.js";
import { digestIn } from "./operations.js";
import { pathOf, rangeOf } from "./queries.js";
import { sealed } from "./shown.js";

/** @import { Fields } from "./fields.js" */
/** @import { Member } from "./member.js" */
/** @import { ProvedPage } from "./proofs.js" */
/** @import { Query } from "./queries.js" */
/** @import { Entry, Space, Version } from "./records.js" */
/**
 * @typedef {Pick<ProvedPage, "entries" | "spaces" | "next"> &
 *   {height: number, proved: ProvedPage | null}} Page
 */
/** @typedef {"encrypted" | "forgotten" | "unavailable" | "deleted" | "not_kept"} Gap */
/**
 * @typedef {object} Item An entry as the page shows it.
 * @property {Uint8Array} key
 * @property {string} name The key as text.
 * @property {Gap | null} gap Why the value cannot be read.
 * @property {string} text The value as text. It is empty if there is a gap.
 * @property {Fields | null} fields
 * @property {Uint8Array | null} value The bytes of a value without fields.
 * @property {Omit<Version, "key" | "value" | "state"> | null} stamp
 */

/** The views that were refused a proof. They do not ask again, because each refusal is logged. */
const WITHOUT_PROOFS = new WeakSet();
/** The space that each view looked up last. @type {WeakMap<Member, Space>} */
const LAST_SPACE = new WeakMap();
/** How long the page computes before it lets the browser handle input. */
const BUSY_MS = 20;

let rested = 0;

/** Lets the browser handle input now and then. A timer would be slow in a hidden tab. */
export async function breathe() {
  if (performance.now() - rested < BUSY_MS) return;
  const { port1, port2 } = new MessageChannel();
  await new Promise((resolve) => {
    port1.onmessage = resolve;
    port2.postMessage(null);
  });
  port1.close();
  rested = performance.now();
}

/**
 * Repeats a request for as long as a rate limit delays it.
 * @template T @param {Member} member @param {() => Promise<T>} ask @returns {Promise<T>}
 */
async function patiently(member, ask) {
  for (;;) {
    try {
      return await ask();
    } catch (error) {
      const { code, retryAfterMs } = /** @type {any} */ (error);
      if (code !== "rate_limited") throw error;
      await pause(Math.max(retryAfterMs, 100), member.signal);
    }
  }
}

/** @param {string} written @param {string} encoding */
const decoded = (written, encoding) => (encoding === "hex" ? unhex(written) : bytes(written));

/** Gives a page of the HTTP API the form of a proved one. @param {any} json @returns {Page} */
function reported({ entries = [], spaces = [], next, next_encoding, height }) {
  return {
    entries: entries.map((/** @type {any} */ it) => ({
      ...it,
      key: decoded(it.key, it.key_encoding),
      value: typeof it.value === "string" ? decoded(it.value, it.encoding) : null,
    })),
    spaces: spaces.map((/** @type {any} */ it) => ({
      ...it,
      prefix: decoded(it.prefix, it.encoding),
      keepVersions: it.keep_versions,
      keepSeconds: it.keep_seconds,
    })),
    next: typeof next === "string" ? decoded(next, next_encoding) : next,
    height,
    proved: null,
  };
}

/**
 * Returns a page of a list, a history or the spaces.
 * @param {Member} member @param {Query} query @param {number} [state] @returns {Promise<Page>}
 */
export async function readPage(member, query, state) {
  if (!WITHOUT_PROOFS.has(member)) {
    try {
      const proved = await patiently(member, () => member.page(query, state));
      return { ...proved, height: proved.certified.height, proved };
    } catch (error) {
      if (!isWithheld(error)) throw error;
      WITHOUT_PROOFS.add(member);
    }
  }
  const path = pathOf(query, state).replace("certified=true", "certified=false");
  return reported(await patiently(member, () => member.said(path)));
}

/** Returns the space of a key or prefix. @param {Member} member @param {Uint8Array} key */
export async function spaceOf(member, key) {
  const page = await readPage(member, { name: "spaces", ...rangeOf(key, { limit: 1 }) });
  const space = page.spaces.find(({ prefix }) => startsWith(key, prefix));
  if (space) LAST_SPACE.set(member, space);
  return { space, proved: page.proved };
}

/** @param {Member} member @param {Uint8Array} key */
async function isForgettable(member, key) {
  const last = LAST_SPACE.get(member);
  const space = last && startsWith(key, last.prefix) ? last : (await spaceOf(member, key)).space;
  return Boolean(space?.forgettable);
}

/** @param {Uint8Array} data */
const asText = (data) => text(data) ?? `hex:${hex(data)}`;

/**
 * Returns the item for a value. It copies the bytes, so that it does not keep a proof in memory.
 * @param {Uint8Array} key @param {Uint8Array | null} value @param {Gap | null} [gap]
 * @returns {Item}
 */
export function itemOf(key, value, gap = value ? null : "deleted") {
  if (value && !gap && sealed(key, value)) gap = "encrypted";
  const written = value && !gap ? asText(value) : "";
  const fields = fieldsOf(written);
  const kept = fields || !value ? null : value.slice();
  return {
    key: key.slice(),
    name: asText(key),
    gap,
    text: written,
    fields,
    value: kept,
    stamp: null,
  };
}

/**
 * Returns the item for an entry. A forgettable value is fetched and checked against its digest.
 * @param {Member} member @param {Entry} entry @returns {Promise<Item>}
 */
async function open(member, entry) {
  if (entry.state === "not_kept") return itemOf(entry.key, null, entry.state);
  const { key, value, state, version, height, time, client, signer } = entry;
  let item = itemOf(key, value, state === "present" ? null : state);
  if (value && !item.gap && digestIn(value) && (await isForgettable(member, key))) {
    const ask = async (/** @type {string} */ path) => ({ text: "", json: await member.said(path) });
    item = await patiently(member, () => fetchValue(ask, key, value)).then(
      (fetched) => itemOf(key, fetched),
      (error) => {
        if (!error.status || error.status === 401) throw error;
        return itemOf(key, null, error.code === "forgotten" ? "forgotten" : "unavailable");
      },
    );
  }
  item.stamp = { version, height, time, client, signer };
  return item;
}

/** @param {Member} member @param {Entry[]} entries */
export const openAll = (member, entries) => Promise.all(entries.map((it) => open(member, it)));

/** Returns whether the key or the value has a match. @param {Item} item @param {RegExp} pattern */
export function hasMatch({ name, fields, text: written }, pattern) {
  if (pattern.test(name)) return true;
  if (!fields) return pattern.test(written);
  // The names of fields are left out, because every entry of a space would match them.
  for (const field of fields.keys()) if (pattern.test(fieldText(fields, field))) return true;
  return false;
}
