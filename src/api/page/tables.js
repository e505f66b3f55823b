// @ts-check
// The list of shared tables with its search, and the rows of one table.
//
// Each member has its own space of tables, so the list needs one proof for each owner. A page ends
// after a bounded number of tables or owners, and the next page continues from there.

import { bytes, text } from "./bytes.js";
import { asking, el, heading, link, note, pager, remark, soft, table, tag } from "./dom.js";
import { lacking, paging } from "./entries.js";
import { cell, clipped, COLUMNS_SHOWN, grid } from "./grid.js";
import { to } from "./places.js";
import { rangeOf } from "./queries.js";
import { replication } from "./replication.js";
import * as show from "./shown.js";
import { readersOf } from "./space.js";
import { isTableName, objectIn, placeOf, readHead, readRow, readSchema } from "./table-format.js";
import { splitKey, storedKey, TABLES } from "./table-format.js";
import { verdict, verdictOfAll } from "./trust.js";
import { ago } from "./units.js";

/** @import { View } from "./app.js" */
/** @import { Member } from "./member.js" */
/** @import { ProvedPage } from "./proofs.js" */
/** @import { Entry, Version } from "./records.js" */
/** @import { Schema } from "./table-format.js" */
/** @typedef {{owner: string, name: string, schema: Schema | null}} Table */

const [TABLES_SHOWN, ROWS_SHOWN, MATCHES_SHOWN, AUDIENCES_SHOWN] = [50, 50, 3, 20];
/** Audiences are looked for among this many confidential spaces. */
const SPACES_READ = 200;
const [OWNERS_PER_PAGE, OWNERS_AT_ONCE] = [120, 6];
/** Together with an owner and a table's name, a longer row key would not fit into a ledger key. */
const ROW_KEY_BYTES_MAX = 1024;

/** Unlike `text`, this also reads a key that ends in invalid UTF-8. @param {Uint8Array} key */
const decoded = (key) => new TextDecoder().decode(key);

/** @param {Table} table */
export const rowsPrefix = ({ owner, name }) => `${TABLES}${owner}/table/${name}/`;

/** @param {Table} table */
export const tableLink = ({ owner, name }) => link(to("table", `${owner}/${name}`), clipped(name));

/** @param {Table} table @param {string} key */
const rowAddress = ({ owner, name }, key) => to("row", `${owner}/${name}/${key}`);

/** @param {Table} table @param {Entry} entry */
const keyOf = (table, entry) => text(entry.key.subarray(bytes(rowsPrefix(table)).length));

/** Reads a table's schema. @param {Member} member @param {string} owner @param {string} name */
export async function tableOf(member, owner, name) {
  const key = bytes(`${TABLES}${owner}/schema/${name}`);
  const proved = await member.page({ name: "record", key, at: null });
  const stored = proved.entries[0]?.value ?? null;
  return { owner, name, schema: readSchema(stored), key, exists: stored !== null, proved };
}

/** Explains why a table has no schema. @param {{exists: boolean, key: Uint8Array}} table */
export function withoutSchema({ exists, key }) {
  if (!exists) return note("plain", "There is no such table.", link(to("tables"), "All tables"));
  const why = "It is malformed, or a newer release wrote it. Its stored form is in ";
  return note("open", "This table's definition cannot be read.", why, show.keyLink(key), ".");
}

/**
 * Lists the rows whose key begins with `typed`.
 * @param {Member} member @param {Table} table @param {string} typed
 * @param {{from?: Uint8Array, at?: number, limit: number}} page
 */
async function rowsOf(member, table, typed, { at, ...range }) {
  const prefix = rowsPrefix(table) + (table.schema ? storedKey(table.schema, typed) : typed);
  if (bytes(prefix).length > ROW_KEY_BYTES_MAX) throw new RangeError("the key is too long");
  const moment = at === undefined ? null : { height: at };
  return member.page({ name: "list", ...rangeOf(prefix, range), at: moment });
}

/**
 * Finds the tables whose name begins with `prefix`, from the ledger key `from` on.
 * @param {Member} member @param {string} prefix @param {Uint8Array} from @param {number} limit
 */
async function findTables(member, prefix, from, limit) {
  const first = /^_tables\/[^/]+\//.exec(decoded(from))?.[0] ?? "";
  const range = rangeOf(TABLES, { from: first, limit: OWNERS_PER_PAGE });
  const spaces = await member.page({ name: "spaces", ...range });
  const owners = spaces.spaces.flatMap(
    (space) => /^_tables\/([^/]+)\/$/.exec(text(space.prefix) ?? "")?.[1] ?? [],
  );
  const found = { tables: /** @type {Table[]} */ ([]), proofs: [spaces], next: spaces.next };
  for (let at = 0; at < owners.length; at += OWNERS_AT_ONCE) {
    const asked = owners.slice(at, at + OWNERS_AT_ONCE).map((owner) => {
      const range = rangeOf(`${TABLES}${owner}/schema/${prefix}`, { from, limit });
      return member.page({ name: "list", ...range, at: null });
    });
    for (const page of await Promise.all(asked)) {
      found.proofs.push(page);
      for (const { key, value } of page.entries) {
        if (found.tables.length === limit) return { ...found, next: key };
        const place = placeOf(key);
        if (place) found.tables.push({ ...place, name: place.table, schema: readSchema(value) });
      }
      if (page.next !== null) return { ...found, next: page.next };
    }
  }
  return found;
}

/** Reads how far an owner's database has been copied. @param {Member} member */
async function positionOf(member, /** @type {string} */ owner) {
  const key = bytes(`${TABLES}${owner}/position`);
  const proved = await member.page({ name: "record", key, at: null });
  const entry = /** @type {Version | undefined} */ (proved.entries[0]);
  const json = objectIn(entry?.value ?? null);
  return { proved, time: entry?.time, isOpen: Boolean(json?.copying || json?.unfinished) };
}

/** @param {string | undefined} time */
const lastWrite = (time) =>
  time ? [show.time(time), soft(` (${ago(Date.now() - Date.parse(time))})`)] : soft("never");

/** @param {Table} table */
function stateOf({ schema }) {
  if (!schema) return tag("bad", "unreadable");
  if (schema.ended) return tag("plain", "no longer shared");
  return schema.isComparing ? tag("open", "being compared") : tag("good", "shared");
}

/**
 * Finds the tables or rows that `typed` names, which is `TABLE` or `TABLE/KEY` or their beginning.
 * @param {Member} member @param {string} typed
 */
export async function searchTables(member, typed, from = bytes(""), limit = TABLES_SHOWN) {
  const [, prefix, key] = /^([^/]*)(?:\/(.*))?$/s.exec(typed) ?? [];
  // A key can grow to three times its length when it is escaped.
  const isPossible =
    (!prefix || isTableName(prefix)) && 4 * bytes(typed).length < ROW_KEY_BYTES_MAX;
  if (!isPossible) return { content: null, proofs: [], next: null };
  const { tables, proofs, next } = await findTables(member, prefix, from, limit);
  if (key) {
    const asked = tables.map((it) => rowsOf(member, it, key, { limit: MATCHES_SHOWN }));
    const pages = await Promise.all(asked);
    const rows = tables.flatMap((it, i) => (pages[i].entries[0] ? [hits(it, key, pages[i])] : []));
    return { content: table(["Table", "Owner", "Rows"], rows), proofs: proofs.concat(pages), next };
  }
  const owners = [...new Set(tables.map(({ owner }) => owner))];
  const positions = await Promise.all(owners.map((owner) => positionOf(member, owner)));
  const rows = tables.map((it) => [
    tableLink(it),
    show.words(it.owner),
    it.schema && clipped(it.schema.columns.map(({ name }) => name).join(", ")),
    stateOf(it),
    lastWrite(positions[owners.indexOf(it.owner)].time),
  ]);
  const content = table(["Table", "Owner", "Columns", "State", "Owner's last write"], rows);
  return { content, proofs: proofs.concat(positions.map(({ proved }) => proved)), next };
}

/** Links to the rows that a search has found. @param {Table} table @param {string} typed */
function hits(table, typed, /** @type {ProvedPage} */ { entries, next }) {
  const links = entries.map((entry, i) => [i > 0 && ", ", rowLink(table, entry)]);
  const all = to("table", `${table.owner}/${table.name}`, { key: typed });
  const more = next !== null && [", ", link(all, "more")];
  return [tableLink(table), show.words(table.owner), el("span", {}, links, more)];
}

/** @param {Table} table @param {Entry} entry */
function rowLink(table, entry) {
  const key = keyOf(table, entry);
  if (key === null) return link(to("key", entry.key), "binary key");
  return link(rowAddress(table, key), key ? clipped(splitKey(key).join(" / ")) : "empty key");
}

/** Lists the tables that are shared with some partners only. @param {Member} member */
async function audiences(member) {
  const range = rangeOf("_private/", { limit: SPACES_READ });
  const page = await member.page({ name: "spaces", ...range });
  const all = page.spaces.flatMap(({ prefix }) => {
    const [, owner, name] = /^_private\/([^/]+)\/_tables\/(.+)\/$/s.exec(text(prefix) ?? "") ?? [];
    return owner ? [{ prefix, owner, name }] : [];
  });
  const asked = all.slice(0, AUDIENCES_SHOWN).map(({ prefix }) => readersOf(member, prefix));
  const found = await Promise.all(asked);
  const rows = found.flatMap((space, i) => {
    if (!space) return [];
    const readers = show.listed(space.readers.map(({ name }) => name));
    const audience = link(to("space", all[i].prefix), clipped(all[i].name));
    return [[audience, show.words(all[i].owner), readers, show.encrypted()]];
  });
  const from = all[AUDIENCES_SHOWN]?.prefix ?? page.next;
  const next = from instanceof Uint8Array && to("spaces", "", { from });
  if (rows.length === 0 && !next) return null;
  return el(
    "section",
    {},
    el("h2", {}, "Tables for some partners only"),
    verdictOfAll(member, [page, ...found.flatMap((space) => space?.proved ?? [])]),
    table(["Audience", "Owner", "Readers", "Tables and rows"], rows),
    pager({ "More confidential spaces": next }),
  );
}

/** @type {View} */
export async function tables(member, { subject, options }) {
  if (member.genesis.application !== "records") return lacking(member, "Shared tables");
  const [typed, { from }] = [text(subject) ?? "", paging(options)];
  const [{ content, proofs, next }, lag, confidential] = await Promise.all([
    searchTables(member, typed, from),
    replication(member),
    !typed && from.length === 0 && audiences(member),
  ]);
  // One owner's many tables must not bury the others'. Its rows sort after all its schemas.
  const owner =
    next instanceof Uint8Array && /^_tables\/([^/]+)\/schema\//.exec(decoded(next))?.[1];
  const name = "Table name, or table/key";
  const field = { id: "table", "aria-label": name, placeholder: name, value: typed };
  const command = el("code", {}, "consortium share DATABASE_URL --tables NAME");
  const none =
    next !== null
      ? note("plain", "Nothing was found so far.", "The next page continues the search.")
      : typed
        ? note("plain", "Nothing was found.", "Enter the beginning of a table's name or key.")
        : note("plain", "No table is shared with everyone.", "A member runs ", command, ".");
  return [
    heading("", "Shared tables"),
    asking(field, "Find", (wanted) => location.assign(to("tables", wanted.toWellFormed()))),
    proofs.length > 0 && verdictOfAll(member, proofs),
    content || none,
    pager({
      "First page": from.length > 0 && to("tables", typed),
      "Next page": next instanceof Uint8Array && to("tables", typed, { from: next }),
      "Next owner": owner && to("tables", typed, { from: bytes(`${TABLES}${owner}/table/`) }),
    }),
    confidential,
    lag,
  ];
}

/** Warns if the rows are not a state of the source. @param {Schema} schema */
function caveats({ ended, isComparing }, /** @type {boolean} */ isOpen) {
  if (ended) return note("open", "This table is no longer shared:", clipped(ended, 200), ".");
  if (!isComparing && !isOpen) return null;
  const why = isComparing
    ? "The owner is comparing this table with its database."
    : "The owner is in the middle of a large transaction or a copy.";
  return note("open", "These rows may be incomplete.", why);
}

/** @type {View} */
export async function tableRows(member, { subject, options }) {
  if (member.genesis.application !== "records") return lacking(member, "Table");
  const [, owner, name] = /^([^/]{1,64})\/([^/]{1,63})$/.exec(text(subject) ?? "") ?? [];
  if (!owner) return [heading("", "No such table"), link(to("tables"), "All tables")];
  const title = heading("Shared table", show.words(owner), soft("."), show.words(name));
  const table = await tableOf(member, owner, name);
  const { schema } = table;
  if (!schema) return [title, verdict(member, table.proved, "schema"), withoutSchema(table)];

  const [typed, { from, at }] = [options.get("key") ?? "", paging(options)];
  const [page, position, lag] = await Promise.all([
    rowsOf(member, table, typed, { from, at, limit: ROWS_SHOWN }),
    positionOf(member, owner),
    replication(member, owner),
  ]);
  // The first column links to each row, and shows all the values of its key.
  const others = schema.columns.filter(({ isKey }) => !isKey);
  const columns = others.slice(0, COLUMNS_SHOWN);
  const keyColumn = {
    name: schema.key.map((it) => it.name).join(" / ") || "Row",
    type: schema.key.map((it) => it.type).join(" / ") || "serial number",
    field: "",
    isKey: true,
  };
  const rows = page.entries.map((entry) => {
    const row = readRow(schema, entry.value);
    const why = readHead(entry.value) ? "large row" : entry.value ? "malformed" : "not retained";
    const key = [rowLink(table, entry), !row && " ", !row && tag("open", why)];
    return [key, ...columns.map((column) => row && cell(row, column))];
  });

  const label = "Rows whose key begins with";
  const field = { id: "row", "aria-label": label, placeholder: `${label}…`, value: typed };
  const here = (/** @type {Record<string, string | number | Uint8Array>} */ more) =>
    to("table", subject, { ...(typed && { key: typed }), ...more });
  const hidden = others.length - columns.length;
  return [
    title,
    asking(field, "Find", (key) => location.assign(here({ key: key.toWellFormed() }))),
    verdictOfAll(member, [page, table.proved, position.proved], "rows"),
    caveats(schema, position.isOpen),
    rows.length > 0
      ? grid("Rows", [keyColumn, ...columns], rows)
      : note("plain", page.next === null ? "There are no such rows." : "This page has no rows."),
    remark(
      at !== undefined && ["This is the state after block ", show.blockLink(at), ". "],
      hidden > 0 && `Open a row to see ${show.count(hidden, "more column")}. `,
      "Rows are sorted by their keys as text.",
      position.time && el("span", {}, " The owner last wrote at ", lastWrite(position.time), "."),
    ),
    pager({
      "First page": from.length > 0 && here({}),
      "Next page": page.next !== null && here({ from: page.next, at: at ?? page.certified.height }),
    }),
    lag,
  ];
}
