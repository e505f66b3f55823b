// Asks members over HTTP, and goes on at another where one fails, lags or lies.
//
// Source: docs/use/http.md. Holds: a request is the same at every member; each call ends within its
// time; no answer is read beyond `ANSWER_BYTES_MAX`. Elsewhere: what is believed (client.js).

import { join, parseExactly } from "./bytes.js";
import { LedgerError, ProofError } from "./errors.js";

/** A proof file of 64 MiB, and the rest. */
const ANSWER_BYTES_MAX = 80 << 20;
/**
 * How long a member has in the first round; it doubles with each, so a slow ledger gets through.
 */
const PATIENCE_MS = 2000;
const PAUSE_MS_MAX = 5000;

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
 */
export function refusalOf(status, body) {
  let said;
  try {
    said = parseExactly(body);
  } catch {
    // A proxy's own page.
  }
  if (typeof said?.code !== "string") {
    const help = "Check that the member is running, and that any proxy forwards requests to it.";
    return new LedgerError(
      "unreachable",
      `the response (HTTP ${status}) is not a member's JSON`,
      help,
    );
  }
  const words = (/** @type {unknown} */ it) => (typeof it === "string" ? it : "");
  const error = new LedgerError(said.code, words(said.message) || said.code, words(said.help));
  const retryAfterMs = Number.isFinite(said.retry_after_ms) ? said.retry_after_ms : 0;
  return Object.assign(error, { status, retryAfterMs });
}

/**
 * One request. An absent key is an answer, since it has a proof.
 * @param {URL} url @param {RequestInit} init @returns {Promise<{text: string, json: any}>}
 */
export async function request(url, init) {
  let status, text;
  try {
    const response = await fetch(url, { ...init, redirect: "error" });
    [status, text] = [response.status, await textOf(response)];
  } catch (cause) {
    throw unreachable(url, cause);
  }
  try {
    const json = parseExactly(text || "{}");
    if (json instanceof Object && (status < 300 || json.proof)) return { text, json };
  } catch {
    // Told below.
  }
  throw refusalOf(status, text);
}

/**
 * @typedef {(path: string, init?: RequestInit) => ReturnType<typeof request>} Ask Of one member.
 */

/** The members that a client knows. */
export class Members {
  /** Who answered last, and is asked first. */
  #first = 0;

  /** @param {string | string[]} addresses @param {number} timeoutMs */
  constructor(addresses, timeoutMs) {
    const all = new Set(
      [addresses ?? []].flat().map((it) => new URL(it.replace(/\/*$/, "/")).href),
    );
    this.urls = [...all].map((address) => new URL(address));
    if (all.size === 0 || this.urls.some(({ protocol }) => !/^https?:$/.test(protocol))) {
      throw new TypeError("list at least one member, each as http://HOST:PORT or https://…");
    }
    this.timeoutMs = timeoutMs;
  }

  /** Returns the addresses in the order in which they should be asked. */
  inOrder() {
    return [...this.urls.slice(this.#first), ...this.urls.slice(0, this.#first)];
  }

  /** Asks this member first from now on. @param {URL} url */
  prefer(url) {
    this.#first = this.urls.indexOf(url);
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
   * As `any`, of `wanted` different members: fewer are no answer.
   * @template T
   * @param {number} wanted
   * @param {(ask: Ask) => Promise<T>} attempt
   * @param {number} [refusalsNeeded]
   */
  async several(wanted, attempt, refusalsNeeded) {
    /** By place, in the order in which they came. @type {Map<number, T>} */
    const answers = new Map();
    const deadline = performance.now() + this.timeoutMs;
    const leftMs = () => Math.ceil(deadline - performance.now());
    /** What each member said last. @type {(LedgerError | ProofError)[]} */
    const failures = [];
    for (let round = 0; leftMs() > 0; round++) {
      const first = this.#first;
      for (let step = 0; step < this.urls.length && leftMs() > 0; step++) {
        const place = (first + step) % this.urls.length;
        if (answers.has(place)) continue;
        /** @type {Ask} */
        const ask = (path, init) => {
          const ms = Math.max(1, Math.min(PATIENCE_MS * 2 ** round, leftMs()));
          return request(new URL(path, this.urls[place]), {
            ...init,
            signal: AbortSignal.timeout(ms),
          });
        };
        try {
          answers.set(place, await attempt(ask));
          delete failures[place];
          if (answers.size === 1) this.#first = place;
          if (answers.size < wanted) continue;
          return [...answers.values()];
        } catch (error) {
          if (!(error instanceof LedgerError || error instanceof ProofError)) throw error;
          failures[place] = error;
          if (!refusalsNeeded || !isRefusal(error)) continue;
          const alike = failures.filter((other) => isRefusal(other) && other.code === error.code);
          if (alike.length >= Math.min(refusalsNeeded, this.urls.length)) throw error;
        }
      }
      const lies = failures.filter((error) => error instanceof ProofError);
      if (lies.length === this.urls.length) throw lies[0];
      const refusal = failures.find(isRefusal);
      if (refusal && !refusalsNeeded) throw refusal;
      const wishes = failures.map((error) =>
        error instanceof LedgerError ? error.retryAfterMs : 0,
      );
      await pause(Math.min(backoffMs(round, Math.max(...wishes.flat())), leftMs()));
    }
    const said = failures.flatMap((error, place) => `${this.urls[place].host}: ${error.message}`);
    const got =
      answers.size > 0 ? `${answers.size} of ${wanted} required responses` : "no response";
    const message = `${got} within ${this.timeoutMs} ms (${said.join("; ")})`;
    const help = "A write may still execute. Retry it with the same id, or send the same bytes.";
    throw new LedgerError("timed_out", message, help, {
      cause: new AggregateError(failures.flat()),
    });
  }
}
