// @ts-check
// Shows a value as its fields, and highlights a match or the difference between two values.

import { bytes, same } from "./bytes.js";
import { el, soft, tag } from "./dom.js";
import { fieldText, isSecret, textOf } from "./fields.js";
import { clipped } from "./grid.js";
import { icon } from "./icons.js";
import * as show from "./shown.js";

/** @import { Content } from "./dom.js" */
/** @import { Fields } from "./fields.js" */
/** @import { Item } from "./reading.js" */

/** The characters that are shown in a cell, and on each side of a highlighted part. */
const [CELL_CHARACTERS, CONTEXT_CHARACTERS] = [48, 20];
/** The characters that are shown of a highlighted part, and of a field until it is opened. */
const [PART_CHARACTERS, FIELD_CHARACTERS] = [80, 1000];
const [SUMMARY_FIELDS, CHANGES_SHOWN] = [8, 12];
/** The field with the references to a record's encrypted parts. */
const PARTS_FIELD = "_private";
const WORD = /[\p{L}\p{N}\p{M}.,\uD800-\uDFFF]/u;

/** Shows one of the page's own words in a frame, which no value can imitate. */
export const sign = (/** @type {string} */ word) => el("span", { class: "sign" }, word);

/** Marks a private field that the reader cannot see. @param {string} word @param {string} title */
export const privateMark = (word, title) =>
  el("span", { class: "private", title }, icon("lock"), word);

/** @param {string} name */
export const fieldName = (name) => (name ? clipped(name) : sign("no name"));

/**
 * Shows a part of a text in the element `kind`, with some of the text around it.
 * @param {string} written @param {number} start @param {number} end @param {"mark" | "del"} kind
 */
function around(written, start, end, kind) {
  const fits = written.length <= PART_CHARACTERS;
  const context = fits ? PART_CHARACTERS : CONTEXT_CHARACTERS;
  const before = Array.from(written.slice(Math.max(start - 2 * context, 0), start));
  const shown = before.slice(-context).join("");
  return el(
    "span",
    {},
    shown.length < start && sign("…"),
    show.words(shown),
    end > start && el(kind, {}, clipped(written.slice(start, end), PART_CHARACTERS)),
    clipped(written.slice(end), context),
  );
}

/** Shows a short text, or the place where it matches. @param {string} written */
export function excerpt(written, /** @type {RegExp | null} */ pattern, most = CELL_CHARACTERS) {
  const match = pattern?.exec(written);
  if (!match) return clipped(written, most);
  return around(written, match.index, match.index + match[0].length, "mark");
}

/** Returns the sign for a field that has no text to show. @param {Fields} fields */
function blank(fields, /** @type {string} */ name) {
  if (isSecret(fields, name)) return sign("hidden");
  const json = fields.get(name);
  return json === "null" ? sign("null") : json === '""' ? sign("empty") : null;
}

/** @param {Fields | null} fields @param {string} name @param {RegExp | null} pattern */
export function fieldCell(fields, name, pattern) {
  if (!fields?.has(name)) return null;
  if (name === PARTS_FIELD) return privateMark("private", "This record has private fields.");
  return blank(fields, name) ?? excerpt(fieldText(fields, name), pattern);
}

/** Says why a value cannot be shown. @param {Item} item */
function gapOf({ gap, key, value }) {
  if (gap === "encrypted") return value && show.sealed(key, value);
  if (gap === "unavailable") return soft("forgettable value that this member does not have");
  if (gap === "not_kept") return soft("no longer retained");
  return tag(gap === "deleted" ? "plain" : "open", gap);
}

/**
 * Shows a value in a line or two. Fields with a match are always among those shown.
 * @param {Item} item @param {RegExp | null} pattern
 * @param {string[]} [names] The fields to choose from. The default is all.
 * @returns {Content}
 */
export function summary(
  item,
  pattern,
  names = [...(item.fields?.keys() ?? [])],
  most = SUMMARY_FIELDS,
) {
  const { fields, value, text } = item;
  if (item.gap) return gapOf(item);
  if (!fields) return pattern?.test(text) ? excerpt(text, pattern) : value && show.data(value, 60);
  const matching = names.filter((it) => pattern?.test(fieldText(fields, it)));
  const chosen = new Set([...new Set([...matching, ...names])].slice(0, most));
  const pair = (/** @type {string} */ name) =>
    el(
      "span",
      { class: "pair" },
      soft(fieldName(name)),
      " ",
      fieldCell(fields, name, pattern),
      " ",
    );
  const rest = names.length - chosen.size;
  return [...names.filter((it) => chosen.has(it)).map(pair), rest > 0 && sign(`${rest} more`)];
}

/** Returns an element that shows `content()` once it is opened. @param {Content} label */
export function folded(label, /** @type {() => Node} */ content) {
  const details = el("details", {}, el("summary", {}, label));
  details.addEventListener("toggle", () => details.append(content()), { once: true });
  return details;
}

/** Offers a value exactly as it is stored. @param {Item} item */
export const stored = ({ value, text }) =>
  folded(soft("Stored value"), () => show.whole(value ?? bytes(text)));

/** Shows a field, which can be opened if it is long. @param {Fields} fields @param {string} name */
function wholeField(fields, name) {
  const written = fieldText(fields, name);
  if (written.length <= FIELD_CHARACTERS) return blank(fields, name) ?? show.words(written, "\n");
  const label = [
    clipped(written, FIELD_CHARACTERS),
    soft(` ${show.count(written.length, "character")}`),
  ];
  return folded(label, () => show.whole(bytes(written.toWellFormed())));
}

/** Returns whether a field differs, other than in how its text is escaped. @param {string} name */
function differs(name, /** @type {Fields} */ before, /** @type {Fields} */ after) {
  const [old, fresh] = [before.get(name), after.get(name)];
  if (old?.[0] === '"' && fresh?.[0] === '"') return textOf(old) !== textOf(fresh);
  return old !== fresh;
}

/**
 * Shows a whole value with every field. With `before`, it highlights what the value would change.
 * @param {Item} item @param {Item} [before] @returns {HTMLElement}
 */
export function wholeValue(item, before) {
  const [{ fields, value }, old] = [item, before?.fields];
  if (item.gap) return el("p", { class: "note" }, gapOf(item));
  const replaced = before && !before.gap && !(fields && old) && before.text !== item.text;
  const previous = replaced && el("p", {}, soft("It replaces: "), summary(before, null));
  if (!fields) return el("div", {}, value && show.whole(value, "card"), previous);
  const pairs = [...new Set([...fields.keys(), ...(old?.keys() ?? [])])].map((name) => {
    const now = fields.has(name) ? wholeField(fields, name) : sign("removed");
    const was = old?.has(name) ? [el("del", {}, wholeField(old, name)), soft(" → ")] : null;
    const shown = old && differs(name, old, fields) ? [was, el("mark", {}, now)].flat() : now;
    const label = name ? clipped(name, FIELD_CHARACTERS) : fieldName(name);
    return [el("dt", {}, label), el("dd", {}, shown)];
  });
  return el("div", {}, el("dl", { class: "facts card" }, pairs), previous);
}

/** Shows two texts, and highlights the words in which they differ. @param {string} old */
function difference(old, /** @type {string} */ fresh) {
  const shortest = Math.min(old.length, fresh.length);
  let [start, tail] = [0, 0];
  while (start < shortest && old[start] === fresh[start]) start++;
  while (start + tail < shortest && old.at(-1 - tail) === fresh.at(-1 - tail)) tail++;
  // A changed amount is easier to read as a whole than by its changed digits.
  const [first, last] = [start - CONTEXT_CHARACTERS, tail - CONTEXT_CHARACTERS];
  while (start > Math.max(first, 0) && WORD.test(old[start - 1])) start--;
  while (tail > Math.max(last, 0) && WORD.test(old[old.length - tail])) tail--;
  const [from, to] = [
    around(old, start, old.length - tail, "del"),
    around(fresh, start, fresh.length - tail, "mark"),
  ];
  return [from, soft(" → "), to];
}

/** @param {string} name @param {Fields} before @param {Fields} after @returns {Content} */
function fieldChange(name, before, after) {
  const [old, fresh] = [before, after].map((it) => fieldText(it, name));
  if (old && fresh && old !== fresh) return difference(old, fresh);
  // Only the type has changed, as from 5 to "5".
  if (old && fresh) return difference(before.get(name) ?? "", after.get(name) ?? "");
  const was = before.has(name) ? el("del", {}, fieldCell(before, name, null)) : sign("absent");
  return [was, soft(" → "), el("mark", {}, fieldCell(after, name, null) ?? sign("removed"))];
}

/**
 * Shows what a version changed, or its value if it cannot be compared with the previous one.
 * @param {Item} item @param {Item | undefined} before @returns {Content}
 */
export function changes(item, before) {
  const [fields, old] = [item.fields, before?.fields];
  if (item.gap) return gapOf(item);
  if (!before || before.gap || !fields !== !old) {
    return item.value ? show.brief(item.value) : [el("div", {}, summary(item, null)), stored(item)];
  }
  if (item.value && before.value && same(item.value, before.value)) {
    return [tag("plain", "unchanged"), " ", show.brief(item.value)];
  }
  if (!fields || !old) {
    const isLong = item.text.length > PART_CHARACTERS;
    return [el("div", {}, difference(before.text, item.text)), isLong && stored(item)];
  }
  const all = [...new Set([...fields.keys(), ...old.keys()])];
  const changed = all.filter((it) => differs(it, old, fields));
  const line = (/** @type {string} */ name) =>
    el(
      "div",
      { class: "change" },
      soft(fieldName(name)),
      el("span", {}, fieldChange(name, old, fields)),
    );
  const rest = changed.length - CHANGES_SHOWN;
  return [
    ...changed.slice(0, CHANGES_SHOWN).map(line),
    changed.length === 0 && tag("plain", "no field changed"),
    folded(soft(rest > 0 ? `All fields, with ${rest} more changes` : "All fields"), () =>
      wholeValue(item, before),
    ),
  ];
}
