// @ts-check
// The rules of spaces, and the readers of confidential ones. `index.d.ts` describes the calls.

import { checkCall, checkNoSurplus, checkOptions } from "./arguments.js";
import { ConfidentialError } from "./disclosure.js";
import { data, moment, ruleList, steps } from "./inputs.js";

/** @import { Data, ReaderChange, RuleList, Transaction, When, WriteOptions } from "./index.js" */
/** @import { Session } from "./session.js" */

export class BusinessRules {
  #session;

  /** @param {Session} session */
  constructor(session) {
    this.#session = session;
  }

  /** @param {Data} prefix @param {{at?: When}} [options] @param {unknown[]} surplus */
  async get(prefix, options, ...surplus) {
    checkCall("get(prefix", ["at"], options, surplus);
    const query = { name: "rules", key: data(prefix), at: moment(options?.at) };
    const { ruleSet, areRulesDropped, certified, proof } = await this.#session.page(query);
    return { ruleSet, areRulesDropped, certified, proof };
  }

  /**
   * @param {Data} prefix @param {RuleList} rules
   * @param {WriteOptions & {replaces?: number}} [options] @param {unknown[]} surplus
   */
  async set(prefix, rules, options, ...surplus) {
    checkCall("set(prefix, rules", ["id", "replaces"], options, surplus);
    const fields = { prefix: data(prefix), rules: ruleList(rules), replaces: options?.replaces };
    return this.#session.write("set_rules", fields, options);
  }

  /** @param {Data} key @param {{version?: number}} [options] @param {unknown[]} surplus */
  async provenance(key, options, ...surplus) {
    checkCall("provenance(key", ["version"], options, surplus);
    const query = { name: "provenance", key: data(key), version: options?.version };
    const { provenance, certified, proof } = await this.#session.page(query);
    return { provenance, certified, proof };
  }

  /** @param {Transaction} transaction @param {unknown[]} surplus */
  async dryRun(transaction, ...surplus) {
    checkNoSurplus("dryRun(transaction)", surplus);
    return this.#session.request("dry_run", steps(transaction));
  }
}

export class Confidential {
  #session;

  /** @param {Session} session */
  constructor(session) {
    this.#session = session;
  }

  /** @param {unknown[]} surplus */
  async announce(...surplus) {
    checkNoSurplus("announce()", surplus);
    await this.#session.request("announce_reading_key");
  }

  /** @param {Data} key @param {unknown[]} surplus */
  async space(key, ...surplus) {
    checkNoSurplus("space(key)", surplus);
    const query = { name: "confidential", key: data(key) };
    const { confidential: space, certified, proof } = await this.#session.page(query);
    if (!space) throw new ConfidentialError("no_space", "no confidential space contains this key");
    return { space, certified, proof };
  }

  /** @param {Data} prefix @param {ReaderChange} change @param {unknown[]} surplus */
  async changeReaders(prefix, change, ...surplus) {
    checkNoSurplus("changeReaders(prefix, change)", surplus);
    checkOptions("the change of the readers", change, ["add", "remove", "fromNow", "newEpoch"]);
    return this.#session.write("change_readers", { ...change, prefix: data(prefix) });
  }

  /** @param {Data} prefix @param {unknown[]} surplus */
  async trust(prefix, ...surplus) {
    checkNoSurplus("trust(prefix)", surplus);
    await this.#session.request("trust_space", { prefix: data(prefix) });
  }

  /**
   * @param {Data} key @param {{version?: number, withNeighbours?: boolean}} [options]
   * @param {unknown[]} surplus
   */
  async disclose(key, options, ...surplus) {
    checkCall("disclose(key", ["version", "withNeighbours"], options, surplus);
    const { file } = await this.#session.request("disclose", { ...options, key: data(key) });
    return this.#session.verifier.disclosure(file);
  }
}
