// @ts-check
// What a read, a listing, a history and a follower return for one key.

import { checkCall } from "./arguments.js";
import { text } from "./bytes.js";
import { shown } from "./disclosure.js";
import { LedgerError } from "./errors.js";
import { fitsNumber, JsonNumber, parseWith } from "./json.js";

/** @import { Content, PlainEntry } from "./index.js" */

/** @type {Record<Content, string>} */
const ADVICE = {
  value: "",
  absent: "Use a token that may read all keys.",
  forgotten: "The owner of the space has erased its value.",
  unreadable: "Check `content` and `problem` before you use the value.",
  closed: "Read it from an archive, or from a member that serves its book.",
  withheld: "Read it without withholding, or follow with reveal: true.",
};

export class Entry {
  /** The value is private, so that logging an entry does not copy a secret. */
  #value;

  /** @param {Omit<PlainEntry, "value"> & {value: Uint8Array | null}} found */
  constructor(found) {
    this.#value = found.value;
    this.key = found.key;
    this.storedKey = found.storedKey;
    this.content = found.content;
    this.problem = found.problem;
    this.version = found.version;
    this.height = found.height;
    this.timeUs = found.timeUs;
    this.client = found.client;
    this.signers = found.signers;
    this.hiddenFields = found.hiddenFields;
    this.breach = found.breach;
  }

  /** Returns the value, or null if the key is absent. Throws for any other content. */
  value() {
    const { key, content, problem } = this;
    if (content === "value" || content === "absent") return this.#value;

    const message = `the entry ${shown(key)} is ${content}${problem ? `: ${problem}` : ""}`;
    throw new LedgerError(content, message, ADVICE[content]);
  }

  text() {
    const value = this.value();
    const decoded = text(value);
    if (value && decoded === null) {
      const message = `the value of ${shown(this.key)} is not UTF-8`;
      throw new LedgerError("not_text", message, "Get its bytes with value().");
    }
    return decoded;
  }

  /** @param {{exact?: boolean}} [options] @param {unknown[]} surplus */
  json(options, ...surplus) {
    checkCall("json(", ["exact"], options, surplus);
    const written = this.text();
    if (written === null) return null;
    return parseJson(written, `the value of ${shown(this.key)}`, options);
  }
}

/**
 * Parses JSON, and never rounds a number.
 * @param {string} written @param {string} subject Names the JSON in an error.
 * @param {{exact?: boolean}} [options]
 */
export function parseJson(written, subject, options) {
  const numberOf = (/** @type {string} */ digits) => {
    if (options?.exact) return new JsonNumber(digits);
    if (fitsNumber(digits)) return Number(digits);
    const message = `${subject} has a number that JavaScript may round`;
    throw new LedgerError("not_json", message, "Use the option { exact: true }.");
  };

  try {
    return parseWith(written, numberOf);
  } catch (error) {
    if (error instanceof LedgerError) throw error;
    // The parser's message would quote the value, which may be a secret.
    throw new LedgerError("not_json", `${subject} is not JSON`, "Get it with text().");
  }
}

/** Tells a follower to drop the keys under `prefix` from its copy, and to list them again. */
export class Reload {
  /** @param {Uint8Array} prefix */
  constructor(prefix) {
    this.prefix = prefix;
  }
}
