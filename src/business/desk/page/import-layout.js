// @ts-check
// Lets a person correct the layout that the desk proposes for a spreadsheet, and save it.

import { el, remark, soft } from "../dom.js";
import { clipped } from "../grid.js";
import { inSpace, request } from "./api.js";
import { labelOf, valueIn } from "./cells.js";
import { action, choice, fill, toast } from "./controls.js";
import { byName } from "./session.js";

/** @import { Field, Space } from "./types.js" */
/**
 * @typedef {{heading: string, field?: string, omit?: boolean, type?: string, plain?: boolean,
 *   decimal?: string, order?: string, unit?: string, needs_unit?: boolean}} Column
 * @typedef {{sheet?: string, encoding?: string, header_row?: number, locale?: string,
 *   lines?: string, key_columns?: number[], skip: string[][], skip_lines?: number[],
 *   keep_totals?: boolean,
 *   constants: Record<string, string>, columns: Column[]}} Layout
 */

const LOCALES = Object.entries({
  "": "As each column shows",
  "en-GB": "1,234.50 and 31/01/2027",
  "en-US": "1,234.50 and 01/31/2027",
  "de-DE": "1.234,50 and 31.01.2027",
  "fr-FR": "1 234,50 and 31/01/2027",
});
const TYPES = Object.entries({
  text: "Text",
  number: "Number",
  integer: "Whole number",
  date: "Date",
  boolean: "Yes or no",
  json: "JSON",
});
const FORMS = Object.entries({
  "": "As the file",
  ".": "1,234.50",
  ",": "1.234,50",
  day_first: "31/01/2027",
  month_first: "01/31/2027",
});

/** @param {string} label @param {HTMLElement} control */
export const setting = (label, control) => el("label", {}, soft(label), control);

/** @param {Field} field @returns {[string, string]} */
const optionFor = (field) => [field.name, labelOf(field)];

export class LayoutEditor {
  element = el("details", { class: "import-layout" });
  savedChoice = choice({}, [["", "None"]]);
  /** @type {Layout} */
  layout = { skip: [], constants: {}, columns: [] };
  /** @type {{layout?: string, skip_like?: number} | null} What the desk has yet to complete. */
  #pending = {};
  #isCorrected = false;
  /** @type {string[]} */
  #examples = [];
  #constants = el("div", { class: "import-settings" });
  #name = el("input", { type: "text", maxlength: "80" });

  /** @param {Space} space @param {File} file @param {() => void} onChange */
  constructor(space, file, onChange) {
    this.space = space;
    this.file = file;
    this.onChange = onChange;
  }

  /** The parameter of an import. Without corrections, the desk proposes the same layout again. */
  get text() {
    return this.#isCorrected ? JSON.stringify(this.layout) : undefined;
  }

  async offerSaved() {
    /** @type {{items: {name: string, text: string}[]}} */
    const { items } = await request("GET", inSpace(this.space, "saved/layouts"));
    this.savedChoice.length = 1;
    this.savedChoice.append(...items.map(({ name }) => el("option", {}, name)));
    this.savedChoice.selectedIndex = items.findIndex(({ name }) => name === this.#name.value) + 1;
    this.savedChoice.onchange = () => {
      const { name = "", text = "" } = items[this.savedChoice.selectedIndex - 1] ?? {};
      this.#name.value = name;
      this.#pending = { layout: text };
      this.#changed();
    };
  }

  /** Has the desk propose what the last correction has left open. @param {AbortSignal} signal */
  async complete(signal) {
    if (!this.#pending) return;

    const options = { query: { layout: this.text, ...this.#pending }, body: this.file, signal };
    try {
      const found = await request("POST", inSpace(this.space, "import-layouts"), options);
      signal.throwIfAborted();
      this.layout = found.layout;
      this.#examples = found.examples;
    } finally {
      if (!signal.aborted) {
        this.#pending = null;
        this.#show();
      }
    }
  }

  /** @param {number} line */
  skip(line) {
    (this.layout.skip_lines ??= []).push(line);
    this.#pending = {};
    this.#changed();
  }

  /** @param {number} line */
  skipLike(line) {
    this.#pending = { skip_like: line };
    this.#changed();
  }

  #changed() {
    this.#isCorrected = true;
    this.onChange();
  }

  /** Changes a setting on which the columns depend. @param {Partial<Layout>} settings */
  #proposeWith(settings) {
    Object.assign(this.layout, settings, { columns: [], key_columns: [], skip_lines: [] });
    this.#pending = {};
  }

  /**
   * Returns a choice if there are `options`, or else a text box.
   * @param {string} label @param {string | number | undefined} value
   * @param {(value: string | undefined) => void} apply @param {[string, string][]} [options]
   */
  #control(label, value, apply, options) {
    const control = options ? choice({}, options) : el("input", { type: "text" });
    control.ariaLabel = label;
    control.value = String(value ?? "");
    control.onchange = () => {
      apply(control.value.trim() || undefined);
      this.#changed();
    };
    return control;
  }

  #show() {
    const focused = document.activeElement?.ariaLabel;
    const hasColumns = this.layout.columns.length > 0;
    const parts = [
      el("summary", {}, "Layout"),
      el("div", { class: "import-settings" }, this.#fileSettings().map(captioned)),
      hasColumns && [this.#columnTable(), this.#constants, this.#skipping(), this.#saving()],
    ];
    fill(this.element, ...parts);
    this.#showConstants();

    for (const control of this.element.querySelectorAll("[aria-label]"))
      if (control instanceof HTMLElement && control.ariaLabel === focused) control.focus();
  }

  #fileSettings() {
    const { layout, space } = this;
    const setLocale = (/** @type {string | undefined} */ locale) => {
      layout.locale = locale;
      for (const column of layout.columns) column.decimal = column.order = undefined;
      this.#pending = {};
    };
    const controls = [
      this.#control("The file writes", layout.locale, setLocale, LOCALES),
      this.#control("Header row", layout.header_row, (line) =>
        this.#proposeWith({ header_row: line ? Number(line) : undefined }),
      ),
    ];

    if (/\.[ct]sv$/i.test(this.file.name)) {
      const setEncoding = (/** @type {string | undefined} */ encoding) =>
        this.#proposeWith({ encoding });
      controls.push(this.#control("Encoding", layout.encoding, setEncoding));
    } else {
      const setSheet = (/** @type {string | undefined} */ sheet) =>
        this.#proposeWith({ sheet, header_row: undefined });
      controls.push(this.#control("Sheet", layout.sheet, setSheet));
    }

    if (!space.key_template && !layout.lines) {
      const headings = layout.columns.map(({ heading }, index) => [index + 1, heading]);
      const setKey = (/** @type {string | undefined} */ number) => {
        layout.key_columns = [Number(number)];
        this.#pending = {};
      };
      const options = Object.entries(Object.fromEntries(headings));
      controls.push(this.#control("Key column", layout.key_columns?.[0], setKey, options));
    }

    const lists = space.fields.filter((field) => field.lines).map(optionFor);
    if (lists.length > 0) {
      for (const list of lists) list[1] = `${list[1]} of one record`;
      lists.unshift(["", "Separate records"]);
      const setLines = (/** @type {string | undefined} */ lines) =>
        this.#proposeWith({ lines, constants: {} });
      controls.unshift(this.#control("The rows are", layout.lines, setLines, lists));
    }
    return controls;
  }

  #columnTable() {
    const names = ["Heading", "First cell", "Field", "Type", "Form", "Unit"];
    const head = names.map((name) => el("th", { scope: "col" }, name));
    const rows = this.layout.columns.map((column, index) => {
      const cells = [
        clipped(column.heading),
        soft(clipped(this.#examples[index])),
        ...this.#columnControls(column, index + 1),
      ];
      return el("tr", {}, ...cells.map((cell) => el("td", {}, cell)));
    });
    const table = el("table", {}, el("thead", {}, el("tr", {}, head)), el("tbody", {}, rows));
    return el("div", { class: "grid card" }, table);
  }

  /** @param {Column} column @param {number} number */
  #columnControls(column, number) {
    const { layout, space } = this;
    const declared = byName(space.fields, layout.lines)?.lines ?? space.fields;
    const fields = declared.map(optionFor);
    fields.push(["", "Leave out"]);
    // A column without a heading has no field either.
    const field = column.omit ? "" : (column.field ?? (declared.length > 0 ? "?" : ""));
    if (field && !declared.some(({ name }) => name === field)) fields.unshift([field, "Choose…"]);

    /** @type {Record<string, (value: string | undefined) => void>} */
    const set = {
      field: (name) => {
        Object.assign(column, { field: name, omit: !name });
        if (name && !layout.lines) delete layout.constants[name];
        this.#showConstants();
      },
      type: (type) => Object.assign(column, { type, plain: false }),
      form: (form) => {
        const isDecimal = form === "." || form === ",";
        column.decimal = isDecimal ? form : undefined;
        column.order = isDecimal ? undefined : form;
      },
      unit: (unit) => Object.assign(column, { unit, needs_unit: unit && column.needs_unit }),
    };

    const of = `of column ${number}`;
    const type = column.plain ? "" : column.type;
    const usualType = column.plain ? "As the workbook" : "As the field";
    return [
      this.#control(`Field ${of}`, field, set.field, declared.length > 0 ? fields : undefined),
      this.#control(`Type ${of}`, type, set.type, [["", usualType], ...TYPES]),
      this.#control(`Form ${of}`, column.decimal ?? column.order, set.form, FORMS),
      this.#control(`Unit ${of}`, column.unit, set.unit),
    ];
  }

  #showConstants() {
    const { constants, columns, lines } = this.layout;
    const mapped = lines ? [] : columns.filter(({ omit }) => !omit).map(({ field }) => field);
    const open = this.space.fields
      .filter((field) => !field.lines && field.type !== "document")
      .filter((field) => field.derivation !== "computed" && !mapped.includes(field.name))
      .map(optionFor);
    if (lines && !this.space.key_template) open.unshift(["key", "Key"]);

    const controls = open.map(([name, label]) =>
      this.#control(label, String(valueIn(constants, name) ?? ""), (value) => {
        if (value) constants[name] = value;
        else delete constants[name];
      }),
    );
    const lead = open.length > 0 && remark("Values for the fields that have no column:");
    fill(this.#constants, lead, controls.map(captioned));
  }

  #skipping() {
    const { layout } = this;
    const patterns = el("textarea", { rows: "2" });
    patterns.value = layout.skip.map((cells) => cells.join(" | ")).join("\n");
    patterns.onchange = () => {
      const lines = patterns.value.split("\n").filter((line) => line.trim());
      layout.skip = lines.map((line) => line.split("|").map((cell) => cell.trim()));
      this.#changed();
    };

    const totals = this.#control(
      "Other rows that may be subtotals",
      layout.keep_totals ? "keep" : "",
      (keep) => (layout.keep_totals = Boolean(keep)),
      Object.entries({ "": "Report them", keep: "Import them" }),
    );
    const lines = this.#control("Skipped lines", layout.skip_lines?.join(", "), (text) => {
      layout.skip_lines = text?.match(/\d+/g)?.map(Number);
    });
    const skipped = setting("Skipped rows, with | between cells and * for any value", patterns);
    return el("div", { class: "import-settings" }, captioned(lines), skipped, captioned(totals));
  }

  #saving() {
    const path = inSpace(this.space, "saved/layouts");
    const save = async () => {
      const constants = this.#lastingConstants();
      // The headings find the header, even if the next file has another number of title rows.
      const header_row = this.layout.header_row === 0 ? 0 : undefined;
      const text = JSON.stringify({ ...this.layout, constants, header_row, skip_lines: undefined });
      const body = { text };
      await request("PUT", path, { query: { name: this.#name.value }, body });
      await this.offerSaved();
      toast("You have saved the layout.");
    };
    const remove = async () => {
      await request("DELETE", path, { query: { name: this.#name.value } });
      await this.offerSaved();
      toast("You have deleted the layout.");
    };
    const buttons = [action("Save layout", save), action("Delete layout", remove)];
    return el("div", { class: "import-settings" }, setting("Layout's name", this.#name), buttons);
  }

  /** Colleagues share a saved layout, so it keeps only ordinary companies and choices. */
  #lastingConstants() {
    const lasting = this.space.fields
      .filter(({ type, readers }) => readers.length === 0 && ["member", "choice"].includes(type))
      .map(({ name }) => [name, valueIn(this.layout.constants, name) ?? undefined]);
    return Object.fromEntries(lasting);
  }
}

/** @param {HTMLElement} control */
function captioned(control) {
  return setting(control.ariaLabel ?? "", control);
}
