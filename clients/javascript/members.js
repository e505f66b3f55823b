// Asks members over HTTP, and goes on at another where one fails, lags or lies.
//
// Source: docs/use/http.md. Holds: a request is the same at every member; each call ends within its
// time; no answer is read beyond `ANSWER_BYTES_MAX`. Elsewhere: what is believed (client.js).

import { AccessError, checkAccess, denial, denialIn, tlsFailureIn } from "./access.js";
import { join, parseExactly } from "./bytes.js";
import { fetchFrom, isBare, memberUrls, redact } from "./credentials.js";
import { LedgerError, NotCurrent, ProofError } from "./errors.js";
import { Nearest } from "./nearest.js";

/** A proof file of 64 MiB, and the rest. */
const ANSWER_BYTES_MAX = 80 << 20;
/**
 * How long a member has in the first round; it doubles with each, so a slow ledger gets through.
 */
const PATIENCE_MS = 2000;
const PAUSE_MS_MAX = 5000;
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

/**
 * How long to wait after so many rounds in vain.
 * @param {number} round
 * @param {number} [wishedMs]
 */
export function backoffMs(round, wishedMs = 0) {
  // By chance, so that clients that were refused together do not come back together.
  return Math.min(Math.max(wishedMs, 50 * 2 ** round), PAUSE_MS_MAX) * (1 + Math.random() / 2);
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
  const denied = denialIn(member, status, isOurs ? { code: said.code, message, help } : undefined);
  if (denied?.code === "proof_withheld" && isBare(member)) {
    return new ProofError("the member withholds a proof, although it was given no token");
  }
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

/** Returns why a request is still unanswered. @param {URL} member */
export function silence(member) {
  const waitMs = Math.ceil((limitedUntil.get(member) ?? 0) - performance.now());
  return waitMs > 0 ? rateLimited(waitMs) : unreachable(member, undefined);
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
      throw tlsFailureIn(member, cause) ?? unreachable(member, cause);
    }
    const refusal = refusalOf(429, text, member);
    if (refusal instanceof ProofError || refusal.code !== "rate_limited") throw refusal;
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

/**
 * Runs `attempt` with one member. A response of an unexpected shape can cause any error, such as a
 * `TypeError`, which becomes a `ProofError` so that the caller asks another member. An error before
 * the first request comes from the caller's arguments, and is thrown as it is.
 * @template T
 * @param {(ask: Ask) => Promise<T>} attempt @param {Ask} ask
 */
export async function attemptWith(attempt, ask) {
  let hasAsked = false;
  try {
    return await attempt((path, init) => {
      hasAsked = true;
      return ask(path, init);
    });
  } catch (cause) {
    if (!hasAsked || cause instanceof LedgerError || cause instanceof ProofError) throw cause;
    throw new ProofError(`the response is malformed: ${cause.message}`, { cause });
  }
}

/** The members that a client knows. */
export class Members {
  /** Who answered last, and is asked first. @type {URL | undefined} */
  #first;
  nearest = new Nearest((url, signal) => request(url, "v1/status", { signal }));

  /**
   * @param {string | string[] | undefined} addresses @param {number} timeoutMs
   * @param {import("./credentials.js").Access} [access]
   */
  constructor(addresses, timeoutMs, access) {
    this.urls = memberUrls(addresses, access);
    this.timeoutMs = timeoutMs;
  }

  /** Returns the addresses in the order in which they should be asked. */
  inOrder() {
    const first = this.#first ? Math.max(this.urls.indexOf(this.#first), 0) : 0;
    return [...this.urls.slice(first), ...this.urls.slice(0, first)];
  }

  /** Asks this member first from now on. @param {URL} url */
  prefer(url) {
    this.#first = url;
  }

  /**
   * What `attempt` makes of the first member at which it does not throw.
   * @template T
   * @param {(ask: Ask) => Promise<T>} attempt
   * @param {number} [refusalsNeeded] So many members must refuse alike. Without it a refusal
   *   stands once a round has brought nothing better.
   */
  async any(attempt, refusalsNeeded) {
    return (await this.several(1, attempt, refusalsNeeded))[0];
  }

  /**
   * Like `any`, for a write, which goes to the nearest member first.
   * @template T
   * @param {(ask: Ask) => Promise<T>} attempt @param {number} refusalsNeeded
   */
  async submit(attempt, refusalsNeeded) {
    return (await this.several(1, attempt, refusalsNeeded, 1, true))[0];
  }

  /**
   * As `any`, of `wanted` different members: fewer are no answer.
   * @template T
   * @param {number} wanted
   * @param {(ask: Ask) => Promise<T>} attempt
   * @param {number} [refusalsNeeded]
   * @param {number} [least] So many are enough once every member has been asked.
   */
  async several(wanted, attempt, refusalsNeeded, least = wanted, isWrite = false) {
    /** By place, in the order in which they came. @type {Map<number, T>} */
    const answers = new Map();
    const deadline = performance.now() + this.timeoutMs;
    const leftMs = () => Math.ceil(deadline - performance.now());
    /** What each member said last. @type {(LedgerError | ProofError)[]} */
    const failures = [];
    /** The members of this call, which keep their places if the client's list shrinks. */
    const urls = [...this.urls];
    for (let round = 0; leftMs() > 0; round++) {
      urls.push(...this.urls.filter((url) => !urls.includes(url)));
      const first = Math.max(urls.indexOf(this.inOrder()[0]), 0);
      const rotated = [...urls.slice(first), ...urls.slice(0, first)];
      const places = (isWrite ? this.nearest.sort(rotated) : rotated)
        .map((url) => urls.indexOf(url))
        .filter((place) => !answers.has(place) && !(failures[place] instanceof AccessError));
      const start = (place) => {
        const attempted = attemptWith(attempt, (path, init) => {
          const ms = Math.max(1, Math.min(PATIENCE_MS * 2 ** round, leftMs()));
          return request(urls[place], path, { ...init, signal: AbortSignal.timeout(ms) });
        });
        // It can fail before its turn, or after the call has ended.
        attempted.catch(() => {});
        return attempted;
      };
      const attempts = [];
      for (const [step, place] of places.entries()) {
        // As many members are asked at once as answers are missing.
        const next = places.slice(attempts.length, step + wanted - answers.size);
        if (leftMs() > 0) attempts.push(...next.map(start));
        if (step === attempts.length) break;
        const askedAt = performance.now();
        try {
          answers.set(place, await attempts[step]);
          delete failures[place];
          if (answers.size === 1) this.#first = urls[place];
          if (answers.size < wanted) continue;
          if (isWrite) {
            failures.forEach((_, failed) => this.nearest.distrust(urls[failed]));
            this.nearest.leaveIfSlow(urls[place], performance.now() - askedAt);
          }
          return [...answers.values()];
        } catch (error) {
          if (!(error instanceof LedgerError || error instanceof ProofError)) throw error;
          failures[place] = error;
          if (error instanceof AccessError) checkAccess(failures.flat(), urls.length, least);
          if (!refusalsNeeded || !isRefusal(error)) continue;
          const alike = failures.filter((other) => isRefusal(other) && other.code === error.code);
          if (alike.length >= Math.min(refusalsNeeded, urls.length)) throw error;
        }
      }
      if (answers.size >= least) return [...answers.values()];
      checkAccess(failures.flat(), urls.length, least);
      const denied = failures.filter((error) => error instanceof AccessError);
      const left = urls.length - denied.length;
      // The members that are left all refuse, but are too few to be believed.
      if (failures.filter(isRefusal).length === left && left < (refusalsNeeded ?? 0)) {
        if (denied.length > 0) throw denial(denied);
      }
      const lies = failures.filter((error) => error instanceof ProofError);
      if (lies.length === (refusalsNeeded ? urls.length : left)) throw lies[0];
      const refusal = failures.find(isRefusal);
      if (refusal && !refusalsNeeded) throw refusal;
      const wishes = failures.map((error) =>
        error instanceof LedgerError ? error.retryAfterMs : 0,
      );
      await pause(Math.min(backoffMs(round, Math.max(...wishes.flat())), leftMs()));
    }
    const said = failures.flatMap((error, place) => `${urls[place].host}: ${error.message}`);
    // A write that has been sent may still execute, which only `timed_out` tells its caller.
    if (!isWrite && failures.some(({ code }) => code === "not_current")) {
      throw new NotCurrent(said.join("; "), null);
    }
    const got =
      answers.size > 0 ? `${answers.size} of ${least} required responses` : "no response";
    const message = `${got} within ${this.timeoutMs} ms (${said.join("; ")})`;
    const help = "A write may still execute. Retry it with the same id, or send the same bytes.";
    throw new LedgerError("timed_out", message, help, {
      cause: new AggregateError(failures.flat()),
    });
  }
}
