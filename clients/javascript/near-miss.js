// @ts-check
// Finds the spaces that a key misses only by letter case, leading slashes, underscores, white space
// or invisible characters.
//
// The sorted list of spaces is searched like a trie. Each step appends one spelling of the key's
// next letter, and a branch ends when no prefix begins in that way.

import { bytes, join, same, startsWith } from "./bytes.js";
import { INVISIBLE } from "./invisible.js";

/** @import { Found, Spaces } from "./space-search.js" */
/** @typedef {{space: Found, typed: Uint8Array}} Match `typed` is the beginning of the key. */

/** The most pages that are read for the unusual spellings of one key. */
const PAGES_MAX = 8;
/** The most consecutive characters of a prefix that a key may lack, which bounds the search. */
const SKIPPED_MAX = 2;
const DECODER = new TextDecoder("utf-8", { ignoreBOM: true });

/** Returns the part of `key` before its first byte that is not UTF-8. @param {Uint8Array} key */
const textOf = (key) => DECODER.decode(key).split("\ufffd", 1)[0];

/** Returns the visible characters after any leading slashes. @param {string} text */
const visible = (text) => text.replace(INVISIBLE, "").replaceAll(" ", "").replace(/^\/+/, "");

/** Returns whether `key` begins with `_private/` or a near miss of it. @param {Uint8Array} key */
export const looksPrivate = (key) => /^private\//i.test(visible(textOf(key)).replaceAll("_", ""));

/**
 * Returns `key` under `_private/` if it has a misspelling of that with an underscore.
 * @param {Uint8Array} key
 */
export function asPrivate(key) {
  const [typed] = (looksPrivate(key) && /^[^p]*p[^/]*/i.exec(textOf(key))) || [""];
  if (typed === "_private" || !typed.includes("_")) return null;
  return join([bytes("_private"), key.subarray(bytes(typed).length)]);
}

/**
 * Yields the spaces of any kind that `key` nearly matches.
 * @param {Spaces} spaces @param {Uint8Array} key @returns {AsyncGenerator<Match>}
 */
export async function* matches(spaces, key) {
  const shown = visible(textOf(key));
  // The usual spellings have no bound on pages, so that no flood of spaces can hide them.
  const usual = looksPrivate(key) ? shown.replace(/^[^/]*/, "_private") : shown;
  await spaces.covering(bytes(usual));
  await spaces.covering(bytes(usual.toLowerCase()));
  yield* search(spaces, key, spaces.isScoped ? 0 : PAGES_MAX);
}

/**
 * Like `matches`, among the spaces that have been read and on `pagesLeft` further pages.
 * @param {Spaces} spaces @param {Uint8Array} key @param {number} pagesLeft
 * @returns {AsyncGenerator<Match>}
 */
export async function* search(spaces, key, pagesLeft) {
  const text = textOf(key);
  const letters = [...visible(text).replaceAll("_", "")];
  // A branch is the beginning of a possible prefix. It stands for `matched` letters, which reach up
  // to `end` in the key, and ends with the characters `skipped`.
  const branches = [{ start: "", matched: 0, end: 0, skipped: "" }];
  for (let branch = branches.pop(); branch; branch = branches.pop()) {
    const { start, matched, end, skipped } = branch;
    const prefix = bytes(start);
    if (!spaces.part(prefix) && pagesLeft-- > 0) await spaces.read(prefix);
    const space = spaces.known.find((it) => same(it.prefix, prefix));
    if (space) {
      // The prefix `p_` must not match every key that begins with `p`.
      const typed = bytes(text.slice(0, end) + skipped);
      if (matched === 0 || !startsWith(key, typed) || startsWith(key, prefix)) continue;
      // The letters after a match may belong to a hidden name.
      pagesLeft = 0;
      yield { space, typed };
    } else if (spaces.continues(prefix)) {
      const letter = letters.at(matched) ?? "";
      const next = { matched: matched + 1, end: text.indexOf(letter, end) + letter.length };
      const others = [letter.toUpperCase(), letter.toLowerCase()].filter((it) => it !== letter);
      for (const it of letter ? [...others, letter] : []) {
        branches.push({ ...next, start: start + it, skipped: "" });
      }
      // These are tried first, because a prefix can end with one.
      const fillers = matched === 0 ? "/ _" : " _";
      for (const filler of skipped.length < SKIPPED_MAX ? fillers : "") {
        branches.push({ ...branch, start: start + filler, skipped: skipped + filler });
      }
      // Few prefixes begin with a filler, so the first letter gets the pages before them.
      if (!start) branches.reverse();
    }
  }
}
