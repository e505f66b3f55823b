// @ts-check
// The account of a record: its totals, and the records that refer to it.

import { el, link, remark, soft } from "../dom.js";
import { amountField, breachMark, exact, fieldLabel, figure, isNumeric, labelOf } from "./cells.js";
import { gapsOf, recordAddress, shownField, sumOf } from "./cells.js";
import { messageOf } from "./controls.js";
import { FittedTable } from "./fitted.js";
import { count, number } from "./locale.js";
import { Query } from "./query.js";
import { byName, spaceNamed } from "./session.js";

/** @import { Row, Rows, Space } from "./types.js" */
/** @typedef {{space: Space, query: Query, found?: Rows, failure?: unknown}} Related */

/** This is enough for three years of monthly records. The list has the rest. */
const RELATED_ROWS_MAX = 36;

/** @param {Space} space @param {Row} row */
export function totalsOf(space, row) {
  if (!row.totals?.length) return null;

  const tile = (/** @type {string} */ label, /** @type {Node | string} */ value) =>
    el("div", { class: "card" }, el("dt", {}, label), el("dd", {}, value));
  const tiles = row.totals.map(({ name, value }) => {
    const total = byName(space.totals, name);
    const shown =
      value === undefined ? soft("Not available") : figure(value, total);
    return tile(labelOf(total ?? name), shown);
  });

  // People compare the totals with the record's own amount, such as the sum of an order.
  const field = amountField(space);
  const own = field && tile(labelOf(field), shownField(row, field.name, field, { isBrief: true }));
  return el("dl", { class: "figures totals" }, own, tiles);
}

/** @param {Space} target @param {string} key @param {AbortSignal} signal */
export async function readRelated(target, key, signal) {
  /** @type {Related[]} */
  const all = [];
  for (const { space: name, field } of target.related) {
    const space = spaceNamed(name);
    if (!space) continue;

    const query = new Query(name);
    query.filters.push({ field, operator: "eq", value: key });
    try {
      all.push({ space, query, found: await query.read(0, RELATED_ROWS_MAX, signal) });
    } catch (failure) {
      signal.throwIfAborted();
      all.push({ space, query, failure });
    }
  }
  return all;
}

/** @param {Related} related @param {Rows} found */
function relatedTable({ space, query }, found) {
  const implied = [query.filters[0].field, ...space.key_fields];
  const fields = query.columnsOf(space).filter(({ name }) => !implied.includes(name));
  const columns = fields.map((field) => ({
    label: fieldLabel(field),
    isNumeric: isNumeric(field),
  }));

  /** @type {import("../dom.js").Content[][]} */
  const rows = found.known_records.map((row) => [
    [link(recordAddress(space.name, row.key), exact(row.key)), breachMark(row)],
    ...fields.map((field) => shownField(row, field.name, field, { isBrief: true })),
  ]);
  const summed = query.sumsOf(space);
  if (summed.length > 0 && found.known_count > 1) {
    const sums = fields.map((field) => summed.includes(field) && sumOf(field, found));
    rows.push([soft("Total"), ...sums]);
  }
  return new FittedTable([{ label: "Record" }, ...columns], rows).element;
}

/** @param {Related} related */
export function relatedSection(related) {
  const { space, query, found, failure } = related;
  if (found?.known_count === 0 && found.gaps.length === 0) return null;

  const { field } = query.filters[0];
  const reference = labelOf(byName(space.fields, field) ?? field);
  const title = link(query.address(), `${labelOf(space)} with this ${reference.toLowerCase()}`);
  if (!found) return el("section", {}, el("h2", {}, title), remark(messageOf(failure)));

  const rest = found.known_count - found.known_records.length;
  return el(
    "section",
    { class: "related" },
    el("h2", {}, title, " ", found.gaps.length === 0 && soft(number(found.known_count))),
    gapsOf(space, found),
    found.known_count > 0 && relatedTable(related, found),
    rest > 0 && remark(link(query.address(), `The list has ${count(rest, "more record")}.`)),
  );
}
