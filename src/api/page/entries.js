// The list of spaces, and the parts that the views of entries share.
//
// Holds: each part stands below the verdict of its own proof, and is read out of that proof.

import { bytes, unhex } from "./bytes.js";
import { el, facts, heading, link, note, pager, remark, soft, table, tag } from "./dom.js";
import { hasKeys } from "./operations.js";
import { numberIn, to } from "./places.js";
import { rangeOf } from "./queries.js";
import { itemOf, readPage } from "./reading.js";
import * as show from "./shown.js";
import { readersOf } from "./space.js";
import { unprovedHeading, verdictIfProved } from "./trust.js";
import { usage } from "./usage.js";
import { summary } from "./values.js";

/** @import { View } from "./app.js" */
/** @import { Member } from "./member.js" */
/** @import { Entry, Space } from "./records.js" */

const PAGE = 50;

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

/** @param {Space} space */
export function spaceFacts(space) {
  const { entries, history } = show.rulesOf(space);
  return facts({
    Space: link(to("space", space.prefix), show.prefix(space.prefix)),
    Owner: show.listed(space.owner.split(",")),
    Writers: show.listed(space.writers),
    Records: entries,
    History: history,
    Values: space.forgettable ? "can be erased by the owner" : "cannot be erased",
  });
}

/** @param {import("./answers.js").Closing[]} closings */
export function closingsTable(closings) {
  const rows = closings.map(({ prefix, phase, closedBy, copies }) => [
    show.prefix(prefix, show.BRIEF),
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
    const item = itemOf(it.key, it.value, it.state === "present" ? null : it.state);
    return [
      show.keyLink(it.key),
      item.value && !item.gap ? show.brief(item.value) : summary(item, null),
      show.signer(it),
      show.time(it.time),
    ];
  });
  return table(["Key", "Value", "Signed by", "Time"], rows, none);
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
export async function spaces(member, { options }) {
  if (member.genesis.application !== "records") return lacking(member, "Spaces");
  const { from } = paging(options);
  const page = await readPage(member, { name: "spaces", ...rangeOf("", { from, limit: PAGE }) });
  const readers = await Promise.all(
    page.spaces.map(({ prefix }) => page.proved && readersOf(member, prefix)),
  );
  const rows = page.spaces.map((space, i) => {
    const { entries, history } = show.rulesOf(space);
    const prefix = link(to("keys", space.prefix), show.prefix(space.prefix, show.BRIEF));
    const rule = [
      entries,
      space.forgettable && " ",
      space.forgettable && tag("open", "forgettable"),
    ];
    const name = [prefix, readers[i] && [" ", tag("sealed", "confidential")]];
    const owners = show.listed(space.owner.split(","));
    const settings = page.proved && link(to("space", space.prefix), "Rules and usage");
    return [name, owners, show.listed(space.writers), rule, history, settings];
  });
  const none = page.proved
    ? "There are no spaces yet. A member can create one with: consortium space create PREFIX"
    : "Your credentials cover no space. Enter your prefix under Records.";
  return [
    heading("", "Spaces"),
    remark(
      "A space is a key prefix with an owner and writers. ",
      "Open a space to see its records as a table.",
    ),
    verdictIfProved(member, page.proved, "spaces"),
    table(["Prefix", "Owner", "Writers", "Records", "History", "Details"], rows, none),
    pager({
      "First page": from.length > 0 && to("spaces"),
      "Next page": page.next !== null && to("spaces", "", { from: page.next }),
    }),
    unprovedHeading("Usage", member.status.name),
    await usage(member),
  ];
}
