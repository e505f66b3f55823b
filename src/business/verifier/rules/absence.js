// @ts-check
// Lets a formula see no difference between an optional field that is absent and one that is null.

import { call, named } from "./syntax.js";

/** @import { Node } from "./syntax.js" */

/**
 * Rewrites each use of a field with one of these names. The program rewrites only the optional
 * ones, but a valid record has every other field of such a name, so the results are the same.
 * @param {Node} node @param {string[]} names @returns {Node}
 */
export function withAbsentAsNull(node, names) {
  const isOptional = (/** @type {Node} */ { op, text }) => op === "." && names.includes(text);
  const nothing = named("constant", "null");

  const [first] = node.args;
  if (node.op === "has" && first.op === ".") {
    return isOptional(first) ? call("&&", node, call("!=", first, nothing)) : node;
  }
  if (isOptional(node)) return call("?", call("has", node), node, nothing);
  return { ...node, args: node.args.map((inner) => withAbsentAsNull(inner, names)) };
}
