// @ts-check
// Proposes, reads, accepts and rejects agreements. `index.d.ts` describes the calls.

import { checkCall, checkNoSurplus } from "./arguments.js";
import { timeOf } from "./bytes.js";
import { steps } from "./inputs.js";
import { errorOf } from "./native.js";

/** @import { OpenedAgreement, Transaction, WriteOptions } from "./index.js" */
/** @import { Session } from "./session.js" */

export class Agreements {
  #session;

  /** @param {Session} session */
  constructor(session) {
    this.#session = session;
  }

  /**
   * @param {string[]} parties @param {Transaction} transaction
   * @param {WriteOptions & {seconds?: number, title?: string}} [options] @param {unknown[]} surplus
   */
  async propose(parties, transaction, options, ...surplus) {
    checkCall("propose(parties, transaction", ["id", "seconds", "title"], options, surplus);
    const fields = { ...options, parties, ...steps(transaction), withReceipt: true };
    return this.#session.write("propose", fields, options);
  }

  /** @param {string} agreement @param {WriteOptions} [options] @param {unknown[]} surplus */
  async accept(agreement, options, ...surplus) {
    checkCall("accept(agreement", ["id"], options, surplus);
    return this.#session.write("accept", { agreement }, options);
  }

  /** @param {string} agreement @param {WriteOptions} [options] @param {unknown[]} surplus */
  async acceptUpdate(agreement, options, ...surplus) {
    checkCall("acceptUpdate(agreement", ["id"], options, surplus);
    return this.#session.write("accept", { agreement, allowsUpdate: true }, options);
  }

  /** @param {string} agreement @param {WriteOptions} [options] @param {unknown[]} surplus */
  async reject(agreement, options, ...surplus) {
    checkCall("reject(agreement", ["id"], options, surplus);
    return this.#session.write("reject", { agreement }, options);
  }

  /** @param {string} agreement @param {unknown[]} surplus */
  async get(agreement, ...surplus) {
    checkNoSurplus("get(agreement)", surplus);
    const found = await this.#session.request("agreement", { agreement });
    return { agreement: found && agreementOf(found) };
  }

  /** @param {string} member @param {unknown[]} surplus */
  async *list(member, ...surplus) {
    checkNoSurplus("list(member)", surplus);
    const found = await this.#session.request("agreements", { member });
    yield { agreements: found.map(agreementOf) };
  }
}

/** @param {any} found @returns {OpenedAgreement} */
function agreementOf(found) {
  const { update } = found;
  return {
    id: found.id,
    state: found.state,
    title: found.title ?? undefined,
    proposer: stampOf(found.proposer),
    deadline: timeOf(found.deadlineUs),
    closedBy: stampOf(found.closedBy),
    parties: found.parties.map((/** @type {any} */ { name, acceptance }) => ({
      name,
      acceptance: stampOf(acceptance),
    })),
    transaction: transactionOf(found.transaction),
    update: update
      ? { transaction: transactionOf(update.transaction), sets: update.sets }
      : undefined,
    error: found.error ? errorOf(found.error) : undefined,
  };
}

/** @param {any} step */
function stampOf(step) {
  if (!step) return step;
  return {
    height: step.height,
    time: timeOf(step.timeUs),
    client: step.client,
    signer: step.signer,
  };
}

/** @param {{conditions: any[], changes: any[]}} transaction */
function transactionOf({ conditions, changes }) {
  const tests = conditions.map(({ key, value = null, version = null }) =>
    version === null ? { key, value } : { key, version: BigInt(version) },
  );
  return { if: tests, do: changes };
}
