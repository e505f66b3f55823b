// @ts-check
// The ballots on which members are voting, the past decisions, and what waits for this member.
//
// The membership list is not part of the application's state, so none of this has a proof.

import { el, facts, heading, link, note, pager, remark, soft, table, tag } from "./dom.js";
import { clipped } from "./grid.js";
import { numberIn, to } from "./places.js";
import { blockLink, count, digest, listed, number, time, words } from "./shown.js";
import { hearsay, unproved } from "./trust.js";

/** @import { View } from "./app.js" */

const [BALLOTS_SHOWN, DECISIONS_SHOWN] = [20, 25];
/** An operation that is put to a vote can have 16 KiB, and a voter must be able to read it all. */
const [SUMMARY_CHARACTERS, DESCRIPTION_CHARACTERS] = [400, 200_000];

/** @param {{name: string}[]} people */
const names = (people) => people.length > 0 && listed(people.map(({ name }) => name));

/** @param {string} said */
function description(said) {
  if (said.length <= SUMMARY_CHARACTERS) return words(said);
  const details = el("details", {}, el("summary", {}, clipped(said, SUMMARY_CHARACTERS)));
  const open = () => details.append(clipped(said, DESCRIPTION_CHARACTERS));
  details.addEventListener("toggle", open, { once: true });
  return details;
}

/** @param {any} ballot @param {number} needed @param {string} self This member's id. */
function ballotCard(ballot, needed, self) {
  const { id, approvals, proposer, opened, opened_time: when } = ballot;
  const isWaiting = ballot.waiting_for.some((/** @type {any} */ it) => it.id === self);
  const votes = { max: String(needed), value: String(approvals.length), "aria-hidden": "true" };
  const command = (/** @type {string} */ verb) =>
    el("div", {}, el("code", {}, `consortium ballot ${verb} `, words(id)));
  return facts({
    Proposal: el("strong", {}, description(ballot.description)),
    Votes: [
      el("meter", votes),
      ` ${number(approvals.length)} of ${count(needed, "approval")} `,
      isWaiting && tag("open", "waits for this member"),
    ],
    Opened: [
      proposer && ["by ", words(proposer.name), " "],
      ["in block ", blockLink(opened)],
      when && [", ", time(when)],
    ],
    "Approved by": names(approvals),
    "Rejected by": names(ballot.rejections),
    "Not voted yet": names(ballot.waiting_for),
    ...(ballot.expires_time && { Expires: time(ballot.expires_time) }),
    ...(ballot.expires !== null && { "Expires after block": number(ballot.expires) }),
    ...(ballot.kind === "application" && { "To see its effect": command("approve --dry-run") }),
    ...(isWaiting ? { "To vote": [command("approve"), command("reject")] } : { Id: digest(id) }),
  });
}

/** @param {any} health */
function upgradeNotes(health) {
  const command = el("code", {}, "consortium upgrade status");
  return (health?.waiting.upgrades ?? []).map((/** @type {any} */ { format, revision }) => {
    const what = `Other members have consented to format ${format}, revision ${revision}. See `;
    return note("open", "An upgrade waits for this member.", what, command, ".");
  });
}

/** Says what this member's operator has yet to decide. @param {any} health Or null. */
export function waitingBallots(health) {
  const ballots = health?.waiting.ballots.length ?? 0;
  const lead = `${count(ballots, "ballot")} ${ballots === 1 ? "waits" : "wait"} for this member.`;
  const details = link(to("ballots"), "See the ballots");
  return [ballots > 0 && note("open", lead, details), ...upgradeNotes(health)];
}

/** @type {View} */
export async function ballots(member, { options }) {
  const [said, health] = await Promise.all([
    member.said("v1/ballots?history=true"),
    member.said("v1/health"),
  ]);
  const [first, skipped] = ["first", "skip"].map((name) => numberIn(options.get(name)) ?? 0);
  const open = said.ballots.slice(first, first + BALLOTS_SHOWN);
  const decisions = [...said.history].reverse().slice(skipped, skipped + DECISIONS_SHOWN);
  const rows = decisions.map((it) => [
    it.time ? time(it.time) : soft("unknown"),
    it.by ? el("span", { class: "signer" }, words(it.by.name)) : soft("–"),
    description(it.description),
    blockLink(it.height),
  ]);
  const [next, older] = [first + BALLOTS_SHOWN, skipped + DECISIONS_SHOWN];
  return [
    el("div", { class: "title" }, heading("", "Ballots"), unproved(member.status.name)),
    remark(
      "Members vote on changes of the membership, and on operations that need their approval.",
    ),
    upgradeNotes(health),
    open.map((/** @type {any} */ it) => ballotCard(it, said.votes_needed, member.status.id)),
    open.length === 0 && note("plain", "No ballot is open."),
    pager({ "More ballots": next < said.ballots.length && to("ballots", "", { first: next }) }),
    el("h2", {}, "Audit trail"),
    table(["Time", "By", "What happened", "Block"], rows, "Nothing has been decided yet."),
    pager({
      Newest: skipped > 0 && to("ballots"),
      Older: older < said.history.length && to("ballots", "", { skip: older }),
    }),
    hearsay("Ballots and the audit trail"),
  ];
}
