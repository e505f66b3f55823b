// Reads the newest state, and finds out whether it is current.
//
// A proof shows that a value was in the ledger at some height, but not that it is still there. A
// member that is faulty or cut off can therefore serve an old value with a valid proof. So a read
// takes the greatest height among the answers, and asks until a quorum has attested that nothing
// newer was durable (attestations.js). A client that reaches a quorum asks it directly. Otherwise a
// member relays the question to the others.
//
// If the attestations are too few, an ordinary read still succeeds, but says so. A check before
// signing keeps trying instead, because an old state could make the client publish a secret.

import { AccessError, checkAccess, denial, isWithheld } from "./access.js";
import { isClosed } from "./closed.js";
import { LedgerError, ProofError } from "./errors.js";
import { attemptWith, backoffMs, isRefusal, open, pause, request, silence } from "./members.js";
import { GRACE_MS, Round } from "./read-round.js";

/** @import { Tally } from "./attestations.js" */
/** @import { Ask, Members } from "./members.js" */
/** @import { Certified, Proved } from "./proofs.js" */

/** The time that slow members get in the first round, so that a fast liar cannot outrun them. */
const PATIENCE_MS = 5000;
const STATUS_MS = 2000;

/** When a member last held up a read. Such members are asked last. @type {WeakMap<URL, number>} */
const passedOver = new WeakMap();
/** The stale responses that lack only a witness. @type {WeakSet<Proved>} */
const explained = new WeakSet();

/** @param {Proved} proved */
export const isExplained = (proved) => explained.has(proved);

/**
 * Returns the newest response, which is never from below the height `seen.height`. It has the field
 * `stale`, a sentence for the user, if it may be out of date.
 * @template {Proved} T
 * @param {Members} members
 * @param {{height: number, seats: number}} seen The newest block that the client has verified.
 * @param {() => Promise<Tally>} newTally
 * @param {(ask: Ask) => Promise<T>} prove Fetches a member's response and verifies it.
 * @param {boolean} [mayBeAbsent] Members withhold their proof because the key is absent. If f + 1
 *   of them do, a value that fewer members prove is returned only if it is current.
 * @param {number} [signingLeast] Makes this a check before signing, which must be current. If a
 *   short list of addresses rules that out, so many members must respond instead.
 * @returns {Promise<T & {stale?: string}>}
 */
export async function readNewest(members, seen, newTally, prove, mayBeAbsent, signingLeast) {
  const deadline = performance.now() + members.timeoutMs;
  const leftMs = () => deadline - performance.now();
  /** @type {Map<URL, LedgerError | ProofError>} */
  const failures = new Map();
  for (let round = 0; ; round++) {
    const limitMs = Math.min(PATIENCE_MS * 2 ** round, Math.max(leftMs(), GRACE_MS));
    const read = new Round(members.urls, seen, await newTally());
    read.isForSigning = Boolean(signingLeast);
    await askRound(members, read, prove, limitMs, 2 ** round, failures);
    for (const url of failures.keys()) if (!members.urls.includes(url)) failures.delete(url);
    read.denied = deniedIn(failures);
    const { answers, faults, isFresh } = read;
    const [newest] = answers;
    if (read.isCurrent) return newest.proved;
    const withheld = withheldIn(failures, faults, members.urls.length);
    if (withheld && (!isFresh || (mayBeAbsent && answers.length <= faults))) throw withheld;
    // An unconfirmed answer may show a closed key before it got its last value.
    const closed = [...failures.values()].filter(isClosed);
    if (answers.length <= faults && closed.length >= Math.min(faults + 1, members.urls.length)) {
      throw closed[0];
    }
    const least = signingLeast ?? 1;
    if (isFresh && (!signingLeast || (await maySign(read, least)))) {
      const why = signingLeast ? read.shortfall : await doubt(read);
      const proved = { ...newest.proved, stale: staleness(newest.proved.certified, why) };
      if (read.isAttested) explained.add(proved);
      return proved;
    }
    for (const { url, proved } of answers) {
      if (proved.certified.height >= seen.height) continue;
      const message = `the member is at height ${proved.certified.height}, behind ${seen.height}`;
      failures.set(url, new LedgerError("behind", message, "Ask another member."));
    }
    const errors = [...failures.values()];
    checkAccess(errors, members.urls.length, least);
    const left = read.serving;
    const lies = errors.filter((error) => error instanceof ProofError);
    if (lies.length === left || (lies.length > 0 && leftMs() <= 0 && !signingLeast)) throw lies[0];
    const refusal = answers.length === 0 && errors.find(isRefusal);
    const alike = refusal ? errors.filter(({ code }) => code === refusal.code) : [];
    if (alike.length >= least) throw refusal;
    if (leftMs() <= 0) {
      const each = [...failures].map(([url, error]) => `${url.host}: ${error.message}`);
      const message = isFresh
        ? `the newest state was not confirmed within ${members.timeoutMs} ms, so nothing was ` +
          `sent: ${[read.shortfall, ...each].join("; ")}`
        : `no response within ${members.timeoutMs} ms (${each.join("; ")})`;
      const help = "Check that the members are running, or list more of them.";
      throw new LedgerError("timed_out", message, help, { cause: new AggregateError(errors) });
    }
    const wishes = errors.map((error) => (error instanceof LedgerError ? error.retryAfterMs : 0));
    await pause(Math.min(backoffMs(round, Math.max(...wishes)), leftMs()));
  }
}

/** Counts the members that have denied access. @param {Map<URL, unknown>} failures */
function deniedIn(failures) {
  return [...failures.values()].filter((error) => error instanceof AccessError).length;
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
 * Asks as many members as `read` wants, and further ones if those fail, lag or are silent.
 * @template {Proved} T
 * @param {Members} members @param {Round<T>} read Receives the answers.
 * @param {(ask: Ask) => Promise<T>} prove @param {number} limitMs @param {number} scale
 * @param {Map<URL, LedgerError | ProofError>} failures Receives each member's last failure.
 */
async function askRound(members, read, prove, limitMs, scale, failures) {
  const order = members.inOrder();
  const unasked = order.filter((url) => !(failures.get(url) instanceof AccessError));
  unasked.sort((a, b) => (passedOver.get(a) ?? 0) - (passedOver.get(b) ?? 0));
  const [over, listed] = [new AbortController(), members.urls.length];
  const { signal } = over;
  /** @type {Map<URL, Promise<{url: URL, proved?: T, error?: unknown}>>} */
  const waiting = new Map();
  /** The members that were asked without `relay`. @type {Set<URL>} */
  const direct = new Set();
  /** The members that have failed, or whose answers added no seat. @type {Set<URL>} */
  const useless = new Set();
  const hasAnswered = (url) => read.answers.some((answer) => answer.url === url);
  /** Leaves out the members that relay, because they wait for others. */
  const askedAt = new Map();
  const ask = (url, relay) => {
    if (!relay) askedAt.set(url, performance.now());
    if (!relay) direct.add(url);
    const attempt = (askMember) => read.tally.fetch(askMember, relay, prove);
    const proving = attemptWith(attempt, (path) => request(url, path, { signal }));
    waiting.set(
      url,
      proving.then(
        (answer) => ({ url, ...answer }),
        (error) => ({ url, error }),
      ),
    );
  };
  const timers = [];
  const after = (ms, word) => new Promise((resolve) => timers.push(setTimeout(resolve, ms, word)));
  let hedge = after(GRACE_MS, "hedge");
  const ends = [after(limitMs, "end")];
  const start = performance.now();
  let [hedges, firstMs] = [0, 0];
  try {
    while (!read.isCurrent) {
      read.denied = deniedIn(failures);
      const patienceMs = read.patienceMs(firstMs, scale);
      if (patienceMs < limitMs) ends.push(after(patienceMs, "end"));
      if (withheldIn(failures, read.faults, listed)) {
        ends.push(after(GRACE_MS, "end"));
      }
      for (const url of unasked.splice(0, read.requestsWanted(hedges) - waiting.size)) {
        ask(url, hedges > 0 || !read.isDirect);
      }

      // A member may reach those that this client cannot.
      const able = read.answers.filter(({ url }) => direct.has(url));
      const isNobodyLeft = unasked.length === 0 && (hedges > 0 || waiting.size === 0);
      if (able.length > 0 && isNobodyLeft) {
        direct.clear();
        ask((able.find(({ url }) => !useless.has(url)) ?? able[0]).url, true);
      }
      if (waiting.size === 0) break;

      const next = await Promise.race([...waiting.values(), ...ends, hedge]);
      if (next === "end") break;
      if (typeof next === "string") {
        hedges++;
        hedge = after(GRACE_MS, "hedge");
        continue;
      }
      const { url, proved, attestations, error } = next;
      waiting.delete(url);
      if (proved) {
        if (!read.add(url, proved, attestations)) useless.add(url);
        failures.delete(url);
        firstMs ||= performance.now() - start;
      } else if (error instanceof LedgerError || error instanceof ProofError) {
        // A member that fails to relay has still given its own answer.
        if (!hasAnswered(url)) failures.set(url, error);
        useless.add(url);
      } else throw error;
    }
  } finally {
    for (const timer of timers) clearTimeout(timer);
    // Aborting is costly even for requests that have ended.
    if (waiting.size > 0) over.abort();
  }
  const silent = [...waiting.keys()].filter((url) => !hasAnswered(url));
  for (const url of silent) {
    if (!failures.has(url)) failures.set(url, silence(url));
  }
  // The next read should begin with members that make it current in one round trip.
  for (const url of [...(read.isCurrent ? useless : []), ...(hedges > 0 ? silent.reverse() : [])]) {
    passedOver.set(url, performance.now());
  }
  for (const url of silent) {
    const waitedMs = performance.now() - (askedAt.get(url) ?? Infinity);
    if (waitedMs >= GRACE_MS) members.nearest.distrust(url);
  }
  if (read.answers.length > 0) members.prefer(order.find(hasAnswered));
}

/**
 * Returns whether a check before signing may go on, although its read is not current.
 * @param {Round<Proved>} read @param {number} least
 */
async function maySign(read, least) {
  const { answers, confirming, serving } = read;
  // If the whole quorum has answered, the other addresses may belong to no member at all.
  if (read.isAttested) return isInContact(answers[0].url);

  const needed = Math.max(least, Math.min(confirming, serving));
  if (serving >= read.count.quorum || answers.length < needed) return false;
  return isInContact(answers[0].url);
}

/**
 * Returns why a read is not current, which a client with few members asks one of them.
 * @param {Round<Proved>} read
 */
async function doubt(read) {
  // Even in a committee that tolerates no fault, one member can be cut off.
  const hasFew = read.serving < Math.max(read.count.quorum, read.confirming);
  if (hasFew && !(await isInContact(read.answers[0].url))) return NO_QUORUM;
  return read.shortfall;
}

/** Returns whether a member says that it has a quorum and has caught up. @param {URL} url */
async function isInContact(url) {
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
  return hasQuorum(status?.json) && !isCatchingUp;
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
