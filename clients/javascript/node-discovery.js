// @ts-check
// Connects with nothing but a key, the genesis file and one address, and follows the membership.
//
// The client numbers its members once. Each number is a slot, which passes to a member without one
// when its own member leaves or fails.
//
// Invariant: a member cannot answer through two slots within one call, in which it would count as
// two witnesses.

import { nameOf, tlsFailureIn } from "./access.js";
import { checkCall } from "./arguments.js";
import { Client } from "./client.js";
import { fetchFrom, memberUrls } from "./credentials.js";
import { REQUEST_MS } from "./node-session.js";
import { Surveyor } from "./node-survey.js";
import { Verifier } from "./proofs.js";

/** @import { Fetch } from "./credentials.js" */
/** @import { Key } from "./key.js" */
/** @import { Session } from "./node-session.js" */

/** The intervals between surveys while the client is in use, and while a member fails. */
const [SURVEY_EVERY_MS, SURVEY_AFTER_FAILURE_MS] = [60000, 5000];
/** How long a session is used. Its last request must be able to finish before the token expires. */
const SESSION_MS = 300000;
/** How long a member that has lost a slot cannot get a different one. It outlasts a call. */
const RESERVED_MS = 300000;
const OPTIONS = ["members", "genesis", "key", "discover", "fetch"];
const CLIENT_OPTIONS = ["timeoutMs", "pins", "allowNearMiss"];

/**
 * Returns a client that finds the members through one of `members`, and that uses `key` both to
 * sign and to authenticate.
 * @param {{members: string | string[], genesis: string | Uint8Array, key: Key, discover?: boolean,
 *   fetch?: Fetch, timeoutMs?: number}} options
 * @param {unknown[]} surplus
 */
export async function connect(options, ...surplus) {
  checkCall("connect(", [...OPTIONS, ...CLIENT_OPTIONS], options, surplus);
  const { members, discover = true, fetch, ...rest } = options;
  const { genesis, key, timeoutMs = 30000 } = rest;
  if (!genesis || typeof key?.sign !== "function") {
    throw new TypeError("pass the content of genesis.json as genesis, and a Key as key");
  }
  if (!(timeoutMs > 0)) throw new RangeError("timeoutMs must be a positive number");
  const listed = memberUrls(members).map(nameOf);
  if (!listed.every((url) => url.startsWith("https://"))) {
    throw new TypeError("access with a key needs an https:// address");
  }
  const surveyor = new Surveyor(listed, new Verifier(genesis).genesis, { key, fetch, discover });
  await surveyor.confirm(timeoutMs);
  return Client.connect({ ...rest, credentials: new Slots(surveyor).credentials() });
}

class Slots {
  #surveyor;
  /** The identity that holds each slot. */
  #holders;
  /** The slot that each former holder had. @type {Map<string, {slot: number, until: number}>} */
  #former = new Map();
  /** Makes concurrent requests share one greeting. @type {Map<number, Promise<Session>>} */
  #opening = new Map();
  /** When the last survey ended, or infinity while one runs. */
  #surveyed = performance.now();

  /** @param {Surveyor} surveyor */
  constructor(surveyor) {
    this.#surveyor = surveyor;
    this.#holders = [...surveyor.reachable().keys()];
  }

  /** Returns an entry for each slot. Its URL is only a name, which differs from all the others. */
  credentials() {
    const names = new Set();
    return [...this.#surveyor.reachable().values()].map((first, slot) => {
      let url = nameOf(memberUrls(first)[0]);
      while (names.has(url)) url += `/${slot}`;
      names.add(url);
      /** @type {Fetch} */
      const fetch = (address, init) => this.#fetch(slot, address.slice(url.length + 1), init);
      return { url, fetch };
    });
  }

  /** @param {number} slot @param {string} path @param {RequestInit} init */
  async #fetch(slot, path, init) {
    this.#surveyAfter(SURVEY_EVERY_MS);
    for (const start = performance.now(); ; ) {
      const { identity, member, opened } = await orAborted(this.#session(slot), init.signal);
      // Since an earlier greeting, the member may have changed its certificate, clock or identity.
      const isOld = opened < start;
      try {
        const response = await fetchFrom(member, path, init);
        if ([401, 502, 503].includes(response.status)) this.#surveyor.sessions.delete(identity);
        if (!(isOld && response.status === 401)) return response;
        await response.body?.cancel();
      } catch (error) {
        if (!init.signal?.aborted) this.#surveyor.sessions.delete(identity);
        if (!(isOld && tlsFailureIn(member, error))) throw error;
      }
    }
  }

  /** @param {number} slot */
  #session(slot) {
    const retry = (/** @type {unknown} */ error) => {
      this.#surveyAfter(SURVEY_AFTER_FAILURE_MS);
      if (!this.#passOn(slot)) throw error;
      return this.#open(slot);
    };
    const forget = () => this.#opening.delete(slot);
    const opening = this.#opening.get(slot) ?? this.#open(slot).catch(retry).finally(forget);
    this.#opening.set(slot, opening);
    return opening;
  }

  /** @param {number} slot */
  async #open(slot) {
    const [surveyor, identity] = [this.#surveyor, this.#holders[slot]];
    const known = surveyor.sessions.get(identity);
    if (known && performance.now() < known.opened + SESSION_MS) return known;
    const url = surveyor.reachable().get(identity);
    const session = url && (await surveyor.open(url, AbortSignal.timeout(REQUEST_MS)));
    if (session && session.identity === identity && surveyor.keep(session)) return session;
    throw new Error("the member has moved, or has left the committee");
  }

  /** Gives a slot to the member that has waited longest, if one may. @param {number} slot */
  #passOn(slot) {
    const now = performance.now();
    for (const [identity, { until }] of this.#former) {
      if (until < now) this.#former.delete(identity);
    }
    const [next] = [...this.#surveyor.reachable().keys()]
      .map((identity) => ({ identity, slot, until: 0, ...this.#former.get(identity) }))
      .filter((it) => it.slot === slot && !this.#holders.includes(it.identity))
      .sort((a, b) => a.until - b.until);
    if (!next) return false;
    this.#former.set(this.#holders[slot], { slot, until: now + RESERVED_MS });
    this.#holders[slot] = next.identity;
    return true;
  }

  /** Starts a survey, unless one is running or has ended within `ms`. @param {number} ms */
  #surveyAfter(ms) {
    if (performance.now() < this.#surveyed + ms) return;
    this.#surveyed = Infinity;
    this.#surveyor.survey(SURVEY_EVERY_MS).finally(() => (this.#surveyed = performance.now()));
  }
}

/**
 * Settles like `shared`, or rejects as soon as `signal` aborts.
 * @template T @param {Promise<T>} shared @param {AbortSignal | null} [signal] @returns {Promise<T>}
 */
function orAborted(shared, signal) {
  return new Promise((resolve, reject) => {
    const abort = () => reject(signal?.reason);
    signal?.addEventListener("abort", abort);
    shared.then(resolve, reject).finally(() => signal?.removeEventListener("abort", abort));
    if (signal?.aborted) abort();
  });
}
