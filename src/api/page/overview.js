// The first view: how the ledger and its members stand, and the newest blocks; and what is checked.

import { blocksTable } from "./blocks.js";
import { el, facts, heading, link, note, pager, remark, table, tag } from "./dom.js";
import { to } from "./places.js";
import { count, digest, number, short, words } from "./shown.js";
import { hearsay } from "./trust.js";

/** @import { View } from "./app.js" */

const NEWEST_BLOCKS = 8;

/** @type {View} */
export async function overview(member) {
  const { status, genesis } = member;
  const [membership, blocks] = await Promise.all([
    member.said("v1/membership"),
    member.blocks(status.height, NEWEST_BLOCKS, 1),
  ]);
  const { condition, reason, reachable, committee } = status.views;
  const figures = Object.entries({
    Ordering: condition === "live" && reachable < status.quorum ? "no quorum" : condition,
    "Seats in reach": `${reachable} of ${committee.length}`,
    Height: number(status.height),
    Transactions: number(status.sequence),
  }).map(([name, it]) => el("div", { class: "card" }, el("dt", {}, name), el("dd", {}, words(it))));
  const warnings = [reason, status.note, ...(status.warnings ?? [])].filter(Boolean);
  const members = [...membership.members].sort((a, b) =>
    a.name.localeCompare(b.name, "en", { numeric: true }),
  );
  const first = el("code", {}, "consortium submit put greeting hello");
  return [
    heading("Ledger", words(genesis.name)),
    el("dl", { class: "figures" }, figures),
    el(
      "div",
      {},
      warnings.map((it) => note("open", "This member warns:", words(it.message ?? it))),
    ),
    el("h2", {}, "Newest blocks"),
    el(
      "div",
      {},
      status.sequence === 0 && note("plain", "Nothing is written yet.", "Try ", first, "."),
    ),
    blocksTable(blocks),
    pager({ "All blocks": to("blocks") }),
    el("h2", {}, "Members"),
    table(
      ["Name", "Standing", "Address", "Identity key"],
      members.map((it) => memberRow(status, it)),
    ),
    remark(
      `${status.quorum} signatures decide in view ${status.view}; `,
      `${count(status.faults_tolerated, "member")} may fail. `,
      membership.ballots.length > 0 && `Open: ${count(membership.ballots.length, "ballot")}.`,
    ),
    facts({
      Application: words(genesis.application),
      "Chain id": digest(genesis.chain),
      "This member": [words(status.name), ", version ", words(status.version)],
    }),
    hearsay("This overview"),
  ];
}

/** @param {any} status @param {any} entry */
function memberRow(status, { id, name, identity, addresses, status: standing }) {
  const isLost = status.views.committee.some((/** @type {any} */ it) => it.id === id && it.lost);
  const tone = standing === "seated" ? "good" : standing === "excluded" ? "bad" : "open";
  const tags = [
    tag(tone, words(standing.replaceAll("_", " "))),
    isLost && tag("bad", "key lost"),
    id === status.leader && tag("plain", "leads"),
    id === status.id && tag("plain", "serves this page"),
  ];
  const address = el("code", {}, words(addresses.join(", ")));
  return [
    link(to("client", name), words(name)),
    tags.map((it) => [it, " "]),
    address,
    short(identity),
  ];
}

/** Needs no member. */
export function about() {
  const code = (/** @type {string} */ typed) => el("code", {}, typed);
  return [
    heading("", "What is checked"),
    el(
      "p",
      {},
      "You trust one thing: the digest of the genesis document, also called the chain id. ",
      "A member prints it at every start, and so does ",
      code("consortium config check"),
      ". ",
      "Compare it with people of several organisations. Copied from this page, it shows only that ",
      "this member agrees with itself.",
    ),
    facts({
      Checked:
        "What stands below a green “Checked”: transactions with their outcome, values, " +
        "histories with names and times, lists, spaces. Your browser goes from the founders " +
        "through every change of committee to a quorum's signatures, and shows what it reads out " +
        "of the proof. No entry can be left out of a checked list.",
      "Not checked":
        "The overview, blocks, a client's transactions and the results of a search. " +
        "They are this member's word; follow a link from there to the proof.",
      "Not provable":
        "That nothing newer exists. Look at the time of the certified block, and ask " +
        "another member.",
      "This page itself": [
        "It comes from the member, which could send one that lies. Where it matters, save the " +
          "proof and check it with a program of your own: ",
        code("consortium verify --genesis genesis.json --proof FILE"),
      ],
    }),
  ];
}
