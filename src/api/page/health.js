// @ts-check
// The health of the ledger and of its members, as the member that serves the page sees it.
//
// None of this has a proof. The heights, versions and clocks of the other members are only what
// they have told this member.

import { el, heading, link, note, pager, remark, soft, table, tag } from "./dom.js";
import { to } from "./places.js";
import { count, listed, number, short, time, words } from "./shown.js";
import { lacksScope } from "./token.js";
import { hearsay, unproved } from "./trust.js";
import { ago, duration } from "./units.js";
import { faultsOf } from "./views.js";

/** @import { View } from "./app.js" */
/** @import { Content, Tone } from "./dom.js" */

/** The overview lists this many members and problems. The view of the members lists them all. */
const [MEMBERS_SHOWN, PROBLEMS_SHOWN, NAMES_SHOWN] = [10, 5, 3];
const HEALTHY = "The ledger is healthy.";
const TIME = /(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z)/;

/** The states of a member, the worst first. @type {Map<string, {tone: Tone, word: string}>} */
const STATES = new Map([
  ["unreachable", { tone: "bad", word: "down" }],
  ["faulty", { tone: "bad", word: "faulty" }],
  ["not_voting", { tone: "open", word: "not voting" }],
  ["behind", { tone: "open", word: "behind" }],
  ["starting", { tone: "open", word: "starting" }],
  ["up", { tone: "good", word: "up" }],
  ["connecting", { tone: "plain", word: "connecting" }],
  ["unlinked", { tone: "plain", word: "not observed" }],
]);

/** @param {any} member @returns {{tone: Tone, word: string}} */
const stateOf = ({ state }) => STATES.get(state) ?? { tone: "open", word: String(state) };

/** @param {any} member */
const needsAttention = (member) => ["bad", "open"].includes(stateOf(member).tone);

/** Returns the members by name, but those that need attention first. @param {any} health */
function sorted(health) {
  const rank = (/** @type {any} */ it) =>
    needsAttention(it) ? [...STATES.keys()].indexOf(it.state) : STATES.size;
  const names = new Intl.Collator("en", { numeric: true });
  return [...health.members].sort((a, b) => rank(a) - rank(b) || names.compare(a.name, b.name));
}

/** Shows a member's sentence, with its times written as on the rest of the page. */
const sentence = (/** @type {unknown} */ said) =>
  String(said)
    .split(TIME)
    .map((piece, i) => (i % 2 ? time(piece) : words(piece)));

/** Counts the committee. Without the scope `monitor`, only the status is available. */
function committeeOf(/** @type {any} */ status, /** @type {any} */ health) {
  if (health) return health.committee;
  const { committee, reachable, condition } = status.views;
  const failed = committee.length - reachable;
  return {
    seats: committee.length,
    failed,
    unobserved: 0,
    // Replacing a leader needs all but f members, which can be more than a quorum.
    failures_survivable: Math.max(faultsOf(committee.length) - failed, 0),
    has_quorum: condition === "live" && reachable >= status.quorum,
  };
}

/**
 * Returns the member's problems. Without the scope `monitor`, only those in the status are known.
 * @param {any} status @param {any} health @returns {string[]}
 */
function problemsOf(status, health) {
  if (!health) return [status.views.reason, status.note].filter(Boolean);
  return health.findings.map((/** @type {any} */ it) => `${it.summary}. ${it.next_step}`);
}

/** Says whether the ledger works, and what is wrong. @param {any} status @param {any} health */
export function summary(status, health, problemsShown = PROBLEMS_SHOWN) {
  const committee = committeeOf(status, health);
  const { seats, failed, unobserved, failures_survivable: spare } = committee;
  const problems = problemsOf(status, health);
  const down = health ? sorted(health).filter((it) => it.state === "unreachable") : [];
  const who =
    down.length > NAMES_SHOWN ? count(down.length, "member") : listed(down.map(({ name }) => name));
  const most = unobserved > 0 ? "at most " : "";

  /** @type {Content} */
  let lead = failed > 0 || problems.length > 0 ? "The ledger needs attention." : HEALTHY;
  if (down.length > 0) lead = el("span", {}, who, down.length === 1 ? " is down." : " are down.");
  let outlook = `The ledger can survive ${most}${count(spare, "more failure")}.`;
  if (spare === 0) outlook = "The ledger has a quorum, but it cannot survive another failure.";
  if (spare === 0 && seats - failed > status.quorum) {
    const needed = number(seats - faultsOf(seats));
    outlook =
      "The ledger keeps a quorum after one more failure, but it then cannot replace its leader, " +
      `which needs ${needed} members.`;
  }
  if (!committee.has_quorum) {
    lead = "This member cannot reach a quorum.";
    outlook = "Either the ledger has stopped ordering, or this member is cut off from the others.";
  }
  const isCritical = !committee.has_quorum || health?.level === "critical";
  const tone = isCritical ? "bad" : lead === HEALTHY ? "good" : "open";
  const items = problems.slice(0, problemsShown).map((it) => el("li", {}, sentence(it)));
  const hidden = problems.length - items.length;
  const figures = Object.entries({
    "Committee working": `${number(seats - failed - unobserved)} of ${number(seats)}`,
    "Needed for a quorum": number(status.quorum),
    "More may fail": committee.has_quorum ? `${most}${number(spare)}` : "no quorum",
  }).map(([name, it]) => el("div", {}, el("dt", {}, name), el("dd", {}, it)));
  return el(
    "section",
    { class: `note summary ${tone}`, "aria-label": "Health" },
    el(
      "div",
      {},
      el("strong", {}, lead),
      el("p", {}, outlook),
      items.length > 0 &&
        el("ul", {}, items, hidden > 0 && el("li", {}, link(to("members"), `and ${hidden} more`))),
    ),
    el("dl", {}, figures),
  );
}

/** @param {any} member @param {number} nowMs */
function statusCell(member, nowMs) {
  const [{ tone, word }, since] = [stateOf(member), member.unreachable_since];
  const when = since && [
    " since ",
    time(since),
    member.since_is_exact ? soft(` (${ago(nowMs - Date.parse(since))})`) : " or earlier",
  ];
  return [tag(tone, words(word)), when];
}

/** @param {any} member */
function clockCell({ is_self: isSelf, clock_ahead_ms: ms }) {
  if (isSelf) return soft("–");
  return ms === null ? soft("unknown") : `${ms < 0 ? "−" : "+"}${duration(Math.abs(ms))}`;
}

/** @param {any} health @param {any[]} members @param {any} membership Null if unknown. */
function membersTable(health, members, membership) {
  const entries = new Map(membership?.members.map((/** @type {any} */ it) => [it.id, it]));
  const rows = members.map((it) => {
    const standing = entries.get(it.id)?.status ?? (it.seated ? "seated" : "no seat");
    const roles = [
      standing !== "seated" && words(standing.replaceAll("_", " ")),
      it.leader && it.state === "up" && "leader",
      it.is_self && "serves this page",
    ];
    const lag = it.lag === null ? soft("unknown") : count(it.lag, "block");
    return [
      [
        link(to("client", it.name), words(it.name)),
        ...roles.flatMap((role) => (role ? [" ", tag("plain", role)] : [])),
      ],
      statusCell(it, Date.parse(health.time)).flat(),
      it.height === null
        ? soft("unknown")
        : [number(it.height), !it.reachable && soft(" when last seen")],
      it.lag === 0 ? soft("none") : lag,
      it.version === null ? soft("unknown") : words(it.version),
      clockCell(it),
    ];
  });
  return table(["Member", "Status", "Height", "Lag", "Version", "Clock offset"], rows);
}

/** Explains the table of members. @param {any} status */
const legend = (status) =>
  remark(
    status.quorum === 1 ? "One signature forms" : `${status.quorum} signatures form`,
    ` a quorum in view ${status.view}. `,
    "The other members report their own heights, versions and clocks.",
  );

/**
 * The members on the overview. A large ledger gets one square for each, and a shortened table.
 * @param {any} status @param {any} health @param {any} membership @returns {Content}
 */
export function memberList(status, health, membership) {
  if (!health) return lacksScope("The health of each member", "monitor");
  const members = sorted(health);
  const squares = members.map((it) => {
    const { tone, word } = stateOf(it);
    return el("span", { class: tone, title: `${it.name}: ${word}` });
  });
  const isLarge = members.length > MEMBERS_SHOWN;
  return [
    isLarge && el("div", { class: "squares", "aria-hidden": "true" }, squares),
    membersTable(health, members.slice(0, MEMBERS_SHOWN), membership),
    legend(status),
    isLarge && pager({ [`All ${number(members.length)} members`]: to("members") }),
  ];
}

/** @type {View} */
export async function members(member) {
  const [health, membership] = await Promise.all([member.said("v1/health"), member.membership()]);
  const list = membership?.current ?? membership?.stale;
  /** @type {any[]} */
  const [entries, seats] = [list?.members ?? [], member.status.views.committee];
  const lost = new Set(seats.flatMap((/** @type {any} */ it) => (it.lost ? [it.id] : [])));
  /** @type {Content[][]} */
  const rows = entries.map((/** @type {any} */ it) => [
    link(to("client", it.name), words(it.name)),
    [words(it.status.replaceAll("_", " ")), " ", lost.has(it.id) && tag("bad", "key lost")],
    el("code", {}, words(it.addresses.join(", "))),
    short(it.identity),
  ]);
  return [
    el("div", { class: "title" }, heading("", "Members"), unproved(member.status.name)),
    summary(member.status, health, Infinity),
    membersTable(health, sorted(health), membership?.current),
    legend(member.status),
    el("h2", {}, membership?.stale ? "Last known membership list" : "Membership list"),
    membership
      ? table(["Member", "Membership", "Address", "Identity key"], rows)
      : note("plain", "The membership list needs the scope read."),
    hearsay("This list"),
  ];
}
