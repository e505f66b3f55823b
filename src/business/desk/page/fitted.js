// @ts-check
// A table that never cuts anything off. If its columns do not fit, each row becomes a card.
//
// The style sheet makes that choice, so that it also holds on paper. A container query cannot use a
// variable, but it can use `em`, so the container's font size tells it how wide the table must be.

import { el } from "../dom.js";

/** @import { Content } from "../dom.js" */
/** @typedef {{label: Content, isNumeric?: boolean, characters?: number}} Column */

/** The width below which `desk.css` shows cards. */
const THRESHOLD_EM = 40;
const CHARACTER_REM = 0.55;
/** The padding of a cell, with room for that of a tag. */
const PADDING_REM = 2.25;
/** Longer text wraps, but a number gets all the room that it needs. */
const TEXT_CHARACTERS_MAX = 16;

export class FittedTable {
  #body = el("tbody", {});

  /** @param {Column[]} columns `characters` fixes the least width. @param {Content[][]} rows */
  constructor(columns, rows) {
    this.headings = columns.map(({ label, isNumeric }) =>
      el("th", { scope: "col", class: isNumeric ? "numeric" : "" }, label),
    );
    const head = el("thead", {}, el("tr", {}, this.headings));
    this.element = el("div", { class: "fitted" }, el("table", {}, head, this.#body));
    const drawn = rows.map((cells) => this.add(cells));

    let totalRem = 0;
    for (const [i, { isNumeric, characters }] of columns.entries()) {
      const texts = drawn.map((row) => row.cells[i].textContent ?? "");
      texts.push(...(this.headings[i].textContent ?? "").split(" "));
      const longest = Math.max(...texts.map((text) => text.length));
      const needed = isNumeric ? longest : Math.min(longest, TEXT_CHARACTERS_MAX);
      const widthRem = (characters ?? needed) * CHARACTER_REM + PADDING_REM;
      this.headings[i].style.minWidth = `${widthRem}rem`;
      totalRem += widthRem;
    }
    this.element.style.fontSize = `${totalRem / THRESHOLD_EM}rem`;
  }

  /** @param {Content[]} cells */
  add(cells) {
    const labelled = this.headings.map(({ className, textContent }, i) =>
      el("td", { class: className, "data-label": textContent ?? "" }, el("div", {}, cells[i])),
    );
    return this.#body.appendChild(el("tr", {}, labelled));
  }
}
