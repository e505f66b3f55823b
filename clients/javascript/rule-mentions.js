// @ts-check
// Finds the signers and keys that a rule names, from its tokens.
//
// Only the ledger compiles rules, so this accepts any text. It first reduces an expression to its
// tokens with one space between them, and with `"N"` in the place of the Nth string. The patterns
// then cannot match inside a string or a comment.

const TOKEN = /\/\/[^\n]*|[rR]('''|"""|'|")(.*?)\1|('''|"""|'|")((?:\\.|[^\\])*?)\3|\w+|\S/gs;
const ESCAPE = /\\([xX][\da-fA-F]{2}|u[\da-fA-F]{4}|U[\da-fA-F]{8}|[0-3][0-7]{2}|.)/g;
const SIGNER = /\bsigned \( ("\d+") \)|(?:^|[^+] )("\d+") in signers\b/g;
const LOOP = /\[([^[\]]*)\] \. (?:all|exists|exists_one|filter|map) \( (\w+) ,/g;
const READ = /\b(?:get|after) \( ("\d+"(?: \+ "\d+")*)/g;
const CHANGES = /(?:^|[^.] )changes\b/;
const NOT_A_NAME = /\b(?:get|after) \( key \)|\. key\b/g;
const CODE_POINT_MAX = 0x10ffff;

/** @param {string} expression */
export function mentions(expression) {
  /** @type {string[]} */
  const strings = [];
  const tokens = [];
  for (const [token, , raw, , escaped] of expression.matchAll(TOKEN)) {
    const string = raw ?? escaped?.replace(ESCAPE, (_, escape) => characterOf(escape));
    if (string !== undefined) tokens.push(`"${strings.push(string) - 1}"`);
    else if (!token.startsWith("//")) tokens.push(token);
  }
  const shape = tokens.join(" ");
  const literals = (/** @type {string[]} */ items) =>
    items.flatMap((it) => strings[Number(/^ ?"(\d+)" ?$/.exec(it)?.[1])] ?? []);

  const signers = Array.from(shape.matchAll(SIGNER), (it) => it[1] ?? it[2]);
  for (const loop of shape.matchAll(LOOP)) {
    const body = untilClosed(shape.slice(loop.index + loop[0].length));
    const tests = [`signed ( ${loop[2]} )`, ` ${loop[2]} in signers `];
    if (tests.some((it) => body.includes(it))) signers.push(...loop[1].split(","));
  }
  return {
    /** The names in `signed("a")`, `"a" in signers` and `["a", "b"].all(name, signed(name))`. */
    signers: [...new Set(literals(signers))].sort(),
    /** The literal starts of the keys that `get` and `after` read. */
    reads: Array.from(shape.matchAll(READ), (it) => literals(it[1].split("+")).join("")),
    /** Whether the rule does more with `key` than pass it to `get` or `after`. */
    usesKeyName:
      shape.replace(NOT_A_NAME, "").split(" ").includes("key") ||
      (CHANGES.test(shape) && `${shape} `.includes(". key ")),
  };
}

/**
 * Returns `shape` up to the first parenthesis that it closes without having opened it.
 * @param {string} shape
 */
function untilClosed(shape) {
  for (let at = 0, depth = 0; at < shape.length; at++) {
    depth += Number(shape[at] === "(") - Number(shape[at] === ")");
    if (depth < 0) return shape.slice(0, at);
  }
  return shape;
}

/** @param {string} escape What follows the backslash. */
function characterOf(escape) {
  if (escape.length === 1) return "\x07\b\f\n\r\t\v"["abfnrtv".indexOf(escape)] ?? escape;
  const number = /^\d/.test(escape) ? parseInt(escape, 8) : parseInt(escape.slice(1), 16);
  return String.fromCodePoint(Math.min(number, CODE_POINT_MAX));
}
