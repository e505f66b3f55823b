// @ts-check
// Decides what the answers in one round of a read are worth, and how many more to ask for.
//
// The rules here do no I/O. freshness.js sends the requests, and attestations.js counts the seats.

import { timeOf } from "./bytes.js";
import { NotCurrent } from "./errors.js";
import { faultsOf } from "./views.js";

/** @import { Attestation, Tally } from "./attestations.js" */
/** @import { Proved } from "./proofs.js" */
/** @import { Moment } from "./queries.js" */

/** The hedge: the silence after which further members are asked. */
export const GRACE_MS = 350;
/** The wait for attestations. A member may itself wait for a certificate, and then for peers. */
export const ATTEST_MS = 3000;
/** Each answer carries a proof, so relaying is cheaper for a larger quorum. */
const DIRECT_QUORUM_MAX = 11;

/** @template {Proved} T */
export class Round {
  #urls;
  #seen;
  /** The members' verified answers, newest first. @type {{url: URL, proved: T}[]} */
  answers = [];
  /** The number of listed members that have denied access. */
  denied = 0;
  /** Whether this is a check before signing. */
  isForSigning = false;

  /**
   * @param {URL[]} urls All members that the client lists.
   * @param {{height: number, seats: number}} seen The newest block that the client has verified.
   * @param {Tally} tally
   */
  constructor(urls, seen, tally) {
    this.#urls = urls;
    this.#seen = seen;
    this.tally = tally;
    this.count = tally.count(Infinity);
    this.faults = faultsOf(Math.max(seen.seats, urls.length));
  }

  /**
   * Records an answer, and returns whether it has added a seat.
   * @param {URL} url @param {T} proved @param {Attestation[]} attestations
   */
  add(url, proved, attestations) {
    const earlier = this.answers.find((answer) => answer.url === url);
    if (!earlier) this.answers.push({ url, proved });
    else if (proved.certified.height > earlier.proved.certified.height) earlier.proved = proved;
    this.answers.sort((a, b) => b.proved.certified.height - a.proved.certified.height);
    // The proof may reveal a newer and larger committee.
    this.faults = Math.max(this.faults, faultsOf(proved.certified.seats));

    const { height } = this.answers[0].proved.certified;
    const before = this.tally.count(height);
    this.tally.add(attestations);
    this.count = this.tally.count(height);
    return this.count.confirmed > before.confirmed || before.confirmed === before.quorum;
  }

  /** Whether an answer is at least as new as what the client has seen before. */
  get isFresh() {
    return this.answers.length > 0 && this.answers[0].proved.certified.height >= this.#seen.height;
  }

  /** The answer that the read may return. Nothing else decides whether a read is current. */
  get accepted() {
    if (!this.isFresh) return null;
    const { proved } = this.answers[0];
    return this.isAttested || isAboutPast(proved) ? proved : null;
  }

  /** The error for a round that has an answer, but has not accepted it. */
  get notCurrent() {
    const { height, time } = this.answers[0].proved.certified;
    const age = duration((Date.now() - Date.parse(time)) / 1000);
    const proved = `the newest proved state is block ${height}, made ${age} ago`;
    return new NotCurrent(`${this.#tallied}; ${proved}`, height);
  }

  /** Whether no further answer is worth waiting for. */
  get isComplete() {
    return this.isAttested && this.answers.length >= this.#answersMin;
  }

  get isAttested() {
    return this.count.confirmed >= this.count.quorum && this.isFresh;
  }

  /** f + 1, but at least two, because a single member may hide a larger committee. */
  get confirming() {
    return Math.max(this.faults, 1) + 1;
  }

  /** The number of listed members that have not denied access. */
  get serving() {
    return this.#urls.length - this.denied;
  }

  /** Whether the client asks a quorum itself, instead of having one member relay the question. */
  get isDirect() {
    return this.count.quorum <= Math.min(this.#urls.length, DIRECT_QUORUM_MAX);
  }

  /** Says why the read is not current. */
  get shortfall() {
    return `too few members responded to confirm it (${this.#tallied})`;
  }

  get #tallied() {
    return `only ${this.count.confirmed} of the ${this.count.quorum} needed`;
  }

  /** Returns how many requests should be under way after so many hedges. @param {number} hedges */
  requestsWanted(hedges) {
    const missing = Math.max(this.#answersMin - this.answers.length, 1);
    // Each of these requests makes a member ask the whole committee.
    if (!this.isDirect) return Math.max(missing, 2 ** hedges);
    if (hedges > 0) return this.#urls.length;
    return Math.max(missing, this.count.quorum - this.count.confirmed);
  }

  /**
   * Returns how much longer to wait, which is infinite if the read cannot do without more answers.
   * @param {number} firstMs How long the first answer took.
   * @param {number} scale Grows with each round, so that slow members get their turn.
   */
  patienceMs(firstMs, scale) {
    // A correct member has denied access, so the others will probably do the same.
    if (this.isForSigning && this.denied > this.faults) return scale * GRACE_MS;
    const least = Math.min(this.faults + 1, this.#urls.length - this.faults);
    if (!this.isFresh || this.answers.length < least) return Infinity;
    return Math.max(this.isAttested ? GRACE_MS : scale * ATTEST_MS, 4 * firstMs);
  }

  /**
   * How many members to wait for, whatever the attestations say. The committee may have grown. A
   * faulty founder of a ledger that began with one member could otherwise attest the first view all
   * by itself.
   */
  get #answersMin() {
    const needed = Math.min(this.confirming, this.#urls.length);
    return needed > this.count.quorum ? needed : 1;
  }
}

/**
 * Returns whether a query names only moments that its proved state already includes. No later block
 * can change such an answer, so it needs no quorum.
 * @param {Proved & {query?: {name: string, at?: Moment, since?: Moment, until?: Moment}}} proved
 */
function isAboutPast({ query, certified }) {
  const moments = query?.name === "diff" ? [query.since, query.until] : [query?.at];
  return moments.every((moment) => {
    if (!moment) return false;
    if ("height" in moment) return moment.height <= certified.height;
    return timeOf(moment.microseconds) < certified.time;
  });
}

/** Writes a duration in its two largest units, for example `3m 20s`. @param {number} seconds */
function duration(seconds) {
  const count = (/** @type {number} */ unit) => Math.floor(Math.max(seconds, 0) / unit);
  if (count(86400) > 0) return `${count(86400)}d ${count(3600) % 24}h`;
  if (count(3600) > 0) return `${count(3600)}h ${count(60) % 60}m`;
  return count(60) > 0 ? `${count(60)}m ${count(1) % 60}s` : `${count(1)}s`;
}
