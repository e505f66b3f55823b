// @ts-check
// Sends a write, an agreement or an action so that it takes effect at most once.
//
// The idempotency key is a digest of the request and of a random number. The tab keeps that number
// until it learns the outcome. A double click, a retry, or the same change after a reload therefore
// has the same key, although the browser stores nothing about the change itself.
//
// A person can also mean to make the same change again. If a review takes over the number of an
// earlier one, it therefore finds out whether the desk has only repeated an earlier result.

import { hex } from "../bytes.js";
import { sha256Of } from "../sha256.js";
import { ApiError, FROM_PROXY, hasCode, request } from "./api.js";
import { readInbox, readSession, session } from "./session.js";
import { pause } from "./waiting.js";

/** @typedef {(result: any) => Promise<boolean>} ReplayTest */

const STORED = "consortium desk unsettled";
/** These pauses are long enough for a desk to restart. */
const RETRY_PAUSES_MS = [500, 1000, 2000, 4000, 8000];

let unsettled = "";
try {
  unsettled = sessionStorage.getItem(STORED) ?? "";
} catch {
  // Without storage, the number lasts until the page is reloaded.
}

/** Whether the page was reloaded before it learned the outcome of a write. */
export const wasInterrupted = unsettled !== "";

/** @param {string} number It is empty once the outcome is known. */
function remember(number) {
  unsettled = number;
  try {
    sessionStorage.setItem(STORED, number);
  } catch {
    // See above.
  }
}

/** Returns whether a write may have happened despite this error. @param {unknown} error */
const leavesOutcomeOpen = (error) =>
  error instanceof ApiError &&
  (error.isTemporary || ["outcome_unknown", FROM_PROXY].includes(error.problem.code));

/**
 * Returns a test for whether a result is that of a request that was made before this call.
 * @returns {Promise<ReplayTest>}
 */
async function replayTest() {
  await Promise.all([readSession(), readInbox()]);
  const { ledger } = session.me;
  const known = JSON.stringify(session.inbox);
  return async ({ id, height }) => {
    if (id === undefined) return height === undefined || height <= ledger.height;

    // An agreement has no height, but an earlier one is either in the inbox already or has ended.
    if (known.includes(id)) return true;
    try {
      const found = await request("GET", `v1/agreements/${id}`);
      return found.id !== id || !["draft", "open"].includes(found.state);
    } catch (error) {
      if (hasCode(error, "not_found")) return true;
      throw error;
    }
  };
}

/** The attempts to sign what one review shows. */
export class Signing {
  #number = "";
  /** It is set if the number comes from an earlier review. @type {ReplayTest | undefined} */
  #isReplay;
  /** Whether an attempt may have taken effect, and the desk has not given its result yet. */
  isOutcomeOpen = false;

  /**
   * Sends the request. After a result, the next call has a new idempotency key.
   * @param {string} path @param {object} body @returns {Promise<{result: any, isReplay: boolean}>}
   */
  async send(path, body) {
    if (!this.isOutcomeOpen) {
      const inherited = unsettled;
      this.#isReplay = inherited ? await replayTest() : undefined;
      this.#number = inherited || hex(crypto.getRandomValues(new Uint8Array(16)));
      remember(this.#number);
    }

    const result = await this.#post(path, body);
    const isReplay = (await this.#isReplay?.(result)) ?? false;
    this.#settle();
    return { result, isReplay };
  }

  /** @param {string} path @param {object} body */
  async #post(path, body) {
    const idempotencyKey = await sha256Of(new Blob([this.#number, JSON.stringify(body)]), () => {});

    for (let attempt = 0; ; attempt++) {
      try {
        const result = await request("POST", path, { body, idempotencyKey });
        // The test for a replay can still fail, and a retry then needs the same key.
        this.isOutcomeOpen = true;
        return result;
      } catch (error) {
        if (!(error instanceof ApiError)) throw error;
        // A desk that does not accept the session says nothing about an earlier attempt.
        if (leavesOutcomeOpen(error)) this.isOutcomeOpen = true;
        else if (error.status !== 401 && error.status !== 403) this.#settle();
        if (!error.isTemporary || attempt === RETRY_PAUSES_MS.length) throw error;
        await pause(RETRY_PAUSES_MS[attempt]);
      }
    }
  }

  #settle() {
    this.isOutcomeOpen = false;
    if (unsettled === this.#number) remember("");
  }
}
