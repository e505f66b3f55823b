// @ts-check
// The view of a space: its table, with the controls that search, filter, group and change it.

import { el, link, soft } from "../dom.js";
import { icon } from "../icons.js";
import { words } from "../shown.js";
import { hasCode, readRecord } from "./api.js";
import { gapsOf, labelOf, recordAddress } from "./cells.js";
import { askForColumns } from "./columns.js";
import { action, choice, Dialog, fill, iconButton, messageOf, toast } from "./controls.js";
import { toastFailure, warning } from "./controls.js";
import { askForFilter, filterChip } from "./filters.js";
import { mayChange, mayCreate, openForm } from "./form.js";
import { acceptSpreadsheets, chooseSpreadsheet } from "./import.js";
import { emptyState, topBar, whyReadOnly } from "./layout.js";
import { count, number } from "./locale.js";
import { isOutOfDate, PAGE_ROWS, Query } from "./query.js";
import { SavedViews } from "./saved-views.js";
import { onChange, spaceNamed } from "./session.js";
import { Table } from "./table.js";
import { Latest, TYPING_MS } from "./waiting.js";

/** @import { Group, Row, Rows, Space } from "./types.js" */

/** The most records that the ledger changes in one transaction. */
const SELECTED_MAX = 8192;
const REQUEST_ROWS_MAX = 1000;
const GROUP_ROWS_SHOWN = 20;
/** How often the page asks again while the list is out of date. */
const LOADING_PAUSE_MS = 700;

class SpaceView {
  /** @type {Map<string, Row>} */
  #selection = new Map();
  /** The values of the groups that are open. @type {Set<string | undefined>} */
  #unfolded = new Set();
  /** @type {Rows | null} */
  #found = null;
  #drawn = "";
  #isLoading = false;
  #isStale = false;

  #chips = el("div", { class: "chips" });
  #selectionBar = el("div", { class: "selection", role: "group", "aria-label": "Selected rows" });
  #message = el("div", { class: "table-message" });
  #gaps = el("div", { class: "gaps" });
  #range = el("span", { role: "status" });
  #previous = iconButton("Previous page", "previous", () => this.#turn(-1));
  #next = iconButton("Next page", "next", () => this.#turn(1));
  #filterButton = action("Filter", () => this.#addFilter(), { picture: "filter" });

  /** @param {Space} space @param {Query} query @param {AbortSignal} signal */
  constructor(space, query, signal) {
    this.space = space;
    this.query = query;
    this.loads = new Latest(signal);
    this.views = new SavedViews(query);

    const isSelectable = mayChange(space) && space.fields.length > 0;
    this.table = new Table(space, query, isSelectable ? this.#selection : null, {
      onSort: (sort) => {
        query.sort = sort;
        this.#onQuery();
      },
      onToggleGroup: (group) => this.#toggle(group),
      onSelect: () => this.#drawSelection(),
    });
    this.#drawChips();
    this.#drawSelection();
  }

  /** @returns {HTMLElement} */
  build() {
    const { space } = this;
    const refresh = () => this.refresh();
    const buttons = mayCreate(space) && [
      !space.has_hidden_fields &&
        action("Import", () => chooseSpreadsheet(space, refresh), { picture: "upload" }),
      action("New record", () => openForm(space, [], refresh), {
        look: "primary",
        picture: "plus",
      }),
    ];
    const chooseColumns = () => askForColumns(space, this.query, () => this.#onQuery());
    const beside =
      space.description && el("span", { class: "soft description" }, words(space.description));
    return el(
      "div",
      { class: "space" },
      topBar(labelOf(space), { beside, buttons }),
      whyReadOnly(space),
      this.views.element,
      el(
        "div",
        { class: "tool-bar" },
        this.#search(),
        this.#filterButton,
        this.#grouping(),
        this.#month(),
        this.#chips,
        el(
          "div",
          { class: "list-tools" },
          space.fields.length > 0 && action("Columns", chooseColumns, { look: "quiet" }),
          this.views.button,
          action("Export", () => this.#export(), { look: "quiet", picture: "download" }),
        ),
      ),
      this.#selectionBar,
      this.#gaps,
      this.#message,
      this.table.element,
      el("div", { class: "status-bar" }, this.#range, this.#previous, this.#next),
    );
  }

  /** Saves a workbook, and asks first if it would lack anything. */
  async #export() {
    try {
      await this.query.export(this.space, false);
    } catch (error) {
      if (!hasCode(error, "incomplete") && !hasCode(error, "not_current")) throw error;

      const dialog = new Dialog("small");
      const explanation =
        "The desk lacks some of these records or values, so sums of the workbook can be wrong. " +
        "Its first sheet says what is missing.";
      dialog.ask("Export an incomplete list?", [el("p", {}, explanation)], "Export", async () => {
        await this.query.export(this.space, true);
        dialog.close();
      });
    }
  }

  #search() {
    const attributes = {
      type: "search",
      placeholder: "Search",
      "aria-label": "Search",
      autocomplete: "off",
    };
    const input = Object.assign(el("input", attributes), { value: this.query.search });
    input.oninput = () => {
      this.query.search = input.value;
      this.#onFilter(TYPING_MS);
    };
    return el("div", { class: "search" }, icon("search"), input);
  }

  #grouping() {
    const fields = this.space.fields.filter(({ type }) => type !== "document" && type !== "lines");
    if (fields.length === 0) return null;

    /** @type {[string, string][]} */
    const options = fields.map((field) => [field.name, `By ${labelOf(field).toLowerCase()}`]);
    const select = choice(
      { "aria-label": "Group" },
      [["", "No groups"], ...options],
      this.query.groupBy,
    );
    select.onchange = () => {
      this.query.groupBy = select.value;
      this.#unfolded.clear();
      this.#onQuery();
    };
    return select;
  }

  #month() {
    if (!this.space.totals.some(({ has_months }) => has_months)) return null;

    // A browser without a month picker shows a text box.
    const attributes = { type: "month", placeholder: "2027-12", pattern: "\\d{4}-\\d{2}" };
    const input = Object.assign(el("input", attributes), { value: this.query.month });
    input.onchange = () => {
      if (!input.reportValidity()) return;
      this.query.month = input.value;
      this.#onQuery();
    };
    return el("label", { class: "month" }, "Totals at the end of", input);
  }

  #addFilter() {
    askForFilter(this.space, (filter) => {
      this.query.filters.push(filter);
      this.#onFilter();
    });
  }

  #drawChips() {
    const chips = this.query.filters.map((filter, position) =>
      filterChip(this.space, filter, () => {
        this.query.filters.splice(position, 1);
        this.#filterButton.focus();
        this.#onFilter();
      }),
    );
    this.#chips.replaceChildren(...chips);
  }

  /** Rows that a filter hides must not stay selected, or a change would surprise the person. */
  #onFilter(delayMs = 0) {
    this.#clearSelection();
    this.#drawChips();
    this.#onQuery(delayMs);
  }

  #onQuery(delayMs = 0, page = 1) {
    this.query.page = page;
    history.replaceState(null, "", this.query.address());
    this.views.draw();
    this.table.element.scrollTop = 0;
    this.table.element.ariaBusy = "true";
    return this.load(delayMs);
  }

  /** @param {number} step */
  #turn(step) {
    return this.#onQuery(0, this.query.page + step);
  }

  /** @param {Group} group */
  #toggle({ value }) {
    if (!this.#unfolded.delete(value)) this.#unfolded.add(value);
    return this.load();
  }

  /** Reads the rows again. It lets a running request finish, or a busy space would never appear. */
  refresh() {
    if (this.#isLoading) this.#isStale = true;
    else this.load();
  }

  load(delayMs = 0) {
    this.#isLoading = true;
    return this.loads.run(delayMs, async (signal) => {
      this.#isStale = false;
      try {
        await this.#read(signal);
        if (isOutOfDate(this.#found)) this.#isStale = true;
      } catch (error) {
        signal.throwIfAborted();
        this.#showFailure(error);
      }

      this.#isLoading = false;
      this.table.element.ariaBusy = null;
      if (this.#isStale) this.load(LOADING_PAUSE_MS);
    });
  }

  /** @param {unknown} error */
  #showFailure(error) {
    const failure = warning("The rows cannot be shown.", messageOf(error));
    this.#message.replaceChildren(el("div", { role: "alert" }, failure));
    this.#gaps.replaceChildren();
    this.table.element.replaceChildren();
    this.#range.textContent = "";
    this.#drawn = "";
  }

  /** @param {AbortSignal} signal @returns {Promise<void>} */
  async #read(signal) {
    const { query } = this;
    const found = await query.read(
      (query.page - 1) * PAGE_ROWS,
      query.groupBy ? 1 : PAGE_ROWS,
      signal,
    );

    // Records may have gone since the address was made.
    const lastPage = query.groupBy ? 1 : Math.max(Math.ceil(found.known_count / PAGE_ROWS), 1);
    if (query.page > lastPage && !isOutOfDate(found)) {
      query.page = lastPage;
      history.replaceState(null, "", query.address());
      return this.#read(signal);
    }

    /** @type {Map<string | undefined, Row[]>} */
    const unfolded = new Map();
    for (const value of this.#unfolded) {
      const group = await query.ofGroup(value).read(0, GROUP_ROWS_SHOWN, signal);
      unfolded.set(value, group.known_records);
    }

    this.#found = found;
    const content = JSON.stringify([query, found, [...unfolded]]);
    if (content === this.#drawn) return;
    this.#drawn = content;
    this.table.draw(found, unfolded);
    this.#drawStatus(found);
    this.#drawSelection();
  }

  /** @param {Rows} found */
  #drawStatus(found) {
    const { groupBy, isFiltered, page } = this.query;
    const first = (page - 1) * PAGE_ROWS;
    const hasPages = !groupBy && (found.known_count > PAGE_ROWS || page > 1);
    this.#previous.hidden = this.#next.hidden = !hasPages;
    this.#previous.disabled = page === 1;
    this.#next.disabled = first + PAGE_ROWS >= found.known_count;

    const isWhole = found.gaps.length === 0;
    let range = count(found.known_count, isWhole ? "record" : "known record");
    if (groupBy) range += ` in ${count(found.known_groups_count, "group")}`;
    if (groupBy && found.known_groups.length < found.known_groups_count) {
      range += `, of which ${found.known_groups.length} are shown`;
    }
    if (hasPages && found.known_records.length > 0) {
      range = `${number(first + 1)} to ${number(first + found.known_records.length)} of ${range}`;
    }
    this.#range.textContent = range;

    const start = mayCreate(this.space)
      ? "Add one, or drop a spreadsheet here."
      : "They appear here when a partner adds them.";
    // No list has a deleted record, whose history somebody may need to read or erase.
    const key = this.query.search.trim();
    const deleted = key && link(recordAddress(this.space.name, key), "Open a deleted record");
    const advice = ["Change the search, or remove a filter. ", deleted];
    const empty = isFiltered
      ? emptyState("search", "No record matches", advice)
      : emptyState("table", "No records yet", start);
    const isEmpty = isWhole && found.known_count === 0;
    fill(this.#message, isEmpty && empty);
    this.#gaps.replaceChildren(...gapsOf(this.space, found));
  }

  #clearSelection() {
    this.#selection.clear();
    this.#drawSelection();
  }

  async #selectAll() {
    const address = this.query.address();
    /** @type {Row[]} */
    const rows = [];
    for (let offset = 0; offset < SELECTED_MAX; offset += REQUEST_ROWS_MAX) {
      const { known_records: records, gaps } = await this.query.read(offset, REQUEST_ROWS_MAX);
      if (gaps.length > 0) throw new Error(`The list is incomplete: ${gaps[0].message}`);
      rows.push(...records.filter((row) => row.state === "present"));
      if (records.length < REQUEST_ROWS_MAX) break;
    }
    if (address !== this.query.address()) return;

    this.#selection.clear();
    for (const row of rows) this.#selection.set(row.key, row);
    this.#drawSelection();
    this.#selectionBar.querySelector("button")?.focus();
  }

  async #changeSelection() {
    let rows = [...this.#selection.values()];
    if (rows.length > SELECTED_MAX) {
      toast(`You can change at most ${number(SELECTED_MAX)} records together.`, "warning");
      return;
    }

    // The edit of one record needs its version, which the rows of a list lack.
    if (rows.length === 1) {
      rows = [await readRecord(this.space, rows[0].key)];
    }
    openForm(this.space, rows, () => {
      this.#clearSelection();
      this.refresh();
    });
  }

  #drawSelection() {
    const { size } = this.#selection;
    const total = this.#found?.gaps.length === 0 ? this.#found.known_count : 0;
    const hasMore = size < total && total <= SELECTED_MAX;
    const clear = () => {
      this.#clearSelection();
      this.table.element.focus();
    };

    this.table.showSelection();
    this.#selectionBar.hidden = size === 0;
    fill(
      this.#selectionBar,
      soft(`${number(size)} selected`),
      hasMore && action(`Select all ${number(total)}`, () => this.#selectAll()),
      action("Change", () => this.#changeSelection(), { look: "primary", picture: "edit" }),
      iconButton("Clear the selection", "close", clear),
    );
  }
}

/** @type {import("./layout.js").View} */
export async function space({ subject, options, signal }) {
  const found = spaceNamed(subject);
  if (!found) throw new Error("There is no such space, or you may not read it.");

  const view = new SpaceView(found, new Query(found.name, options), signal);
  const element = view.build();
  // A total changes when one of the records that it adds up does.
  const sources = found.totals.flatMap(({ source }) => source ?? []);
  for (const source of new Set([found.name, ...sources])) {
    onChange(`space ${source}`, signal, () => view.refresh());
  }
  if (mayCreate(found) && !found.has_hidden_fields)
    acceptSpreadsheets(found, signal, () => view.refresh());
  const saved = view.views.load().catch(toastFailure);
  await Promise.all([view.load(), saved]);
  return [element];
}
