// @ts-check
// Finds the newest committee and its API addresses, starting from the addresses already known.
//
// A removed member can prove a view in which it still had a seat. A survey therefore succeeds only
// when f + 1 members of the newest proved view have freshly signed that they know no newer one.

import { AccessError } from "./access.js";
import { hex, unhex } from "./bytes.js";
import { LedgerError, ProofError } from "./errors.js";
import { hash } from "./hashes.js";
import { pause, request } from "./members.js";
import { openSession, REQUEST_MS, verified } from "./node-session.js";
import { faultsOf, foundingView, nextView } from "./views.js";

/** @import { Fetch } from "./credentials.js" */
/** @import { Genesis } from "./genesis.js" */
/** @import { Key } from "./key.js" */
/** @import { Session } from "./node-session.js" */
/** @typedef {{url: string, session?: Session, error?: Error}} Visit */

/** How long to repeat a survey. Members that have just started need a moment to find each other. */
const PATIENCE_MS = 5000;
const PAUSE_MS = 250;
/**
 * How long a survey that has enough confirmations still waits for the listed addresses. A removed
 * member could otherwise hide the newer views just by responding first.
 */
const LISTED_GRACE_MS = 1000;

/** The members of one ledger, as one key reaches them. */
export class Surveyor {
  /** The newest session with each member, by its identity. @type {Map<string, Session>} */
  sessions = new Map();
  /** @type {Map<string, {serial: number, url: string | null}>} */
  #addresses = new Map();
  #view;
  #caller;
  #listed;
  #discovers;

  /**
   * @param {string[]} listed @param {Genesis} genesis
   * @param {{key: Key, fetch?: Fetch, discover: boolean}} options
   */
  constructor(listed, genesis, { key, fetch, discover }) {
    this.#view = foundingView(genesis);
    this.#caller = { chain: genesis.chain, key, fetch };
    this.#listed = listed;
    this.#discovers = discover;
  }

  /** Returns the URL of each member of the committee that accepts keys, by its identity. */
  reachable() {
    /** @type {Map<string, string>} */
    const urls = new Map();
    for (const [identity, { url }] of this.#addresses) {
      if (!this.isSeated(identity)) {
        this.#addresses.delete(identity);
        this.sessions.delete(identity);
      } else if (url) urls.set(identity, url);
    }
    return urls;
  }

  /** @param {string} url @param {AbortSignal} signal */
  open(url, signal) {
    return openSession(url, this.#caller, signal);
  }

  /** Keeps a session if it is with a member, and returns whether it is. @param {Session} session */
  keep(session) {
    const { identity, url } = session;
    if (!this.isSeated(identity)) return false;
    this.#addresses.set(identity, { serial: this.#addresses.get(identity)?.serial ?? 0, url });
    this.sessions.set(identity, session);
    return true;
  }

  /** Repeats surveys until one succeeds, or throws why none does. @param {number} timeoutMs */
  async confirm(timeoutMs) {
    for (const start = performance.now(); ; await pause(PAUSE_MS)) {
      const visits = await this.survey(start + timeoutMs - performance.now());
      const failure = this.failure(visits);
      if (!failure) return;
      const mayPass = visits.some(
        ({ error }) => !error || (error instanceof LedgerError && (error.status ?? 0) >= 429),
      );
      const isLate = performance.now() + PAUSE_MS >= start + Math.min(PATIENCE_MS, timeoutMs / 2);
      if (!mayPass || isLate) throw failure;
    }
  }

  /** Visits the listed and learned addresses until the view is confirmed. @param {number} ms */
  async survey(ms) {
    /** @type {Map<string, AbortController>} */
    const started = new Map();
    /** @type {Map<string, Promise<Visit>>} */
    const pending = new Map();
    /** @type {Map<string, number>} */
    const tries = new Map();
    /** @type {Visit[]} */
    const visits = [];
    const begin = (/** @type {string} */ url) => {
      const controller = new AbortController();
      started.set(url, controller);
      pending.set(url, this.#visit(url, controller));
    };
    const end = () => started.forEach((controller) => controller.abort());
    const timer = setTimeout(end, Math.max(ms, 1));
    /** @type {ReturnType<typeof setTimeout> | undefined} */
    let grace;
    this.#listed.forEach(begin);
    for (;;) {
      for (const [identity, url] of this.#discovers ? this.reachable() : []) {
        // A member may have moved once, but it must not lead us from address to address.
        const count = tries.get(identity) ?? 0;
        if (count === 2 || started.has(url)) continue;
        tries.set(identity, count + 1);
        begin(url);
      }
      if (pending.size === 0) break;
      const visit = await Promise.race(pending.values());
      pending.delete(visit.url);
      visits.push(visit);
      const isConfirmed = this.#discovers && !this.failure(visits);
      if (isConfirmed && !this.#listed.some((url) => pending.has(url))) break;
      if (!isConfirmed) clearTimeout(grace);
      grace = isConfirmed ? (grace ?? setTimeout(end, LISTED_GRACE_MS)) : undefined;
    }
    clearTimeout(timer);
    clearTimeout(grace);
    end();
    return visits;
  }

  /** @param {string} identity */
  isSeated(identity) {
    const id = hex(hash("member", unhex(identity)));
    return this.#view.seats.some((seat) => seat.id === id);
  }

  /** Returns the reason why `visits` do not confirm the view, if any. @param {Visit[]} visits */
  failure(visits) {
    const causes = visits.flatMap(({ url, error }) => (error ? `${url}: ${error.message}` : []));
    if (causes.length === visits.length) {
      const decisive = visits.find(
        ({ session, error }) =>
          error instanceof ProofError || (session && error instanceof AccessError),
      );
      const message = `no address accepts the ledger's keys (${causes.join("; ")})`;
      const help = "Check the address, and that the member has api_ledger_keys = true.";
      return decisive?.error ?? new LedgerError("unreachable", message, help);
    }
    const { number, seats } = this.#view;
    // A greeting is not enough, because a correct member must also have listed the addresses.
    const current = visits.flatMap(({ session, error }) =>
      session && !error && session.view <= number ? session.identity : [],
    );
    const confirmed = new Set(current.filter((identity) => this.isSeated(identity))).size;
    const needed = this.#discovers ? faultsOf(seats.length) + 1 : 1;
    if (confirmed >= needed) return undefined;
    const count = `${needed} of the members must confirm the committee, but ${confirmed} did`;
    const help = "To rely on the listed members alone, pass discover: false.";
    return new LedgerError("unconfirmed", [count, ...causes].join("; "), help);
  }

  /** @param {string} url @param {AbortController} controller @returns {Promise<Visit>} */
  async #visit(url, controller) {
    const [{ signal }, timer] = [controller, setTimeout(() => controller.abort(), REQUEST_MS)];
    let session;
    try {
      const { member, view } = (session = await this.open(url, signal));
      const ask = async (/** @type {string} */ path) => {
        timer.refresh();
        return (await request(member, path, { signal })).json;
      };
      while (this.#view.number < view) {
        const from = this.#view.number + 1;
        this.#learnViews(from, (await ask(`v1/views?from=${from}`)).views);
        if (this.#view.number < from) break;
      }
      const { members } = await ask("v1/access");
      this.keep(session);
      if (this.#discovers) this.#learnAddresses(members);
      return { url, session };
    } catch (error) {
      return { url, session, error: /** @type {Error} */ (error) };
    } finally {
      clearTimeout(timer);
    }
  }

  /** @param {number} from @param {{step: string}[]} page */
  #learnViews(from, page) {
    let view = this.#view;
    // Another visit may have verified the first of these in the meantime.
    for (const { step } of page.slice(view.number + 1 - from)) view = nextView(view, step);
    this.#view = view;
  }

  /** @param {{identity: string, statement: string | null}[]} members */
  #learnAddresses(members) {
    for (const [identity, text] of new Map(members.map((it) => [it.identity, it.statement]))) {
      try {
        if (!text || !this.isSeated(identity)) continue;
        const { iss, serial, url } = verified(text, "address", this.#caller.chain);
        const known = this.#addresses.get(identity)?.serial ?? -1;
        if (iss === identity && serial > known) this.#addresses.set(identity, { serial, url });
      } catch {
        // Correct members pass on what a faulty one has signed, so that must not fail them.
      }
    }
  }
}
