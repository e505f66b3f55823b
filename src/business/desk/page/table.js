// @ts-check
// Draws the rows of a space, with their groups, sums and selection.

import { el, link, soft, tag } from "../dom.js";
import { documentsOf } from "./api.js";
import { breachMark, brief, fieldLabel, isNumeric, labelOf, moment } from "./cells.js";
import { recordAddress, shownField, shownValue, sumOf } from "./cells.js";
import { action } from "./controls.js";
import { number } from "./locale.js";
import { keyFieldOf } from "./query.js";
import { byName } from "./session.js";

/** @import { Content } from "../dom.js" */
/** @import { Query } from "./query.js" */
/** @import { Field, Group, Row, Rows, Space } from "./types.js" */
/**
 * @typedef {object} Handlers
 * @property {(sort: string) => void} onSort
 * @property {(group: Group) => unknown} onToggleGroup
 * @property {() => void} onSelect
 */

const BRIEF = { isBrief: true };
const KEY_CHARACTERS = 63;

/** On a phone, a row is a card, in which each cell shows its label. @param {Field} field */
const lookOf = (field) => ({
  class: isNumeric(field) ? "numeric" : "",
  "data-label": labelOf(field),
});

export class Table {
  element = el("div", {
    class: "grid records",
    role: "region",
    "aria-label": "Records",
    tabindex: "0",
  });
  /** The rows on the screen, with their check boxes. @type {{row: Row, box: HTMLInputElement}[]} */
  #drawn = [];
  #allBox = el("input", { type: "checkbox", "aria-label": "Select all rows on this page" });
  /** Where a selection with the Shift key begins. */
  #anchor = 0;

  /**
   * @param {Space} space @param {Query} query @param {Handlers} handlers
   * @param {Map<string, Row> | null} selection It is null if the person cannot change rows.
   */
  constructor(space, query, selection, handlers) {
    this.space = space;
    this.query = query;
    this.selection = selection;
    this.handlers = handlers;

    this.keyField = keyFieldOf(space);

    this.#allBox.onchange = () => this.#select(0, this.#drawn.length - 1, this.#allBox.checked);
    this.element.onkeydown = (event) => this.#onKey(event);
  }

  get columns() {
    return this.query.columnsOf(this.space).filter((field) => field !== this.keyField);
  }

  /** @param {number} first @param {number} last @param {boolean} isSelected */
  #select(first, last, isSelected) {
    for (const { row } of this.#drawn.slice(first, last + 1)) {
      if (isSelected && row.state === "present") this.selection?.set(row.key, row);
      else this.selection?.delete(row.key);
    }
    this.handlers.onSelect();
  }

  showSelection() {
    for (const { row, box } of this.#drawn) box.checked = this.selection?.has(row.key) ?? false;
    const selected = this.#drawn.filter(({ box }) => box.checked).length;
    this.#allBox.checked = selected > 0 && selected === this.#drawn.length;
    this.#allBox.indeterminate = selected > 0 && !this.#allBox.checked;
  }

  /** The up and down arrows move within a column. @param {KeyboardEvent} event */
  #onKey(event) {
    if (event.key !== "ArrowDown" && event.key !== "ArrowUp") return;
    const cell = event.target instanceof Element ? event.target.closest("tbody td") : null;
    if (!(cell instanceof HTMLTableCellElement)) return;

    const row = cell.parentElement;
    const next = event.key === "ArrowDown" ? row?.nextElementSibling : row?.previousElementSibling;
    const target =
      next?.children[cell.cellIndex]?.querySelector("a, input, button") ??
      next?.querySelector("a, button");
    if (!(target instanceof HTMLElement)) return;
    event.preventDefault();
    target.focus();
  }

  /** @param {string} name @param {Content} label @param {Record<string, string>} attributes */
  #heading(name, label, attributes = {}) {
    const { sort } = this.query;
    const button = el("button", { type: "button", "data-focus": `sort ${name}` }, label);
    button.onclick = () => this.handlers.onSort(sort === name ? `-${name}` : name);

    const heading = el("th", { scope: "col", ...attributes }, button);
    if (sort === name) heading.ariaSort = "ascending";
    if (sort === `-${name}`) heading.ariaSort = "descending";
    return heading;
  }

  #head() {
    const { keyField } = this;
    return el(
      "tr",
      {},
      this.selection && el("th", { scope: "col", class: "select" }, el("label", {}, this.#allBox)),
      this.#heading(keyField?.name ?? "_key", keyField ? fieldLabel(keyField) : "Key", {
        class: "first",
      }),
      this.columns.map((field) => this.#heading(field.name, fieldLabel(field), lookOf(field))),
      this.space.fields.length === 0 && el("th", { scope: "col" }, "Value"),
      this.#heading("_time", "Changed", { class: "last" }),
    );
  }

  /** @param {Row} row */
  #row(row) {
    const { space, columns } = this;
    const position = this.#drawn.length;
    const box = el("input", {
      type: "checkbox",
      "aria-label": `Select ${row.key}`,
      "data-focus": `select ${row.key}`,
    });
    box.disabled = row.state !== "present";
    box.onclick = ({ shiftKey }) => {
      const other = shiftKey ? this.#anchor : position;
      this.#anchor = position;
      this.#select(Math.min(other, position), Math.max(other, position), box.checked);
    };
    this.#drawn.push({ row, box });

    const key = link(recordAddress(space.name, row.key), brief(row.key, KEY_CHARACTERS));
    key.dataset.focus = `open ${row.key}`;

    const showing = { ...BRIEF, read: documentsOf(space, row) };
    const missing = row.breach ? soft("No values until it is corrected") : tag("plain", row.state);
    const whole = row.state === "present" ? shownValue(undefined, row.text, BRIEF) : missing;
    const cells =
      row.fields && space.fields.length > 0
        ? columns.map((field) =>
            el("td", lookOf(field), shownField(row, field.name, field, showing)),
          )
        : this.#span > 0 && el("td", { colspan: String(this.#span) }, whole);
    return el(
      "tr",
      { class: row.breach ? "breach" : "" },
      this.selection && el("td", { class: "select" }, el("label", {}, box)),
      el("td", { class: "first" }, key, breachMark(row)),
      cells,
      el("td", { class: "last" }, row.time && moment(row.time)),
    );
  }

  /** The number of columns between the key and the time. */
  get #span() {
    return this.space.fields.length === 0 ? 1 : this.columns.length;
  }

  /** Returns a row with the sums that were asked for. @param {Content} label */
  #sums(label, /** @type {Rows | Group | null} */ rows, look = "") {
    const summed = this.query.sumsOf(this.space);
    const cells = this.columns.map((field) =>
      el("td", lookOf(field), rows && summed.includes(field) && sumOf(field, rows)),
    );
    return el(
      "tr",
      { class: look },
      this.selection && el("td", { class: "select" }),
      el("td", { class: "first" }, label),
      this.space.fields.length === 0 ? el("td", {}) : cells,
      el("td", { class: "last" }),
    );
  }

  /**
   * @param {Group} group @param {Row[] | undefined} rows They are missing while it is folded.
   * @param {boolean} isPartial
   */
  #group(group, rows, isPartial) {
    const field = byName(this.space.fields, this.query.groupBy);
    // A link cannot be inside a button.
    const plain = field?.type === "reference" ? undefined : field;
    const value = field?.type === "boolean" && group.value ? group.value === "true" : group.value;
    const name = value === undefined ? soft("No value") : shownValue(plain, value, BRIEF);

    const label = [name, soft(` ${number(group.known_count)}${isPartial ? " known" : ""}`)];
    const toggle = action(label, () => this.handlers.onToggleGroup(group), {
      look: "quiet",
      picture: "next",
    });
    toggle.ariaExpanded = String(rows !== undefined);
    toggle.dataset.focus = `group ${group.value}`;

    const address = this.query.ofGroup(group.value).address();
    const all = link(address, `Show all ${number(group.known_count)}`);
    return [
      this.#sums(toggle, group, "group"),
      ...(rows ?? []).map((row) => this.#row(row)),
      rows && rows.length < group.known_count && this.#sums(all, null),
    ];
  }

  /** @param {Rows} found @param {Map<string | undefined, Row[]>} unfolded The rows of groups. */
  draw(found, unfolded) {
    const { activeElement } = document;
    const focused = this.element.contains(activeElement) ? activeElement : null;
    this.#drawn = [];

    const groups = found.known_groups;
    const isPartial = found.gaps.length > 0;
    const body = this.query.groupBy
      ? groups.flatMap((group) => this.#group(group, unfolded.get(group.value), isPartial))
      : found.known_records.map((row) => this.#row(row));
    const summed = this.query.sumsOf(this.space);
    const hasSums = summed.length > 0 && found.known_count > 0;
    const foot = hasSums && el("tfoot", {}, this.#sums(soft("Total"), found));
    this.element.replaceChildren(
      el("table", {}, el("thead", {}, this.#head()), el("tbody", {}, body), foot),
    );
    this.showSelection();

    // Rows are drawn again whenever the space changes, and the keyboard must keep its place.
    if (!(focused instanceof HTMLElement)) return;
    const candidates = [...this.element.querySelectorAll("[data-focus]")];
    const twin = candidates.find((it) => it.getAttribute("data-focus") === focused.dataset.focus);
    const kept = focused.isConnected ? focused : this.element;
    (twin instanceof HTMLElement ? twin : kept).focus({ preventScroll: true });
  }
}
