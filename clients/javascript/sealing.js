// @ts-check
// Turns a write with plain keys and values into one that may be sent, and submits it.
//
// Invariants:
// - Values are sealed only with the epoch that `Keyring.current` has just confirmed, unless the
//   ledger already has the same bytes.
// - A condition on a value becomes a condition on the version that has that value.
// - With an id, the same input gives the same bytes, so a repeated write executes once.

import { AccessError } from "./access.js";
import { bytes, join, same, startsWith, uint, unhex } from "./bytes.js";
import { isClosed } from "./closed.js";
import {
  ConfidentialError,
  envelopeBytes,
  HIDDEN,
  isPrivate,
  sealedEpoch,
  standInOf,
  VISIBLE,
} from "./disclosure.js";
import {
  isSizeClass,
  NotHeld,
  pendingNonce,
  sealedStandIn,
  sized,
  upload,
  withSizeClass,
} from "./erasable.js";
import { LedgerError } from "./errors.js";
import {
  findFirst,
  GUESSES_MAX,
  hasExecuted,
  hasSucceeded,
  isIdUsed,
  outcomeOf,
  settle,
} from "./first-attempt.js";
import { describeOperation, propose, stepsOf } from "./format3.js";
import { sha256 } from "./hashes.js";
import { ATTEMPTS_MAX, conflict, idInUse, idOfAttempt } from "./ids.js";
import { isRefusal } from "./members.js";
import * as operations from "./operations.js";

/** @import { Connection } from "./connection.js" */
/** @import { FirstAttempt, Outcome } from "./first-attempt.js" */
/** @import { Step, Steps } from "./format3.js" */
/** @import { Guard } from "./guard.js" */
/** @import { Keyring, View } from "./keyring.js" */
/** @import { Opener } from "./opening.js" */
/**
 * @typedef {object} Salting Describes a write in which digests have replaced forgettable values.
 * @property {Uint8Array} unsalted The operation that still has those values.
 * @property {number} sizeBytes The length for which to declare a size class, or 0 to declare none.
 */
/**
 * @typedef {object} Write
 * @property {Uint8Array} plain
 * @property {string} [id]
 * @property {Uint8Array} [nonce]
 * @property {Uint8Array} [otherNonce] The nonce that another client may have used for this write.
 * @property {Salting} [salting]
 * @property {boolean} isErasable
 */
/**
 * @typedef {object} Attempt
 * @property {View[]} views The spaces that have been read so far.
 * @property {Uint8Array} [nonce]
 * @property {Uint8Array} [otherNonce]
 * @property {Salting} [salting]
 * @property {Steps | null} [saved] What an earlier call with the same id has sent.
 * @property {string} [signer] The key that signed `saved`, unless that is the client's own.
 * @property {boolean} [isBlank] Zeros take the place of ciphertext, for a dry run.
 * @property {number} [longestBytes] The size of the longest forgettable envelope.
 * @property {{name: string, nonce?: Uint8Array}} [pending] The nonce of forgettable values.
 * @property {{key: Uint8Array, held: Uint8Array, value: Uint8Array, envelope?: Uint8Array}[]}
 *   erasable The forgettable values. One whose stand-in is from an earlier call has no envelope.
 */

/** No key ever has this version, so a condition on it is false. */
const NO_VERSION = 2n ** 64n - 1n;
/** How many epochs are tried for a forgettable value, whose history does not show its epoch. */
const EPOCHS_MAX = 3;

export class Sealer {
  #ledger;
  #keyring;
  #opener;

  /** @param {Connection} ledger @param {Keyring} keyring @param {Opener} opener */
  constructor(ledger, keyring, opener) {
    this.#ledger = ledger;
    this.#keyring = keyring;
    this.#opener = opener;
  }

  /** @param {Uint8Array} operation */
  #isConfidential(operation) {
    const steps = this.#ledger.verifier.genesis.application === "records" && stepsOf(operation);
    return steps && [...steps.if, ...steps.do].some(({ key }) => isPrivate(key));
  }

  /**
   * Submits a put, a deletion, a compare-and-set, a transaction or a proposal.
   * @param {Uint8Array} plain @param {{id?: string}} [once] @param {Salting} [salting]
   * @param {Guard} [guard] A check that has already read the spaces for the same call.
   */
  async submit(plain, { id } = {}, salting, guard) {
    if (!this.#isConfidential(plain)) return this.#ledger.submit(plain, { id }, guard);

    const steps = /** @type {Steps} */ (stepsOf(plain));
    await (guard ?? this.#ledger.guard()).beforeSealing([...steps.if, ...steps.do]);

    const idDigest = id === undefined ? undefined : sha256(bytes(id));
    const isErasable = id !== undefined && (await this.#hasErasableKey(plain));
    // The other envelopes stay, so their nonce must not depend on a forgettable value.
    const fullNonce = idDigest && join([idDigest, sha256(salting?.unsalted ?? plain)]);
    const nonce = isErasable || salting ? idDigest : fullNonce;
    const otherNonce = salting && fullNonce;
    for (let number = 1; ; number++) {
      const attemptId = id === undefined ? undefined : idOfAttempt(id, number);
      try {
        return await this.#send({ plain, nonce, otherNonce, salting, isErasable, id: attemptId });
      } catch (error) {
        if (!(error instanceof LedgerError)) throw error;
        if (await this.#wasSealedAgain(id, number, error)) continue;
        if (!error.proved) throw error;
        const isCas = operations.readOperation(plain)?.name === "cas";
        if (isCas && error.code === "unmet") throw mismatch(error);
        const isStale = error.code === "stale_epoch" && number < ATTEMPTS_MAX;
        if (!isStale || !(await this.#hasNewEpoch(error.proved.operation))) throw error;
      }
      const warning =
        "a confidential write was sealed again, because its space has started a new epoch; " +
        "a reader that was just removed can open the rejected attempt";
      globalThis.process?.emitWarning?.(warning, "EpochWarning");
    }
  }

  /** Seals and submits one attempt. @param {Write} write */
  async #send(write) {
    const { plain, id } = write;
    // The guard reads while the values are sealed. If sealing fails, that error counts.
    const guard = this.#ledger.guard(id);
    const prepared = guard.prepare();
    prepared.catch(() => {});

    let sealed;
    try {
      const earlier = await this.#ledger.lookUp(id);
      const attempt = await this.#begin(write, earlier?.operation);
      sealed = await this.#seal(plain, attempt);
      if (earlier && !same(sealed, earlier.operation)) throw conflict();
      await prepared;
      const outcome = await outcomeOf(this.#ledger.submit(sealed, { id }, guard));
      return await this.#finish(write, attempt, outcome);
    } catch (error) {
      // A condition cannot read the value of a closed key any more.
      const isConflict = error instanceof LedgerError && error.code === "conflict";
      if (id === undefined || !(isConflict || isClosed(error))) throw error;
      const first = await findFirst(this.#ledger, id, sealed ? await this.#guesses(sealed) : []);
      if (!first) throw isClosed(error) ? error : idInUse();
      return this.#repeat(write, first);
    }
  }

  /**
   * Seals a write like its first attempt, which it must then equal.
   * @param {Write} write @param {FirstAttempt} first
   */
  async #repeat(write, first) {
    if (!stepsOf(first.operation)) throw conflict();
    const attempt = await this.#begin(write, first.operation, first.signer);
    const sealed = await this.#seal(write.plain, attempt).catch((error) => {
      // A new key may not have been granted the epoch of its predecessor's write.
      throw error instanceof ConfidentialError ? idInUse() : error;
    });
    if (!same(sealed, first.operation)) throw conflict();
    return this.#finish(write, attempt, first.outcome);
  }

  /**
   * @param {Write} write @param {Uint8Array} [earlier] What was signed with the same id.
   * @param {string} [signer] The key that signed it, unless that is the client's own.
   */
  async #begin({ id, nonce, otherNonce, salting, isErasable }, earlier, signer) {
    const saved = earlier && stepsOf(earlier);
    /** @type {Attempt} */
    const attempt = { views: [], nonce, otherNonce, salting, saved, signer, erasable: [] };
    if (id && isErasable) {
      const own = this.#ledger.ownKey().public;
      attempt.pending = await pendingNonce(this.#keyring.pins, own, id, !saved);
    }
    return attempt;
  }

  /** @param {Write} write @param {Attempt} attempt @param {Outcome} outcome */
  async #finish({ plain }, attempt, outcome) {
    if (hasSucceeded(outcome)) {
      const height = outcome instanceof LedgerError ? Infinity : outcome.certified.height;
      await this.#deliver(attempt, describeOperation(plain)?.name === "propose", height);
    }
    if (attempt.pending && hasExecuted(outcome)) {
      await this.#keyring.pins.remove(attempt.pending.name);
    }
    return settle(outcome);
  }

  /**
   * Returns whether there is a later attempt. A result that is gone shows no new epoch.
   * @param {string | undefined} id @param {number} number @param {LedgerError} error
   */
  async #wasSealedAgain(id, number, { code }) {
    const isOpen = ["already_rejected", "id_in_use"].includes(code) && number < ATTEMPTS_MAX;
    if (id === undefined || !isOpen) return false;
    return isIdUsed(this.#ledger, idOfAttempt(id, number + 1));
  }

  /**
   * Returns what `sealed` would be if it had made one of this name's newest versions.
   * @param {Uint8Array} sealed
   */
  async #guesses(sealed) {
    const steps = /** @type {Steps} */ (stepsOf(sealed));
    const step = steps.do.find(({ key, value }) => value && isPrivate(key));
    if (!step?.value) return [];
    const { key, value: ours } = step;
    const history = this.#ledger.page({ name: "history", key, from: null, limit: 100 });
    const page = await history.catch((error) => {
      if (!isRefusal(error) && !(error instanceof AccessError)) throw error;
    });

    const signers = [this.#ledger.ownKey().public, ...(await this.#ledger.formerKeys())];
    const own = (page?.entries ?? []).filter(
      (entry) => entry.value && signers.some((signer) => signer === entry.client),
    );
    return own.slice(0, GUESSES_MAX).flatMap(({ value, version }) => {
      const before = { key, version: BigInt(version ?? 1) - 1n };
      const isOnVersion = (/** @type {Step} */ other) => same(other.key, key) && "version" in other;
      return epochSuffixes(ours).map((suffix) => {
        const change = { key, value: join([/** @type {Uint8Array} */ (value), bytes(suffix)]) };
        return assemble(sealed, {
          if: steps.if.map((other) => (isOnVersion(other) ? before : other)),
          do: steps.do.map((other) => (other === step ? change : other)),
        });
      });
    });
  }

  /** Returns whether it names a confidential and forgettable key. @param {Uint8Array} plain */
  async #hasErasableKey(plain) {
    const steps = /** @type {Steps} */ (stepsOf(plain));
    /** @type {Attempt} */
    const lookups = { views: [], erasable: [] };
    for (const { key } of [...steps.if, ...steps.do]) {
      try {
        const view = await this.#view(key, lookups);
        if (view && (await this.#keyring.nameKeys(view)).isErasable) return true;
      } catch (error) {
        if (!(error instanceof ConfidentialError)) throw error;
      }
    }
    return false;
  }

  /**
   * Uploads the forgettable values of a successful operation.
   * @param {Attempt} attempt @param {boolean} isProposed @param {number} height
   */
  async #deliver({ erasable, signer }, isProposed, height) {
    const writer = { client: signer ?? this.#ledger.ownKey().public, signer: null };
    for (const { key, held, value, envelope } of erasable) {
      if (envelope) {
        await upload(this.#ledger, key, envelope, isProposed);
        continue;
      }
      const opened = await this.#opener.open(key, held, writer, height).catch((error) => {
        if (!isClosed(error)) throw error;
      });
      if (!opened) continue;
      if (opened instanceof NotHeld && opened.reason !== "not_found") continue;
      if (opened instanceof ConfidentialError) throw opened;
      if (!same(opened.value, value)) throw conflict();
    }
  }

  /** Returns an operation that a member checks like `plain`. @param {Uint8Array} plain */
  async blank(plain) {
    return this.#isConfidential(plain)
      ? this.#seal(plain, { views: [], isBlank: true, erasable: [] })
      : plain;
  }

  /** @param {Uint8Array} sealed */
  async #hasNewEpoch(sealed) {
    for (const { key, value } of stepsOf(sealed)?.do ?? []) {
      const epoch = isPrivate(key) && sealedEpoch(value);
      if (!epoch) continue;
      if (((await this.#keyring.load(key, epoch))?.space.epoch ?? 0) > epoch) return true;
    }
    return false;
  }

  /** @param {Uint8Array} plain @param {Attempt} attempt */
  async #seal(plain, attempt) {
    const steps = /** @type {Steps} */ (stepsOf(plain));
    /** @type {any} */
    const sealed = { if: [], do: [] };
    // Values come first, so that the views that `attempt` collects for them are the current ones.
    for (const [at, step] of steps.do.entries()) {
      if (step.value) sealed.do[at] = await this.#put(step.key, step.value, at, attempt);
    }
    for (const [at, step] of steps.do.entries()) {
      if (!step.value) sealed.do[at] = { ...step, key: await this.#storedKey(step.key, attempt) };
    }
    for (const [at, step] of steps.if.entries()) {
      sealed.if.push(await this.#condition(step, at, attempt));
    }
    return declareSize(assemble(plain, sealed), attempt);
  }

  /**
   * @param {Uint8Array} key @param {Uint8Array} value
   * @param {number} at The position among the changes. @param {Attempt} attempt
   */
  async #put(key, value, at, attempt) {
    if (!isPrivate(key)) return { key, value };
    const { views, nonce, saved, isBlank } = attempt;
    let view = views.find(({ space }) => startsWith(key, space.prefix));
    const isSent = !saved && !isBlank;
    // `current` compares the key with the pins itself.
    const isCompared = isSent && !view;
    if (!view) {
      view = await (isSent ? this.#keyring.current(key) : this.#keyring.existing(key));
      if (isSent) await this.#keyring.checkNamed(view.space.prefix, view.space.readers);
      views.push(view);
    }
    if (!isCompared) await this.#keyring.pins.checkKey(view.space, key);
    const { prefix, hidesNames, epoch } = view.space;
    if (isBlank) {
      const name = hidesNames ? key.length - prefix.length : 0;
      const blank = new Uint8Array(envelopeBytes(name + value.length));
      blank.set([hidesNames ? HIDDEN : VISIBLE, ...uint(32, epoch)]);
      const stored = await this.#keyring.storedKey(view, key);
      const { spaces } = await this.#ledger.page({
        name: "spaces",
        prefix,
        from: bytes(""),
        limit: 1,
      });
      return {
        key: stored,
        value: spaces[0]?.forgettable ? sealedStandIn(stored, blank, epoch) : blank,
      };
    }
    const before = saved?.do[at]?.value;
    const earlier = sealedEpoch(before);
    if (saved && !earlier) throw conflict();
    const keys = await (earlier
      ? this.#keyring.keys(view, earlier)
      : this.#keyring.currentKeys(view));
    const signer = unhex(attempt.signer ?? this.#ledger.ownKey().public);
    const used = keys.isErasable ? attempt.pending?.nonce : nonce;
    const { storedKey, envelope } = await keys.seal(key, signer, value, used);
    if (!keys.isErasable) {
      if (!before || same(before, envelope) || !attempt.otherNonce) {
        return { key: storedKey, value: envelope };
      }
      const other = await keys.seal(key, signer, value, attempt.otherNonce);
      return { key: storedKey, value: other.envelope };
    }
    attempt.longestBytes = Math.max(attempt.longestBytes ?? 0, envelope.length);
    const own = sealedStandIn(storedKey, envelope, keys.epoch.number);
    const held = before ?? own;
    attempt.erasable.push({ key: storedKey, held, value, ...(same(held, own) && { envelope }) });
    return { key: storedKey, value: held };
  }

  /** @param {Uint8Array} key @param {Attempt} attempt */
  async #view(key, { views }) {
    if (!isPrivate(key)) return null;
    const known = views.find(({ space }) => startsWith(key, space.prefix));
    const view = known ?? (await this.#keyring.find(key));
    if (view && !known) views.push(view);
    return view;
  }

  /** @param {Uint8Array} key @param {Attempt} attempt */
  async #storedKey(key, attempt) {
    const view = await this.#view(key, attempt);
    if (view) await this.#keyring.pins.checkKey(view.space, key);
    return view ? this.#keyring.storedKey(view, key) : key;
  }

  /** @param {Step} step @param {number} at @param {Attempt} attempt @returns {Promise<Step>} */
  async #condition(step, at, attempt) {
    const key = await this.#storedKey(step.key, attempt);
    if (!step.value || !isPrivate(key)) return { ...step, key };
    if (attempt.saved) return { key, version: attempt.saved.if[at]?.version ?? NO_VERSION };
    const page = await this.#ledger.page({ name: "record", key, at: null });
    const [entry] = (await this.#opener.page(page)).entries;
    if (entry?.error instanceof ConfidentialError) throw entry.error;
    const isEqual = entry?.state === "present" && entry.value && same(entry.value, step.value);
    return { key, version: isEqual ? BigInt(entry.version ?? 0) : NO_VERSION };
  }
}

/**
 * Adds the size class of a write's forgettable values, unless they are both plain and encrypted.
 * @param {Uint8Array} sealed @param {Attempt} attempt
 */
function declareSize(sealed, { salting, saved, longestBytes = 0 }) {
  if (!salting) return sized(sealed, longestBytes);

  // Whether an attempt declares a size class depends on its client and on the format then.
  if (saved) {
    const steps = /** @type {Steps} */ (stepsOf(sealed));
    const declared = saved.if.slice(steps.if.length).filter(isSizeClass);
    return assemble(sealed, { if: [...steps.if, ...declared], do: steps.do });
  }
  if (longestBytes > 0 || salting.sizeBytes === 0) return sealed;
  return withSizeClass(sealed, salting.sizeBytes);
}

/**
 * Encodes `sealed` in the form of the operation `like`, or else as a transaction.
 * @param {Uint8Array} like @param {any} sealed
 */
function assemble(like, sealed) {
  const operation = operations.readOperation(like) ?? describeOperation(like);
  const [{ key, value } = sealed.if[0]] = sealed.do;
  if (operation?.name === "put") return operations.put(key, value);
  if (operation?.name === "del") return operations.del(key);
  if (operation?.name === "cas" && !operation.old) return operations.cas(key, null, value);
  const transaction = operations.transact(sealed);
  if (operation?.name !== "propose") return transaction;
  return propose(operation.parties, operation.seconds, transaction);
}

/** Reports a false condition as a plain `compareAndSet` does. @param {LedgerError} it */
function mismatch({ help, proved }) {
  return Object.assign(new LedgerError("mismatch", "mismatch: nothing changed", help), { proved });
}

/**
 * Returns what may have followed the stored form of `value` in the first attempt. The ledger stores
 * a stand-in without the epoch that follows it in an operation.
 * @param {Uint8Array} value
 */
function epochSuffixes(value) {
  const current = standInOf(value) && sealedEpoch(value);
  if (!current) return [""];
  return Array.from({ length: Math.min(current, EPOCHS_MAX) }, (_, age) => `@${current - age}`);
}
