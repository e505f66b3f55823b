// Sends the console's requests to a member, and turns an error response into an error.
//
// Source: docs/use/http.md. No response is read beyond `ANSWER_BYTES_MAX`.

import { AccessError, denialIn } from "./access.js";
import { join } from "./bytes.js";
import { fetchFrom, redact } from "./credentials.js";
import { LedgerError } from "./errors.js";
import { parseExactly } from "./json.js";

/** A proof file of 64 MiB, and the rest. */
const ANSWER_BYTES_MAX = 80 << 20;
/** The wait after a 429. The bounds keep an absurd `Retry-After` from doing lasting harm. */
const [RETRY_AFTER_MS_MIN, RETRY_AFTER_MS_DEFAULT, RETRY_AFTER_MS_MAX] = [50, 1000, 300000];
/** The time before which a member's rate limit allows no request. @type {WeakMap<URL, number>} */
const limitedUntil = new WeakMap();

/** @param {number} ms @param {AbortSignal} [signal] Ends it early. @returns {Promise<void>} */
export function pause(ms, signal) {
  return new Promise((resolve) => {
    const end = () => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", end);
      resolve();
    };
    const timer = setTimeout(end, signal?.aborted ? 0 : ms);
    signal?.addEventListener("abort", end);
  });
}

/** Whether asking again is of no use. @param {unknown} error @returns {error is LedgerError} */
export function isRefusal(error) {
  if (error instanceof AccessError) return false;
  const status = (error instanceof LedgerError && error.status) || 0;
  return status >= 400 && status < 500 && status !== 408 && status !== 429;
}

/** @param {string | URL} url @param {unknown} cause */
export function unreachable(url, cause) {
  const help = "Check that the member is running, and that this is the address of its HTTP API.";
  return new LedgerError("unreachable", `${new URL(url).host} does not answer`, help, { cause });
}

/** The text of an answer. @param {Response} response */
export async function textOf(response) {
  const reader = response.body?.getReader();
  const pieces = [];
  for (let length = 0; reader; ) {
    const { done, value } = await reader.read();
    if (done) break;
    pieces.push(value);
    length += value.length;
    if (length > ANSWER_BYTES_MAX) {
      await reader.cancel();
      throw new RangeError("the response is too long");
    }
  }
  return new TextDecoder().decode(join(pieces));
}

/**
 * What a member, or a proxy before it, refused with.
 * @param {number} status
 * @param {string} body
 * @param {URL} member
 */
export function refusalOf(status, body, member) {
  let said;
  try {
    said = parseExactly(body);
  } catch {
    // A proxy's own page.
  }
  const words = (/** @type {unknown} */ it) => (typeof it === "string" ? redact(member, it) : "");
  const [message, help] = [words(said?.message), words(said?.help)];
  const isOurs = typeof said?.code === "string" && typeof said.status === "number";
  const denied = denialIn(status, isOurs ? { code: said.code, message, help } : undefined);
  if (denied) return denied;
  if (status === 429 && !isOurs) return rateLimited(RETRY_AFTER_MS_DEFAULT);
  if (typeof said?.code !== "string") {
    const help = "Check that the member is running, and that any proxy forwards requests to it.";
    return new LedgerError(
      "unreachable",
      `the response (HTTP ${status}) is not a member's JSON`,
      help,
    );
  }
  const error = new LedgerError(said.code, message || said.code, help);
  const retryAfterMs = Number.isFinite(said.retry_after_ms) ? said.retry_after_ms : 0;
  if (said.code === "absent") Object.assign(error, { height: said.height });
  return Object.assign(error, { status, retryAfterMs });
}

/** @param {number} retryAfterMs */
function rateLimited(retryAfterMs) {
  const message = `the member's rate limit allows the next request in ${retryAfterMs} ms`;
  const error = new LedgerError("rate_limited", message, "Send fewer requests.");
  return Object.assign(error, { status: 429, retryAfterMs });
}

/** Reads a `Retry-After` header, which has either seconds or a date. @param {Response} response */
function retryAfterMsOf({ headers }) {
  const written = headers.get("retry-after") ?? "";
  const ms = /^\d+$/.test(written) ? 1000 * Number(written) : Date.parse(written) - Date.now();
  if (Number.isNaN(ms)) return RETRY_AFTER_MS_DEFAULT;
  return Math.min(Math.max(ms, RETRY_AFTER_MS_MIN), RETRY_AFTER_MS_MAX);
}

/**
 * Returns a member's response with its body unread, unless the status is 429.
 *
 * A rate limit is waited out here, until `init.signal` ends the wait. If the caller started again
 * instead, a call that needs more requests than the limit allows at once could never finish.
 * @param {URL} member @param {string} path @param {RequestInit} init
 */
export async function open(member, path, init) {
  const signal = init.signal ?? undefined;
  const waitMs = () => Math.ceil((limitedUntil.get(member) ?? 0) - performance.now());
  for (;;) {
    while (waitMs() > 0) {
      if (signal?.aborted) throw rateLimited(waitMs());
      await pause(waitMs(), signal);
    }
    let response, text;
    try {
      response = await fetchFrom(member, path, init);
      if (response.status !== 429) return response;
      text = await textOf(response);
    } catch (cause) {
      throw unreachable(member, cause);
    }
    const refusal = refusalOf(429, text, member);
    if (refusal.code !== "rate_limited") throw refusal;
    // Add jitter, so that calls that were rejected together do not retry together.
    const restMs = retryAfterMsOf(response) * (1 + Math.random() / 5);
    limitedUntil.set(member, performance.now() + restMs);
  }
}

/**
 * One request. An absent key is an answer, since it has a proof.
 * @param {URL} member @param {string} path @param {RequestInit} init
 * @returns {Promise<{text: string, json: any}>}
 */
export async function request(member, path, init) {
  const response = await open(member, path, init);
  const { status } = response;
  const text = await textOf(response).catch((cause) => Promise.reject(unreachable(member, cause)));
  try {
    const json = parseExactly(text || "{}");
    if (json instanceof Object && (status < 300 || json.proof)) return { text, json };
  } catch {
    // Told below.
  }
  throw refusalOf(status, text, member);
}

/**
 * @typedef {(path: string, init?: RequestInit) => ReturnType<typeof request>} Ask Of one member.
 */
