// @ts-check
// Decides one rule for one write.
//
// The program calls a rule broken if it runs out of steps. This evaluator charges at least as much
// for each operation, and gives up at the smallest budget that the program can have.
//
// Invariants:
// - A verdict equals that of a reader who sees everything. Anything hidden or unsupported throws
//   `Unknown`, which no operator ignores.

import { bytes } from "../../../../clients/javascript/bytes.js";
import { apply, fieldOf, hasField } from "./functions.js";
import { LOOPS, named } from "./syntax.js";
import { timestamp } from "./time.js";
import { Decimal, fail, Failure, sorted, Unknown, unknown } from "./values.js";

/** @import { Total } from "./rulebook.js" */
/** @import { Node } from "./syntax.js" */
/** @import { PartialRecord } from "./values.js" */
/**
 * @typedef {object} Write Its functions throw `Unknown` for what the evidence does not show.
 * @property {string} key
 * @property {number} now In seconds since the Unix epoch.
 * @property {number} height
 * @property {string[]} signers It is empty if one of them has no name.
 * @property {(key: string, isAfter: boolean) => PartialRecord | null} record
 * @property {(total: Total, group: string, isAfter: boolean) => Decimal} total
 */

const STEPS_MAX = 60_000;
const OPERATION_STEPS = 32;
/** The cost of reading another key, and of compiling and running the pattern of a digest. */
const LOOKUP_STEPS = 200;
const PATTERN_STEPS = 600;
/** This keeps the records that one rule reads within the program's memory. */
const RECORD_BYTES_PER_STEP = 8;

/**
 * Returns whether `write` meets `rule`, or null if that cannot be told.
 * @param {Node} rule @param {Write} write @param {string} zone
 */
export function decide(rule, write, zone) {
  try {
    return truth(valueOf(rule, write, zone));
  } catch (error) {
    if (error instanceof Failure) return false;
    if (error instanceof Unknown) return null;
    throw error;
  }
}

/**
 * Returns the value of `expression`, or throws `Failure` or `Unknown`.
 * @param {Node} expression @param {Write} write @param {string} zone
 */
export function valueOf(expression, write, zone) {
  let steps = 0;

  /** @param {number} count */
  function spend(count) {
    steps += count;
    if (steps > STEPS_MAX) unknown();
  }

  /** Pays for reading all of a value. @param {any} value */
  function weigh(value) {
    spend(typeof value === "string" ? 1 + bytes(value).length : 1);
    if (value instanceof Decimal && value.places > 0) spend(8);
    if (Array.isArray(value) || value instanceof Map) [...value].forEach(weigh);
  }

  /** @param {Node} node @param {Map<string, any>} variables @returns {any} */
  function evaluate(node, variables) {
    const { op, args, text } = node;
    const operand = (/** @type {Node} */ inner) => evaluate(inner, variables);
    spend(1 + text.length);

    switch (op) {
      case "text":
        return text;
      case "number":
        return Decimal.parse(text);
      case "constant":
        return JSON.parse(text);
      case "variable":
        return variables.get(text);
      case "input":
        return input(text);
      case ".":
        return fieldOf(operand(args[0]), text);
      case "has":
        if (args[0].op !== ".") unknown();
        spend(args[0].text.length);
        return hasField(operand(args[0].args[0]), args[0].text);
      case "?":
        return operand(args[truth(operand(args[0])) ? 1 : 2]);
      case "||":
      case "&&":
        return combine(op === "||", args, operand);
      case "unsupported":
      case "onForget":
        return unknown();
    }
    if (LOOPS.includes(op)) {
      const body = (/** @type {any} */ item) =>
        evaluate(args[1], new Map(variables).set(text, item));
      return loop(op, operand(args[0]), body);
    }

    const values = operandsOf(node, zone).map(operand);
    spend(op === "matches" ? PATTERN_STEPS : OPERATION_STEPS);
    weigh(values);
    if (!["get", "after", "written", "signed"].includes(op)) return apply(op, values);
    return typeof values[0] === "string" ? lookUp(node, values[0]) : fail();
  }

  /** @param {Node} node @param {string} name */
  function lookUp({ op, total }, name) {
    spend(LOOKUP_STEPS);
    if (total) return new Map([["total", write.total(total, name, op === "after")]]);
    if (op === "signed") {
      // A version records only names, so it cannot tell whether a key has signed.
      if (/^[0-9a-f]{64}$/i.test(name)) unknown();
      return signers().some((signer) => `${signer}/`.startsWith(`${name}/`));
    }

    const record = write.record(name, op === "after");
    if (!record) return null;
    spend(record.length / RECORD_BYTES_PER_STEP);
    return op === "written" ? timestamp(record.seconds) : record;
  }

  /** @param {string} name */
  function input(name) {
    if (name === "old" || name === "new") return write.record(write.key, name === "new");
    if (name === "now" || name === "height") return new Decimal(write[name]);
    spend(LOOKUP_STEPS);
    if (name === "key") return write.key;
    return name === "signers" ? signers() : unknown();
  }

  function signers() {
    return write.signers.length > 0 ? sorted(write.signers) : unknown();
  }

  return evaluate(expression, new Map());
}

/** Adds the arguments that `date` and `round` imply. @param {Node} node @param {string} zone */
function operandsOf({ op, args }, zone) {
  const [first, second] = args;
  if (op === "date") return [first, second ?? named("text", zone)];
  if (op !== "round") return args;
  return first.op === "/" ? [...first.args, second] : [first, named("number", "1"), second];
}

/** @param {any} value */
const truth = (value) => (typeof value === "boolean" ? value : fail());

/** @param {string} op @param {any} collection @param {(item: any) => any} body */
function loop(op, collection, body) {
  const items = collection instanceof Map ? [...collection.keys()] : apply("+", [collection, []]);
  if (op === "all" || op === "exists") return combine(op === "exists", items, body);
  if (op === "map") return items.map(body);
  const matching = items.filter((/** @type {any} */ item) => truth(body(item)));
  return op === "filter" ? matching : matching.length === 1;
}

/**
 * Tests `items` until one gives the `decisive` result. A failure counts only if none does.
 * @template T @param {boolean} decisive @param {T[]} items @param {(item: T) => any} test
 */
function combine(decisive, items, test) {
  let hasFailed = false;
  for (const item of items) {
    try {
      if (truth(test(item)) === decisive) return decisive;
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      hasFailed = true;
    }
  }
  return hasFailed ? fail() : !decisive;
}
