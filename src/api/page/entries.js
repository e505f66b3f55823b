// The views of records: a key with its history, lists, spaces.
//
// Holds: each part stands below the verdict of its own proof, and is read out of that proof.

import { isWithheld } from "./access.js";
import { bytes, hex, unhex } from "./bytes.js";
import { closingOf, endOf } from "./closed.js";
import { asking, el, facts, heading, link, note, pager, remark, soft, table, tag } from "./dom.js";
import { fetchValue } from "./forgettable.js";
import { digestIn, hasKeys } from "./operations.js";
import { meant, numberIn, to, typed } from "./places.js";
import { rangeOf } from "./queries.js";
import * as show from "./shown.js";
import { readersOf } from "./space.js";
import { placeOf } from "./table-format.js";
import { unprovedHeading, verdict } from "./trust.js";
import { usage } from "./usage.js";

/** @import { View } from "./app.js" */
/** @import { Member } from "./member.js" */
/** @import { Entry, Space, Version } from "./records.js" */

const PAGE = 50;
const OUTSIDE_SPACES =
  "Any client that may submit transactions can write keys outside spaces, except under reserved " +
  "prefixes such as _tables/ or, from format 3, a member's name.";

/** Said in place of a view that only `records` has. @param {Member} member @param {string} title */
export function lacking({ genesis: { application } }, title) {
  const instead = hasKeys(application)
    ? "Search for a whole key to see its value with a proof."
    : "Its transactions are in the blocks, each with a proof.";
  const features = "Lists, history, tables, spaces and agreements";
  const runs = ["This ledger runs ", el("code", {}, show.words(application)), ". "];
  return [
    heading("", title),
    note("plain", `${features} need the application records.`, runs, instead),
  ];
}

/** The proved value of a key. @param {Member} member @param {Uint8Array} key */
async function provedValue(member, key) {
  const proof = await member.proof(`v1/kv?certified=true&encoding=hex&key=${hex(key)}`);
  return member.verifier.value(proof, key);
}

/** @type {View} */
export async function key(member, place) {
  try {
    return await keyWithHistory(member, place);
  } catch (error) {
    if (!isWithheld(error)) throw error;
  }
  const proved = await valueInScope(member, place.subject);
  const why = "because their proofs would show keys outside your token's scope.";
  return [
    heading("Key", show.data(place.subject)),
    proved && verdict(member, proved, "value"),
    proved?.value
      ? (show.sealed(place.subject, proved.value) ?? show.whole(proved.value, "card"))
      : note("plain", "Absent.", "This member reports that the key has no value."),
    note("open", "Histories and proofs of absence need the scope read,", why),
  ];
}

/**
 * Like `provedValue`, but null if the member withholds the proof, as it does for an absent key.
 * @param {Member} member @param {Uint8Array} key
 */
export function valueInScope(member, key) {
  return provedValue(member, key).catch((error) => {
    if (!isWithheld(error)) throw error;
    return null;
  });
}

/** @type {View} */
async function keyWithHistory(member, { subject, options }) {
  const title = heading("Key", show.data(subject));
  const { application } = member.genesis;
  if (!hasKeys(application)) return lacking(member, "Key");
  if (application === "kv") {
    const proved = await provedValue(member, subject);
    const value = proved.value
      ? show.whole(proved.value, "card")
      : note("plain", "Absent.", "This key has no value.");
    return [
      title,
      verdict(member, proved, "value"),
      value,
      remark("This ledger runs kv, which keeps no history."),
    ];
  }
  const from = numberIn(options.get("from")) ?? null;
  const [page, spaces] = await Promise.all([
    member.page({ name: "history", key: subject, from, limit: PAGE }),
    member.page({ name: "spaces", ...rangeOf(subject, { limit: 1 }) }),
  ]);
  const versions = /** @type {Version[]} */ (page.entries);
  const space = spaces.spaces.find(({ prefix }) => prefix.length <= subject.length);
  const values = await Promise.all(versions.map((it) => revealed(member, it, space)));
  const rows = versions.map((it, i) => {
    const value = values[i];
    const shown =
      value instanceof Uint8Array ? (show.sealed(subject, value) ?? show.brief(value)) : value;
    return [
      show.number(it.version),
      shown,
      show.signer(it),
      show.time(it.time),
      show.blockLink(it.height),
    ];
  });
  const [newest, oldest] = [values[0], versions.at(-1)?.version ?? 1];
  const current = newest instanceof Uint8Array ? (show.sealed(subject, newest) ?? newest) : newest;
  const none =
    from === null
      ? "This key has no value, and no earlier version of it is retained."
      : "These versions are no longer retained.";
  return [
    title,
    verdict(member, page, "history"),
    from === null &&
      current &&
      (current instanceof Uint8Array
        ? show.whole(current, "card")
        : el("p", { class: "note" }, current)),
    asTable(subject),
    el("h2", {}, "History"),
    table(["Version", "Value", "Signer", "Time", "Block"], rows, none),
    page.next === null && oldest > 1 && remark(`Versions before ${oldest} are no longer retained.`),
    pager({
      Newest: from !== null && to("key", subject),
      Older: typeof page.next === "number" && to("key", subject, { from: page.next }),
    }),
    el("h2", {}, "Who may write"),
    verdict(member, spaces, "space"),
    space
      ? spaceFacts(space)
      : el("p", { class: "note" }, "This key is in no space. ", OUTSIDE_SPACES),
  ];
}

/** Links from a key of a shared table to its row or table. @param {Uint8Array} key */
function asTable(key) {
  const place = placeOf(key);
  if (!place) return null;
  const table = `${place.owner}/${place.table}`;
  return place.row === null
    ? pager({ "Show the table": to("table", table) })
    : pager({ "Show as a row": to("row", `${table}/${place.row}`) });
}

/**
 * The bytes of a version, or why there are none. Those of a forgettable one fit its proved digest.
 * @param {Member} member
 * @param {Version} version
 * @param {Space | undefined} space
 */
async function revealed(member, version, space) {
  const { key, value, state } = version;
  if (!value || state !== "present") return tag(state === "deleted" ? "plain" : "open", state);
  if (!space?.forgettable || !digestIn(value)) return value;
  const ask = async (/** @type {string} */ path) => ({ text: "", json: await member.said(path) });
  return fetchValue(ask, key, value).catch((error) => {
    if (!error.status || error.status === 401) throw error;
    return soft("forgettable value that this member does not have");
  });
}

/** @param {Space} space */
export function spaceFacts(space) {
  const { entries, history } = show.rulesOf(space);
  return facts({
    Space: link(to("space", space.prefix), show.data(space.prefix)),
    Owner: show.listed(space.owner.split(",")),
    Writers: show.listed(space.writers),
    Entries: entries,
    History: history,
    Values: space.forgettable ? "can be erased by the owner" : "cannot be erased",
  });
}

/** @param {import("./answers.js").Closing[]} closings */
export function closingsTable(closings) {
  const rows = closings.map(({ prefix, phase, closedBy, copies }) => [
    show.data(prefix, show.BRIEF),
    tag(phase === "closed" ? "plain" : "open", phase),
    show.time(closedBy.time),
    copies.map(({ member, location }) =>
      el("div", {}, show.words(member), ": ", location ? show.words(location) : soft("no copy")),
    ),
  ]);
  return table(["Closed prefix", "Phase", "Since", "Agreed"], rows, "There are none.");
}

/** @param {Entry[]} entries @param {string} [none] */
export function entriesTable(entries, none) {
  const rows = entries.map((it) => {
    if (it.state === "not_kept") return [show.keyLink(it.key), soft("no longer retained"), "", ""];
    const isPlain = it.state === "present" && it.value;
    return [
      show.keyLink(it.key),
      isPlain ? (show.sealed(it.key, isPlain) ?? show.brief(isPlain)) : tag("open", it.state),
      show.signer(it),
      show.time(it.time),
    ];
  });
  return table(["Key", "Value", "Signer", "Time"], rows, none);
}

/**
 * Where a page begins, and the height of the state that the first one was of.
 * @param {URLSearchParams} options
 */
export function paging(options) {
  const digits = options.get("from") ?? "";
  return {
    from: /^([0-9a-f]{2})+$/.test(digits) ? unhex(digits) : bytes(""),
    at: numberIn(options.get("at")),
  };
}

/** @type {View} */
export async function keys(member, { subject, options }) {
  if (member.genesis.application !== "records") return lacking(member, "Keys");
  const { from, at } = paging(options);
  // Further pages look back to the first one's height, so their links last.
  const moment = at === undefined ? null : { height: at };
  const query = { name: "list", ...rangeOf(subject, { from, limit: PAGE }), at: moment };
  let skipped = null;
  const page = await member.page(query).catch(async (error) => {
    skipped = (await closingOf((it) => member.page(it), query, error)).closing;
    if (!endOf(skipped)) throw error;
    return member.page({ ...query, from: endOf(skipped) });
  });
  const field = {
    "aria-label": "Prefix",
    placeholder: "Keys that begin with…",
    value: typed(subject),
  };
  const further = { from: page.next ?? "", at: at ?? page.certified.height };
  return [
    subject.length > 0 ? heading("Keys that begin with", show.data(subject)) : heading("", "Keys"),
    asking(field, "List", (prefix) => location.assign(to("keys", meant(prefix)))),
    verdict(member, page, "list"),
    at !== undefined &&
      remark("Like the first page, this shows the state after block ", show.blockLink(at), "."),
    skipped && [
      note("open", "Closed keys are left out.", "They still exist, and have moved to archives."),
      closingsTable([skipped]),
    ],
    entriesTable(
      page.entries,
      page.next === null && !skipped ? "There are no such keys." : "This page has no keys.",
    ),
    pager({
      "First page": from.length > 0 && to("keys", subject),
      "Next page": page.next !== null && to("keys", subject, further),
    }),
  ];
}

/** @type {View} */
export async function spaces(member, { options }) {
  if (member.genesis.application !== "records") return lacking(member, "Spaces");
  const { from } = paging(options);
  const page = await member.page({ name: "spaces", ...rangeOf("", { from, limit: PAGE }) });
  const readers = await Promise.all(page.spaces.map(({ prefix }) => readersOf(member, prefix)));
  const rows = page.spaces.map((space, i) => {
    const { entries, history } = show.rulesOf(space);
    const prefix = link(to("space", space.prefix), show.data(space.prefix, show.BRIEF));
    const rule = [
      entries,
      space.forgettable && " ",
      space.forgettable && tag("open", "forgettable"),
    ];
    const name = [prefix, readers[i] && [" ", tag("sealed", "confidential")]];
    const owners = show.listed(space.owner.split(","));
    return [name, owners, show.listed(space.writers), rule, history];
  });
  const none =
    "There are no spaces yet. A member can create one with: consortium space create PREFIX";
  return [
    heading("", "Spaces"),
    remark(
      "A space is a key prefix with an owner and writers. ",
      "Open a space to see its rules, readers and usage.",
    ),
    verdict(member, page, "spaces"),
    table(["Prefix", "Owner", "Writers", "Entries", "History"], rows, none),
    pager({
      "First page": from.length > 0 && to("spaces"),
      "Next page": page.next !== null && to("spaces", "", { from: page.next }),
    }),
    unprovedHeading("Usage", member.status.name),
    await usage(member),
  ];
}
