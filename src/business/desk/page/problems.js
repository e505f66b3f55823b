// @ts-check
// Puts the desk's problems into the words of the page.

import { el } from "../dom.js";
import { words } from "../shown.js";
import { labelOf, shownValue } from "./cells.js";
import { byName, session, spaceNamed } from "./session.js";

/** @import { Problem, Space } from "./types.js" */

/** The names in a generated message, such as `unit_price in items must exist in prices`. */
const NAME = /(?<=^|\bin )\w+|\w+_\w+/g;

/** @param {string} message */
const isWrittenRule = (message) =>
  session.rulebook.spaces.some(({ rules }) => rules.some((rule) => rule.message === message));

/**
 * Shows a message with the labels of the fields and spaces that it names.
 * @param {string} message @param {Space | undefined} space
 */
export function inLabels(message, space) {
  if (isWrittenRule(message)) return words(message);

  const fields = (space?.fields ?? []).flatMap((field) => [field, ...(field.lines ?? [])]);
  const relabel = (/** @type {string} */ word) => {
    const declared = byName(fields, word) ?? spaceNamed(word);
    return declared ? labelOf(declared) : word;
  };
  return words(message.replace(NAME, relabel), "\n");
}

/** A written rule says what must be true, so it is quoted. @param {Problem} problem */
export function explanationOf(problem) {
  const space = spaceNamed(problem.space);
  if (problem.field && problem.computed_value !== undefined) {
    const field = byName(space?.fields, problem.field);
    const value = shownValue(field, problem.computed_value);
    return [labelOf(field ?? problem.field), " is now ", value, ", so review it again."];
  }

  const line = problem.line !== undefined && `Line ${problem.line}: `;
  const message = inLabels(problem.message, space);
  if (!isWrittenRule(problem.message)) return [line, message];
  return [line, "It breaks the rule ", el("q", {}, message), "."];
}
