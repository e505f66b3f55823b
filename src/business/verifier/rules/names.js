// @ts-check
// Gives the short names of edition 2, such as `order.sum`, the meaning that the program gives them.

import { text } from "../../../../clients/javascript/bytes.js";
import { call, named, parse, plainPath, select } from "./syntax.js";
import { sorted } from "./values.js";

/** @import { Field, Space, Total } from "./rulebook.js" */
/** @import { Node } from "./syntax.js" */
/** @typedef {{via: string[], space: Space, value: Field | Total}} Input `via` has references. */
/** @typedef {{node: Node, inputs: Input[], ownFields: Field[]}} Expanded */
/** @typedef {{space: Space, record: Node, name: Node}} Place `name` is its key without a prefix. */

const BUILT_IN = /^(key|old|new|now|today|height|signers|changes|written)$/;

/** @param {Space} space @param {Node} name */
const keyOf = (space, name) => call("+", named("text", text(space.prefix) ?? ""), name);
/** @param {Space} space @param {Node} name @returns {Place} */
const placeOf = (space, name, op = "after") => ({
  space,
  name,
  record: call(op, keyOf(space, name)),
});
/** @param {Space} space @param {string} word */
const declaredIn = ({ fields, totals }, word) =>
  [...fields, ...totals].find(({ name }) => name === word);

/**
 * Parses a rule or a formula of `space`. With `of`, it is about the record that this names.
 * @param {string} source @param {Space} space @param {{isFormula?: boolean, of?: Node}} [purpose]
 * @returns {Expanded}
 */
export function expand(source, space, { isFormula = false, of } = {}) {
  const name = parse(`key.substring(${[...(text(space.prefix) ?? "")].length})`);
  const start = of ? placeOf(space, of) : { space, name, record: parse("new") };
  /** @type {Input[]} */
  const inputs = [];

  /**
   * @param {Place} place @param {string[]} words @param {string} op Either `get` or `after`.
   * @param {string[]} via @returns {Node}
   */
  function follow(place, words, op, via = []) {
    const [word, ...rest] = words;
    const formula = place.space.formulas.get(word);
    if (formula) return select(parse(formula, (own) => follow(place, own, op, via)), rest);

    const value = declaredIn(place.space, word);
    if (!value && word === "written" && via.length > 0) {
      return select(call(word, keyOf(place.space, place.name)), rest);
    }
    if (!value) return select(place.record, words);

    inputs.push({ via, space: place.space, value });
    if ("source" in value) {
      // A formula sees the totals from before its write.
      const lookup = { ...call(isFormula ? "get" : op, place.name), total: value };
      return select(lookup, ["total", ...rest]);
    }
    if (!value.target || rest.length === 0) return select(place.record, words);
    const next = placeOf(value.target, select(place.record, [word]), op);
    return follow(next, rest, op, [...via, word]);
  }

  const node = parse(source, (words) => {
    const [first, ...rest] = words;
    const group = space.groups.get(first);
    if (group) return select(parse(JSON.stringify(sorted(group))), rest);
    if (isFormula || !BUILT_IN.test(first)) {
      const isDeclared = declaredIn(space, first) || space.formulas.has(first);
      return isDeclared ? follow(start, words, "after") : call("unsupported");
    }
    if (first === "new") return follow(start, rest, "after");
    if (first === "old") return follow({ ...start, record: parse("old") }, rest, "get");
    if (first === "today") return select(parse("date(now)"), rest);
    return first === "key" && of ? select(keyOf(space, of), rest) : plainPath(words);
  });

  const own = inputs.filter(({ via }) => via.length === 0).map(({ value }) => value);
  return { node, inputs, ownFields: space.fields.filter((field) => own.includes(field)) };
}
