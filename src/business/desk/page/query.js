// @ts-check
// What a table shows: its columns, totals, filters, order and page. The address keeps all of it.

import { numberIn, to } from "../places.js";
import { download, inSpace, request } from "./api.js";
import { totalColumns } from "./cells.js";
import { LOCALE, TIME_ZONE } from "./locale.js";
import { spaceNamed } from "./session.js";

/** @import { Rows, Space } from "./types.js" */
/** @typedef {{field: string, operator: string, value: string}} Filter */

export const PAGE_ROWS = 100;

/** @param {Filter} filter */
const written = ({ field, operator, value }) => `${field}:${operator}:${value}`;

/** A key that is just one field takes that field's column. @param {Space} space */
export const keyFieldOf = ({ fields, key_template: template }) =>
  fields.find(({ name, type }) => template === `{${name}}` && type !== "reference");

export class Query {
  /** @param {string} space @param {URLSearchParams} options */
  constructor(space, options = new URLSearchParams()) {
    this.space = space;
    /** @type {Filter[]} */
    this.filters = options.getAll("filter").map((filter) => {
      const [field, operator = "eq", ...value] = filter.split(":");
      return { field, operator, value: value.join(":") };
    });
    this.search = options.get("search") ?? "";
    /** A field, with a leading `-` for the reverse order. */
    this.sort = options.get("sort") ?? "";
    this.groupBy = options.get("group") ?? "";
    /** The month at whose end the totals are shown, such as `2027-12`. */
    this.month = options.get("month") ?? "";
    this.page = numberIn(options.get("page")) || 1;
    /** These two are missing while the person keeps the rulebook's choice. */
    this.columns = options.get("columns")?.split(",");
    this.sums = options.get("sums")?.split(",");
  }

  /** Returns the fields and the totals that the list can show. @param {Space} space */
  choicesOf(space) {
    const totals = totalColumns(space).filter((_, i) => !this.month || space.totals[i].has_months);
    return [...space.fields, ...totals];
  }

  /** Returns the fields and the totals that the list shows. @param {Space} space */
  columnsOf(space) {
    const { columns, sums, totals } = space;
    const fields = this.choicesOf(space);
    if (!this.columns && columns.length === 0) {
      const inputs = totals.filter(({ formula }) => !formula).map(({ name }) => name);
      return fields.filter(({ name }) => !inputs.includes(name) || sums.includes(name));
    }

    const names = new Set(this.columns ?? [...columns, ...sums]);
    return [...names].flatMap((name) => fields.filter((field) => field.name === name));
  }

  /** Returns the fields that the list adds up. @param {Space} space */
  sumsOf(space) {
    return this.columnsOf(space).filter(({ name }) => (this.sums ?? space.sums).includes(name));
  }

  /** What a saved view keeps, which is everything but the page. */
  get text() {
    const options = this.#options();
    options.delete("page");
    return options.toString();
  }

  get isFiltered() {
    return this.filters.length > 0 || this.search.trim() !== "";
  }

  #options() {
    const options = new URLSearchParams(this.filters.map((filter) => ["filter", written(filter)]));
    if (this.search) options.set("search", this.search);
    if (this.sort) options.set("sort", this.sort);
    if (this.groupBy) options.set("group", this.groupBy);
    if (this.month) options.set("month", this.month);
    if (this.columns) options.set("columns", this.columns.join());
    if (this.sums) options.set("sums", this.sums.join());
    if (this.page > 1) options.set("page", String(this.page));
    return options;
  }

  address() {
    const options = this.#options().toString();
    return to("space", this.space) + (options && `?${options}`);
  }

  /** Returns the query for the rows of one group. @param {string | undefined} value */
  ofGroup(value) {
    const query = new Query(this.space, this.#options());
    const operator = value === undefined ? "empty" : "eq";
    query.filters.push({ field: this.groupBy, operator, value: value ?? "" });
    query.groupBy = "";
    query.page = 1;
    return query;
  }

  /** The parameters that select and order the records. */
  get #selection() {
    const space = spaceNamed(this.space);
    const shown = space ? this.columnsOf(space) : [];
    return {
      totals: shown.some((field) => !space?.fields.includes(field)) ? "true" : undefined,
      month: this.month || undefined,
      filter: this.filters.map(written),
      search: this.search.trim() || undefined,
      sort: this.sort || undefined,
      locale: LOCALE,
      time_zone: TIME_ZONE,
    };
  }

  /** @param {number} offset @param {number} limit @param {AbortSignal} [signal] */
  async read(offset, limit, signal) {
    const query = { ...this.#selection, group_by: this.groupBy || undefined, offset, limit };
    const path = inSpace({ name: this.space }, "partial-records");
    const found = await request("GET", path, { query, signal });
    // Views compare responses to learn whether to draw again, and the cursor always changes.
    return /** @type {Rows} */ ({ ...found, cursor: undefined });
  }

  /**
   * Saves a workbook, with the columns that the list shows.
   * @param {Space} space @param {boolean} isPartial Whether it may lack values.
   */
  export(space, isPartial) {
    const fields = [keyFieldOf(space) ?? [], this.columnsOf(space)].flat();
    const column = [...fields.map(({ name }) => name), "_time"];
    const path = inSpace(space, isPartial ? "partial-workbook" : "workbook");
    const name = `${space.name}${isPartial ? "-partial" : ""}.xlsx`;
    return download(path, name, { ...this.#selection, column });
  }
}

/** Returns whether the desk will soon have a newer list. @param {Rows | null | undefined} found */
export const isOutOfDate = (found) =>
  Boolean(found?.gaps.some((gap) => gap.reason === "not_current"));
