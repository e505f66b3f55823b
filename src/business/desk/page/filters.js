// @ts-check
// Shows a table's filters, and asks for a new one.

import { el, note, soft } from "../dom.js";
import { clipped } from "../grid.js";
import { bareField, isNumeric, labelOf, shownValue, totalColumns } from "./cells.js";
import { choice, Dialog, iconButton } from "./controls.js";
import { inputFor } from "./inputs.js";
import { byName } from "./session.js";

/** @import { Filter } from "./query.js" */
/** @import { Field, Space } from "./types.js" */

const OPERATORS = new Map([
  ["eq", "is"],
  ["ne", "is not"],
  ["contains", "contains"],
  ["starts", "starts with"],
  ["gt", "is above"],
  ["ge", "is at least"],
  ["lt", "is below"],
  ["le", "is at most"],
  ["present", "is not empty"],
  ["empty", "is empty"],
]);
const OPERATORS_OF_DATES = new Map([
  ["gt", "is after"],
  ["ge", "is on or after"],
  ["lt", "is before"],
  ["le", "is on or before"],
]);
const WITHOUT_VALUE = ["present", "empty"];
const KEY = { ...bareField("_key"), label: "Key" };

/** @param {Field | undefined} field */
const isDate = (field) => field?.type === "date" || field?.type === "time";

/** @param {Field | undefined} field @param {string} operator */
const wordsFor = (field, operator) =>
  (isDate(field) && OPERATORS_OF_DATES.get(operator)) || OPERATORS.get(operator) || operator;

/** @param {Field} field */
function operatorsFor(field) {
  if (field.type === "document" || field.type === "lines") return WITHOUT_VALUE;
  if (isNumeric(field) || isDate(field))
    return ["eq", "ne", "gt", "ge", "lt", "le", ...WITHOUT_VALUE];
  if (field.type === "text") return ["contains", "starts", "eq", "ne", ...WITHOUT_VALUE];
  return ["eq", "ne", ...WITHOUT_VALUE];
}

/** @param {Space} space @param {Filter} filter @param {() => void} remove */
export function filterChip(space, { field, operator, value }, remove) {
  const fields = [...space.fields, ...totalColumns(space), KEY];
  const declared = byName(fields, field);
  const typed = declared?.type === "boolean" ? value === "true" : value;
  const name = `Remove the filter on ${labelOf(declared ?? field)}`;
  return el(
    "span",
    { class: "chip" },
    el(
      "span",
      {},
      clipped(labelOf(declared ?? field)),
      " ",
      soft(clipped(wordsFor(declared, operator))),
      " ",
      value && shownValue(declared, typed, { isBrief: true }),
    ),
    iconButton(name, "close", remove),
  );
}

/** @param {Space} space @param {(filter: Filter) => void} add */
export function askForFilter(space, add) {
  const dialog = new Dialog("small");
  const fields = [...space.fields, ...totalColumns(space), KEY];
  const names = choice(
    { "aria-label": "Field" },
    fields.map((field) => [field.name, labelOf(field)]),
    fields[0].name,
  );
  const condition = el("div", { class: "condition" });

  /** Returns the filter, or null if its value is missing or unclear. @type {() => Filter | null} */
  let read;
  const drawCondition = () => {
    const field = fields[names.selectedIndex];
    const all = operatorsFor(field);
    const operator = choice(
      { "aria-label": "Condition" },
      all.map((it) => [it, wordsFor(field, it)]),
      all[0],
    );
    const input = inputFor({ ...field, is_multiline: false }, undefined);
    input.control.ariaLabel = "Value";

    const hideValue = () => (input.element.hidden = WITHOUT_VALUE.includes(operator.value));
    operator.onchange = hideValue;
    hideValue();
    condition.replaceChildren(operator, input.element);
    read = () => {
      const doubt = input.element.hidden ? undefined : input.doubt?.();
      dialog.alert(doubt ? note("open", doubt) : null);
      if (doubt) return null;

      const value = input.element.hidden ? "" : input.read();
      if (value === undefined) input.control.focus();
      return value === undefined
        ? null
        : { field: field.name, operator: operator.value, value: String(value) };
    };
  };
  names.onchange = drawCondition;
  drawCondition();

  const apply = () => {
    const filter = read();
    if (!filter) return;
    dialog.close();
    add(filter);
  };
  dialog.ask(
    "Show only records where",
    [el("div", { class: "filter" }, names, condition)],
    "Apply",
    apply,
  );
}
