// Reads the newest state, and finds out whether it is current.
//
// A proof shows that a value was in the ledger at some height, but not that it is still there. A
// member that is faulty or cut off can therefore serve an old value with a valid proof. So a read
// takes the greatest height among the answers, and asks until a quorum has attested that nothing
// newer was durable (attestations.js). A client that reaches a quorum asks it directly. Otherwise a
// member relays the question to the others.
//
// If the attestations stay too few, a read throws `NotCurrent` after a few seconds. A check before
// signing keeps trying for as long as its write may take.

import { AccessError, checkAccess, denial, isWithheld } from "./access.js";
import { isClosed } from "./closed.js";
import { LedgerError, ProofError } from "./errors.js";
import { attemptWith, backoffMs, isRefusal, pause, request, silence } from "./members.js";
import { ATTEST_MS, GRACE_MS, Round } from "./read-round.js";

/** @import { Tally } from "./attestations.js" */
/** @import { Ask, Members } from "./members.js" */
/** @import { Proved } from "./proofs.js" */

/** The time that slow members get in the first round, so that a fast liar cannot outrun them. */
const PATIENCE_MS = 5000;

/** When a member last held up a read. Such members are asked last. @type {WeakMap<URL, number>} */
const passedOver = new WeakMap();

/**
 * Returns the newest response, which is never from below the height `seen.height`, if it is current
 * or about the past.
 * @template {Proved} T
 * @param {Members} members
 * @param {{height: number, seats: number}} seen The newest block that the client has verified.
 * @param {() => Promise<Tally>} newTally
 * @param {(ask: Ask) => Promise<T>} prove Fetches a member's response and verifies it.
 * @param {boolean} [mayBeAbsent] Members withhold their proof because the key is absent. If f + 1
 *   of them do, a value that fewer members prove is returned only if it is current.
 * @param {number} [signingLeast] Makes this a check before signing, which gives up early only if
 *   fewer than so many members accept the credentials.
 * @returns {Promise<T>}
 */
export async function readNewest(members, seen, newTally, prove, mayBeAbsent, signingLeast) {
  const start = performance.now();
  let deadline = start + members.timeoutMs;
  /** The last round that had a proof but no quorum. @type {Round<T> | undefined} */
  let unconfirmed;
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
    if (read.isComplete) return read.accepted;
    const withheld = withheldIn(failures, faults, members.urls.length);
    if (withheld && (!isFresh || (mayBeAbsent && answers.length <= faults))) throw withheld;
    // An unconfirmed answer may show a closed key before it got its last value.
    const closed = [...failures.values()].filter(isClosed);
    if (answers.length <= faults && closed.length >= Math.min(faults + 1, members.urls.length)) {
      throw closed[0];
    }
    if (read.accepted) return read.accepted;
    if (isFresh) unconfirmed = read;
    if (isFresh && !signingLeast) deadline = Math.min(deadline, start + ATTEST_MS);

    const least = signingLeast ?? 1;
    for (const { url, proved } of answers) {
      if (proved.certified.height >= seen.height) continue;
      const message = `the member is at height ${proved.certified.height}, behind ${seen.height}`;
      failures.set(url, new LedgerError("behind", message, "Ask another member."));
    }
    const errors = [...failures.values()];
    checkAccess(errors, members.urls.length, least);
    const left = read.serving;
    const lies = errors.filter((error) => error instanceof ProofError);
    const isLateRead = leftMs() <= 0 && !signingLeast;
    if (lies.length === left || (lies.length > 0 && isLateRead && !unconfirmed)) throw lies[0];
    const refusal = answers.length === 0 && errors.find(isRefusal);
    const alike = refusal ? errors.filter(({ code }) => code === refusal.code) : [];
    if (alike.length >= least) throw refusal;
    if (leftMs() <= 0) {
      if (unconfirmed && !signingLeast) throw unconfirmed.notCurrent;
      const each = [...failures].map(([url, error]) => `${url.host}: ${error.message}`);
      const message = unconfirmed
        ? `the newest state was not confirmed within ${members.timeoutMs} ms, so nothing was ` +
          `sent: ${[unconfirmed.shortfall, ...each].join("; ")}`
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
    while (!read.isComplete) {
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
  for (const url of [...(read.isComplete ? useless : []), ...(hedges > 0 ? silent.reverse() : [])]) {
    passedOver.set(url, performance.now());
  }
  for (const url of silent) {
    const waitedMs = performance.now() - (askedAt.get(url) ?? Infinity);
    if (waitedMs >= GRACE_MS) members.nearest.distrust(url);
  }
  if (read.answers.length > 0) members.prefer(order.find(hasAnswered));
}
