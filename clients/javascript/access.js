// @ts-check
// Recognises rejected credentials, which no retry can fix.

import { LedgerError } from "./errors.js";

/** The problem codes that concern the caller's credentials, with their HTTP status. */
const STATUSES = new Map([
  ["unauthenticated", 401],
  ["forbidden", 403],
  ["proof_withheld", 403],
]);

/** Too few members are left, because the others rejected the credentials or failed TLS. */
export class AccessError extends LedgerError {
  name = "AccessError";

  /**
   * @param {string} code `unauthenticated`, `forbidden`, `proof_withheld`, `proxy_too_large`
   *   or `tls`.
   * @param {string} message @param {string} help
   */
  constructor(code, message, help) {
    super(code, message, help);
    this.status = STATUSES.get(code);
  }
}

/**
 * Returns an `AccessError` if an error response rejects the credentials.
 * @param {number} status
 * @param {{code: string, message: string, help: string}} [problem] Absent if a proxy responded.
 */
export function denialIn(status, problem) {
  if (problem) {
    const code = problem.code === "tls_required" ? "tls" : problem.code;
    const isDenial = code === "tls" || STATUSES.has(code);
    return isDenial ? new AccessError(code, problem.message, problem.help) : undefined;
  }
  if (status === 413) {
    const cause = "the request is too large for a proxy (HTTP 413)";
    const help = "Ask the member's operator to allow bodies of 4 MiB.";
    return new AccessError("proxy_too_large", cause, help);
  }
  if (status !== 401 && status !== 403) return undefined;
  const cause = `a proxy rejected the request with HTTP ${status}`;
  const code = status === 401 ? "unauthenticated" : "forbidden";
  return new AccessError(code, cause, "Check the credentials for this address.");
}

/** @param {unknown} error @returns {error is AccessError} */
export const isWithheld = (error) =>
  error instanceof AccessError && error.code === "proof_withheld";
