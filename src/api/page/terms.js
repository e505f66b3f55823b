// @ts-check
// Writes the transaction of an agreement as terms that a person can read.
//
// A party signs the whole transaction, so the terms include every condition, change and field.

import { hex } from "./bytes.js";
import { el, link } from "./dom.js";
import { to } from "./places.js";
import { itemOf } from "./reading.js";
import * as show from "./shown.js";
import { stored, wholeValue } from "./values.js";

/** @import { Content } from "./dom.js" */
/** @import { Step, Steps } from "./format3.js" */
/** @import { Item } from "./reading.js" */

/** The frame shows where a key begins and ends, even if it ends with a space. */
const keyOf = (/** @type {Step} */ { key }) =>
  el("span", { class: "key" }, link(to("key", key), show.data(key)));

/** @param {Item} item @param {Item} [before] @returns {Content} */
const valueOf = (item, before) => [wholeValue(item, before), item.fields && stored(item)];

/** @param {Step} step */
function condition(step) {
  const { key, value, version } = step;
  if (value)
    return el("li", {}, keyOf(step), " has exactly this value:", valueOf(itemOf(key, value)));
  if (version === undefined) return el("li", {}, keyOf(step), " does not exist.");
  return el("li", {}, keyOf(step), ` is at version ${version}.`);
}

/** @param {Step} step @param {Item | undefined} before */
function change(step, before) {
  if (!step.value) return el("li", {}, "Delete ", keyOf(step), ".");
  return el("li", {}, "Set ", keyOf(step), " to:", valueOf(itemOf(step.key, step.value), before));
}

/**
 * @param {Steps} transaction
 * @param {Item[]} present The current values of some of its keys, against which changes are shown.
 * @returns {Content[]}
 */
export function terms(transaction, present = []) {
  const required = transaction.if.flatMap(({ key, value }) => (value ? [itemOf(key, value)] : []));
  const known = new Map([...required, ...present].map((it) => [hex(it.key), it]));
  const changes = transaction.do.map((it) => change(it, known.get(hex(it.key))));
  const conditions = transaction.if.map(condition);
  const lead = conditions.length === 1 ? "this condition holds" : "all these conditions hold";
  return [
    el("ol", { class: "terms" }, changes),
    conditions.length > 0
      ? [
          el("p", {}, `This applies only if ${lead} at the last acceptance:`),
          el("ul", { class: "terms" }, conditions),
        ]
      : el(
          "p",
          {},
          "There are no conditions, so this applies whatever the keys hold at the last acceptance.",
        ),
  ];
}
