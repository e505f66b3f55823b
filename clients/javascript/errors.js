// What is thrown, beside the `TypeError` and `RangeError` of a wrong argument.

import { INVISIBLE } from "./invisible.js";

/**
 * Returns `text` with line breaks, terminal escapes and invisible characters written as `\u{…}`,
 * so that text from other people cannot forge or reorder what a terminal shows.
 * @param {unknown} text
 */
export function printable(text) {
  const escape = (/** @type {string} */ it) => `\\u{${it.codePointAt(0)?.toString(16)}}`;
  return String(text).replace(INVISIBLE, escape);
}

/** A proof, or a genesis document, is not what it says it is. Whoever gave it is at fault. */
export class ProofError extends Error {
  name = "ProofError";

  /** @param {string} [message] @param {ErrorOptions} [options] */
  constructor(message = "", options) {
    super(printable(message), options);
  }
}

/** The ledger said no, or no member answered. */
export class LedgerError extends Error {
  name = "LedgerError";
  /** The block in which a write executed and changed nothing. @type {number | null} */
  height = null;
  /** Fetches the proof of that. @type {(() => Promise<unknown>) | undefined} */
  prove;
  /** The field of a record that is at fault. @type {string | undefined} */
  field;
  /** The message of the business rule that rejected it. @type {string | undefined} */
  rule;
  /** The key at which a transaction or an agreement failed. @type {Uint8Array | undefined} */
  key;
  /** The outcome of each put of a `putMany` that failed. @type {unknown[] | undefined} */
  results;
  /** The HTTP status, where a member refused. @type {number | undefined} */
  status;
  /** How long that member wants to be left alone. */
  retryAfterMs = 0;

  /**
   * @param {string} code One word: `denied`, `mismatch`, `conflict`, `timed_out`, …
   * @param {string} message
   * @param {string} help What to do next.
   * @param {ErrorOptions} [options]
   */
  constructor(code, message, help, options) {
    super(printable(message), options);
    this.code = printable(code);
    this.help = help && printable(help);
  }
}

/** No quorum has confirmed that a read has the newest state, so it returned nothing. */
export class NotCurrent extends LedgerError {
  name = "NotCurrent";

  /** @param {string} message @param {number | null} height That of the newest proved state. */
  constructor(message, height) {
    const past = height === null ? "" : `, or read the past at the height ${height}`;
    super("not_current", message, `Try again when the members are back${past}.`);
    this.status = 503;
    this.height = height;
  }
}

/**
 * Refuses a proof for `what` unless `holds`.
 * @param {unknown} holds
 * @param {string} what
 * @returns {asserts holds}
 */
export function need(holds, what) {
  if (!holds) throw new ProofError(what);
}
