// @ts-check
// `client.rules`: the business rules of spaces, the rules behind a version, and dry runs.

import { checkCall } from "./arguments.js";
import { bytes, hex, startsWith, text } from "./bytes.js";
import { isPrivate } from "./disclosure.js";
import { choose, suspects, tryOnEnough } from "./failed-key.js";
import * as format3 from "./format3.js";
import { codeName, digestIn, standIn, transact } from "./operations.js";
import { momentOf } from "./queries.js";

/** @import { Data } from "./bytes.js" */
/** @import { Connection } from "./connection.js" */
/** @import { Opener } from "./opening.js" */
/** @import { Transaction } from "./operations.js" */
/** @import { When } from "./queries.js" */
/** @import { Sealer } from "./sealing.js" */

export class BusinessRules {
  #ledger;
  #sealer;
  #opener;

  /** @param {Connection} ledger @param {Sealer} sealer @param {Opener} opener */
  constructor(ledger, sealer, opener) {
    this.#ledger = ledger;
    this.#sealer = sealer;
    this.#opener = opener;
  }

  /**
   * Returns the rules that the space with exactly this prefix has, or had at a moment.
   * @param {Data} prefix @param {{at?: When}} [options] @param {unknown[]} surplus
   */
  async get(prefix, options = {}, ...surplus) {
    checkCall("rules.get(prefix", ["at"], options, surplus);
    const query = { prefix: bytes(prefix), at: momentOf(options.at) };
    const page = await this.#ledger.page({ name: "rules", ...query });
    const { ruleSet = null, areRulesDropped = false, certified, proof } = page;
    return { ruleSet, areRulesDropped, certified, proof };
  }

  /**
   * Replaces all rules of a space, if its rule set still has the number `replaces`.
   * @param {Data} prefix @param {format3.RuleList} rules
   * @param {{replaces?: number, id?: string}} [options] @param {unknown[]} surplus
   */
  async set(prefix, rules, options = {}, ...surplus) {
    checkCall("rules.set(prefix, rules", ["replaces", "id"], options, surplus);
    const [{ id }, ruleSet] = [options, format3.ruleSet(rules)];
    // A repeated call must not replace the set that the first call has made.
    const earlier = await this.#ledger.lookUp(id);
    const replaces =
      options.replaces ??
      (earlier && format3.describeOperation(earlier.operation)?.replaces) ??
      (await this.get(prefix)).ruleSet?.number ??
      0;
    return this.#ledger.submit(format3.setRules(prefix, replaces, ruleSet), { id });
  }

  /**
   * Returns one version of a key, with all its signers and the rules that it had to meet.
   * @param {Data} key @param {{version?: number}} [options] @param {unknown[]} surplus
   */
  async provenance(key, options = {}, ...surplus) {
    checkCall("rules.provenance(key", ["version"], options, surplus);
    const query = {
      key: await this.#opener.storedKey(bytes(key)),
      version: options.version ?? null,
    };
    const page = await this.#ledger.page({ name: "provenance", ...query });
    const { provenance: found, certified, proof } = page;
    const entry = found && (await this.#opener.entry(found.entry, certified.height));
    const provenance = found ? { ...found, entry } : null;
    return { provenance, certified, proof };
  }

  /**
   * Asks whether a transaction would succeed now. There is no proof, so f + 1 members must agree.
   * @param {Transaction} transaction @param {{signer?: string}} [options]
   * @param {unknown[]} surplus
   */
  async dryRun(transaction, options = {}, ...surplus) {
    checkCall("rules.dryRun(transaction", ["signer"], options, surplus);
    const signer = options.signer ?? this.#ledger.ownKey().public;
    const operation = await this.#sealer.blank(await this.#withStandIns(transact(transaction)));
    const { height, code, reason, index } = await tryOnEnough(this.#ledger, signer, operation);
    const [name, message] = [codeName("records", code), text(reason) ?? hex(reason)];
    const rule = format3.ruleIn(name, message) ?? null;
    const plain = format3.readTransaction(transact(transaction));
    const key = choose(plain, suspects(plain, name, reason), [index]);
    const result = { wouldPass: code === 0, code, codeName: name, message, rule, height };
    return key ? { ...result, key } : result;
  }

  /** Keeps the values of forgettable spaces from the member. @param {Uint8Array} operation */
  async #withStandIns(operation) {
    const steps = format3.readTransaction(operation);
    const others = [...steps.if, ...steps.do].filter(({ key }) => !isPrivate(key));
    const guard = this.#ledger.guard();
    const spaces = await guard.inspect(others);
    await guard.keepOutPrivateFields(others);
    for (const step of [...steps.if, ...steps.do]) {
      const isForgettable = spaces.some(({ prefix }) => startsWith(step.key, prefix));
      if (isForgettable && step.value && !digestIn(step.value)) {
        step.value = standIn(step.key, new Uint8Array(32), "");
      }
    }
    return transact(/** @type {Transaction} */ (steps));
  }
}
