// @ts-check
// Replaces the forgettable values of a put or a transaction with salted digests, and uploads them.
//
// A signed operation stays in its block, so a forgettable value is never signed, not even as the
// expected value of a condition. Confidential values are left to `Sealer`, so one transaction can
// have keys in every kind of space. `salted-retry.js` explains how a retry is recognised.
//
// Invariant: the result still passes the guard, so a space that appears after the lookup here makes
// the write fail instead of publishing its value.

import { isWithheld } from "./access.js";
import { bytes, join, same } from "./bytes.js";
import { isClosed } from "./closed.js";
import { isPrivate, KEY_BYTES_MAX, shown } from "./disclosure.js";
import { isSizeClass, withSizeClass } from "./erasable.js";
import { LedgerError } from "./errors.js";
import { findFirst, hasSucceeded, outcomeOf, settle } from "./first-attempt.js";
import { deriveSalt, download, fetchValue, handOver } from "./forgettable.js";
import { stepsOf } from "./format3.js";
import { NeedsSalt } from "./guard.js";
import { conflict, idInUse } from "./ids.js";
import { randomBytes } from "./key.js";
import { digestIn, put, readOperation, standIn, transact } from "./operations.js";
import { downloadSalt } from "./salted-retry.js";

/** @import { Data } from "./bytes.js" */
/** @import { Connection } from "./connection.js" */
/** @import { FirstAttempt, Outcome } from "./first-attempt.js" */
/** @import { Steps } from "./format3.js" */
/** @import { Guard } from "./guard.js" */
/** @import { PutQueue } from "./put-queue.js" */
/** @import { Sealer } from "./sealing.js" */
/**
 * @typedef {object} Secret A forgettable value in an operation.
 * @property {"if" | "do"} list Whether a condition expects it, or a change writes it.
 * @property {number} at Its position in that list.
 * @property {Uint8Array} key
 * @property {Uint8Array} value
 * @property {boolean} isOnce Whether its key can be written only once.
 */
/** @typedef {Secret & {held: Uint8Array, salt?: Uint8Array}} Salted `held` takes its place. */
/**
 * @typedef {object} Write
 * @property {Uint8Array} plain
 * @property {string | undefined} id
 * @property {Secret[]} secrets Those of the changes come first.
 * @property {boolean} isSealed Whether it also has confidential keys.
 */

/** How many versions of a key are searched for the result of an earlier attempt. */
const VERSIONS_MAX = 100;
/** How many values are uploaded at once. */
const UPLOADS_MAX = 16;

export class Salter {
  #ledger;
  #sealer;
  #puts;

  /** @param {Connection} ledger @param {Sealer} sealer @param {PutQueue} puts */
  constructor(ledger, sealer, puts) {
    this.#ledger = ledger;
    this.#sealer = sealer;
    this.#puts = puts;
  }

  /**
   * Submits a put. It is first tried as a plain one, so that concurrent calls share their requests.
   * @param {Data} key @param {Data} value @param {string} [id]
   */
  async put(key, value, id) {
    const plain = put(key, value);

    // The queue would take a lookalike for a digest, and refuse a value that fits only when salted.
    const fits = plain.length <= this.#ledger.verifier.genesis.transactionBytesMax;
    if (id === undefined && fits && !isPrivate(bytes(key)) && !digestIn(bytes(value))) {
      try {
        return await this.#puts.put(key, value);
      } catch (error) {
        if (!(error instanceof NeedsSalt)) throw error;
      }
    }
    return this.submit(plain, id);
  }

  /** Submits a put, a deletion or a transaction. @param {Uint8Array} plain @param {string} [id] */
  async submit(plain, id) {
    const steps = /** @type {Steps} */ (stepsOf(plain));
    const guard = this.#ledger.guard(id);
    const secrets = await this.#secretsOf(steps, guard);
    if (secrets.length === 0) return this.#sealer.submit(plain, { id }, undefined, guard);

    const isSealed = [...steps.if, ...steps.do].some(({ key }) => isPrivate(key));
    const write = { plain, id, secrets, isSealed };

    let attempt;
    try {
      attempt = await this.#attempt(write, guard);
    } catch (error) {
      // A condition cannot read the value of a closed key any more.
      const isConflict = error instanceof LedgerError && error.code === "conflict";
      if (id === undefined || !(isConflict || isClosed(error))) throw error;
      attempt = await this.#recognise(write, id, error);
    }

    const { outcome, salted } = attempt;
    for (let start = 0; start < salted.length; start += UPLOADS_MAX) {
      const some = salted.slice(start, start + UPLOADS_MAX);
      await Promise.all(some.map((secret) => this.#upload(secret, outcome)));
    }
    return settle(outcome);
  }

  /**
   * Returns whether members cannot read the value of `key`, and must not see any part of it.
   * @param {Uint8Array} key @param {Guard} guard
   */
  async isSecret(key, guard) {
    if (isPrivate(key)) return true;
    const secrets = await this.#secretsOf({ if: [], do: [{ key, value: bytes("{}") }] }, guard);
    return secrets.length > 0;
  }

  /** @param {Steps} steps @param {Guard} guard */
  async #secretsOf(steps, guard) {
    /** @type {Secret[]} */
    const secrets = [];
    for (const list of /** @type {const} */ (["do", "if"])) {
      for (const [at, { key, value }] of steps[list].entries()) {
        if (!value || isPrivate(key)) continue;
        const [space] = await guard.inspect([{ key, value: bytes("{}") }]);
        if (!space) continue;

        // The guard and every reader would take such a value for one that has been salted already.
        if (digestIn(value)) {
          throw new RangeError(
            `the value for ${shown(key)} has the form of a salted digest, which a forgettable ` +
              "space cannot store, so nothing was sent",
          );
        }
        await guard.needDeclared(key, value);
        secrets.push({ list, at, key, value, isOnce: space.mode === "once" });
      }
    }
    return secrets;
  }

  /** @param {Write} write @param {Guard} guard */
  async #attempt(write, guard) {
    const { id, isSealed } = write;
    const salted = await this.#salt(write, this.#ledger.verifier.genesis.chain);
    const [bare, sized] = formsOf(write, salted);

    const sizeBytes = longestBytesOf(salted);
    const submitted = isSealed
      ? this.#sealer.submit(bare, { id }, { unsalted: write.plain, sizeBytes })
      : this.#ledger.submit(sized, { id }, guard);
    const outcome = await outcomeOf(submitted);
    if (outcome.code === "conflict" || isClosed(outcome)) throw outcome;
    return { outcome, salted };
  }

  /** Chooses the digests of `write` as they are on `chain`. @param {Write} write */
  async #salt({ secrets, id }, /** @type {string} */ chain) {
    /** @type {Salted[]} */
    const salted = [];
    for (const secret of secrets) {
      const held = secret.list === "if" && (await this.#matchingDigest(secret, salted));
      salted.push(held ? { ...secret, held } : await this.#ownDigest(secret, id, chain));
    }
    return salted;
  }

  /**
   * Salts a value. For a condition, the digest matches nothing and reveals nothing.
   * @param {Secret} secret @param {string | undefined} id @param {string} chain
   * @returns {Promise<Salted>}
   */
  async #ownDigest(secret, id, chain) {
    const { list, value, isOnce } = secret;
    const unmatched = join([bytes("expected\0"), secret.key]).subarray(0, KEY_BYTES_MAX);
    const key = list === "if" ? unmatched : secret.key;

    // A retry must arrive at the same digest if the ledger will not accept a second one.
    const saltId = isOnce ? "" : id;
    const salt = await (saltId === undefined
      ? randomBytes(32)
      : deriveSalt(this.#ledger.ownKey(), chain, saltId, key, value));
    return { ...secret, salt, held: standIn(key, salt, value) };
  }

  /**
   * Returns the digest that the ledger stores, if the key has the value that a condition expects.
   * @param {Secret} condition @param {Salted[]} own The digests of the same write.
   */
  async #matchingDigest({ key, value }, own) {
    let versions;
    try {
      const query = { key, from: null, limit: VERSIONS_MAX };
      versions = (await this.#ledger.page({ name: "history", ...query })).entries;
    } catch (error) {
      if (!isWithheld(error)) throw error;
      versions = [await this.#ledger.storedValue(key)];
    }

    // If an earlier attempt has overwritten the key, the condition concerns the version before it.
    const isOwn = (/** @type {{value: Uint8Array | null}} */ { value: stored }) =>
      stored && own.some(({ held }) => same(held, stored));
    const stored = versions[versions.findIndex(isOwn) + 1]?.value;
    if (!stored || !digestIn(stored)) return null;

    const fetched = download(this.#ledger, (ask) => fetchValue(ask, key, stored));
    const present = await fetched.catch((error) => {
      if (error.code !== "forgotten") throw error;
    });
    return present && same(present, value) ? stored : null;
  }

  /**
   * Answers `write` like the first attempt with `id`, after it has failed with `error`.
   * @param {Write} write @param {string} id @param {unknown} error
   */
  async #recognise(write, id, error) {
    const { genesis, predecessor } = this.#ledger.verifier;
    const chains = predecessor ? [genesis.chain, predecessor] : [genesis.chain];

    // Guesses are sent, so there are none for a write that still has plain confidential values.
    const guesses = [];
    for (const chain of write.isSealed ? [] : chains) {
      const salted = await this.#salt(write, chain).catch((other) => {
        if (!isClosed(other)) throw other;
      });
      if (salted) guesses.push(...formsOf(write, salted));
    }

    const first = await findFirst(this.#ledger, id, guesses);
    if (!first) {
      // The genesis file names only the last of the ledgers from which this one descends.
      const hasReadState = write.secrets.some(({ list }) => list === "if");
      const hasTriedAll = !predecessor && !hasReadState && !write.isSealed;
      throw hasTriedAll || isClosed(error) ? error : idInUse();
    }

    const salted = [];
    for (const secret of write.secrets) salted.push(await this.#adopt(secret, first, id, chains));

    const forms = formsOf(write, salted);
    if (write.isSealed) {
      const sizeBytes = stepsOf(first.operation)?.if.some(isSizeClass) ? longestBytesOf(salted) : 0;
      const repeated = this.#sealer.submit(forms[0], { id }, { unsalted: write.plain, sizeBytes });
      return { outcome: await outcomeOf(repeated), salted };
    }
    if (!forms.some((form) => same(form, first.operation))) throw conflict();
    return { outcome: first.outcome, salted };
  }

  /**
   * Returns `secret` with the digest of the first attempt. Throws unless that can hide its value.
   * @param {Secret} secret @param {FirstAttempt} first @param {string} id @param {string[]} chains
   * @returns {Promise<Salted>}
   */
  async #adopt(secret, first, id, chains) {
    const steps = readOperation(first.operation) && stepsOf(first.operation);
    const step = steps?.[secret.list][secret.at];
    const held = step && same(step.key, secret.key) && step.value;
    if (!held || !digestIn(held)) throw conflict();

    for (const chain of chains) {
      const derived = await this.#ownDigest(secret, id, chain);
      if (same(derived.held, held)) return derived;
    }

    // The digest of a condition that was true comes from an earlier write.
    const isDerived = secret.list === "do" || !hasSucceeded(first.outcome);
    const salt = await downloadSalt(this.#ledger, first, held, secret, isDerived);
    return { ...secret, held, salt };
  }

  /** Uploads a value if the members need it. @param {Salted} salted @param {Outcome} outcome */
  async #upload({ list, key, value, salt, held, isOnce }, outcome) {
    const ledger = this.#ledger;
    if (list === "if" || !salt) return;

    // In a `once` space, an earlier write may have stored the digest and stopped there.
    if (!hasSucceeded(outcome)) {
      const isFixed = "codeName" in outcome && outcome.codeName === "fixed";
      const mayBeFixed = isFixed || outcome.code === "already_rejected";
      if (!isOnce || !mayBeFixed || !(await ledger.isWanted(key, held))) return;
    }

    try {
      await handOver(ledger.members, ledger.convincing(), { key, salt, value });
    } catch (error) {
      // The value may have been forgotten or replaced in the meantime.
      if (await ledger.isWanted(key, held)) throw error;
    }
  }
}

/**
 * Encodes `write` with its digests, without and with the size class of its values.
 * @param {Write} write @param {Salted[]} salted
 */
function formsOf({ plain }, salted) {
  const steps = /** @type {any} */ (stepsOf(plain));
  for (const { list, at, key, held } of salted) steps[list][at] = { key, value: held };

  const isPut = readOperation(plain)?.name === "put";
  const bare = isPut ? put(steps.do[0].key, steps.do[0].value) : transact(steps);
  const longestBytes = longestBytesOf(salted);
  return [bare, longestBytes > 0 ? withSizeClass(bare, longestBytes) : bare];
}

/**
 * Returns the length that a size class must cover, or 0 if no value is written.
 * @param {Secret[]} secrets
 */
function longestBytesOf(secrets) {
  const written = secrets.filter(({ list }) => list === "do");
  return Math.max(0, ...written.map(({ value }) => Math.max(value.length, 1)));
}
