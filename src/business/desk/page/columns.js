// @ts-check
// Asks which columns a list shows, and which of them it adds up.

import { el } from "../dom.js";
import { isNumeric, labelOf } from "./cells.js";
import { Dialog } from "./controls.js";

/**
 * @param {import("./types.js").Space} space @param {import("./query.js").Query} query
 * @param {() => void} onChosen
 */
export function askForColumns(space, query, onChosen) {
  const box = (/** @type {boolean} */ checked) =>
    Object.assign(el("input", { type: "checkbox" }), { checked });
  const shown = query.columnsOf(space);
  const choices = [...new Set([...shown, ...query.choicesOf(space)])].map((field) => ({
    field,
    column: box(shown.includes(field)),
    sum: box(query.sumsOf(space).includes(field)),
  }));

  const rows = choices.map(({ field, column, sum }) => {
    sum.ariaLabel = `Total of ${labelOf(field)}`;
    sum.onchange = () => (column.checked ||= sum.checked);
    const total = isNumeric(field) && el("label", { class: "soft" }, sum, "Total");
    return el("div", { class: "parties column" }, el("label", {}, column, labelOf(field)), total);
  });

  const dialog = new Dialog("small");
  dialog.ask("Columns and totals", rows, "Apply", () => {
    query.columns = choices.filter(({ column }) => column.checked).map(({ field }) => field.name);
    query.sums = choices.filter(({ sum }) => sum.checked).map(({ field }) => field.name);
    dialog.close();
    onChosen();
  });
}
