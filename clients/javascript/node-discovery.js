// @ts-check
// Connects with nothing but a key, the genesis file and one address, and follows the membership.
//
// Each entry in the client's list of members is a slot, which belongs to one identity for as long
// as that has a seat. Newcomers take the slots that others have left, so that a member does not
// become a second witness in a running call by changing its identity.
//
// Invariant: the list changes only after a complete survey, so faulty members cannot shorten it.

import { nameOf, tlsFailureIn } from "./access.js";
import { checkCall } from "./arguments.js";
import { Client } from "./client.js";
import { fetchFrom, memberUrls } from "./credentials.js";
import { Members } from "./members.js";
import { REQUEST_MS } from "./node-session.js";
import { Surveyor } from "./node-survey.js";
import { Verifier } from "./proofs.js";

/** @import { Fetch } from "./credentials.js" */
/** @import { Key } from "./key.js" */
/** @import { Session } from "./node-session.js" */
/**
 * @typedef {object} Slot
 * @property {string} identity
 * @property {URL} url The name in error messages. Requests go to the address of the session.
 * @property {Promise<Session>} [opening] Makes concurrent requests share one greeting.
 */

/** The intervals between surveys while the client is in use, and while a member fails. */
const [SURVEY_EVERY_MS, SURVEY_AFTER_FAILURE_MS] = [60000, 5000];
/** How long a session is used. Its last request must be able to finish before the token expires. */
const SESSION_MS = 300000;
const OPTIONS = ["members", "genesis", "key", "discover", "fetch"];
const CLIENT_OPTIONS = ["timeoutMs", "pins", "grouping"];

/**
 * Returns a client that finds the members through one of `members`, and that uses `key` both to
 * sign and to authenticate.
 * @param {{members: string | string[], genesis: string | Uint8Array, key: Key, discover?: boolean,
 *   fetch?: Fetch, timeoutMs?: number, pins?: any,
 *   grouping?: import("./put-queue.js").Grouping}} options
 * @param {unknown[]} surplus
 */
export async function connect(options, ...surplus) {
  checkCall("connect(", [...OPTIONS, ...CLIENT_OPTIONS], options, surplus);
  const { genesis, key, fetch, pins, discover = true, timeoutMs = 30000 } = options;
  if (!genesis || typeof key?.sign !== "function") {
    throw new TypeError("pass the content of genesis.json as genesis, and a Key as key");
  }
  if (!(timeoutMs > 0)) throw new RangeError("timeoutMs must be a positive number");
  const members = new Members(options.members, timeoutMs);
  const listed = members.urls.map(nameOf);
  if (!listed.every((url) => url.startsWith("https://"))) {
    throw new TypeError("access with a key needs an https:// address");
  }
  const verifier = new Verifier(genesis);
  const surveyor = new Surveyor(listed, verifier.genesis, { key, fetch, discover });
  await surveyor.confirm(timeoutMs);
  new Slots(surveyor, members.urls).assign();
  return new Client(members, verifier, key, pins, options.grouping);
}

export class Slots {
  #surveyor;
  #urls;
  /** @type {Slot[]} */
  #slots = [];
  /** When the last survey ended, or infinity while one runs. */
  #surveyed = performance.now();

  /** @param {Surveyor} surveyor @param {URL[]} urls The client's list, which changes in place. */
  constructor(surveyor, urls) {
    this.#surveyor = surveyor;
    this.#urls = urls;
  }

  /** Gives a slot to each member that accepts keys, and lists the slots that are not vacant. */
  assign() {
    const vacant = this.#slots.filter(({ identity }) => !this.#surveyor.isSeated(identity));
    // A slot that is still listed may be a newcomer's own, under its old identity.
    const rank = (/** @type {Slot} */ { url }) => Number(this.#urls.includes(url));
    vacant.sort((a, b) => rank(a) - rank(b));
    for (const [identity, address] of this.#surveyor.reachable()) {
      const own = this.#slots.find((it) => it.identity === identity);
      const slot = own ?? vacant.pop() ?? this.#add(identity, address);
      slot.identity = identity;
      slot.url.href = memberUrls(address)[0].href;
      // Errors are counted by name, and a member can claim the address of another.
      const isTaken = () => this.#slots.some((it) => it !== slot && it.url.href === slot.url.href);
      while (isTaken()) slot.url.href += `${identity.slice(0, 8)}/`;
    }
    const held = this.#slots.filter((slot) => !vacant.includes(slot));
    this.#urls.splice(0, Infinity, ...held.map(({ url }) => url));
  }

  /** @param {string} identity @param {string} address */
  #add(identity, address) {
    /** @type {Fetch} */
    const fetch = (href, init) => this.#fetch(slot, href.slice(slot.url.href.length), init);
    /** @type {Slot} */
    const slot = { identity, url: memberUrls(address, { fetch })[0] };
    this.#slots.push(slot);
    return slot;
  }

  /** @param {Slot} slot @param {string} path @param {RequestInit} init */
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

  /** @param {Slot} slot */
  #session(slot) {
    const failed = (/** @type {unknown} */ error) => {
      this.#surveyAfter(SURVEY_AFTER_FAILURE_MS);
      throw error;
    };
    const forget = () => delete slot.opening;
    return (slot.opening ??= this.#open(slot.identity).catch(failed).finally(forget));
  }

  /** @param {string} identity */
  async #open(identity) {
    const surveyor = this.#surveyor;
    const known = surveyor.isSeated(identity) && surveyor.sessions.get(identity);
    if (known && performance.now() < known.opened + SESSION_MS) return known;
    const url = surveyor.reachable().get(identity);
    const session = url && (await surveyor.open(url, AbortSignal.timeout(REQUEST_MS)));
    if (session && session.identity === identity && surveyor.keep(session)) return session;
    throw new Error("the member has moved, or has left the committee");
  }

  /** Starts a survey, unless one is running or has ended within `ms`. @param {number} ms */
  #surveyAfter(ms) {
    if (performance.now() < this.#surveyed + ms) return;
    this.#surveyed = Infinity;
    this.#surveyor.survey(SURVEY_EVERY_MS).then((visits) => {
      this.#surveyed = performance.now();
      if (!this.#surveyor.failure(visits)) this.assign();
    });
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
