// @ts-check
// Confirms the two facts that a client needs, but that a token with a narrow scope cannot prove.
//
// A proof that a key is absent, or a proof of the list of spaces, would show other keys. A member
// therefore withholds it unless the token may read everything. The client then accepts the answer
// on which f + 1 members agree, because at least one of them is correct.

import { bytes, hex, startsWith, unhex } from "./bytes.js";
import { LedgerError, need, ProofError } from "./errors.js";
import { backoffMs, pause } from "./members.js";

/** @import { Ask, Members } from "./members.js" */
/**
 * @template T
 * @typedef {(ask: Ask) => Promise<{answer: T, height: number}>} Question Returns a member's answer,
 *   and the height of the state that it comes from.
 */

/** A ledger has at most 16,384 spaces, and a page of 1,000 may end early if they are large. */
const SPACE_PAGES_MAX = 256;

/**
 * Returns what `needed` members at height `floor` or above say, and their lowest height.
 * @template T
 * @param {Members} members @param {number} needed @param {number} floor
 * @param {Question<T>} question
 */
export async function agreed(members, needed, floor, question) {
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
    const answers = await members.several(wanted, attempt, needed, needed);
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
 * Asks for the forgettable spaces that contain any of `keys`, which all start with `shared`. Other
 * spaces are ignored, because members list different ones for tokens of different scopes.
 * @param {Uint8Array} shared @param {Uint8Array[]} keys
 * @returns {Question<{prefix: Uint8Array, mode: string}[]>}
 */
export const forgettableSpaces = (shared, keys) => async (ask) => {
  const path = `v1/spaces?encoding=hex&limit=1000&prefix=${hex(shared)}`;
  let page = (await ask(path)).json;
  const { height } = page;
  const answer = [];
  for (let pages = 1; ; pages++) {
    for (const { prefix: written, encoding, mode, forgettable } of page.spaces) {
      const prefix = decode(written, encoding);
      if (forgettable && keys.some((key) => startsWith(key, prefix))) answer.push({ prefix, mode });
    }
    need(pages <= SPACE_PAGES_MAX && answer.length <= keys.length, "there are too many spaces");
    if (page.next === null) return { answer, height };
    page = (await ask(`${path}&from=${hex(decode(page.next, page.next_encoding))}`)).json;
  }
};

/** @param {string} written @param {string} encoding */
const decode = (written, encoding) => (encoding === "hex" ? unhex(written) : bytes(written));
