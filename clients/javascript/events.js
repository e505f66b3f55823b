// Follows the executed transactions of a ledger, at whichever member has them.
//
// Source: docs/use/http.md, "Events"; the EventSource section of the HTML standard.
// Holds: sequences ascend, and without a filter none is left out. Every event is verified
// before it is delivered (receipts.js).

import { AccessError, denial, Denials } from "./access.js";
import { bytes, hex, join, parseExactly } from "./bytes.js";
import { LedgerError, need, ProofError } from "./errors.js";
import { backoffMs, isRefusal, open, pause, refusalOf, textOf, unreachable } from "./members.js";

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
 * @property {string} [party] Only the steps of agreements that may concern this name.
 * @property {AbortSignal} [signal] Ends it.
 */

/** A member that runs gives a sign of life every ten seconds. */
const SILENCE_MS = 15000;
const OPENING_MS = 5000;
/** Characters of one event, at most. */
const EVENT_LENGTH_MAX = 16 << 20;
/** Events that one message passes over, at most: they are of one block. */
const PASSED_MAX = 1 << 20;
/** A member sends pieces of this size only if further events are ready. */
const BUSY_PIECE_BYTES = 16 << 10;
/** A proof costs a request and contains whole groups, so it should cover many such pieces. */
const BATCH_BYTES_MAX = 512 << 10;

/**
 * Goes on until `signal`, or until every member refuses, as when the events are pruned. Throws a
 * `ProofError` if every member has failed since the last progress, and one of them lied.
 * Throws a `LedgerError` if members have offered events for `timeoutMs` without proving them.
 * @param {URL[]} listed @param {import("./receipts.js").EventVerifier} verifier
 * @param {Following} following @param {number} timeoutMs @returns {AsyncGenerator<Event>}
 */
export async function* follow(listed, verifier, following, timeoutMs) {
  const { from = 0, prefix, signer, party, signal } = following;
  const filter = new URLSearchParams(signer === undefined ? {} : { signer });
  if (party !== undefined) filter.set("party", party);
  if (prefix?.length) {
    filter.set("prefix", hex(bytes(prefix)));
    filter.set("encoding", "hex");
  }
  const isWhole = String(filter) === "";
  let [next, failures, refusals] = [from, 0, 0];
  /** The last lie since the stream made progress. @type {ProofError | undefined} */
  let lie;
  /** The time spent on events that nobody proved, since the stream last made progress. */
  let unprovedMs = 0;
  /** The members that failed to deliver event `next` on their last turn. @type {Set<URL>} */
  const unproved = new Set();
  let idleTurn = -Infinity;
  const denied = new Denials();
  const advance = (/** @type {number} */ to) => {
    if (to > next) unproved.clear();
    [next, failures, refusals, lie, unprovedMs] = [to, 0, 0, undefined, 0];
  };
  for (let turn = 0; !signal?.aborted; turn++) {
    denied.expire();
    const urls = listed.filter((url) => !denied.has(url));
    if (urls.length === 0) throw denial([...denied.values()]);
    const member = urls[turn % urls.length];
    const path = `v1/events?from=${next}${isWhole ? "" : `&${filter}`}`;
    let [wishedMs, isIdle] = [0, false];
    /** When we began to wait for the proof of this member's events. @type {number | undefined} */
    let waitingSince;
    try {
      await verifier.checkChain(member, OPENING_MS);
      for await (const batch of messages(member, path, signal)) {
        if (isWhole && batch.some((fields) => "id" in fields && !fields.data)) {
          await verifier.requireFullRead(member);
        }
        const { claims, due } = claimsIn(batch, next, isWhole);
        waitingSince = performance.now();
        for await (const event of verifier.verify(member, claims)) {
          advance(event.sequence + 1);
          yield event;
          if (signal?.aborted) return;
          waitingSince = performance.now();
        }
        if (next < due) {
          await verifier.verifyExists(member, due - 1);
          advance(due);
        }
        const ending = batch.find((fields) => fields.event === "error");
        waitingSince = ending ? performance.now() : undefined;
        if (ending) throw refusalOf(503, ending.data, member);
        if (batch.some((fields) => "" in fields)) {
          unproved.delete(member);
          refusals = 0;
          // If a correct member has failed to deliver the event, the ledger is not idle.
          if (unproved.size <= verifier.faults) advance(next);
          // An idle member may be one that is cut off from the others.
          isIdle = urls.length > 1;
          if (isIdle) break;
        }
      }
    } catch (error) {
      if (signal?.aborted) return;
      if (error instanceof AccessError) {
        denied.set(member, error);
        unproved.delete(member);
        // The turns are now counted among fewer members.
        [failures, refusals] = [0, 0];
        turn--;
        continue;
      }
      // Do not wait for the last f members to come back, because they may all be faulty.
      const isHopeless = 2 * urls.length < denied.size && failures >= urls.length;
      if (isHopeless && error.code === "unreachable") throw denial([...denied.values()]);
      if (error instanceof ProofError) lie = error;
      else if (!(error instanceof LedgerError)) throw error;
      refusals = isRefusal(error) ? refusals + 1 : 0;
      if (refusals >= urls.length) throw error;
      if (waitingSince && unprovedMs > timeoutMs && failures >= urls.length) throw error;
      wishedMs = urls.length === 1 && error instanceof LedgerError ? error.retryAfterMs : 0;
    }
    const round = Math.floor(failures / urls.length);
    if (waitingSince) unproved.add(member);
    else unproved.delete(member);
    if (isIdle) idleTurn = turn;
    else failures++;
    // `failures` can outlast a keep-alive, so it alone does not show that every member has failed.
    if (lie && failures >= urls.length && turn - idleTurn >= urls.length) throw lie;
    await pause(backoffMs(round, wishedMs), signal);
    if (waitingSince) unprovedMs += performance.now() - waitingSince;
  }
}

/**
 * Returns the events that `batch` claims, and the sequence that is due after it.
 * @param {Record<string, string>[]} batch @param {number} next @param {boolean} isWhole
 */
function claimsIn(batch, next, isWhole) {
  const claims = [];
  let due = next;
  for (const fields of batch) {
    if (fields.event === "error") break;
    if (fields.data) {
      const claim = eventOf(fields.data);
      need(claim.sequence === due, `the member left out event ${due}`);
      claims.push(claim);
      due++;
    } else if ("id" in fields) {
      // An id alone is the last of the events that the filter passed over.
      const passed = /^\d+$/.test(fields.id) ? Number(fields.id) + 1 - due : 0;
      need(!isWhole && passed >= 1 && passed <= PASSED_MAX, `the member left out event ${due}`);
      due += passed;
    }
  }
  return { claims, due };
}

/** @param {string} data @returns {Event} */
export function eventOf(data) {
  try {
    const { sequence, height, time, client, signer, operation, result, ...rest } =
      parseExactly(data);
    if (!Number.isSafeInteger(height)) throw new TypeError("its height is not a number");
    if (typeof (signer ?? "") !== "string") throw new TypeError("its signer is not a string");
    const clientSequence = BigInt(rest.client_sequence);
    return { sequence, height, time, client, clientSequence, signer, operation, result };
  } catch (cause) {
    throw new ProofError(`an event is malformed: ${/** @type {Error} */ (cause).message}`);
  }
}

/**
 * Returns a `read` that adds the pieces that have arrived behind the first one.
 * @param {ReadableStreamDefaultReader<Uint8Array>} reader
 */
function gathering(reader) {
  /** A read that has not been used yet. */
  let next;
  return async () => {
    const first = await (next ?? reader.read());
    next = undefined;
    if (first.done) return first;
    const pieces = [first.value];
    for (let size = first.value.length; size >= BUSY_PIECE_BYTES && size < BATCH_BYTES_MAX; ) {
      next = reader.read();
      // The next call reports the end of the stream, or its failure.
      const more = await Promise.race([next, pause(0)]).catch(() => {});
      if (!more || more.done) break;
      next = undefined;
      pieces.push(more.value);
      size += more.value.length;
    }
    return { done: false, value: join(pieces) };
  };
}

/**
 * The messages of one stream, as their fields; a comment is the field without a name. Messages that
 * arrive together are yielded together, so that one proof can cover all of them.
 * @param {URL} url @param {string} path @param {AbortSignal} [signal]
 * @returns {AsyncGenerator<Record<string, string>[]>}
 */
export async function* messages(url, path, signal) {
  const stream = new AbortController();
  const end = () => stream.abort();
  /**
   * Only the member's silence counts, not the time that the caller takes.
   * @type {<T>(ms: number, coming: Promise<T>) => Promise<T>}
   */
  const within = (ms, coming) => {
    const timer = setTimeout(end, ms);
    const failed = (/** @type {unknown} */ cause) =>
      Promise.reject(cause instanceof LedgerError ? cause : unreachable(url, cause));
    return coming.catch(failed).finally(() => clearTimeout(timer));
  };
  signal?.addEventListener("abort", end);
  let reader;
  try {
    const response = await within(OPENING_MS, open(url, path, { signal: stream.signal }));
    if (!response.ok || !response.body) {
      throw refusalOf(response.status, await within(OPENING_MS, textOf(response)), url);
    }
    reader = response.body.getReader();
    const [read, decoder] = [gathering(reader), new TextDecoder()];
    // Only a whole message is a sign of life, or a member could stall a reader with single bytes.
    let deadline = performance.now() + SILENCE_MS;
    for (let held = ""; held.length <= EVENT_LENGTH_MAX && performance.now() < deadline; ) {
      const { done, value } = await within(deadline - performance.now(), read());
      if (done) return;
      const whole = (held + decoder.decode(value, { stream: true })).split("\n\n");
      held = whole.pop() ?? "";
      const all = whole.map((message) => {
        const lines = message.split("\n").filter(Boolean);
        const fields = lines.map((line) => /^([^:]*):? ?(.*)$/s.exec(line) ?? []);
        return Object.fromEntries(fields.map(([, name, text]) => [name, text]));
      });
      const batch = all.filter((fields) => fields.data || "id" in fields || "" in fields);
      if (batch.length === 0) continue;
      yield batch;
      deadline = performance.now() + SILENCE_MS;
    }
  } finally {
    signal?.removeEventListener("abort", end);
    // Do not rely on the signal alone, because an open connection keeps Node.js running.
    reader?.cancel().catch(() => {});
    end();
  }
}
