// @ts-check
// The grid in which a person types the lines of a record, or pastes them from a spreadsheet.

import { el, soft } from "../dom.js";
import { isNumeric, isSame, labelOf, valueIn } from "./cells.js";
import { action, announceInput, iconButton } from "./controls.js";
import { dropZone } from "./file-inputs.js";
import { FittedTable } from "./fitted.js";
import { count } from "./locale.js";

/** @import { Input } from "./inputs.js" */
/** @import { Field, Values } from "./types.js" */
/** @typedef {{inputs: Input[], initial?: Values, row: HTMLElement}} Line */

/** Each cell is a control, so a paste of a whole sheet would freeze the tab. */
const PASTED_LINES_MAX = 1000;
const PASTED_CHARACTERS_MAX = 1 << 20;
/** The room that a control needs, by its type. @type {Record<string, number>} */
const CHARACTERS = { date: 15, time: 25, document: 20, member: 16, choice: 7, text: 7 };
const NUMBER_CHARACTERS = 11;
/**
 * A cell and what ends it. A spreadsheet adds quotes if a cell has a line break, so all other
 * quotes are the person's text. A tab always ends a cell, or a stray quote could swallow rows.
 */
const CELL = /(?:"((?:[^"\t\n]|"")*\n(?:[^"\t]|"")*)"|([^\t\n]*))([\t\n])/gy;

/** Returns the rows of cells that a spreadsheet has put on the clipboard. @param {string} text */
export function pastedRows(text) {
  const rows = [];
  let cells = [];
  for (const [, quoted, plain, end] of text
    .replace(/\r\n?/g, "\n")
    .replace(/\n?$/, "\n")
    .matchAll(CELL)) {
    cells.push(plain ?? quoted.replaceAll('""', '"'));
    if (end === "\t") continue;
    rows.push(cells);
    cells = [];
  }
  return rows;
}

export class LinesInput {
  /** @type {Line[]} */
  #lines = [];
  /** Pasted text that a control could not take, until the person corrects it. */
  #refused = /** @type {Map<Input, string>} */ (new Map());
  #status = el("span", { role: "status" }, "You can paste rows from a spreadsheet into any cell.");
  #more = action("Add a line", () => this.#add().inputs[0].control.focus(), { picture: "plus" });

  /**
   * @param {Field[]} columns @param {unknown} initial
   * @param {(column: Field, value: unknown) => Input} inputFor
   */
  constructor(columns, initial, inputFor) {
    this.columns = columns;
    this.inputFor = inputFor;
    const headings = columns.map((column) => ({
      label: labelOf(column),
      isNumeric: isNumeric(column),
      characters: CHARACTERS[column.type] ?? NUMBER_CHARACTERS,
    }));
    const last = { label: el("span", { class: "unseen" }, "Remove"), characters: 0 };
    this.table = new FittedTable([...headings, last], []);

    this.element = this.control = el(
      "div",
      { class: "lines-input", role: "group", tabindex: "-1" },
      this.table.element,
      el("div", { class: "row" }, this.#more, soft(this.#status)),
      this.#dropZone(),
    );
    if (Array.isArray(initial)) for (const values of initial) this.#add(values);
    if (this.#lines.length === 0) this.#add();
  }

  /** Adds a line for each file, if the lines have a document. */
  #dropZone() {
    const column = this.columns.find(({ type }) => type === "document");
    if (!column) return null;

    const { control, element } = dropZone(true, (documents) => {
      for (const document of documents) this.#add({ [column.name]: document });
    });
    control.ariaLabel = "Add a line for each file";
    return element;
  }

  /** @param {Values} [initial] @returns {Line} */
  #add(initial) {
    const inputs = this.columns.map((column) =>
      this.inputFor(column, valueIn(initial, column.name)),
    );
    const remove = () => {
      this.#lines = this.#lines.filter((other) => other !== line);
      row.remove();
      this.#more.focus();
      announceInput(this.element);
    };
    const button = iconButton("Remove the line", "close", remove);
    const row = this.table.add([...inputs.map((input) => input.element), button]);
    const line = { inputs, initial, row };
    this.#lines.push(line);

    for (const [column, input] of inputs.entries()) {
      const { control } = input;
      control.ariaLabel = labelOf(this.columns[column]);
      control.onpaste = (event) => this.#onPaste(event, this.#lines.indexOf(line), column);
      control.onkeydown = (event) => this.#onKey(event, this.#lines.indexOf(line), column);
      control.addEventListener("input", () => this.#refused.delete(input));
    }
    return line;
  }

  /**
   * Enter moves down, as in a spreadsheet.
   * @param {KeyboardEvent} event @param {number} position @param {number} column
   */
  #onKey(event, position, column) {
    if (event.key !== "Enter" || event.shiftKey || event.isComposing) return;
    if (this.columns[column].type === "document") return;
    event.preventDefault();
    event.stopPropagation();
    const below = this.#lines[position + 1]?.inputs[column] ?? this.#add().inputs[0];
    below.control.focus();
  }

  /** @param {ClipboardEvent} event @param {number} position @param {number} column */
  #onPaste(event, position, column) {
    const text = event.clipboardData?.getData("text/plain") ?? "";
    if (!/[\t\r\n]/.test(text)) return;
    event.preventDefault();

    try {
      const pasted = this.#paste(text, position, column);
      this.#status.textContent = `You have pasted ${count(pasted, "line")}.`;
      this.#status.className = "";
    } catch (error) {
      if (!(error instanceof RangeError)) throw error;
      this.#status.textContent = `Nothing was pasted. ${error.message}`;
      this.#status.className = "problem";
    }
    announceInput(this.element);
  }

  /**
   * Fills the cells from one place on, and returns the number of lines.
   * @param {string} text @param {number} position @param {number} column
   */
  #paste(text, position, column) {
    if (text.length > PASTED_CHARACTERS_MAX) throw new RangeError("The text is too long.");
    const rows = pastedRows(text);
    const labels = this.columns.slice(column).map((field) => labelOf(field).toLowerCase());
    if (rows[0].every((cell, i) => cell.trim().toLowerCase() === labels[i])) rows.shift();

    if (rows.length > PASTED_LINES_MAX) {
      throw new RangeError(`You can paste at most ${count(PASTED_LINES_MAX, "line")} at once.`);
    }
    const odd = rows.findIndex((cells) => cells.length !== rows[0].length);
    if (odd >= 0) {
      const advice = "Check for a tab or a stray quote in a cell.";
      throw new RangeError(`Lines 1 and ${odd + 1} differ in length. ${advice}`);
    }
    if (rows.some((cells) => cells.slice(labels.length).some(Boolean))) {
      throw new RangeError(`There are too many columns. Copy only these: ${labels.join(", ")}.`);
    }

    for (const [down, cells] of rows.entries()) {
      const { inputs } = this.#lines[position + down] ?? this.#add();
      for (const [across, input] of inputs.slice(column, column + cells.length).entries()) {
        const cell = cells[across].trim();
        if (input.paste?.(cell) || cell === "") this.#refused.delete(input);
        else this.#refused.set(input, cell);
      }
    }
    return rows.length;
  }

  /** Returns the values of a line, or none if it is new and blank. @param {Line} line */
  #valuesOf({ inputs, initial }) {
    if (!initial && inputs.every((input) => input.read() === undefined)) return [];

    const values = { ...initial };
    for (const [i, { name, type, is_optional: isOptional }] of this.columns.entries()) {
      const value = inputs[i].read() ?? (type === "text" && !isOptional ? "" : undefined);
      if (!isSame(value, valueIn(values, name))) values[name] = value;
    }
    return [values];
  }

  read = () => {
    const lines = this.#lines.flatMap((line) => this.#valuesOf(line));
    return lines.length > 0 ? lines : undefined;
  };

  /** Counts the blank lines too, which `read` leaves out. @param {number} index */
  numberOf = (index) => {
    const filled = this.#lines.filter((line) => this.#valuesOf(line).length > 0);
    return this.#lines.indexOf(filled[index]) + 1;
  };

  /** Marks all cells that are in doubt, and explains the first. */
  doubt = () => {
    let first;
    for (const [position, { inputs }] of this.#lines.entries()) {
      for (const [i, input] of inputs.entries()) {
        const refused = this.#refused.get(input);
        const reason = refused
          ? `“${refused}” does not fit, so enter the value here.`
          : input.doubt?.();
        input.control.ariaInvalid = reason ? "true" : null;
        if (reason) first ??= `${labelOf(this.columns[i])} in line ${position + 1}: ${reason}`;
      }
    }
    return first;
  };
}
