// The one search, and the view of a client.
//
// Holds: what is typed is tried as everything that it could be. Members keep no index by digest or
// client: these are looked for in the newest blocks, and the view says in which.

import { isWithheld } from "./access.js";
import { blocksTable, pruned, transactionsTable } from "./blocks.js";
import { bytes, startsWith, text } from "./bytes.js";
import { el, facts, heading, link, note, pager, remark, table } from "./dom.js";
import { containing } from "./fields.js";
import { finder, itemsTable } from "./finder.js";
import { valueInScope } from "./key.js";
import { hasKeys } from "./operations.js";
import { meant, numberIn, to } from "./places.js";
import { rangeOf } from "./queries.js";
import { hasMatch, openAll, readPage } from "./reading.js";
import * as show from "./shown.js";
import { searchTables } from "./tables.js";
import { transactionIn } from "./transaction.js";
import { hearsay } from "./trust.js";

/** @import { View } from "./app.js" */
/** @import { Content } from "./dom.js" */
/** @import { Member } from "./member.js" */

const KEY_BYTES_MAX = 1024;
const [SHOWN_KEYS, SHOWN_TRANSACTIONS] = [10, 100];

/** @type {(title: string, content: Content) => Content} */
const section = (title, content) => content && el("section", {}, el("h2", {}, title), content);

/** @type {View} */
export async function search(member, place) {
  const typed = text(place.subject) ?? "";
  const [word, key] = [typed.trim(), meant(typed)];
  const digits = /^[0-9a-f]{8,64}$/i.test(word) ? word.toLowerCase() : null;
  const height = numberIn(word.replaceAll(",", "")) ?? Infinity;
  const [named, tables, keys, look] = await Promise.all([
    names(member, word, digits),
    word && member.genesis.application === "records" && tablesOf(member, word),
    key.length > 0 && key.length <= KEY_BYTES_MAX && keysOf(member, key),
    digits ? recent(member, place, (it) => [it.digest, it.client].some(begins(digits))) : null,
  ]);
  if (height <= member.status.height) named.push(["Block", show.blockLink(height)]);
  if (transactionIn(word))
    named.push(["Transaction", link(to("transaction", word), show.digest(word))]);
  const blocks = (look?.blocks ?? []).filter((it) => {
    return [it.digest, it.body, it.state, it.receipts.root].some(begins(digits));
  });
  const client = look?.found.find(({ transaction }) => begins(digits)(transaction.client));
  if (client && named.length === 0) named.push(["Client", show.signer(client.transaction)]);
  const found = [
    table(["What", "Found"], named),
    section("Shared tables", tables),
    section("Keys", keys),
    section("Blocks", blocks.length > 0 && blocksTable(blocks)),
    section("Transactions", look && transactionsTable(look.found)),
  ];
  const hint =
    "Try part of a key or value (hex:00ff for binary keys), a table, a name such as " +
    "alice/billing, a block height, or at least 8 digits of a client's key or a digest.";
  const nothing = !found.some(Boolean) && note("plain", "Nothing was found.", hint);
  const hasEntries = word && member.genesis.application === "records";
  return [
    heading("Search", show.words(typed)),
    ...found,
    hasEntries ? await contentsOf(member, word, keys ? key : null, nothing) : nothing,
    look?.extent,
    hearsay("These results"),
  ];
}

/**
 * Starts the search for entries that contain `word` in their key or value.
 * @param {Member} member @param {string} word
 * @param {Uint8Array | null} listed The keys with this prefix are already listed.
 * @param {HTMLElement | false} nothing What to show if this search finds nothing either.
 */
async function contentsOf(member, word, listed, nothing) {
  const pattern = containing(word);
  const isWanted = (item) => !(listed && startsWith(item.key, listed)) && hasMatch(item, pattern);
  const lead = (found, { phase }) => {
    const until = phase === "done" ? "" : " so far";
    if (found > 0) return el("p", {}, `Found ${show.number(found)}${until}.`);
    return phase === "done" && (nothing || remark("No other record contains this."));
  };
  const results = await finder(member, { prefix: bytes(""), isWanted, pattern, lead });
  return section(listed ? "Other records that contain it" : "Records that contain it", results);
}

/** @type {(digits: string | null) => (digest: unknown) => boolean} */
const begins = (digits) => (digest) => digits !== null && String(digest).startsWith(digits);

/**
 * The ledger, the members and the named clients that `word` means.
 * @param {Member} member
 * @param {string} word
 * @param {string | null} digits
 */
async function names(member, word, digits) {
  /** @type {Content[][]} */
  const found = [];
  if (begins(digits)(member.genesis.chain)) {
    found.push(["Chain id", link(to(""), "this ledger, ", show.words(member.genesis.name))]);
  }
  for (const { kind, name, keys } of await signers(member)) {
    if (name !== word && !keys.some(begins(digits))) continue;
    found.push([kind, link(to("client", name), show.words(name))]);
  }
  return found;
}

/** Whoever has a name; the first of its keys is the one that signs. @param {Member} member */
async function signers(member) {
  /** @type {[{members: any[]}, {signers: any[]}]} */
  const [{ members }, { signers }] = await Promise.all([
    member.said("v1/membership").catch((error) => {
      if (error.code !== "forbidden") throw error;
      return { members: member.genesis.founders };
    }),
    member.said("v1/signers"),
  ]);
  return [
    ...members.map(({ name, identity, id, consensus }) => ({
      kind: "Member",
      name,
      keys: [identity, id, consensus],
    })),
    ...signers
      .filter((it) => it.client)
      .map(({ name, key }) => ({ kind: "Client", name, keys: [key] })),
  ];
}

/** The shared tables or rows that `word` names. @param {Member} member @param {string} word */
async function tablesOf(member, word) {
  const found = await searchTables(member, word, undefined, SHOWN_KEYS).catch((error) => {
    if (!isWithheld(error) && error.code !== "forbidden") throw error;
  });
  const more = pager({ "More tables": found?.next && to("tables", word) });
  return (found?.content || more) && [found?.content, more];
}

/**
 * The key itself, and the first ones that begin with it.
 * @param {Member} member
 * @param {Uint8Array} key
 */
async function keysOf(member, key) {
  const { application } = member.genesis;
  if (!hasKeys(application)) return null;
  if (application === "kv") {
    const value = (await valueInScope(member, key))?.value;
    return value && table(["Key", "Value"], [[show.keyLink(key), show.brief(value)]]);
  }
  const [own, list] = await Promise.all([
    readPage(member, { name: "record", key, at: null }),
    readPage(member, { name: "list", ...rangeOf(key, { limit: SHOWN_KEYS }), at: null }),
  ]).catch((error) => {
    // The search of the entries says what is closed, or outside the token's prefixes.
    if (error.code !== "forbidden" && error.code !== "closed") throw error;
    return [];
  });
  if (!own) return null;
  // A key that was deleted is in no list, and still has a history.
  const entries = [...own.entries.filter(({ state }) => state === "deleted"), ...list.entries];
  if (entries.length === 0 && list.next === null) return null;
  const results = itemsTable(await openAll(member, entries), null);
  return [results, pager({ "All keys with this prefix": to("keys", key) })];
}

/**
 * The transactions of the newest blocks that are `wanted`, and how far that was looked.
 * @param {Member} member @param {import("./places.js").Place} place
 * @param {(transaction: any) => boolean} wanted
 */
async function recent(member, { view, subject, options }, wanted) {
  const top = Math.min(numberIn(options.get("top")) ?? Infinity, member.status.height);
  const blocks = [];
  const found = [];
  for (const block of await member.lookBack(top)) {
    if (found.length >= SHOWN_TRANSACTIONS) break;
    blocks.push(block);
    found.push(
      ...block.transactions
        .filter(wanted)
        .reverse()
        .map((/** @type {any} */ transaction) => ({ block, transaction })),
    );
  }
  const lowest = blocks.at(-1)?.height ?? top + 1;
  const hasOlder = blocks.length > 0 && lowest > member.lowest();
  const extent = [
    remark(
      blocks.length > 0 && `Looked through blocks ${show.number(lowest)} to ${show.number(top)}, `,
      blocks.length > 0 && "because members have no index by client or digest. ",
      !hasOlder && member.lowest() > 0 && pruned(member),
    ),
    pager({ "Look further back": hasOlder && to(view, subject, { top: lowest - 1 }) }),
  ];
  return { blocks, found, extent };
}

/** A key in hex, a member with all its clients, or member/client. @type {View} */
export async function client(member, place) {
  const who = text(place.subject) ?? "";
  const all = await signers(member);
  const known = all.find(({ name, keys }) => name === who || keys[0] === who);
  const isOwn = (/** @type {string | null} */ name) =>
    name === who || Boolean(name?.startsWith(`${who}/`));
  const key = known?.keys[0] ?? (/^[0-9a-f]{64}$/.test(who) && who);
  const { found, extent } = await recent(
    member,
    place,
    (it) => it.client === key || isOwn(it.signer),
  );
  const clients = all.filter(
    ({ name }) => known?.kind === "Member" && name.startsWith(`${known.name}/`),
  );
  return [
    heading(
      known?.kind ?? "Client",
      known || !key ? show.words(known?.name ?? who) : show.short(key),
    ),
    facts({
      Key: key && show.digest(key),
      Name: !known && "No member currently lists this key.",
      Clients:
        clients.length > 0 &&
        clients.map(({ name }, i) => [i > 0 && ", ", link(to("client", name), show.words(name))]),
    }),
    el("h2", {}, "Newest transactions"),
    transactionsTable(found, "There are none in these blocks."),
    extent,
    hearsay("This list"),
  ];
}
