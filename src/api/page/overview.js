// The first view: how the ledger and its members stand, and the newest blocks; and what is checked.

import { activity } from "./activity.js";
import { waitingAgreements } from "./agreements.js";
import { waitingBallots } from "./ballots.js";
import { blocksTable } from "./blocks.js";
import { el, facts, heading, note, pager } from "./dom.js";
import { memberList, summary } from "./health.js";
import { to } from "./places.js";
import { processTable } from "./replication.js";
import { digest, words } from "./shown.js";
import { lacksScope } from "./token.js";
import { hearsay, unproved } from "./trust.js";

/** @import { View } from "./app.js" */

const NEWEST_BLOCKS = 5;

/** @type {View} */
export async function overview(member) {
  const { status, genesis } = member;
  const [health, membership, replication] = await Promise.all([
    member.ifPermitted("v1/health"),
    member.membership(),
    member.ifPermitted("v1/replication"),
  ]);
  // The membership list and the content of blocks need the same scope.
  const blocks = membership && (await member.blocks(status.height, NEWEST_BLOCKS, 1));
  const processes = replication && processTable(replication.processes);
  const first = el("code", {}, "consortium submit put greeting hello");
  return [
    el("div", { class: "title" }, heading("Ledger", words(genesis.name)), unproved(status.name)),
    summary(status, health),
    el("div", {}, waitingBallots(health), await waitingAgreements(member)),
    activity(member, health),
    el("h2", {}, "Members"),
    el("div", {}, memberList(status, health, membership?.current)),
    el("div", {}, processes && [el("h2", {}, "Replication"), processes]),
    el("h2", {}, "Newest blocks"),
    el(
      "div",
      {},
      status.sequence === 0 && note("plain", "Nothing is written yet.", "Try ", first, "."),
    ),
    blocks ? blocksTable(blocks) : lacksScope("The content of blocks", "read"),
    pager({ "All blocks": blocks && to("blocks") }),
    facts({
      Application: words(genesis.application),
      "Chain id": digest(genesis.chain),
      "This member": [words(status.name), ", version ", words(status.version)],
    }),
    hearsay("This overview"),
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
      "You need to trust only the chain id, which is the digest of the genesis file. ",
      "A member prints it whenever it starts, and so does ",
      code("consortium config check"),
      ". Compare it with people from several organisations. If you copy it from this page, the ",
      "checks show only that this member is consistent with itself.",
    ),
    facts({
      Checked:
        "Everything below a line that says “Checked”, unless it is marked as having no proof: " +
        "transactions and their results, values, histories with names and times, lists, shared " +
        "tables, agreements, spaces with their rules and readers, and the files that you verify. " +
        "Your browser starts at the founders' " +
        "keys, follows every change of the committee, verifies a quorum's signatures, and shows " +
        "the data from the Merkle proof. A member cannot omit a record from a checked list.",
      "Not checked":
        "The overview, the members' health, replication lag, ballots, usage, blocks, a client's " +
        "transactions and search results are shown as this member reports them. " +
        "Follow a link to a key or a transaction to see its proof.",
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
