// What is thrown, beside the `TypeError` and `RangeError` of a wrong argument.

/** A proof, or a genesis document, is not what it says it is. Whoever gave it is at fault. */
export class ProofError extends Error {
  name = "ProofError";
}

/** The ledger said no, or no member answered. */
export class LedgerError extends Error {
  name = "LedgerError";
  /**
   * Where a transaction executed and changed nothing: the proof of that.
   * @type {import("./proofs.js").ProvedTransaction | undefined}
   */
  proved;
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
    super(message, options);
    this.code = code;
    this.help = help;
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
