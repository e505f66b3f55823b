// @ts-check
// Confirms the facts that a client needs, but that a token with a narrow scope cannot prove.
//
// The proof of an absent key, of a closed key or of the list of spaces shows other keys. A member
// therefore withholds it unless the token may read everything. The client then accepts the answer
// on which f + 1 members agree, because at least one of them is correct.

import { bytes, hex, unhex } from "./bytes.js";
import { LedgerError, need, ProofError } from "./errors.js";
import { backoffMs, pause } from "./members.js";

/** @import { Ask, Members } from "./members.js" */
/**
 * @template T
 * @typedef {(ask: Ask) => Promise<{answer: T, height: number}>} Question Returns a member's answer,
 *   and the height of the state that it comes from.
 */

/**
 * Returns what `needed` members at height `floor` or above say, and their lowest height.
 * @template T
 * @param {Members} members @param {number} needed @param {number} floor
 * @param {Question<T>} question
 * @param {number} [refusals] How many members must reject the question alike for it to fail.
 */
export async function agreed(members, needed, floor, question, refusals = needed) {
  const attempt = async (/** @type {Ask} */ ask) => {
    const told = await question(ask).catch((error) => {
      if (error instanceof LedgerError || error instanceof ProofError) throw error;
      throw new ProofError(`the response is malformed: ${error.message}`);
    });
    need(Number.isSafeInteger(told.height), "the member's height is not a number");
    if (told.height >= floor) return { ...told, written: JSON.stringify(told.answer) };
    const message = `the member is at height ${told.height}, behind ${floor}`;
    throw new LedgerError("behind", message, "Ask another member.");
  };
  const deadline = performance.now() + members.timeoutMs;
  for (let round = 0; performance.now() < deadline; round++) {
    const wanted = round === 0 ? needed : members.urls.length;
    const answers = await members.several(wanted, attempt, refusals, needed);
    for (const { answer, written } of answers) {
      const heights = answers.filter((it) => it.written === written).map((it) => it.height);
      if (heights.length >= needed) return { answer, height: Math.min(...heights) };
    }
    if (round > 0) await pause(backoffMs(0));
  }
  const message = `no ${needed} members gave the same answer within ${members.timeoutMs} ms`;
  throw new LedgerError("timed_out", message, "List more members, or try again.");
}

/** Asks whether `key` has no value. @param {Uint8Array} key @returns {Question<boolean>} */
export const isAbsent = (key) => (ask) =>
  ask(`v1/kv?encoding=hex&key=${hex(key)}`).then(
    ({ json }) => ({ answer: false, height: json.height }),
    (error) => {
      if (error.code !== "absent") throw error;
      return { answer: true, height: error.height };
    },
  );

/**
 * Returns the value that `needed` members serve for the closed `key`, or throws `closed`. Unlike
 * for an absence, fewer than f + 1 are never enough, even if the client lists no more. A member
 * could otherwise make up the value of any key by calling it closed.
 * @param {Members} members @param {number} needed @param {number} floor
 * @param {Uint8Array} key @param {unknown} closed
 */
export async function closedValue(members, needed, floor, key, closed) {
  const spare = members.urls.length - needed;
  if (spare < 0) throw closed;

  /** @type {Question<string | null>} */
  const question = (ask) =>
    ask(`v1/kv?encoding=hex&key=${hex(key)}`).then(
      ({ json }) => {
        const value = json.encoding === "hex" ? unhex(json.value) : bytes(json.value);
        return { answer: hex(value), height: json.height };
      },
      (error) => {
        if (error.code !== "absent") throw error;
        return { answer: null, height: error.height };
      },
    );
  // Only some members serve closed keys, so all the others may reject the question.
  const { answer } = await agreed(members, needed, floor, question, spare + 1);
  return answer === null ? null : unhex(answer);
}

/**
 * Returns whether `needed` members say that `key` is closed. A token for a prefix may not ask for
 * the closings, which would prove that.
 * @param {Members} members @param {number} needed @param {Uint8Array} key
 */
export async function agreeOnClosing(members, needed, key) {
  // A closing is never undone, so the members' heights do not matter.
  /** @type {Question<boolean>} */
  const question = (ask) =>
    ask(`v1/kv?certified=true&encoding=hex&key=${hex(key)}`).then(
      () => ({ answer: false, height: 0 }),
      (error) => {
        if (error.code !== "closed" && error.code !== "proof_withheld") throw error;
        return { answer: error.code === "closed", height: 0 };
      },
    );
  return (await agreed(members, needed, 0, question)).answer;
}
