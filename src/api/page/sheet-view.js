// @ts-check
// The controls around a sheet's table: its search, pages, keyboard and download.
//
// The address holds the filters and the order, so that a reader can return to them.

import { text } from "./bytes.js";
import { csvOf } from "./csv.js";
import { button, el, link, note, remark, renew, save } from "./dom.js";
import { closingsTable } from "./entries.js";
import { FIELDS_MAX, isSecret } from "./fields.js";
import { pause } from "./members.js";
import { numberIn, to } from "./places.js";
import { entries, progressOf } from "./scan.js";
import { filterField, OWN_COLUMNS, SheetTable } from "./sheet-table.js";
import * as show from "./shown.js";
import { verdictIfProved } from "./trust.js";

/** @import { Member } from "./member.js" */
/** @import { Place } from "./places.js" */
/** @import { Item } from "./reading.js" */
/** @import { Scan } from "./scan.js" */
/** @import { Choice, Sheet } from "./sheet.js" */

const [ROWS_SHOWN, COLUMNS_SHOWN] = [25, 30];
/** The least time between two updates while rows arrive. */
const UPDATE_MS = 250;
const FILTER = "where:";

/** @param {URLSearchParams} options @returns {Choice} */
function choiceIn(options) {
  const isColumn = (/** @type {string} */ id) => id[0] === "." || OWN_COLUMNS.has(id);
  const filters = [...options]
    .filter(([name]) => name.startsWith(FILTER) && isColumn(name.slice(FILTER.length)))
    .slice(0, COLUMNS_SHOWN + OWN_COLUMNS.size);
  const sort = options.get("sort") ?? "";
  return {
    search: options.get("find") ?? "",
    filters: new Map(filters.map(([name, filter]) => [name.slice(FILTER.length), filter])),
    sort: isColumn(sort) ? sort : "",
    isDescending: options.has("descending"),
  };
}

export class SheetView {
  /** The items that pass the filters, in the chosen order. @type {Item[]} */
  #chosen = [];
  #selecting = new AbortController();
  #isUpdateDue = false;
  #isUpdating = false;
  #verdict = el("div", {});
  /** @type {unknown} */
  #verdictOf;
  #range = el("span", { role: "status" });
  #warnings = el("div", {});
  #notes = el("div", {});
  #saved = el("p", { class: "soft", role: "status" });
  #previous = button("Previous", () => this.#turn(-1));
  #next = button("Next", () => this.#turn(1));
  #download = button("Download CSV", () => this.#save());
  #clear = button("Clear filters", () => this.#clearFilters());
  #format = el(
    "select",
    { "aria-label": "Decimal sign of the download" },
    el("option", { value: "," }, "with 1234.50"),
    el("option", { value: ";" }, "with 1234,50"),
  );

  /** @param {Member} member @param {Place} place @param {Sheet} sheet @param {Scan} scan */
  constructor(member, place, sheet, scan) {
    this.member = member;
    this.place = place;
    this.sheet = sheet;
    this.scan = scan;
    this.choice = choiceIn(place.options);
    this.page = numberIn(place.options.get("page")) ?? 1;
    this.table = new SheetTable(text(place.subject) ?? "", this.choice, () => this.#onChoice());
    this.progress = progressOf(member, scan, "Read");
    const name = "Find part of a key or value";
    this.find = filterField(
      { id: "find", "aria-label": name, placeholder: name },
      this.choice.search,
    );
    this.find.oninput = () => {
      this.choice.search = this.find.value;
      this.#onChoice();
    };
    this.#format.value = (0.5).toLocaleString().includes(",") ? ";" : ",";
    const pages = el("div", { class: "row" }, this.#range, this.#previous, this.#next);
    this.element = el(
      "div",
      {},
      this.#verdict,
      this.#warnings,
      el("div", { class: "row tools" }, this.find, this.#clear, this.#download, this.#format),
      this.#saved,
      el("div", { class: "row pages" }, this.progress.element, pages),
      this.table.element,
      this.#notes,
    );
    this.element.onkeydown = (event) => this.#onKey(event);
    scan.onChange = () => this.#onRows();
    member.signal.addEventListener("abort", () => this.#selecting.abort());
  }

  async #onRows() {
    this.progress.update(!this.sheet.isFull);
    this.#isUpdateDue = true;
    this.element.ariaBusy = "true";
    this.#download.disabled = true;
    if (this.#isUpdating) return;
    this.#isUpdating = true;
    while (this.#isUpdateDue && !this.member.signal.aborted) {
      this.#isUpdateDue = false;
      const start = performance.now();
      await this.select();
      // Sorting a large table again must leave most of the time for reading the rest.
      const end = performance.now() + Math.max(UPDATE_MS, 3 * (performance.now() - start));
      while (this.scan.phase === "reading" && performance.now() < end) await pause(UPDATE_MS / 5);
    }
    this.#isUpdating = false;
  }

  #onChoice() {
    this.page = 1;
    this.#remember();
    this.select();
  }

  #clearFilters() {
    this.choice.search = "";
    this.choice.filters.clear();
    for (const field of this.element.querySelectorAll("input")) field.value = "";
    this.find.focus();
    this.#onChoice();
  }

  /** Returns the address of the reader's choice. @param {Record<string, any>} more */
  #address(more) {
    const { search, filters, sort, isDescending } = this.choice;
    const where = Object.fromEntries([...filters].map(([id, filter]) => [FILTER + id, filter]));
    const all = { find: search, ...where, sort, descending: isDescending ? "1" : "", ...more };
    return to(
      "keys",
      this.place.subject,
      Object.fromEntries(Object.entries(all).filter(([, it]) => it)),
    );
  }

  #remember() {
    const [from, at] = ["from", "at"].map((it) => this.place.options.get(it));
    history.replaceState(
      history.state,
      "",
      this.#address({ from, at, page: this.page > 1 && this.page }),
    );
  }

  /** Applies the reader's choice to the rows that have arrived. A later call cancels it. */
  async select() {
    this.#selecting.abort();
    const { signal } = (this.#selecting = new AbortController());
    const { phase, count } = this.scan;
    this.element.ariaBusy = "true";
    try {
      this.#chosen = await this.sheet.select(this.choice, signal);
    } catch (error) {
      if (signal.aborted) return;
      throw error;
    }
    const isSettled =
      phase !== "reading" && this.scan.phase !== "reading" && count === this.scan.count;
    this.element.ariaBusy = String(!isSettled);
    this.#download.disabled = !isSettled || this.#chosen.length === 0;
    this.progress.update(!this.sheet.isFull);
    this.#draw();
  }

  #draw() {
    const { scan, choice } = this;
    const { names, hasOthers, needsValue } = this.sheet.columns(COLUMNS_SHOWN);
    // A column that filters the rows must be visible, even if its field is rare.
    const used = [...choice.filters.keys(), choice.sort];
    const fields = new Set([...names.map((it) => `.${it}`), ...used.filter((it) => it[0] === ".")]);
    const value = needsValue || used.includes("value") ? ["value"] : [];
    const total = this.#chosen.length;
    if (scan.phase !== "reading") this.page = Math.min(this.page, Math.ceil(total / ROWS_SHOWN));
    this.page = Math.max(this.page, 1);
    const start = (this.page - 1) * ROWS_SHOWN;
    const items = this.#chosen.slice(start, start + ROWS_SHOWN);
    this.table.draw(["key", ...fields, ...value, "signer", "time"], items);

    const isFiltered = choice.filters.size > 0 || choice.search.trim() !== "";
    const rows = `Rows ${show.number(start + 1)} to ${show.number(start + items.length)} of `;
    const hasComma = [...choice.filters.values()].some((it) => /\d,\d/.test(it));
    const hint = hasComma ? " Write numbers without commas, as in 1000.5." : "";
    const none = isFiltered
      ? `No record matches the filters.${hint}`
      : "There are no records to show.";
    const matching = isFiltered ? " that match" : "";
    this.#range.textContent = items.length > 0 ? rows + show.number(total) + matching : none;
    this.#clear.hidden = !isFiltered;
    this.#previous.hidden = this.#next.hidden = total <= ROWS_SHOWN;
    this.#previous.ariaDisabled = String(this.page === 1);
    this.#next.ariaDisabled = String(start + ROWS_SHOWN >= total);
    this.#drawNotes(hasOthers);
  }

  /** @param {boolean} hasOtherFields */
  #drawNotes(hasOtherFields) {
    const { scan, member } = this;
    if (scan.proved !== this.#verdictOf) {
      this.#verdictOf = scan.proved;
      // A file holds one page, so it is offered only if that is the whole table.
      const file = scan.proved?.next === null && scan.closings.length === 0 ? "list" : undefined;
      this.#verdict.replaceChildren(verdictIfProved(member, scan.proved ?? null, file));
    }
    const isFull = this.sheet.isFull && scan.phase !== "done";
    const following = isFull && this.#address({ from: scan.from, at: scan.height });
    const isPast = this.place.options.has("at") && scan.height !== undefined;
    renew(this.#warnings, [
      following &&
        note(
          "open",
          "This is only a part, because the rest does not fit into one table.",
          "Filters, sorting and the download cover this part. ",
          link(following, "Read the next part"),
        ),
      !scan.isFromStart &&
        note(
          "open",
          "This table starts after earlier keys.",
          link(this.#address({}), "First part"),
        ),
      isPast &&
        remark("This shows the records as of block ", show.blockLink(Number(scan.height)), "."),
    ]);
    renew(this.#notes, [
      hasOtherFields &&
        remark(
          `Only the ${COLUMNS_SHOWN} most common fields have a column. The others are under Value.`,
        ),
      scan.closings.length > 0 && closingsTable(scan.closings),
    ]);
  }

  /** Returns whether there was another page in that direction. @param {number} step */
  #turn(step) {
    const page = this.page + step;
    if (page < 1 || (page - 1) * ROWS_SHOWN >= this.#chosen.length) return false;
    this.page = page;
    this.#remember();
    this.#draw();
    return true;
  }

  /** The up and down arrows move between the rows, and into them from a filter. */
  #onKey(/** @type {KeyboardEvent} */ event) {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (!step || event.target === this.#format || event.altKey || event.isComposing) return;
    const row = this.table.links.findIndex((it) => it === event.target);
    if (row < 0 && step < 0) return;
    event.preventDefault();
    const neighbour = this.table.links[row + step];
    if (neighbour) neighbour.focus();
    else if (this.#turn(step)) this.table.links.at(step > 0 ? 0 : -1)?.focus();
    else if (step < 0) this.find.focus();
  }

  async #save() {
    const { scan, place } = this;
    const [items, separator] = [this.#chosen, this.#format.value === ";" ? ";" : ","];
    const leavesOut = scan.closings.length > 0 || !scan.isFromStart;
    const part = scan.phase === "done" && !leavesOut ? "" : "-incomplete";
    this.#saved.textContent = "Preparing the file…";
    const { names } = this.sheet.columns(FIELDS_MAX);
    const { file, truncated } = await csvOf(items, names, /** @type {"," | ";"} */ (separator));
    const words = text(place.subject)
      ?.slice(0, 60)
      .match(/[\p{L}\p{N}]+/gu) ?? ["entries"];
    const name = `${words.join("-")}-block-${Number(scan.height)}${part}.csv`;
    save(file, name);
    const cut =
      truncated > 0 ? ` It truncates ${show.count(truncated, "cell")} at 32,000 characters.` : "";
    const hasSecrets = items.some(({ fields }) => fields && isSecret(fields, "secret"));
    const warning = hasSecrets
      ? " It contains the keys that decrypt the documents. Delete value.secret before you share it."
      : "";
    this.#saved.textContent = `Saved ${entries(items.length)} as ${name}.${cut}${warning}`;
  }
}
