// @ts-check
// Finds the top-level fields of a JSON object as they are written, with their exact decimals.

import { bytes } from "./bytes.js";

/**
 * @typedef {object} Field
 * @property {string} quotedName
 * @property {string} value The value as it is written.
 * @property {number} end The offset after the value.
 */

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\],:]|[^\s"{}[\],:]+/g;
const DEPTH_MAX = 32;

/** Returns the fields by their names. Throws unless rules could read `json`. @param {string} json */
export function fieldsOf(json) {
  JSON.parse(json);
  const tokens = [...json.matchAll(TOKEN)].map((match) => ({ word: match[0], start: match.index }));
  if (tokens[0].word !== "{") throw new TypeError("the JSON is not an object");

  /** @type {Map<string, Field>} */
  const fields = new Map();
  /** @type {Set<string>[]} */
  const names = [];
  let nameAt = null;
  for (const [at, { word }] of tokens.entries()) {
    const previous = tokens[at - 1];
    if ((word === "," || word === "}") && names.length === 1 && nameAt !== null) {
      const quotedName = tokens[nameAt].word;
      const end = previous.start + previous.word.length;
      const value = json.slice(tokens[nameAt + 2].start, end);
      fields.set(JSON.parse(quotedName), { quotedName, value, end });
    }

    if (word === "{" || word === "[") {
      if (names.push(new Set()) > DEPTH_MAX) throw new RangeError("the JSON is nested too deeply");
    } else if (word === "}" || word === "]") {
      names.pop();
    } else if (word === ":") {
      const name = JSON.parse(previous.word);
      const known = names[names.length - 1];
      if (known.has(name)) throw new TypeError("the JSON repeats a name");
      known.add(name);
      if (names.length === 1) nameAt = at - 1;
    } else if (word.startsWith('"')) {
      // This throws for an unpaired surrogate.
      bytes(JSON.parse(word));
    }
  }
  return fields;
}
