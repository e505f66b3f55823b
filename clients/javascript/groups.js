// @ts-check
// Sends several transactions in one request, and gives each one its own outcome.
//
// They are either a *group*, which has one signature, or a *bundle*, in which each is signed alone.
// If members refuse the whole request, for example because one operation is outside the token's
// scope, the client sends each half by itself, until the cause is alone.
//
// Invariant: a transaction keeps its sequence number and expiry in every group that contains it.
// The ledger therefore executes it once, even if a faulty member submits all of those groups.

import { AccessError, chainOf } from "./access.js";
import { join, part, same, text, uint, unhex } from "./bytes.js";
import { LedgerError, need } from "./errors.js";
import { ruleIn } from "./format3.js";
import { statement } from "./genesis.js";
import { checkGroup } from "./group-proof.js";
import { hash } from "./hashes.js";
import { isRefusal } from "./members.js";
import { refusing } from "./proofs.js";
import { stepsTo } from "./view-chain.js";

/** @import { Connection } from "./connection.js" */
/** @import { Key } from "./key.js" */
/** @import { Ask } from "./members.js" */
/** @import { ProvedTransaction } from "./proofs.js" */
/** @typedef {{sequence: bigint, expiry: number, operation: Uint8Array}} Unsigned */
/** @typedef {Awaited<ReturnType<typeof signGroup>>} Group */

/** The codes of `records` whose result says why, in words. */
const [WORDS_FROM, WORDS_TO] = [6, 19];
/** How long one member may take for the results that its response does not prove. */
const LOOKUPS_MS = 2000;

/**
 * Signs transactions together. `encoded` is what a member takes.
 * @param {Key} key @param {string} chain @param {Unsigned[]} transactions
 */
export async function signGroup(key, chain, transactions) {
  const each = transactions.flatMap(({ sequence, expiry, operation }) => {
    return [uint(64, sequence), uint(64, expiry), uint(64, operation.length), operation];
  });
  const [client, bytes] = [unhex(key.public), join([uint(64, transactions.length), ...each])];
  const digest = hash("group", bytes);
  const signature = await key.sign(statement("group", chain, [client, digest]));
  const encoded = join([client, part(bytes, 64), signature]);
  return { client: key.public, transactions, bytes, digest, signature, encoded };
}

/** Posts signed groups, and keeps track of whether a member may have accepted one. */
export class Deliveries {
  #count = 0;

  /** @param {Ask} ask @param {Uint8Array<ArrayBuffer>} signed */
  async post(ask, signed) {
    this.#count++;
    const headers = { "content-type": "application/octet-stream" };
    const init = { method: "POST", headers, body: signed };
    const { json } = await ask("v1/transactions?wait=durable", init).catch((error) => {
      const isUnsent = chainOf(error.cause).some(({ code }) => code === "ECONNREFUSED");
      if (isUnsent || error instanceof AccessError) this.#count--;
      throw error;
    });
    return json;
  }

  /** Returns the error that the writer gets for `cause`. @param {unknown} cause */
  explain(cause) {
    if (!(cause instanceof AccessError) || this.#count === 0) return cause;
    const message = `the write may have executed, but has no proof yet (${cause.message})`;
    const help = "Fix the credentials. Then retry it with the same id, or send the same bytes.";
    return new LedgerError("timed_out", message, help, { cause });
  }
}

/** Returns a result, or throws if it changed nothing. @param {ProvedTransaction} proved */
export function unlessRejected(proved) {
  if (proved.code === 0) return proved;
  const isFull = proved.codeName === "full";
  const hasWords = isFull || (proved.code >= WORDS_FROM && proved.code <= WORDS_TO);
  const reason = (hasWords && text(proved.result)) || "nothing changed";
  const help = "The rejection is recorded in the ledger. To try again, use a new id.";
  throw Object.assign(new LedgerError(proved.codeName, `${proved.codeName}: ${reason}`, help), {
    proved,
    rule: ruleIn(proved.codeName, reason),
  });
}

/**
 * @typedef {Unsigned & {resolve: (proved: ProvedTransaction) => void,
 *   reject: (error: unknown) => void}} Awaiting
 */

/** Submits transactions, and settles each one. A result may be a rejection. */
export class Submission {
  #ledger;
  #pending;
  #deliveries = new Deliveries();
  /** The error of a request that has used up its time. @type {unknown} */
  timeout;

  /** @param {Connection} ledger @param {Awaiting[]} transactions */
  constructor(ledger, transactions) {
    this.#ledger = ledger;
    this.#pending = new Map(transactions.map((it) => [it.sequence, it]));
  }

  /** @param {boolean} isBundle */
  async send(isBundle) {
    await this.#send([...this.#pending.values()], isBundle);
  }

  /** @param {Awaiting[]} some @param {boolean} isBundle */
  async #send(some, isBundle) {
    const ledger = this.#ledger;
    try {
      const [key, { chain }] = [ledger.ownKey(), ledger.verifier.genesis];
      const together = isBundle ? some.map((it) => [it]) : [some];
      const groups = await Promise.all(together.map((it) => signGroup(key, chain, it)));
      await ledger.members.submit((ask) => this.#attempt(ask, groups), ledger.convincing());
    } catch (error) {
      const rest = some.filter(({ sequence }) => this.#pending.has(sequence));
      if (error instanceof LedgerError && error.code === "timed_out") this.timeout = error;
      if (some.length === 1 || !mayBeCausedByOne(error)) {
        for (const it of rest) this.#fail(it, error);
        return;
      }
      for (const half of [rest.splice(0, rest.length >> 1), rest]) {
        if (half.length > 0) await this.#send(half, isBundle);
      }
    }
  }

  /**
   * Settles what one member proves, and throws unless that is all.
   * @param {Ask} ask @param {Group[]} all
   */
  async #attempt(ask, all) {
    const [ledger, pending] = [this.#ledger, this.#pending];
    const groups = all.filter((it) => it.transactions.some((one) => pending.has(one.sequence)));
    if (groups.length === 0) return;
    const transactions = groups.flatMap((it) => it.transactions);
    const response = await this.#deliveries.post(ask, join(groups.map((it) => it.encoded)));
    const { transactions: answers, proof } = response;
    need(answers?.length === transactions.length, "the response has the wrong number of results");
    if (proof) {
      const view = refusing("the proof is malformed", () => proof.headers.at(-1).view);
      const views = await stepsTo(ask, ledger.verifier, view);
      const check = () => checkGroup(ledger.verifier, groups, response, views);
      for (const proved of refusing("the proof is malformed", check)) this.#finish(proved);
    }
    const deadline = performance.now() + LOOKUPS_MS;
    for (const [index, { sequence, operation }] of transactions.entries()) {
      if (!pending.has(sequence) || answers[index]?.error) continue;
      // It executed many blocks ago or in another group, so it needs a proof of its own.
      if (performance.now() > deadline) break;
      const proved = await ledger.transaction(ask, groups[0].client, sequence);
      need(same(proved.operation, operation), "the proof is for another operation");
      this.#finish(proved);
    }
    const unproved = transactions.findIndex(({ sequence }) => pending.has(sequence));
    // The ledger postpones what exceeds the work of one block, with the code `busy`.
    if (unproved >= 0) throw problemIn(answers[unproved]?.error);
  }

  /** @param {ProvedTransaction} proved */
  #finish(proved) {
    this.#pending.get(proved.clientSequence)?.resolve(this.#ledger.saw(proved));
    this.#pending.delete(proved.clientSequence);
  }

  /** @param {Awaiting} transaction @param {unknown} cause */
  #fail({ sequence, reject }, cause) {
    this.#pending.delete(sequence);
    reject(this.#deliveries.explain(cause));
  }
}

/** Returns the error for one entry of a response that has no proved result. @param {any} problem */
function problemIn(problem) {
  const code = typeof problem?.code === "string" ? problem.code : "unreachable";
  const message = `the member has not proved every result of the group (${code})`;
  const error = new LedgerError(code, message, "Retry the write.");
  if (Number.isInteger(problem?.status)) error.status = problem.status;
  if (Number.isFinite(problem?.retry_after_ms)) error.retryAfterMs = problem.retry_after_ms;
  return error;
}

/** Returns whether members may accept a part of a group that they refuse. @param {unknown} error */
function mayBeCausedByOne(error) {
  if (error instanceof AccessError) return error.code === "forbidden";
  return isRefusal(error) && error.code !== "not_listed";
}
