// @ts-check
// Turns the arguments of public methods into those of the native part.
//
// The native part takes a missing value for one that was left out on purpose. A misspelt property
// would then delete a key or drop a condition, so `undefined` is rejected here.

import { checkOptions } from "./arguments.js";
import { momentOf } from "./queries.js";

/** @import { Condition, Data, RuleList, Transaction, When } from "./index.js" */

/** @param {Data} given */
export function data(given) {
  if (typeof given === "string" || given instanceof Uint8Array) return given;
  throw new TypeError("a key or a value must be a string or a Uint8Array");
}

/** @param {When | undefined} when */
export function moment(when) {
  const at = momentOf(when);
  return at && "microseconds" in at ? { timeUs: at.microseconds } : at;
}

/** @param {Transaction} transaction */
export function steps(transaction) {
  checkOptions("a transaction", transaction, ["if", "do"]);
  const { if: conditions = [], do: changes } = transaction;
  if (!Array.isArray(conditions) || !Array.isArray(changes)) {
    throw new TypeError("the if and the do of a transaction must be arrays");
  }

  return {
    conditions: conditions.flatMap(testsOf),
    changes: changes.map((change) => {
      checkOptions("a change", change, ["key", "value"]);
      return { key: data(change.key), value: change.value === null ? null : data(change.value) };
    }),
  };
}

/**
 * Returns two tests if a condition names both a value and a version.
 * @param {Condition} condition
 */
function testsOf(condition) {
  checkOptions("a condition", condition, ["key", "value", "version"]);
  const key = data(condition.key);
  const { value, version } = condition;

  const tests = [];
  if ("version" in condition) {
    if (typeof version !== "number" && typeof version !== "bigint") {
      throw new TypeError("the version in a condition must be a number");
    }
    tests.push({ key, version });
  }
  if (value === null) tests.push({ key, isAbsent: true });
  else if (value !== undefined) tests.push({ key, value: data(value) });

  if (tests.length === 0) throw new TypeError("a condition needs a value or a version");
  return tests;
}

/** @param {RuleList} rules */
export function ruleList(rules) {
  if (Array.isArray(rules)) return rules;
  if (Object.prototype.toString.call(rules) !== "[object Object]") {
    throw new TypeError("rules must be an array, or an object of expressions by message");
  }
  return Object.entries(rules).map(([message, expression]) => ({ message, expression }));
}
