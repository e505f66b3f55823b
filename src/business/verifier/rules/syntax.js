// @ts-check
// Parses the language of rules (docs/reference/rules.md).
//
// Every approver has compiled the rulebook, so this does not look for an author's mistakes. A rare
// form of literal becomes an operation that nothing evaluates, so its rule is not checked.

/** @import { Total } from "./rulebook.js" */
/**
 * @typedef {object} Node
 * @property {string} op An operator, a function or a kind of leaf.
 * @property {Node[]} args The receiver of a method is its first argument.
 * @property {string} text A literal, or the name of a field, an input or a loop's variable.
 * @property {Total} [total]
 */
/** @typedef {(words: string[]) => Node} Resolve Gives a path such as `order.sum` its meaning. */

const TOKEN = new RegExp(
  [
    String.raw`//.*`,
    String.raw`[rR]("""|'''|"|')[^]*?\1`,
    String.raw`("""|'''|"|')(?:\\[^]|[^\\])*?\2`,
    String.raw`0x\w+|(?:\d*\.)?\d+(?:[eE][-+]?\d+)?`,
    String.raw`\w+|&&|\|\||[=!<>]=|\S`,
  ].join("|"),
  "g",
);
const SIMPLE_STRING = /^(["'])((?:\\x00|\\["'\\]|(?!\1)[^\\])*)\1$/;
/** The binary operators, from the lowest precedence to the highest. */
const LEVELS = ["||", "&&", "== != < <= > >= in", "+ -", "* / %"].map((all) => all.split(" "));
export const LOOPS = ["all", "exists", "exists_one", "filter", "map"];

/** @param {string} op @param {Node[]} args @returns {Node} */
export const call = (op, ...args) => ({ op, args, text: "" });
/** @param {string} op @param {string} text @param {Node[]} args @returns {Node} */
export const named = (op, text, ...args) => ({ op, args, text });
/** @param {Node} node @param {string[]} fields */
export const select = (node, fields) => fields.reduce((base, name) => named(".", name, base), node);
/** @type {Resolve} */
export const plainPath = ([first, ...fields]) => select(named("input", first), fields);

/** Throws a `SyntaxError` unless `source` is one expression. @param {string} source */
export function parse(source, resolve = plainPath) {
  const tokens = [...(source.match(TOKEN) ?? [])].filter((token) => !token.startsWith("//"));
  /** @type {string[]} */
  const variables = [];
  let at = 0;

  function take(wanted = tokens[at]) {
    if (!wanted || !skip(wanted)) throw new SyntaxError("a rule cannot be parsed");
    return wanted;
  }

  /** @param {string} token */
  function skip(token) {
    const isNext = tokens[at] === token;
    if (isNext) at++;
    return isNext;
  }

  /** @returns {Node} */
  function expression() {
    const condition = binary(0);
    if (!skip("?")) return condition;
    const then = binary(0);
    take(":");
    return call("?", condition, then, expression());
  }

  /** @param {number} level @returns {Node} */
  function binary(level) {
    if (level === LEVELS.length) return unary();
    let node = binary(level + 1);
    while (LEVELS[level].includes(tokens[at])) node = call(take(), node, binary(level + 1));
    return node;
  }

  /** @returns {Node} */
  function unary() {
    if (tokens[at] === "!" || tokens[at] === "-") return call(take(), unary());

    let node = primary(take());
    for (;;) {
      if (skip("[")) node = call("[]", node, ...items("]"));
      else if (skip(".")) node = member(node, take());
      else return node;
    }
  }

  /** @param {Node} receiver @param {string} name */
  function member(receiver, name) {
    if (!skip("(")) return select(receiver, [name]);
    if (!LOOPS.includes(name)) return call(name, receiver, ...items(")"));

    const variable = take();
    take(",");
    variables.push(variable);
    const parts = items(")");
    variables.pop();

    // The program replaces short names as text, so such a variable would change their meaning.
    if (/^(new|old|key|now)$/.test(variable)) return call("unsupported", receiver, ...parts);
    const [body, result] = parts;
    if (result) return named(name, variable, named("filter", variable, receiver, body), result);
    return named(name, variable, receiver, body);
  }

  /** @param {string} token */
  function primary(token) {
    if (token === "(") return items(")")[0];
    if (token === "[") return call("list", ...items("]"));
    if (token === "{") return call("unsupported", ...items("}"));
    if (/^(true|false|null)$/.test(token)) return named("constant", token);
    if (/^\.?\d/.test(token)) return named("number", token);
    if (/["']$/.test(token)) return stringOf(token);
    if (skip("(")) return call(token, ...items(")"));
    if (variables.includes(token)) return named("variable", token);

    const words = [token];
    while (tokens[at + 2] !== "(" && skip(".")) words.push(take());
    return resolve(words);
  }

  /** @param {string} end */
  function items(end) {
    const found = [];
    while (!skip(end)) {
      found.push(expression());
      if (tokens[at] !== end && !skip(":")) take(",");
    }
    return found;
  }

  const node = expression();
  if (at < tokens.length) throw new SyntaxError("a rule continues after its end");
  return node;
}

/** @param {string} token */
function stringOf(token) {
  const found = SIMPLE_STRING.exec(token);
  if (!found) return call("unsupported");
  const unescaped = found[2].replace(/\\(?:x00|(.))/g, (_, character = "\0") => character);
  return named("text", unescaped);
}
