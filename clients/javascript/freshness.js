// Chooses the newest of several members' verified responses.
//
// A proof shows that a value was in the ledger at some height, but not that it is still there. A
// member that is faulty or cut off can therefore serve an old value with a valid proof. Among f + 1
// members at least one is correct, so a read asks that many and takes the greatest height. If fewer
// respond, the read still succeeds, but says how old its result is.

import { AccessError, checkAccess, denial, isWithheld } from "./access.js";
import { isClosed } from "./closed.js";
import { LedgerError, ProofError } from "./errors.js";
import { attemptWith, backoffMs, isRefusal, open, pause, request, unreachable } from "./members.js";
import { faultsOf } from "./views.js";

/** @import { Ask, Members } from "./members.js" */
/** @import { Certified, Proved } from "./proofs.js" */

/** The time that slow members get in the first round, so that a fast liar cannot outrun them. */
const PATIENCE_MS = 5000;
/** The silence after which a member is presumed down, if the read can do without it. */
const GRACE_MS = 350;
const STATUS_MS = 2000;

/**
 * Returns the newest response, which is never from below the height `seen.height`. It has the field
 * `stale`, a sentence for the user, if it may be out of date.
 * @template {Proved} T
 * @param {Members} members
 * @param {{height: number, seats: number}} seen The newest block that the client has verified.
 * @param {(ask: Ask) => Promise<T>} prove Fetches a member's response and verifies it.
 * @param {boolean} [mayBeAbsent] Members withhold their proof because the key is absent. If f + 1
 *   of them do, a value that fewer members prove is probably an old one, so it is not returned.
 * @param {boolean} [mustConvince] Returns null unless f + 1 members, or all listed ones, respond.
 * @returns {Promise<T & {stale?: string}>}
 */
export async function readNewest(members, seen, prove, mayBeAbsent, mustConvince) {
  const deadline = performance.now() + members.timeoutMs;
  const leftMs = () => deadline - performance.now();
  /** @type {Map<URL, LedgerError | ProofError>} */
  const failures = new Map();
  for (let round = 0; ; round++) {
    const limitMs = Math.min(PATIENCE_MS * 2 ** round, Math.max(leftMs(), GRACE_MS));
    const { answers, faults } = await askRound(members, seen, prove, limitMs, failures);
    for (const url of failures.keys()) if (!members.urls.includes(url)) failures.delete(url);
    const [newest] = answers.sort((a, b) => b.proved.certified.height - a.proved.certified.height);
    const isFresh = newest && newest.proved.certified.height >= seen.height;
    const withheld = withheldIn(failures, faults, members.urls.length);
    if (withheld && (!isFresh || (mayBeAbsent && answers.length <= faults))) throw withheld;
    // An unconfirmed answer may show a closed key before it got its last value.
    const closed = [...failures.values()].filter(isClosed);
    if (answers.length <= faults && closed.length >= Math.min(faults + 1, members.urls.length)) {
      throw closed[0];
    }
    const least = mustConvince ? Math.min(faults + 1, members.urls.length) : 1;
    if (isFresh) {
      if (answers.length < least) return null;
      const why = await doubt(members.urls.length, answers.length, faults, newest.url);
      return why
        ? { ...newest.proved, stale: staleness(newest.proved.certified, why) }
        : newest.proved;
    }
    for (const { url, proved } of answers) {
      const message = `the member is at height ${proved.certified.height}, behind ${seen.height}`;
      failures.set(url, new LedgerError("behind", message, "Ask another member."));
    }
    const errors = [...failures.values()];
    checkAccess(errors, members.urls.length, least);
    const left = members.urls.length - errors.filter((it) => it instanceof AccessError).length;
    const lies = errors.filter((error) => error instanceof ProofError);
    if (lies.length === left || (lies.length > 0 && leftMs() <= 0)) throw lies[0];
    const refusal = answers.length === 0 && errors.find(isRefusal);
    if (refusal) throw refusal;
    if (leftMs() <= 0) {
      const each = [...failures].map(([url, error]) => `${url.host}: ${error.message}`);
      const message = `no response within ${members.timeoutMs} ms (${each.join("; ")})`;
      const help = "Check that the members are running, or list more of them.";
      throw new LedgerError("timed_out", message, help, { cause: new AggregateError(errors) });
    }
    const wishes = errors.map((error) => (error instanceof LedgerError ? error.retryAfterMs : 0));
    await pause(Math.min(backoffMs(round, Math.max(...wishes)), leftMs()));
  }
}

/**
 * Returns the error to throw if at least one correct member has withheld its proof.
 * @param {Map<URL, LedgerError | ProofError>} failures @param {number} faults
 * @param {number} listed
 */
function withheldIn(failures, faults, listed) {
  const errors = [...failures.values()].filter(isWithheld);
  return errors.length >= Math.min(faults + 1, listed) ? denial(errors) : undefined;
}

/**
 * Asks f + 1 members at once, and further ones if those fail, lag or are silent.
 * @template {Proved} T
 * @param {Members} members @param {{height: number, seats: number}} seen
 * @param {(ask: Ask) => Promise<T>} prove @param {number} limitMs
 * @param {Map<URL, LedgerError | ProofError>} failures Receives each member's last failure.
 */
async function askRound(members, seen, prove, limitMs, failures) {
  const unasked = members.inOrder().filter((url) => !(failures.get(url) instanceof AccessError));
  const [over, listed] = [new AbortController(), members.urls.length];
  const { signal } = over;
  /** @type {{url: URL, proved: T}[]} */
  const answers = [];
  /** @type {Map<URL, Promise<{url: URL, proved?: T, error?: unknown}>>} */
  const waiting = new Map();
  const timers = [];
  const after = (ms, word) => new Promise((resolve) => timers.push(setTimeout(resolve, ms, word)));
  const hedge = after(GRACE_MS, "hedge");
  const ends = [after(limitMs, "end")];
  const start = performance.now();
  let [faults, isHedging, firstMs] = [faultsOf(Math.max(seen.seats, listed)), false, 0];
  try {
    while (waiting.size > 0 || unasked.length > 0) {
      // Even a committee that tolerates no fault can have a member that lags.
      const missing = Math.min(Math.max(faults + 1, 2), listed) - answers.length;
      const isFresh = answers.some(({ proved }) => proved.certified.height >= seen.height);
      if (isFresh && missing <= 0) break;
      if (isFresh && answers.length >= Math.min(faults + 1, listed - faults)) {
        ends.push(after(Math.max(GRACE_MS, 4 * firstMs), "end"));
      }
      if (withheldIn(failures, faults, listed)) {
        ends.push(after(GRACE_MS, "end"));
      }
      const count = isHedging ? listed : Math.max(missing, 1) - waiting.size;
      for (const url of unasked.splice(0, count)) {
        const proving = attemptWith(prove, (path) => request(url, path, { signal }));
        waiting.set(
          url,
          proving.then(
            (proved) => ({ url, proved }),
            (error) => ({ url, error }),
          ),
        );
      }
      const next = await Promise.race([
        ...waiting.values(),
        ...ends,
        ...(isHedging ? [] : [hedge]),
      ]);
      if (next === "end") break;
      if (typeof next === "string") {
        isHedging = true;
        continue;
      }
      const { url, proved, error } = next;
      waiting.delete(url);
      if (proved) {
        if (answers.length === 0) members.prefer(url);
        answers.push({ url, proved });
        failures.delete(url);
        firstMs ||= performance.now() - start;
        // The proof may reveal a newer and larger committee.
        faults = Math.max(faults, faultsOf(proved.certified.seats));
      } else if (error instanceof LedgerError || error instanceof ProofError) {
        failures.set(url, error);
      } else throw error;
    }
  } finally {
    for (const timer of timers) clearTimeout(timer);
    // Aborting is costly even for requests that have ended.
    if (waiting.size > 0) over.abort();
  }
  for (const url of waiting.keys()) {
    if (!failures.has(url)) failures.set(url, unreachable(url, undefined));
  }
  return { answers, faults };
}

/**
 * Returns the reason why a read may be out of date, or null if there is none.
 * @param {number} listed @param {number} answered @param {number} faults
 * @param {URL} url The member that gave the newest response.
 */
async function doubt(listed, answered, faults, url) {
  // Even in a committee that tolerates no fault, one member can be cut off.
  faults = Math.max(faults, 1);
  if (answered > faults) return null;
  if (listed > faults) {
    return `only ${answered} of the ${faults + 1} members needed to confirm it responded`;
  }
  const signal = AbortSignal.timeout(STATUS_MS);
  const [status, isCatchingUp] = await Promise.all([
    request(url, "v1/status", { signal }).catch(() => null),
    open(url, "readyz", { signal }).then(
      (response) => {
        response.body?.cancel().catch(() => {});
        return response.status === 503;
      },
      () => false,
    ),
  ]);
  return hasQuorum(status?.json) && !isCatchingUp ? null : NO_QUORUM;
}

export const NO_QUORUM = "the member has lost contact with a quorum";

/** Returns whether a member reports that it is in contact with a quorum. @param {any} status */
export function hasQuorum(status) {
  const { condition, reachable } = status?.views ?? {};
  const isCounted = typeof reachable === "number" && typeof status.quorum === "number";
  return condition === "live" && isCounted && reachable >= status.quorum;
}

/** Says how old a response is. @param {Certified} certified @param {string} why */
export function staleness({ height, time }, why) {
  const age = duration((Date.now() - Date.parse(time)) / 1000);
  return `this answer may be out of date: it is from block ${height}, made ${age} ago, and ${why}`;
}

/** Writes a duration in its two largest units, for example `3m 20s`. @param {number} seconds */
function duration(seconds) {
  const count = (/** @type {number} */ unit) => Math.floor(Math.max(seconds, 0) / unit);
  if (count(86400) > 0) return `${count(86400)}d ${count(3600) % 24}h`;
  if (count(3600) > 0) return `${count(3600)}h ${count(60) % 60}m`;
  return count(60) > 0 ? `${count(60)}m ${count(1) % 60}s` : `${count(1)}s`;
}
