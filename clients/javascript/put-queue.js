// @ts-check
// Collects concurrent puts, so that they share their checks, their request and its proof.
//
// There is no timer. A put on an idle client starts at once, and the puts that arrive while the
// client checks it form the next round. One round at a time reads the height and the spaces, and
// the groups of several rounds are in flight together.
//
// Whoever may see the proof of a put sees its whole group, and a member proves an event to a token
// for a prefix only if the whole group is within that prefix. Different calls are therefore signed
// alone and sent as a bundle, unless the client has the option `grouping`. Unless that is `any`, a
// group has keys of only one directory, which is a key's part up to its last slash.
//
// Invariant: a put is checked against spaces that were read after it was queued.

import { bytes, hex } from "./bytes.js";
import { isPrivate } from "./disclosure.js";
import { LedgerError, ProofError } from "./errors.js";
import { Submission, unlessRejected } from "./groups.js";
import { randomBytes } from "./key.js";
import { put as encodePut } from "./operations.js";

/** @import { Data } from "./bytes.js" */
/** @import { Connection } from "./connection.js" */
/** @import { ProvedTransaction } from "./proofs.js" */
/** @typedef {"directory" | "any" | undefined} Grouping */
/** @typedef {(operation: Uint8Array) => Promise<ProvedTransaction>} SubmitAlone */
/**
 * @typedef {object} Put
 * @property {number} number Counts the puts in the order of their arrival.
 * @property {Uint8Array} operation
 * @property {(proved: ProvedTransaction) => void} resolve
 * @property {(error: unknown) => void} reject
 */

const GROUPINGS = ["directory", "any"];
/** The ledger's limit. */
const GROUP_PUTS_MAX = 256;
/** Each proof contains the whole group, so a group is no larger than one operation may be. */
const GROUP_BYTES_MAX = 128 << 10;
/** What a group adds to each operation, and what a block's batch adds to a group's transactions. */
const [TRANSACTION_OVERHEAD_BYTES, BATCH_OVERHEAD_BYTES] = [24, 136];
/** What signing alone adds to a transaction. */
const SIGNED_OVERHEAD_BYTES = 112;
/** Members can order one bundle while the client signs the next, so it is smaller than a group. */
const BUNDLE_PUTS_MAX = 64;
/** The label of the puts that are each signed alone. */
const BUNDLED = "";
/** The most requests that are in flight. A member accepts 256 connections in total. */
const GROUPS_MAX = 32;
const SLASH = 0x2f;

export class PutQueue {
  #ledger;
  #grouping;
  #submitAlone;
  /** Puts may share a request if they have the same label. @type {Map<string, Put[]>} */
  #waiting = new Map();
  #count = 0;
  #calls = 0;
  #inFlight = 0;
  #isChecking = false;

  /** @param {Connection} ledger @param {Grouping} grouping @param {SubmitAlone} submitAlone */
  constructor(ledger, grouping, submitAlone) {
    if (grouping !== undefined && !GROUPINGS.includes(grouping)) {
      throw new RangeError(`grouping must be ${GROUPINGS.join(" or ")}, or be left out`);
    }
    this.#ledger = ledger;
    this.#grouping = grouping;
    this.#submitAlone = submitAlone;
  }

  /** @param {Data} key @param {Data} value */
  async put(key, value) {
    const operation = encodePut(key, value);
    if (isPrivate(bytes(key))) return this.#submitAlone(operation);
    return unlessRejected(await this.#add(bytes(key), operation, 0));
  }

  /** Implements `Client.putMany`. @param {Iterable<[Data, Data]>} entries */
  async putMany(entries) {
    const puts = [...entries].map((entry) => {
      if (!Array.isArray(entry) || entry.length !== 2) {
        throw new TypeError("putMany takes a Map, or an array of [key, value]");
      }
      return { key: bytes(entry[0]), operation: encodePut(...entry) };
    });
    if (new Set(puts.map(({ key }) => hex(key))).size < puts.length) {
      throw new RangeError("a key is given twice, but puts execute in any order");
    }
    this.#ledger.ownKey();
    const call = ++this.#calls;
    const queued = puts.map(({ key, operation }) => {
      if (isPrivate(key)) return null;
      return caught(this.#add(key, operation, call).then(unlessRejected));
    });
    const results = [];
    let isCutOff = false;
    for (const [i, { operation }] of puts.entries()) {
      const alone = () => (isCutOff ? notSent() : caught(this.#submitAlone(operation)));
      const result = await (queued[i] ?? alone());
      isCutOff ||= isTimeout(result);
      results.push(result);
    }
    const errors = results.filter((it) => it instanceof Error);
    if (errors.length === 0) return /** @type {ProvedTransaction[]} */ (results);
    const failed = `${errors.length} of ${results.length} puts failed`;
    const message = `${failed}, the first with ${errors[0].message}`;
    const help = "The field results has the result or the error of each put.";
    throw Object.assign(new LedgerError("incomplete", message, help), { results });
  }

  /**
   * @param {Uint8Array} key @param {Uint8Array} operation
   * @param {number} call Stands for one call of `putMany`, and is 0 for the calls of `put`.
   * @returns {Promise<ProvedTransaction>}
   */
  #add(key, operation, call) {
    return new Promise((resolve, reject) => {
      this.#ledger.ownKey();
      this.#ledger.checkSize(operation);
      const directory = key.subarray(0, this.#grouping === "any" ? 0 : key.lastIndexOf(SLASH) + 1);
      const label = call || this.#grouping ? `${call} ${hex(directory)}` : BUNDLED;
      // The other puts that the program makes before it waits can still join this round.
      if (this.#waiting.size === 0) queueMicrotask(() => this.#start());
      if (!this.#waiting.has(label)) this.#waiting.set(label, []);
      this.#waiting.get(label)?.push({ number: this.#count++, operation, resolve, reject });
    });
  }

  /** Starts the next round, unless one is being checked or too many groups are in flight. */
  async #start() {
    const groups = this.#isChecking ? [] : this.#take();
    if (groups.length === 0) return;
    this.#isChecking = true;
    this.#inFlight += groups.length;
    const { passed, expiry } = await this.#check(groups.flatMap(({ puts }) => puts));
    this.#isChecking = false;
    for (const group of groups) {
      const puts = group.puts.filter((put) => passed.has(put));
      this.#send(puts, expiry, group.label === BUNDLED)
        .catch((error) => puts.forEach(({ reject }) => reject(error)))
        .then(() => {
          this.#inFlight--;
          this.#start();
        });
    }
    this.#start();
  }

  #take() {
    const batchBytes = this.#ledger.verifier.genesis.batchBytesMax - BATCH_OVERHEAD_BYTES;
    const groups = [];
    for (const [label, waiting] of this.#waiting) {
      if (this.#inFlight + groups.length >= GROUPS_MAX) break;
      let [count, room] = [0, Math.min(GROUP_BYTES_MAX, batchBytes)];
      let [most, overhead] = [GROUP_PUTS_MAX, TRANSACTION_OVERHEAD_BYTES];
      if (label === BUNDLED) {
        most = BUNDLE_PUTS_MAX;
        overhead += SIGNED_OVERHEAD_BYTES;
      }
      for (; count < Math.min(waiting.length, most); count++) {
        room -= waiting[count].operation.length + overhead;
        if (count > 0 && room < 0) break;
      }
      groups.push({ label, puts: waiting.splice(0, count) });
      // The rest goes to the back, so that a long call does not hold up the others.
      this.#waiting.delete(label);
      if (waiting.length > 0) this.#waiting.set(label, waiting);
    }
    return groups;
  }

  /** Rejects the puts that may not be signed, and returns the others. @param {Put[]} puts */
  async #check(puts) {
    const [guard, count] = [this.#ledger.guard(), this.#count];
    const passed = new Set();
    try {
      await guard.prepare();
      for (const put of puts) {
        try {
          await guard.check(put.operation);
          passed.add(put);
        } catch (error) {
          if (isTimeout(error)) throw error;
          put.reject(error);
        }
      }
      return { passed, expiry: this.#ledger.expiryAfter(await guard.height()) };
    } catch (error) {
      for (const { reject } of puts) reject(error);
      // Otherwise each round of a long queue would wait for a timeout of its own.
      if (isTimeout(error)) this.#rejectBefore(count, error);
      return { passed: new Set(), expiry: 0 };
    }
  }

  /** @param {number} count @param {unknown} error */
  #rejectBefore(count, error) {
    for (const [label, waiting] of this.#waiting) {
      const late = waiting.filter(({ number }) => number < count);
      for (const { reject } of waiting.splice(0, late.length)) reject(error);
      if (waiting.length === 0) this.#waiting.delete(label);
    }
  }

  /** @param {Put[]} puts @param {number} expiry @param {boolean} isBundle */
  async #send(puts, expiry, isBundle) {
    if (puts.length === 0) return;
    const count = this.#count;
    const sequences = new BigUint64Array((await randomBytes(8 * puts.length)).buffer);
    const transactions = puts.map(({ operation, resolve, reject }, i) => {
      return { sequence: sequences[i], expiry, operation, resolve, reject };
    });
    const submission = new Submission(this.#ledger, transactions);
    await submission.send(isBundle);
    // The puts that were already waiting then have also used up their time.
    if (submission.timeout) this.#rejectBefore(count, notSent());
  }
}

/** Returns whether the members have given no valid response in time. @param {unknown} error */
const isTimeout = (error) =>
  error instanceof ProofError ||
  (error instanceof LedgerError && ["timed_out", "not_current"].includes(error.code));

/** @param {Promise<ProvedTransaction>} result @returns {Promise<ProvedTransaction | Error>} */
const caught = (result) => result.catch((error) => error);

const notSent = () =>
  new LedgerError("timed_out", "an earlier put has timed out, so nothing was sent", "Retry it.");
