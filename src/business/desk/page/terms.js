// @ts-check
// Shows changes as terms that a person can read before signing them.
//
// A signature covers all the terms, so no field or key is left out or shortened. A hand-over of
// hundreds of records states their number, and lists their keys on request.

import { el, soft, tag } from "../dom.js";
import { folded } from "../values.js";
import { columnsFor, exact, isNumeric, isSame, named, spaceLabel } from "./cells.js";
import { hiddenMark, replacement, shownField, shownValue, valueIn } from "./cells.js";
import { FittedTable } from "./fitted.js";
import { count, number } from "./locale.js";
import { byName, spaceNamed } from "./session.js";

/** @import { Showing } from "./cells.js" */
/** @import { Field, Term } from "./types.js" */

/** More changes than this of one kind become the rows of a table. */
const CARDS_MAX = 2;
/** A longer list of keys is folded away. */
const KEYS_UNFOLDED_MAX = 12;

/** @param {Term} term */
const declaredFields = (term) => spaceNamed(term.space)?.fields ?? [];

/** Returns the names of the fields that a term writes, removes or requires. @param {Term} term */
const namesIn = (term) => [
  ...Object.keys({
    ...term.fields,
    ...term.expected,
    ...(term.action !== "set" && term.text === undefined && term.old),
  }),
  ...term.hidden_fields.map((hidden) => hidden.name),
];

/** A record has no key until it is signed, if that key has the next number. @param {string} key */
const keyInWords = (key) => (key ? exact(key) : el("em", {}, "the next number"));

/** @param {Term[]} terms They have the same action and space. */
function caption(terms) {
  const [{ action, space }] = terms;
  const keys = terms.flatMap((term) => term.keys);
  const verbs = {
    put: tag("good", "Write"),
    set: tag("open", "Change"),
    delete: tag("bad", "Delete"),
  };
  const what = keys.length === 1 ? keyInWords(keys[0]) : count(keys.length, "record");
  const where = space ? ["in ", named(spaceLabel(space), space)] : "outside the rulebook";
  return el("h3", {}, verbs[action], " ", el("span", {}, what), " ", soft(where));
}

/** @param {Term} term @param {string} name @param {Field | undefined} field */
function fieldTerm(term, name, field, /** @type {Showing} */ showing) {
  const required = valueIn(term.expected, name);
  const old = required === undefined ? valueIn(term.old, name) : required;
  const fresh = valueIn(term.fields, name);
  const isHidden = term.hidden_fields.some((hidden) => hidden.name === name);

  if (term.action === "delete") return shownValue(field, old);
  if (term.action === "set" && fresh === undefined && !isHidden) {
    return el("div", {}, soft("must still be "), shownValue(field, required));
  }

  if (term.action === "set" && fresh === null && !field && declaredFields(term).length > 0) {
    const removed = soft("removed, because the rulebook no longer has this field");
    return old === undefined ? removed : replacement(shownValue(field, old), removed);
  }

  const shown = shownField(term, name, field, showing);
  if (required !== undefined && isSame(required, fresh)) {
    return el("div", {}, shown, soft(", as it must be already"));
  }
  const hiddenOld = byName(term.old_hidden_fields, name);
  if (hiddenOld && fresh !== undefined) return replacement(hiddenMark(hiddenOld), shown);

  const hasOld = required !== undefined || term.old !== undefined;
  if (!hasOld || isHidden || isSame(old, fresh)) return shown;
  return replacement(shownValue(field, old), shown);
}

/** The desk gives a value as text if its space has no fields, or if it does not fit them. */
function textTerm(/** @type {Term} */ term) {
  if (term.text === undefined) return null;
  const isMisfit = declaredFields(term).length > 0;
  return [
    isMisfit && el("div", {}, tag("bad", "does not fit the rulebook")),
    shownValue(undefined, term.text),
  ];
}

/** @param {string[]} keys */
function keyList(keys) {
  const list = () =>
    el(
      "ul",
      { class: "keys" },
      keys.map((key) => el("li", {}, exact(key))),
    );
  if (keys.length <= KEYS_UNFOLDED_MAX) return list();

  const range = soft(" (first ", exact(keys[0]), ", last ", exact(keys[keys.length - 1]), ")");
  return folded([`All ${number(keys.length)} keys`, range], list);
}

/** @param {Term} term @param {Showing} showing */
function card(term, showing) {
  const pairs = columnsFor(declaredFields(term), namesIn(term)).map(({ name, field, label }) => [
    el("dt", {}, label),
    el("dd", {}, fieldTerm(term, name, field, showing)),
  ]);
  if (term.text !== undefined) {
    pairs.push([el("dt", {}, "Value"), el("dd", {}, textTerm(term))]);
  }

  return el(
    "div",
    { class: "term card signed" },
    caption([term]),
    pairs.length > 0 && el("dl", { class: "facts" }, pairs),
    term.keys.length > 1 && el("div", { class: "term-keys" }, keyList(term.keys)),
  );
}

/** @param {Term[]} terms Each has one key. @param {Showing} showing */
function tableCard(terms, showing) {
  const columns = columnsFor(declaredFields(terms[0]), terms.flatMap(namesIn));
  const hasText = terms.some((term) => term.text !== undefined);
  const headings = columns.map(({ field, label }) => ({ label, isNumeric: isNumeric(field) }));
  if (hasText) headings.push({ label: "Value", isNumeric: false });

  const rows = terms.map((term) => {
    const names = new Set(namesIn(term));
    const cells = columns.map(
      ({ name, field }) => names.has(name) && fieldTerm(term, name, field, showing),
    );
    return [keyInWords(term.keys[0]), ...cells, textTerm(term)];
  });
  const table = new FittedTable([{ label: "Key" }, ...headings], rows);
  return el("div", { class: "term card signed" }, caption(terms), table.element);
}

/** Collects neighbouring terms that can share a table. @param {Term[]} terms */
function runsOf(terms) {
  /** @type {Term[][]} */
  const runs = [];
  for (const term of terms) {
    const run = runs.at(-1);
    const isAlike = run?.[0].action === term.action && run[0].space === term.space;
    const hasLines = declaredFields(term).some(
      ({ name, lines }) => lines && namesIn(term).includes(name),
    );
    if (isAlike && !hasLines && run[0].keys.length === 1 && term.keys.length === 1) run.push(term);
    else runs.push([term]);
  }
  return runs;
}

/** @param {Term[]} terms @param {Showing["read"]} [read] @returns {HTMLElement[]} */
export function shownTerms(terms, read) {
  return runsOf(terms).flatMap((run) =>
    run.length > CARDS_MAX ? tableCard(run, { read }) : run.map((it) => card(it, { read })),
  );
}
