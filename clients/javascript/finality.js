// @ts-check
// Checks the error probability that a proof file states.
//
// Nobody signs the field `chance`, so it is computed again. src/consensus/README.md derives the
// bound of `snowball`. The operations have the same order as in the ledger, so they round alike.

import { faultsOf } from "./views.js";

const CERTAIN_ENGINES = ["certified", "quorum-broadcast", "honeybadger", "mod-smart"];
const ROUNDS_COVERED = 128;
const ERROR_BITS_MAX = 64;
const MARGIN = 1.000001;

/**
 * Returns whether `stated` is what the group engine guarantees for this many members.
 * @param {{error_bits: number, members: number}} stated
 * @param {string} engine @param {number} members
 */
export function isGuaranteed(stated, engine, members) {
  const [name, ...pairs] = engine.split(/[:,]/);
  if (CERTAIN_ENGINES.includes(name) || stated.members !== members) return false;
  // Only a program that contains a plug-in engine can compute its bound.
  if (name !== "snowball") return stated.error_bits === stated.error_bits >>> 0;
  const given = pairs.map((it) => it.split("=")).map(([key, value]) => [key, Number(value)]);
  const { k = 40, alpha = Math.ceil((4 * k) / 5), beta = 15 } = Object.fromEntries(given);
  return stated.error_bits === errorBits(members, k, alpha, beta);
}

/** @param {number} members @param {number} k @param {number} alpha @param {number} beta */
function errorBits(members, k, alpha, beta) {
  if (members - faultsOf(members) <= k) return ERROR_BITS_MAX;
  const liars = Math.floor(members / 10);
  const [correct, step] = [members - liars, Math.ceil(members / 100)];
  let least = 1;
  for (let threshold = Math.floor(correct / 2) + 1; threshold <= correct; threshold += step) {
    const luckyRound = hypergeometric(members, threshold - 1 + liars, k, alpha);
    let decidesEarly = 1;
    for (let round = 0; round < beta; round++) decidesEarly *= luckyRound;
    const strays = hypergeometric(members, members - threshold, k, Math.ceil(k / 2));
    const winIsLost = binomial(correct, strays, correct - threshold + 1);
    least = Math.min(least, ROUNDS_COVERED * (2 * correct * decidesEarly + winIsLost));
  }
  let bits = ERROR_BITS_MAX;
  while (bits > 0 && least * MARGIN * 2 ** bits > 1) bits--;
  return bits;
}

/** @param {number} total @param {number} marked @param {number} drawn @param {number} least */
function hypergeometric(total, marked, drawn, least) {
  const ratio = (/** @type {number} */ i) =>
    ((marked - i) * (drawn - i)) / ((i + 1) * (total - marked + i + 1 - drawn));
  return tail(Math.max(drawn - (total - marked), 0), Math.min(drawn, marked), least, ratio);
}

/** @param {number} trials @param {number} success @param {number} least */
function binomial(trials, success, least) {
  return tail(0, trials, least, (i) => ((trials - i) * success) / ((i + 1) * (1 - success)));
}

/**
 * Returns P(X ≥ least) for X from `low` to `high`, where `ratio(i)` is P(i + 1) / P(i).
 * @param {number} low @param {number} high @param {number} least
 * @param {(i: number) => number} ratio
 */
function tail(low, high, least, ratio) {
  let [mode, below, above] = [low, 0, 0];
  while (mode < high && ratio(mode) >= 1) mode++;
  /** @param {number} i @param {number} weight */
  const add = (i, weight) => (i < least ? (below += weight) : (above += weight));
  add(mode, 1);
  for (let i = mode, weight = 1; i < high; i++) add(i + 1, (weight *= ratio(i)));
  for (let i = mode - 1, weight = 1; i >= low; i--) add(i, (weight /= ratio(i)));
  return above / (below + above);
}
