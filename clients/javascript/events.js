// Follows the executed transactions of a ledger, at whichever member has them.
//
// Source: docs/use/http.md, "Events"; the EventSource section of the HTML standard.
// Holds: sequences ascend, and without a filter none is left out. Events carry no proof.

import { bytes, hex, parseExactly } from "./bytes.js";
import { LedgerError } from "./errors.js";
import { backoffMs, isRefusal, pause, refusalOf, textOf, unreachable } from "./members.js";

/**
 * @typedef {object} Event
 * @property {number} sequence Its place among all executed transactions.
 * @property {number} height
 * @property {string} time
 * @property {string} client
 * @property {bigint} clientSequence
 * @property {string | null} signer
 * @property {any} operation In the application's JSON: `{put: {key, value}}`.
 * @property {{code: number, code_name?: string, value: string, encoding: string}} result
 */
/**
 * @typedef {object} Following
 * @property {number} [from] The first sequence; 0 without it.
 * @property {import("./bytes.js").Data} [prefix] Only what is about keys that begin so.
 * @property {string} [signer] Only of this key, member, or member/client.
 * @property {AbortSignal} [signal] Ends it.
 */

/** A member that runs gives a sign of life every ten seconds. */
const SILENCE_MS = 15000;
const OPENING_MS = 5000;
/** Characters of one event, at most. */
const EVENT_LENGTH_MAX = 16 << 20;
/** Events that one message passes over, at most: they are of one block. */
const PASSED_MAX = 1 << 20;

/**
 * Goes on until `signal`, or until every member refuses, as when the events are pruned.
 * @param {URL[]} urls @param {Following} following @returns {AsyncGenerator<Event>}
 */
export async function* follow(urls, { from = 0, prefix, signer, signal }) {
  const filter = new URLSearchParams(signer === undefined ? {} : { signer });
  if (prefix?.length) {
    filter.set("prefix", hex(bytes(prefix)));
    filter.set("encoding", "hex");
  }
  const isWhole = String(filter) === "";
  let [next, failures, refusals] = [from, 0, 0];
  for (let turn = 0; !signal?.aborted; turn++) {
    const url = new URL(`v1/events?from=${next}`, urls[turn % urls.length]);
    for (const [name, value] of filter) url.searchParams.set(name, value);
    let wishedMs = 0;
    try {
      for await (const fields of messages(url, signal)) {
        if (fields.event === "error") throw refusalOf(503, fields.data);
        if (fields.data) {
          const event = eventOf(url, fields.data);
          if (event.sequence !== next) break;
          [next, failures, refusals] = [event.sequence + 1, 0, 0];
          yield event;
          if (signal?.aborted) return;
        } else if (!fields.retry) {
          if ("id" in fields) {
            // An id alone is the last of the events that the filter passed over.
            const passed = /^\d+$/.test(fields.id) ? Number(fields.id) + 1 - next : 0;
            if (isWhole || passed < 1 || passed > PASSED_MAX) break;
            next += passed;
          }
          [failures, refusals] = [0, 0];
          // An idle member may be one that is cut off from the others.
          if (urls.length > 1 && "" in fields) break;
        }
      }
    } catch (error) {
      if (!(error instanceof LedgerError)) throw error;
      refusals = isRefusal(error) ? refusals + 1 : 0;
      if (refusals >= urls.length) throw error;
      wishedMs = urls.length === 1 ? error.retryAfterMs : 0;
    }
    await pause(backoffMs(Math.floor(failures++ / urls.length), wishedMs), signal);
  }
}

/** @param {URL} url @param {string} data @returns {Event} */
function eventOf(url, data) {
  try {
    const { sequence, height, time, client, signer, operation, result, ...rest } =
      parseExactly(data);
    if (!Number.isSafeInteger(sequence)) throw new TypeError("an event without a sequence");
    const clientSequence = BigInt(rest.client_sequence);
    return { sequence, height, time, client, clientSequence, signer, operation, result };
  } catch (cause) {
    throw unreachable(url, cause);
  }
}

/**
 * The messages of one stream, as their fields; a comment is the field without a name.
 * @param {URL} url @param {AbortSignal} [signal] @returns {AsyncGenerator<Record<string, string>>}
 */
async function* messages(url, signal) {
  const stream = new AbortController();
  const end = () => stream.abort();
  /**
   * Only the member's silence counts, not the time that the caller takes.
   * @type {<T>(ms: number, coming: Promise<T>) => Promise<T>}
   */
  const within = (ms, coming) => {
    const timer = setTimeout(end, ms);
    const failed = (/** @type {unknown} */ cause) => Promise.reject(unreachable(url, cause));
    return coming.catch(failed).finally(() => clearTimeout(timer));
  };
  signal?.addEventListener("abort", end);
  try {
    const response = await within(
      OPENING_MS,
      fetch(url, { signal: stream.signal, redirect: "error" }),
    );
    if (!response.ok || !response.body) {
      throw refusalOf(response.status, await within(OPENING_MS, textOf(response)));
    }
    const [reader, decoder] = [response.body.getReader(), new TextDecoder()];
    for (let held = ""; held.length <= EVENT_LENGTH_MAX; ) {
      const { done, value } = await within(SILENCE_MS, reader.read());
      if (done) return;
      const whole = (held + decoder.decode(value, { stream: true })).split("\n\n");
      held = whole.pop() ?? "";
      for (const message of whole) {
        const lines = message.split("\n").map((line) => /^([^:]*):? ?(.*)$/s.exec(line) ?? []);
        yield Object.fromEntries(lines.map(([, name, text]) => [name, text]));
      }
    }
  } finally {
    signal?.removeEventListener("abort", end);
    end();
  }
}
