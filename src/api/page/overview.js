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
    "Committee reachable": `${reachable} of ${committee.length}`,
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
      ["Name", "Status", "Address", "Identity key"],
      members.map((it) => memberRow(status, it)),
    ),
    remark(
      `${status.quorum} signatures form a quorum in view ${status.view}, and `,
      `${count(status.faults_tolerated, "member")} may fail. `,
      membership.ballots.length > 0 && `Open ballots: ${membership.ballots.length}.`,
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
    id === status.leader && tag("plain", "leader"),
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
      "You need to trust only the chain id, which is the digest of the genesis document. ",
      "A member prints it whenever it starts, and so does ",
      code("consortium config check"),
      ". Compare it with people from several organisations. If you copy it from this page, the ",
      "checks show only that this member is consistent with itself.",
    ),
    facts({
      Checked:
        "Everything below a green “Checked” banner: transactions and their results, values, " +
        "histories with names and times, lists and spaces. Your browser starts at the founders' " +
        "keys, follows every change of the committee, verifies a quorum's signatures, and shows " +
        "the data from the Merkle proof. A member cannot omit an entry from a checked list.",
      "Not checked":
        "The overview, blocks, a client's transactions and search results are shown as this " +
        "member reports them. Follow a link to a key or a transaction to see its proof.",
      "Not provable":
        "A proof cannot show that nothing newer exists. The page warns you if the member reports " +
        "that it has lost contact with a quorum. To be sure, compare with another member.",
      "This page itself": [
        "It comes from the member, and a faulty member could serve a page that lies. If that " +
          "matters, save the proof and verify it with your own copy of the program: ",
        code("consortium verify --genesis genesis.json --proof FILE"),
      ],
    }),
  ];
}
