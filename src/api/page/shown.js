// How the ledger's things look: users' bytes, digests, times, signers, operations, outcomes.
//
// Holds: what users wrote is shown and never obeyed. A character that is invisible, or that turns
// the text around it, stands as its number in a frame, which no text can imitate.

import { bytes, hex, startsWith, text, timeOf, unhex } from "./bytes.js";
import { HIDDEN, PRIVATE, readHeader, standInOf } from "./disclosure.js";
import { el, link, nodes, soft, tag } from "./dom.js";
import { describeOperation } from "./format3.js";
import { INVISIBLE } from "./invisible.js";
import { to } from "./places.js";

/** @import { Content } from "./dom.js" */

/** Characters of a key or value in a row of a table. */
export const BRIEF = 80;
/** Each invisible character becomes an element, so a value with more of them is shown in hex. */
const UNSEEN_MAX = 1000;
const FIELD_SPACE = /^_private\/([^/]+)\/_fields\/(lasting|erasable)\/([^/]+)\/(.*)$/s;

/** @param {string} word */
const sign = (word) => el("span", { class: "sign" }, word);

/**
 * Somebody's text.
 * @param {unknown} written
 * @param {string} [kept] Characters that keep their effect.
 */
export function words(written, kept = "") {
  const pieces = String(written)
    .split(INVISIBLE)
    .map((piece, i) => {
      if (i % 2 === 0 || kept.includes(piece)) return piece;
      const number = piece.codePointAt(0) ?? 0;
      return sign(`U+${number.toString(16).toUpperCase().padStart(4, "0")}`);
    });
  return el("bdi", { dir: "ltr" }, pieces);
}

/**
 * Bytes as text where they are UTF-8, else in hex.
 * @param {Uint8Array} given
 * @param {number} [most] Characters; the rest is only counted.
 */
export function data(given, most = Infinity, kept = "") {
  const decoded = text(given);
  const pieces = (decoded ?? "").slice(0, 2 * most + 1).split(INVISIBLE);
  const unseen = pieces.filter((piece, i) => i % 2 === 1 && !kept.includes(piece));
  const written = unseen.length > UNSEEN_MAX ? null : decoded;
  const characters = Array.from((written ?? hex(given)).slice(0, 2 * most + 1));
  return el(
    "span",
    { class: "data" },
    given.length === 0 && sign("empty"),
    written === null && sign("hex"),
    words(characters.slice(0, most).join(""), kept),
    characters.length > most && sign(`… ${count(given.length, "byte")}`),
  );
}

/** A prefix, or what it holds if it is one of private fields. @param {Uint8Array} given */
export function prefix(given, most = Infinity) {
  const [, writer, kind, parties, records] = FIELD_SPACE.exec(text(given) ?? "") ?? [];
  if (!writer) return data(given, most);
  return el(
    "span",
    {},
    sign(kind === "erasable" ? "erasable fields" : "private fields"),
    records && [" of ", data(bytes(records), most)],
    [" by ", words(writer), " for ", words(parties.replaceAll(",", ", "))],
  );
}

/** A whole value, with its lines. @param {Uint8Array} value */
export function whole(value, look = "") {
  const scrolls = value.length > 200 || value.includes(10);
  const attributes = { class: `value ${look}`, ...(scrolls && { tabindex: "0" }) };
  return el("div", attributes, data(value, Infinity, "\n\t"));
}

/** A value in a table; a long one opens. @param {Uint8Array} value */
export function brief(value) {
  if (value.length <= BRIEF) return data(value);
  const details = el("details", {}, el("summary", {}, data(value, BRIEF / 2)));
  details.addEventListener("toggle", () => details.append(whole(value)), { once: true });
  return details;
}

export const encrypted = () => tag("sealed", "encrypted");

/**
 * What is public about a value of a confidential space. Null for every other value.
 * @param {Uint8Array} key @param {Uint8Array} value
 */
export function sealed(key, value) {
  if (!startsWith(key, PRIVATE)) return null;
  if (standInOf(value)) return el("span", {}, encrypted(), soft(" and forgettable"));
  try {
    const { names, epoch } = readHeader(value);
    const known = ` ${count(value.length, "byte")} with padding, key epoch ${number(epoch)}`;
    return el("span", {}, encrypted(), soft(known, names === HIDDEN && ", hidden name"));
  } catch {
    // It was written before the prefix was reserved.
    return null;
  }
}

/** @param {Uint8Array} key */
export const keyLink = (key, most = BRIEF) => link(to("key", key), data(key, most));

/** @param {number} height */
export const blockLink = (height) => link(to("block", height), number(height));

/** @param {number} amount */
export const number = (amount) => Number(amount).toLocaleString("en");

/** @param {number} amount @param {string} thing */
export const count = (amount, thing) => `${number(amount)} ${thing}${amount === 1 ? "" : "s"}`;

/** @param {string} digits */
export const digest = (digits) => el("code", {}, words(digits));

/** @param {string} digits */
export const short = (digits) => el("code", { title: digits }, words(digits.slice(0, 12)), "…");

/**
 * To the second, and whole on pointing.
 * @param {string | number} when As members write it, or in µs.
 */
export function time(when) {
  const written = typeof when === "string" && when.includes("T") ? when : timeOf(when);
  const shown = `${written.slice(0, 19).replace("T", " ")} UTC`;
  const datetime = `${written.slice(0, 23).replace("Z", "")}Z`;
  return el("time", { datetime, title: written }, shown);
}

/** Who signed: by name where it has one. @param {{client: string, signer?: string | null}} by */
export function signer({ client, signer: name }) {
  if (/^0+$/.test(client)) return soft("a ballot");
  // A version that an agreement wrote names all parties, and the key is only the proposer's.
  if (name?.includes(",")) {
    const links = name.split(",").map((it) => link(to("client", it), words(it)));
    return el("span", {}, ...links.map((it, i) => [i > 0 && ", ", it]));
  }
  return el(
    "a",
    { href: to("client", client), title: client, class: "signer" },
    name ? words(name) : short(client),
  );
}

/** @param {number} code @param {string} [name] */
export function outcome(code, name) {
  return code === 0
    ? tag("good", "done")
    : tag("bad", words(name?.replaceAll("_", " ") ?? `code ${code}`));
}

/** Names with commas between them. @param {string[]} names @returns {Content} */
export const listed = (names) => names.map((name, i) => [i > 0 && ", ", words(name)]);

/** An operation as a member writes it, in a few words. @param {any} operation @returns {Content} */
export function summary(operation) {
  if (operation?.ledger) {
    // The members' JSON calls these operations malformed, so only their bytes tell them apart.
    if (/^0022/.test(operation.bytes)) return "ledger: invite";
    if (/^0023/.test(operation.bytes)) return "ledger: limit client";
    if (/^0024/.test(operation.bytes)) return "ledger: partner";
    const about = operation.moved ? summary(operation.moved) : words(operation.name ?? "");
    return [
      "ledger: ",
      words(String(operation.ledger).replaceAll("_", " ")),
      " ",
      ...nodes([about]),
    ];
  }
  // The members' JSON has the operations from format 3 on in hex.
  const isDigits = typeof operation === "string" && /^([0-9a-f]{2})+$/.test(operation);
  const newer = isDigits && describeOperation(unhex(operation));
  if (newer) {
    const keys = newer.update?.sets.flatMap((set) => set.keys) ?? [];
    const about = newer.prefix ?? newer.transaction?.do[0]?.key ?? keys[0];
    const others = keys.length > 1 && ` and ${number(keys.length - 1)} more`;
    return [newer.name.replaceAll("_", " "), about && " ", about && prefix(about, BRIEF), others];
  }
  const [name, fields] = (operation instanceof Object && Object.entries(operation)[0]) || [];
  const [first, ...more] = Array.isArray(fields?.do) ? fields.do : [];
  const key = fields?.key ?? fields?.prefix ?? (first?.put ?? first?.del)?.key;
  if (typeof key !== "string") return data(bytes(JSON.stringify(operation)), BRIEF);
  const isHex = fields.encoding === "hex" && /^([0-9a-f]{2})*$/.test(key);
  const others = more.length > 0 && ` and ${number(more.length)} more`;
  return [
    words(String(name).replaceAll("_", " ")),
    " ",
    data(isHex ? unhex(key) : bytes(key), BRIEF),
    others,
  ];
}

/** What the rules of a space say. @param {Partial<import("./operations.js").Rules>} rules */
export function rulesOf({ mode = "change", keepVersions, keepSeconds }) {
  const units = Object.entries({ day: 86400, hour: 3600, minute: 60, second: 1 });
  const [unit, seconds] = units.find(([, length]) => (keepSeconds ?? 0) % length === 0) ?? units[3];
  const bounds = [
    keepVersions && count(keepVersions, "version"),
    keepSeconds && count(keepSeconds / seconds, unit),
  ];
  return {
    entries: { change: "may change", grow: "can only grow", once: "cannot change" }[mode],
    history: bounds.filter(Boolean).join(", at most ") || "unlimited",
  };
}
