// @ts-check
// Sends several transactions under one signature, and gives each one its own outcome.
//
// A member refuses a whole group if one of its operations is invalid or outside the token's scope.
// The client then sends each half as a group of its own, until the cause is alone.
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

/**
 * Submits transactions, and settles each one. A result may be a rejection.
 * @param {Connection} ledger @param {Awaiting[]} transactions
 */
export async function submitTogether(ledger, transactions) {
  const pending = new Map(transactions.map((it) => [it.sequence, it]));
  const { members, verifier } = ledger;
  const deliveries = new Deliveries();
  const finish = (/** @type {ProvedTransaction} */ proved) => {
    pending.get(proved.clientSequence)?.resolve(ledger.saw(proved));
    pending.delete(proved.clientSequence);
  };

  /** Settles what one member proves, and throws unless that is all. @type {Attempt} */
  const attempt = async (ask, group) => {
    const response = await deliveries.post(ask, group.encoded);
    const { transactions: answers, proof } = response;
    const isCounted = answers?.length === group.transactions.length;
    need(isCounted, "the response has the wrong number of results");
    if (proof) {
      const view = refusing("the proof is malformed", () => proof.headers.at(-1).view);
      const views = await stepsTo(ask, verifier, view);
      const check = () => checkGroup(verifier, group, response, views);
      refusing("the proof is malformed", check).forEach(finish);
    }
    const deadline = performance.now() + LOOKUPS_MS;
    for (const [index, { sequence, operation }] of group.transactions.entries()) {
      if (!pending.has(sequence) || answers[index]?.error) continue;
      // It executed many blocks ago or in another group, so it needs a proof of its own.
      if (performance.now() > deadline) break;
      const proved = await ledger.transaction(ask, group.client, sequence);
      need(same(proved.operation, operation), "the proof is for another operation");
      finish(proved);
    }
    const unproved = group.transactions.findIndex(({ sequence }) => pending.has(sequence));
    // The ledger postpones what exceeds the work of one block, with the code `busy`.
    if (unproved >= 0) throw problemIn(answers[unproved]?.error);
  };

  /** @param {Awaiting[]} some @returns {Promise<void>} */
  const send = async (some) => {
    try {
      const group = await signGroup(ledger.ownKey(), verifier.genesis.chain, some);
      await members.any((ask) => attempt(ask, group), ledger.convincing());
    } catch (error) {
      const rest = some.filter(({ sequence }) => pending.has(sequence));
      if (some.length === 1 || !mayBeCausedByOne(error)) {
        for (const { reject } of rest) reject(deliveries.explain(error));
        return;
      }
      for (const half of [rest.splice(0, rest.length >> 1), rest]) {
        if (half.length > 0) await send(half);
      }
    }
  };
  await send(transactions);
}

/** @typedef {(ask: Ask, group: Group) => Promise<void>} Attempt */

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
