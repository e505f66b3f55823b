// @ts-check
// Recognises a retry whose first attempt was signed by a key that has since been replaced.
//
// The ledger remembers an id under the key that signed it, so it cannot recognise the retry.
// Members therefore list the keys that have had the client's name within the lifetime of an id, and
// the client looks each id up under those keys before it signs. The list is normally empty, and is
// cached, so an ordinary write costs no further request.
//
// The list has no proof, so the client asks until 2f + 1 members agree, and believes what f + 1
// say.

import { AccessError } from "./access.js";
import { hex, unhex } from "./bytes.js";
import { need } from "./errors.js";
import { ATTEMPTS_MAX, idInUse, idOfAttempt, sequenceOf } from "./ids.js";
import { isRefusal } from "./members.js";

/** @import { Connection } from "./connection.js" */
/** @import { Ask } from "./members.js" */
/** @import { ProvedTransaction } from "./proofs.js" */
/** @typedef {{key: string, until: number}} FormerKey A key, and the height at which it ended. */
/** @typedef {FormerKey & {isConfirmed: boolean}} Listed Confirmed means by f + 1 members. */
/** @typedef {{keys: Listed[], isComplete: boolean}} Listing */

/** The most keys that a member lists. */
const KEYS_MAX = 8;
/** How long the list of a named key is cached. It grows only if the key loses and regains it. */
const NAMED_MS = 60_000;
/** How long the client assumes that its key still has no name, which it can get at any moment. */
const UNNAMED_MS = 1000;

export class FormerKeys {
  #ledger;
  /** Concurrent writes share one list. @type {Promise<Listing> | undefined} */
  #cached;
  #expiresAt = 0;

  /** @param {Connection} ledger */
  constructor(ledger) {
    this.#ledger = ledger;
  }

  /**
   * Returns the transaction that a former key of the client's name has executed with `id`. Throws
   * `id_in_use` if there seems to be one, but that cannot be proved.
   * @param {string} id
   */
  async attempt(id) {
    const { keys } = await this.#listing();
    for (const former of keys) {
      const attempt = await this.#lastAttempt(former, id);
      if (attempt && !former.isConfirmed) throw idInUse();
      if (attempt) return attempt;
    }
    return undefined;
  }

  /** Returns the keys that may have had the client's name. */
  async listed() {
    const { keys } = await this.#listing();
    return keys.map(({ key }) => key);
  }

  /** Replaces the cached list, and returns whether the new one is known to have all keys. */
  async refresh() {
    this.#cached = undefined;
    return (await this.#listing()).isComplete;
  }

  /**
   * Returns the attempt of a former key that has decided the write with `id`.
   * @param {FormerKey} former @param {string} id
   */
  async #lastAttempt({ key, until }, id) {
    const hasEpochs = this.#ledger.verifier.genesis.application === "records";
    for (let number = 1; number <= ATTEMPTS_MAX; number++) {
      const attempt = await this.#lookUp(key, idOfAttempt(id, number));
      if (!attempt) return undefined;
      if (hasEpochs && attempt.codeName === "stale_epoch") continue;
      // A key that had lost the name was probably rejected for just that reason.
      return attempt.code === 0 || attempt.height < until ? attempt : undefined;
    }
    return undefined;
  }

  /** @param {string} key @param {string} id @returns {Promise<ProvedTransaction | undefined>} */
  async #lookUp(key, id) {
    const ledger = this.#ledger;
    const sequence = sequenceOf(unhex(key), id);
    // An answer is the transaction, or else whether the member says that it has executed.
    const answers = await poll(ledger, (ask) =>
      ledger.transaction(ask, key, sequence).catch((error) => {
        if (error instanceof AccessError && error.status === 403) return true;
        if (!isRefusal(error)) throw error;
        return error.code !== "not_found";
      }),
    );

    const proved = answers.find((answer) => typeof answer !== "boolean");
    if (proved) return proved;
    const claims = answers.filter(Boolean).length;
    if (!isRefuted(claims, answers.length - claims, ledger.convincing())) throw idInUse();
    return undefined;
  }

  #listing() {
    if (!this.#cached || performance.now() >= this.#expiresAt) {
      this.#expiresAt = Infinity;
      this.#cached = this.#askForKeys().catch((error) => {
        this.#expiresAt = 0;
        throw error;
      });
    }
    return this.#cached;
  }

  async #askForKeys() {
    const ledger = this.#ledger;
    const path = `v1/former-keys/${ledger.ownKey().public}`;
    const answers = await poll(ledger, (ask) => listedBy(ask, path));

    const needed = ledger.convincing();
    const label = (/** @type {FormerKey} */ { key, until }) => `${key} ${until}`;
    const claimed = new Map(answers.flatMap(({ keys }) => keys).map((key) => [label(key), key]));
    const listed = [...claimed].flatMap(([name, former]) => {
      const claims = answers.filter(({ keys }) => keys.map(label).includes(name)).length;
      if (isRefuted(claims, answers.length - claims, needed)) return [];
      return [{ ...former, isConfirmed: claims >= needed }];
    });

    const isNamed = answers.filter((answer) => answer.isNamed).length >= needed;
    this.#expiresAt = performance.now() + (isNamed ? NAMED_MS : UNNAMED_MS);

    const knowing = answers.filter((answer) => answer.isNamed || answer.keys.length > 0);
    return { keys: listed, isComplete: knowing.length >= needed && listed.length < KEYS_MAX };
  }
}

/**
 * @param {Ask} ask @param {string} path
 * @returns {Promise<{isNamed: boolean, keys: FormerKey[]}>}
 */
async function listedBy(ask, path) {
  const { json } = await ask(path);
  const keys = json.keys.slice(0, KEYS_MAX).map((/** @type {FormerKey} */ { key, until }) => {
    need(Number.isSafeInteger(until), "the height of a former key is not a number");
    return { key: hex(unhex(key, 32)), until };
  });
  return { isNamed: json.name !== null, keys };
}

/**
 * Returns whether no member makes a claim, or only faulty ones can have made it.
 * @param {number} claims @param {number} contradictions @param {number} needed
 */
function isRefuted(claims, contradictions, needed) {
  return claims === 0 || (claims < needed && contradictions >= needed);
}

/**
 * Returns the answers of 2f + 1 members if they agree, and otherwise those of all members. A member
 * that denies access has no answer.
 * @template T
 * @param {Connection} ledger @param {(ask: Ask) => Promise<T>} question
 * @returns {Promise<T[]>}
 */
export async function poll(ledger, question) {
  const { members } = ledger;
  const listed = members.urls.length;
  const needed = ledger.convincing();
  const attempt = (/** @type {Ask} */ ask) =>
    question(ask).then(
      (answer) => [answer],
      (error) => (error instanceof AccessError ? [] : Promise.reject(error)),
    );

  const wanted = Math.min(2 * needed - 1, listed);
  const first = (await members.several(wanted, attempt, needed, needed)).flat();
  const isUnanimous = first.length === wanted && new Set(first.map(describe)).size === 1;
  if (isUnanimous || wanted === listed) return first;
  return (await members.several(listed, attempt, needed, needed)).flat();
}

/** Returns a text that is equal for equal answers. @param {unknown} answer */
function describe(answer) {
  return JSON.stringify(answer, (_, value) => (typeof value === "bigint" ? String(value) : value));
}
