// @ts-check
// One row of a shared table, and its history with the changed fields highlighted.
//
// Versions are compared by field, not by column name, so a renamed column keeps its history.

import { bytes, hex, join, text } from "./bytes.js";
import { blake3 } from "./crypto.js";
import { el, heading, link, note, pager, remark, soft, table, tag } from "./dom.js";
import { lacking } from "./entries.js";
import { clipped, COLUMNS_SHOWN, grid, openable, startOfDifference } from "./grid.js";
import { numberIn, to } from "./places.js";
import * as show from "./shown.js";
import { readHead, readLargeRow, readRow, splitKey, TABLES } from "./table-format.js";
import { rowsPrefix, tableLink, tableOf, withoutSchema } from "./tables.js";
import { verdict, verdictOfAll } from "./trust.js";

/** @import { View } from "./app.js" */
/** @import { Member } from "./member.js" */
/** @import { Version } from "./records.js" */
/** @import { Column, Head, Row, Schema } from "./table-format.js" */
/** @typedef {{version: Version, row: Row | null, why: string}} State `why` explains a null row. */

const [VERSIONS_SHOWN, FIELDS_SHOWN, NAMES_SHOWN] = [25, 100, 3];
/** The current values have a line each, and so more room than the cells of the history. */
const FIELD_CHARACTERS = 200;
/** The most pieces of large rows that one view reads. Each has up to 128 KiB. */
const PIECES_READ = 32;

/** Joins a large row. @param {Member} member @param {string} owner @param {Head} head */
async function largeRow(member, owner, { id, pieces, digest }) {
  const asked = Array.from({ length: pieces }, async (_, index) => {
    // The pieces are deleted when the row is replaced, but they stay in the history.
    const key = bytes(`${TABLES}${owner}/piece/${id}/${index}`);
    const { entries } = await member.page({ name: "history", key, from: null, limit: 2 });
    return entries.find(({ value }) => value)?.value ?? bytes("");
  });
  const joined = join(await Promise.all(asked));
  return hex(blake3(joined)) === digest ? readLargeRow(joined) : null;
}

/** @param {Member} member @param {string} owner @param {Schema} schema @param {Version[]} all */
function statesOf(member, owner, schema, all) {
  let piecesLeft = PIECES_READ;
  const read = async (/** @type {Version} */ version) => {
    if (!version.value) return { version, row: null, why: "deleted" };
    const head = readHead(version.value);
    if (!head) return { version, row: readRow(schema, version.value), why: "malformed" };
    if (head.pieces > piecesLeft) return { version, row: null, why: "too large for this page" };
    piecesLeft -= head.pieces;
    return { version, row: await largeRow(member, owner, head), why: "pieces missing or invalid" };
  };
  return Promise.all(all.map(read));
}

/** Returns the columns, followed by the dropped ones that some version still has. */
function columnsOf(/** @type {Schema} */ schema, /** @type {State[]} */ states) {
  const dropped = new Set(states.flatMap(({ row }) => [...(row?.keys() ?? [])]));
  for (const { field } of schema.columns) dropped.delete(field);
  const type = "dropped column";
  const others = [...dropped].slice(0, COLUMNS_SHOWN);
  return [
    ...schema.columns,
    ...others.map((field) => ({ name: field, field, type, isKey: false })),
  ];
}

/** Returns the columns that differ, or null if the two states cannot be compared. */
function changesOf(/** @type {Column[]} */ columns, /** @type {State[]} */ [state, before]) {
  const [row, old] = [state.row, before?.row];
  return row && old ? columns.filter(({ field }) => row.get(field) !== old.get(field)) : null;
}

/** @param {State} state @param {State | undefined} before @param {Column[] | null} changed */
function describe({ version, row, why }, before, changed) {
  if (!row) return tag(version.value ? "open" : "bad", why);
  if (version.version === 1 || before?.version.value === null) return tag("good", "inserted");
  if (!changed) return tag("plain", "written");
  if (changed.length === 0) return tag("plain", "unchanged");
  const names = changed.slice(0, NAMES_SHOWN).map(({ name }) => name);
  const more = changed.length > names.length && ` and ${changed.length - names.length} more`;
  return [tag("open", "updated"), " ", clipped(names.join(", ")), more];
}

/**
 * @param {Member} member @param {Schema} schema @param {State[]} states Newest first.
 * @param {number} count
 */
function history(member, schema, states, count) {
  const all = columnsOf(schema, states);
  const shown = states.slice(0, count);
  const changes = shown.map((state, i) => changesOf(all, [state, states[i + 1]]));
  // The key is in the heading. If not all other columns fit, those that changed have priority.
  const changed = new Set(changes.flatMap((it) => it ?? []));
  const others = all.filter((it) => !it.isKey);
  const chosen = new Set([...new Set([...changed, ...others])].slice(0, COLUMNS_SHOWN));
  const columns = all.filter((it) => chosen.has(it));
  const rows = shown.map(({ version, row }, i) => {
    const cells = columns.map((column) => {
      if (!row) return null;
      // A long value is shown from where it differs from the version below, or else the one above.
      const changeAt = [i, i - 1].find((at) => changes[at]?.includes(column));
      if (changeAt === undefined) return openable(row, column);
      const [after, before] = [changeAt, changeAt + 1].map((at) => states[at].row);
      const start = startOfDifference(after?.get(column.field), before?.get(column.field));
      const value = openable(row, column, { start });
      return changeAt === i ? el("mark", {}, value) : value;
    });
    const time = show.time(version.time);
    const when = member.hasInherited(version) ? time : link(to("block", version.height), time);
    return [
      [`${show.number(version.version)} `, describe(shown[i], states[i + 1], changes[i])].flat(),
      ...cells,
      show.signer(version),
      when,
    ];
  });
  const hidden = others.filter((it) => !chosen.has(it)).length;
  return [
    grid("History", ["Version", ...columns, "Signer", "Time"], rows),
    remark(
      el("mark", {}, "Highlighted"),
      " values differ from the version below. ",
      hidden > 0 && `The history leaves out ${show.count(hidden, "column")}.`,
    ),
  ];
}

/** @param {Schema} schema @param {State} state @param {number} first The first column to show. */
function current(schema, { version, row, why }, first) {
  if (!version.value) return note("plain", "This row was deleted.");
  if (!row) {
    const command = el("code", {}, "consortium row");
    return note("open", `This row cannot be shown: ${why}.`, "Try the command ", command, ".");
  }
  const rows = schema.columns
    .slice(first, first + FIELDS_SHOWN)
    .map((column) => [
      [
        el("span", { class: "column" }, clipped(column.name)),
        column.isKey && " ",
        column.isKey && tag("plain", "key"),
      ],
      openable(row, column, { most: FIELD_CHARACTERS }),
      soft(clipped(column.type)),
    ]);
  return table(["Column", "Value", "Type"], rows);
}

/** @type {View} */
export async function row(member, { subject, options }) {
  if (member.genesis.application !== "records") return lacking(member, "Row");
  const [, owner, name, key] =
    /^([^/]{1,64})\/([^/]{1,63})\/(.*)$/s.exec(text(subject) ?? "") ?? [];
  if (!owner) return [heading("", "No such row"), link(to("tables"), "All tables")];
  const table = await tableOf(member, owner, name);
  const { schema } = table;
  const path = [show.words(owner), soft("."), tableLink(table), soft(" › ")];
  const title = heading("Row", path, clipped(splitKey(key).join(" / "), 200));
  if (!schema) return [title, verdict(member, table.proved, "schema"), withoutSchema(table)];

  const [from, first] = [
    numberIn(options.get("from")) ?? null,
    numberIn(options.get("column")) ?? 0,
  ];
  const stored = bytes(rowsPrefix(table) + key);
  const page = await member.page({ name: "history", key: stored, from, limit: VERSIONS_SHOWN + 1 });
  const states = await statesOf(member, owner, schema, /** @type {Version[]} */ (page.entries));
  const checked = verdictOfAll(member, [page, table.proved], "history");
  if (states.length === 0) {
    return [
      title,
      checked,
      note("plain", "There is no such row.", "No version of it is retained."),
    ];
  }
  // The last version is only the basis for a comparison, and the next page starts with it.
  const count = page.next === null ? states.length : Math.max(states.length - 1, 1);
  const older = page.next !== null && (states[count]?.version.version ?? page.next);
  const oldest = states[states.length - 1].version.version;
  const hasMore = first + FIELDS_SHOWN < schema.columns.length;
  return [
    title,
    checked,
    from === null && current(schema, states[0], first),
    pager({
      "First columns": first > 0 && to("row", subject),
      "More columns":
        from === null && hasMore && to("row", subject, { column: first + FIELDS_SHOWN }),
    }),
    el("h2", {}, "History"),
    history(member, schema, states, count),
    page.next === null && oldest > 1 && remark(`Versions before ${oldest} are no longer retained.`),
    pager({
      Newest: from !== null && to("row", subject),
      Older: older !== false && to("row", subject, { from: older }),
      "Stored form": to("key", stored),
    }),
  ];
}
