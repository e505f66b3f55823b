// @ts-check
// Compares the retry of a forgettable put with a first attempt that has another salted digest.
//
// A digest belongs to a value if this key derives its salt, on this chain or on the one from which
// the ledger was restored. The salts of a former key or an earlier chain cannot be derived, so such
// a value is downloaded instead. A value that the ledger no longer has counts as equal, because the
// id and the key are.

import { AccessError } from "./access.js";
import { same } from "./bytes.js";
import { isSizeClass } from "./erasable.js";
import { findFirst, GUESSES_MAX, hasSucceeded } from "./first-attempt.js";
import { deriveSalt, fetchSalted, GONE } from "./forgettable.js";
import { stepsOf } from "./format3.js";
import { poll } from "./former-keys.js";
import { conflict, idInUse } from "./ids.js";
import { isRefusal } from "./members.js";
import { digestIn, put, readOperation, sizedPut, standIn } from "./operations.js";

/** @import { Connection } from "./connection.js" */
/** @import { FirstAttempt } from "./first-attempt.js" */
/** @typedef {{key: Uint8Array, salt: Uint8Array, value: Uint8Array}} Given */

/**
 * Returns the outcome of the first attempt with `id`, and its salt if that can be had.
 * @param {Connection} ledger @param {string} id
 * @param {string} saltId What takes the place of the id in a derived salt.
 * @param {Given} given What the retry has tried.
 */
export async function recogniseSalted(ledger, id, saltId, given) {
  const { key, value } = given;
  const { genesis, predecessor } = ledger.verifier;
  const derive = (/** @type {string} */ chain) =>
    deriveSalt(ledger.ownKey(), chain, saltId, key, value);
  const isDerived = same(given.salt, await derive(genesis.chain));
  const salts = predecessor && isDerived ? [given.salt, await derive(predecessor)] : [given.salt];

  // An attempt from before format 4 has no size class.
  const digests = salts.map((salt) => standIn(key, salt, value));
  const tried = [...digests, ...(await newestDigests(ledger, key))];
  const guesses = tried.flatMap((held) => [sizedPut(key, held, value.length), put(key, held)]);
  const first = await findFirst(ledger, id, guesses);
  // The genesis file names only the last of the ledgers from which this one descends.
  if (!first) throw predecessor || !isDerived ? idInUse() : conflict();

  const held = digestOf(first.operation, key);
  const known = salts[digests.findIndex((digest) => same(digest, held))];
  const salt = known ?? (await downloadSalt(ledger, first, held, given, isDerived));
  return { outcome: first.outcome, salt };
}

/**
 * Returns the salted digests in the history of `key`, unless it is closed or may not be read.
 * @param {Connection} ledger @param {Uint8Array} key
 */
async function newestDigests(ledger, key) {
  const history = ledger.page({ name: "history", key, from: null, limit: GUESSES_MAX });
  const page = await history.catch((error) => {
    if (!isRefusal(error) && !(error instanceof AccessError)) throw error;
  });
  return (page?.entries ?? []).flatMap(({ value }) => (value && digestIn(value) ? [value] : []));
}

/**
 * Returns the digest that `operation` puts under `key`, and throws if it does more.
 * @param {Uint8Array} operation @param {Uint8Array} key
 */
function digestOf(operation, key) {
  const steps = readOperation(operation) && stepsOf(operation);
  const isPut = steps?.do.length === 1 && steps.if.every(isSizeClass);
  const held = isPut && same(steps.do[0].key, key) && steps.do[0].value;
  if (!held || !digestIn(held)) throw conflict();
  return held;
}

/**
 * Returns the salt of `held`, or nothing if it is gone. Throws unless it can hide the given value.
 * @param {Connection} ledger @param {FirstAttempt} first @param {Uint8Array} held
 * @param {Pick<Given, "key" | "value">} given @param {boolean} isDerived
 */
export async function downloadSalt(ledger, first, held, { key, value }, isDerived) {
  const answers = await poll(ledger, (ask) =>
    fetchSalted(ask, key, held).catch((error) => {
      if (!isRefusal(error)) throw error;
      return error.code;
    }),
  );

  const stored = answers.find((answer) => typeof answer !== "string");
  if (stored && !same(stored.value, value)) throw conflict();
  if (stored) return stored.salt;

  // This key would have derived the salt of the same value, unless the write succeeded on a chain
  // that the client does not know.
  const isOwn = first.signer === ledger.ownKey().public;
  if (isDerived && isOwn && first.outcome.code !== "already_executed") throw conflict();
  // The value was never uploaded, or the client may not read it.
  const gone = answers.filter((answer) => typeof answer === "string" && GONE.includes(answer));
  if (gone.length < ledger.convincing() && hasSucceeded(first.outcome)) throw idInUse();
  return undefined;
}
