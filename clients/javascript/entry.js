// @ts-check
// What a read, a listing, a history and a follower return for one key.

import { checkCall } from "./arguments.js";
import { text } from "./bytes.js";
import { shown } from "./disclosure.js";
import { LedgerError } from "./errors.js";
import { hasInexactNumber, parseWithJsonNumbers } from "./json.js";
import { groupsIn } from "./private-fields.js";
import { momentOf } from "./queries.js";

/** @import { Content } from "./index.js" */
/**
 * @typedef {object} Opened What a stored value has turned out to be.
 * @property {Content} content
 * @property {Uint8Array} [value]
 * @property {Uint8Array} [key] The plain key, if it is known.
 * @property {string} [problem]
 * @property {Uint8Array} [salt] The salt of a forgettable value that is not confidential.
 * @property {boolean} [isDecrypted]
 */
/**
 * @typedef {object} Facts What is known about the write.
 * @property {number | null} [version]
 * @property {number} [height]
 * @property {string} [time]
 * @property {string | null} [client]
 * @property {string[]} [signers]
 */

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

  /** @param {Uint8Array} storedKey @param {Opened} opened @param {Facts} [facts] */
  constructor(storedKey, opened, facts = {}) {
    this.#value = opened.value ?? null;
    this.key = opened.key ?? storedKey;
    this.storedKey = storedKey;
    this.content = opened.content;
    this.problem = opened.problem ?? null;

    const moment = momentOf(facts.time);
    this.version = facts.version ?? null;
    this.height = facts.height ?? null;
    this.timeUs = moment && "microseconds" in moment ? Number(moment.microseconds) : null;
    this.client = facts.client ?? null;
    this.signers = facts.signers ?? [];
  }

  /** The companies that can read each group of private fields, which the value lacks. */
  get privateGroups() {
    return this.#value ? groupsIn(this.#value) : {};
  }

  /** Returns the value, or null if the key is absent. Throws for any other content. */
  value() {
    if (this.content !== "value" && this.content !== "absent") throw noValue(this);
    return this.#value;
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

    const subject = `the value of ${shown(this.key)}`;
    let parsed;
    try {
      parsed = JSON.parse(written);
    } catch {
      // The parser's message would quote the value, which may be a secret.
      throw new LedgerError("not_json", `${subject} is not JSON`, "Get it with text().");
    }
    if (options?.exact) return parseWithJsonNumbers(written);
    if (hasInexactNumber(written)) {
      const message = `${subject} has a number that JavaScript may round`;
      throw new LedgerError("not_json", message, "Get it with json({ exact: true }).");
    }
    return parsed;
  }
}

/** Tells a follower to drop the keys under `prefix` from its copy, and to list them again. */
export class Reload {
  /** @param {Uint8Array} prefix */
  constructor(prefix) {
    this.prefix = prefix;
  }
}

/** Returns the error for a call that needs the value of `entry`. @param {Entry} entry */
export function noValue({ key, content, problem }) {
  const message = `the entry ${shown(key)} is ${content}${problem ? `: ${problem}` : ""}`;
  return new LedgerError(content, message, ADVICE[content]);
}
