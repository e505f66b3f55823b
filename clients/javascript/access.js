// @ts-check
// Recognises rejected credentials and failed TLS handshakes, which no retry can fix.
//
// One member's rejection must not fail a call that the others can serve, because that member may be
// faulty. It is only left out for the rest of the call, which fails as soon as too few are left.

import { LedgerError, printable } from "./errors.js";

/** The problem codes that concern the caller's credentials, with their HTTP status. */
const STATUSES = new Map([
  ["unauthenticated", 401],
  ["forbidden", 403],
  ["proof_withheld", 403],
]);
/** The codes with which Node.js reports a certificate that it does not accept. */
const INVALID_CERTIFICATE = new RegExp(
  "^(CERT_|UNABLE_TO_|ERROR_IN_CERT_|ERR_TLS_CERT_ALTNAME_)|SELF_SIGNED_CERT|" +
    "^(INVALID_CA|INVALID_PURPOSE|PATH_LENGTH_EXCEEDED|HOSTNAME_MISMATCH)$",
);
/** How many nested causes of an error are examined. They may form a cycle. */
const CAUSES_MAX = 8;

/** Too few members are left, because the others rejected the credentials or failed TLS. */
export class AccessError extends LedgerError {
  name = "AccessError";

  /**
   * @param {string} code `unauthenticated`, `forbidden`, `proof_withheld`, `proxy_too_large`
   *   or `tls`.
   * @param {Record<string, string>} causes What went wrong, by the member's URL.
   * @param {string} help
   */
  constructor(code, causes, help) {
    const entries = Object.entries(causes);
    const each = [...new Set(Object.values(causes))].map((cause) => {
      const urls = entries.filter(([, its]) => its === cause).map(([url]) => url);
      return `${urls.join(", ")}: ${cause}`;
    });
    super(code, `${code}: ${each.join("; ")}`, help);
    this.status = STATUSES.get(code);
    this.causes = Object.fromEntries(entries.map(([url, cause]) => [url, printable(cause)]));
  }
}

/** Returns a member's address as messages show it. @param {URL} member */
export const nameOf = (member) => member.origin + member.pathname.replace(/\/$/, "");

/** @param {URL} member @param {string} code @param {string} cause @param {string} help */
export function deniedBy(member, code, cause, help) {
  return new AccessError(code, { [nameOf(member)]: cause }, help);
}

/**
 * Returns an `AccessError` if an error response rejects the credentials.
 * @param {URL} member @param {number} status
 * @param {{code: string, message: string, help: string}} [problem] Absent if a proxy responded.
 */
export function denialIn(member, status, problem) {
  if (problem) {
    const code = problem.code === "tls_required" ? "tls" : problem.code;
    const isDenial = code === "tls" || STATUSES.has(code);
    return isDenial ? deniedBy(member, code, problem.message, problem.help) : undefined;
  }
  if (status === 413) {
    const cause = "the request is too large for a proxy (HTTP 413)";
    const help = "Ask the member's operator to allow bodies of 4 MiB.";
    return deniedBy(member, "proxy_too_large", cause, help);
  }
  if (status !== 401 && status !== 403) return undefined;
  const cause = `a proxy rejected the request with HTTP ${status}`;
  const code = status === 401 ? "unauthenticated" : "forbidden";
  return deniedBy(member, code, cause, "Check the credentials for this address.");
}

/** Returns `error` and its nested causes. @param {any} error @returns {any[]} */
export function chainOf(error) {
  const chain = [];
  for (; error && chain.length < CAUSES_MAX; error = error.cause) chain.push(error);
  return chain;
}

/**
 * Returns an `AccessError` if `fetch` failed because of TLS. Browsers do not reveal that.
 * @param {URL} member @param {unknown} error
 */
export function tlsFailureIn(member, error) {
  for (const { code, message } of chainOf(error)) {
    if (INVALID_CERTIFICATE.test(code)) {
      const help = "Check the address, and give the member's certificate or its CA as `ca`.";
      return deniedBy(member, "tls", `its certificate is invalid (${message})`, help);
    }
    if (!/^(ERR_SSL_|EPROTO$)/.test(code)) continue;
    if (/wrong version number|packet length too long/.test(message)) {
      return deniedBy(member, "tls", "it does not use TLS on this port", "Check the address.");
    }
    const [, alert] = / alert ([a-z ]+)/.exec(message) ?? [];
    if (alert && alert !== "internal error" && alert !== "bad record mac") {
      const cause = `it rejected the TLS handshake (${alert})`;
      return deniedBy(member, "tls", cause, "Check the client certificate.");
    }
  }
  return undefined;
}

const DENIAL_MS = 600_000;

/**
 * The members that have rejected the credentials, which a stream does not ask for a while. A denial
 * must expire, because a member may only have lagged, and its place may pass to a newcomer.
 * @extends {Map<URL, AccessError>}
 */
export class Denials extends Map {
  /** @type {Map<URL, number>} */
  #times = new Map();

  /** @override @param {URL} member @param {AccessError} error */
  set(member, error) {
    this.#times.set(member, performance.now());
    return super.set(member, error);
  }

  /** Removes the denials that are older than ten minutes. */
  expire(nowMs = performance.now()) {
    for (const [member, timeMs] of this.#times) {
      if (nowMs - timeMs < DENIAL_MS) continue;
      this.#times.delete(member);
      this.delete(member);
    }
  }
}

/** Combines several members' errors under their most common code. @param {AccessError[]} errors */
export function denial(errors) {
  const count = (/** @type {AccessError} */ { code }) =>
    errors.filter((other) => other.code === code).length;
  const [{ code, help }] = [...errors].sort((a, b) => count(b) - count(a));
  return new AccessError(code, Object.assign({}, ...errors.map(({ causes }) => causes)), help);
}

/**
 * Throws if the members that accept the credentials are too few to decide a call.
 * @param {Error[]} failures The last failure of each member that has failed.
 * @param {number} listed @param {number} needed The number of members that must respond.
 */
export function checkAccess(failures, listed, needed) {
  const denied = failures.filter((error) => error instanceof AccessError);
  const left = listed - denied.length;
  const down = failures.filter((it) => it instanceof LedgerError && it.code === "unreachable");
  // Do not wait for the last f members to come back, because they may all be faulty.
  const isHopeless = down.length === left && 3 * left < listed;
  if (denied.length > 0 && (left < needed || isHopeless)) throw denial(denied);
}

/** @param {unknown} error @returns {error is AccessError} */
export const isWithheld = (error) =>
  error instanceof AccessError && error.code === "proof_withheld";
