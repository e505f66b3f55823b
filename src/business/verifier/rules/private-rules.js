// @ts-check
// Lists the rules of a space that only its readers check, and decides them for one write.
//
// The generated rules are frozen, and docs/reference/records.md specifies them.
//
// Invariants:
// - No private rule is missing. If in doubt, a rule that the ledger enforces is listed too.

import { bytes, startsWith } from "../../../../clients/javascript/bytes.js";
import { decide } from "./evaluate.js";
import { expand } from "./names.js";
import { find, isPrivate } from "./rulebook.js";
import { call, parse, plainPath } from "./syntax.js";

/** @import { Write } from "./evaluate.js" */
/** @import { Field, Rulebook, Space } from "./rulebook.js" */
/** @import { Node } from "./syntax.js" */
/**
 * @typedef {{message: string, isFormula?: boolean, erasable?: string}} About `erasable` is the
 *   erasable field whose type the rule checks. No other rule can use such a field.
 */
/** @typedef {About & {node: Node}} Rule */
/** @typedef {About & {isMet: boolean | null}} CheckedRule */

const MESSAGE_BYTES_MAX = 200;
/** What each type must be, and the condition on its value `@`. @type {Record<string, string[]>} */
const TYPES = {
  text: ["text", '!@.contains("\\x00")'],
  integer: ["a whole number", "int(@) == @"],
  decimal: ["a number", "@ * 0 == 0"],
  boolean: ["true or false", "@ in [true, false]"],
  date: ["a date such as 2027-01-31", "size(@) == 10 && timestamp(@) != null"],
  time: [
    "a time such as 2027-01-31T12:00:00Z",
    'size(@) > 10 && timestamp(@) != null && (@.endsWith("Z") || @.substring(size(@) - 5) < "16")',
  ],
  document: [
    "a document with a name, a size and a sha256",
    '!@.name.contains("\\x00") && int(@.size) == @.size && @.size >= 0 ' +
      '&& @.size <= 1099511627776 && @.sha256.matches("^[0-9a-f]{64}$") ' +
      '&& (!has(@.id) && !has(@.secret) || @.id.matches("^[0-9a-f]{32}$") ' +
      '&& @.secret.matches("^[0-9a-f]{64}$"))',
  ],
  member: ["the name of a company", '@ != "" && !@.contains("/") && !@.contains("\\x00")'],
  lines: ["a list of lines", "@ + [] != null"],
};

/** @param {Rulebook} rulebook @param {Space} space @param {Write} write @returns {CheckedRule[]} */
export function checkRules(rulebook, space, write) {
  /** @type {Rule[]} */
  const rules = [
    ...space.fields.filter(isPrivate).flatMap((field) => fieldRules(field, rulebook.members)),
    ...space.fields.flatMap((field) => formulaRule(field, space) ?? []),
    ...rulebook.spaces.flatMap((target) => limitRules(target, space)),
  ];
  for (const [message, source] of Object.entries(space.settings.rules ?? {})) {
    const node = rulebook.hasShortNames ? expand(source, space).node : parse(source);
    rules.push({ message, node });
  }

  return rules
    .filter(({ node }) => mayBePrivate(node, space, rulebook.spaces))
    .map(({ node, ...about }) => ({
      ...about,
      isMet: rulebook.isUnderstood ? decide(node, write, rulebook.zone) : null,
    }));
}

/** Returns the rules that the field has its type, and stays if it is fixed. @param {Field} field */
function fieldRules(field, /** @type {string[] | undefined} */ members) {
  const { name, columns, settings } = field;
  const eachLine = (/** @type {string} */ test) =>
    unlessAbsent("new", field, `new.${name}.all(l, ${test})`);

  const rules = [typeRule("new", field, name, members)];
  for (const column of columns) {
    const [message, test] = typeRule("l", column, `${column.name} in ${name}`, members);
    rules.push([message, eachLine(test)]);
  }
  if (settings.lines) {
    const start = `a line of ${name} has no other fields than`;
    const names = columns.map((column) => column.name);
    const optional = columns.filter((column) => column.settings.optional);
    const counts = optional.map((column) => `has(l.${column.name}) ? 1 : 0`);
    rules.push([
      messageOf(start, names.join(", "), "those in the rulebook"),
      eachLine(`size(l) == [${[names.length - optional.length, ...counts]}].sum()`),
    ]);
  }
  if (settings.fixed) {
    const test = `old == null || has(new.${name}) && new.${name} == old.${name}`;
    rules.push([`${name} cannot change`, `${test} || ${isAbsent("old", field)}`]);
  }
  return rules.map(([message, test]) => ({
    message,
    node: parse(`new == null || ${test}`),
    erasable: settings.erasable ? name : undefined,
  }));
}

/** @param {string} record @param {Field} field @param {string} label @param {string[]} [members] */
function typeRule(record, field, label, members) {
  const { type, lines, places, one_of: stated } = field.settings;
  const value = `${record}.${field.name}`;
  const choices = stated ?? (type === "member" ? members : undefined);

  let [expected, test] = TYPES[lines ? "lines" : type] ?? ["of its type", "unsupported()"];
  test = test.replaceAll("@", value);
  if (choices) {
    expected = `one of ${choices.join(", ")}`;
    test = `${value} in ${JSON.stringify(choices)}`;
  } else if (places !== undefined) {
    expected = `a number with at most ${places} decimal place${Number(places) === 1 ? "" : "s"}`;
    test = `int(${value} * 1e${places}) == ${value} * 1e${places}`;
  }
  const message = messageOf(`${label} must be`, expected, "one of the values in the rulebook");
  return [message, unlessAbsent(record, field, `has(${value}) && ${test}`)];
}

/** A computed field keeps its value while its own inputs stay. @param {Field} field */
function formulaRule(field, /** @type {Space} */ space) {
  const { name, formula, settings } = field;
  if (!formula) return null;

  let isKept = space.isOnce ? "false" : "old != null";
  for (const input of formula.ownFields) {
    const isAdded = input.settings.optional ? "false" : `!has(old.${input.name})`;
    isKept += ` && (${isAdded} || ${isEqual(input)})`;
  }
  let test = `${valueOf("new", field)} == (${isKept} && has(old.${name}) ? old.${name} : GIVEN)`;
  if (settings.optional) test = `${isKept} && !has(old.${name}) && !has(new.${name}) || ${test}`;

  const source = settings.computed.trim().replace(/[ \t\n]+/g, " ");
  const message = messageOf(`${name} must equal`, source, "what the rulebook computes");
  return { message, node: around(formula.node, `new == null || ${test}`), isFormula: true };
}

/** Repeats the rules about the totals of `target` that `space` feeds. @param {Space} target */
function limitRules(target, /** @type {Space} */ space) {
  const fed = target.totals.filter(({ source }) => source === space);
  if (fed.length === 0) return [];

  return Object.entries(target.settings.rules ?? {}).flatMap(([message, source]) => {
    const own = expand(source, target).inputs.filter(({ via }) => via.length === 0);
    const totals = fed.filter((total) => own.some(({ value }) => value === total));
    if (totals.length === 0) return [];

    const conditions = [];
    for (const reference of new Set(totals.map((total) => total.reference))) {
      for (const record of space.isDeletable || !reference.isKept ? ["new", "old"] : ["new"]) {
        const { node } = expand(source, target, { of: plainPath([record, reference.name]) });
        const mayLack = reference.settings.optional || record === "old";
        const test = `${record} == null || ${mayLack ? isAbsent(record, reference) : "false"} || GIVEN`;
        conditions.push(around(node, test));
      }
    }

    let isUnchanged = space.isOnce ? "false" : "new != null && old != null";
    for (const input of totals.flatMap(({ inputs }) => inputs)) {
      isUnchanged += ` && ${isEqual(input)}`;
    }
    if (target === space) message += " in the record that this one refers to";
    return { message, node: around(call("&&", ...conditions), `${isUnchanged} || GIVEN`) };
  });
}

/** @param {Node} node @param {Space} space @param {Space[]} spaces @returns {boolean} */
function mayBePrivate(node, space, spaces) {
  if (isPrivate(node.total) || node.text.startsWith("_tables/total,")) return true;

  return node.args.some((operand) => {
    const candidates = spacesOf(operand, space, spaces).flatMap(({ fields }) => fields);
    const secrets = candidates.filter(isPrivate);
    const isNullTest = /^[=!]=$/.test(node.op) && node.args.some(({ op }) => op === "constant");
    const isUsed = node.op === "." ? find(secrets, node.text) : !isNullTest && secrets.length > 0;
    return isUsed || mayBePrivate(operand, space, spaces);
  });
}

/** Returns the spaces of which `node` can be a record. @param {Node} node @param {Space} own */
function spacesOf({ op, text, args, total }, own, /** @type {Space[]} */ spaces) {
  if (op === "input") return text === "new" || text === "old" ? [own] : [];
  if (total || (op !== "get" && op !== "after")) return [];

  let [first] = args;
  while (first.op === "+") [first] = first.args;
  const start = bytes(first.op === "text" ? first.text : "");
  return spaces.filter(({ prefix }) => startsWith(prefix, start) || startsWith(start, prefix));
}

/** Parses `source`, in which `GIVEN` stands for `node`. @param {Node} node */
function around(node, /** @type {string} */ source) {
  return parse(source, (words) => (words[0] === "GIVEN" ? node : plainPath(words)));
}

/** @param {string} start @param {string} detail @param {string} general */
function messageOf(start, detail, general) {
  const message = `${start} ${detail}`;
  const isValid = bytes(message).length <= MESSAGE_BYTES_MAX && !message.includes('"');
  return isValid ? message : `${start} ${general}`;
}

/** @param {string} record @param {Field} field */
const isAbsent = (record, { name }) => `!has(${record}.${name}) || ${record}.${name} == null`;
/** @param {string} record @param {Field} field @param {string} test */
const unlessAbsent = (record, field, test) =>
  field.settings.optional ? `${isAbsent(record, field)} || ${test}` : test;
/** @param {string} record @param {Field} field */
const valueOf = (record, { name, settings }) =>
  settings.optional ? `(has(${record}.${name}) ? ${record}.${name} : null)` : `${record}.${name}`;
/** @param {Field} field */
const isEqual = (field) => `${valueOf("new", field)} == ${valueOf("old", field)}`;
