// @ts-check
// Lists what waits for the person, what their company waits for, and what has ended.

import { el, remark, renew, soft, tag } from "../dom.js";
import { clipped } from "../grid.js";
import { to } from "../places.js";
import { listed, words } from "../shown.js";
import { OWN_ZONE, shownDeadline } from "./actions.js";
import { STATES } from "./agreement.js";
import { avatar, brief, companyName, figure, joined, labelOf } from "./cells.js";
import { amountField, moment, recordAddress, signer, spaceLabel } from "./cells.js";
import { closingItem } from "./closing.js";
import { action, toast, warning } from "./controls.js";
import { emailWarning, openEmailSettings } from "./email.js";
import { emptyState, topBar } from "./layout.js";
import { count, number } from "./locale.js";
import { onChange, readInbox, session, spaceNamed } from "./session.js";

/** @import { Content } from "../dom.js" */
/** @import { AgreementSummary, Inbox, InboxItem, Task } from "./types.js" */
/** @import { Amount, Ending, Signer } from "./types.js" */
/**
 * @typedef {object} Subject
 * @property {string} [space]
 * @property {string} [key]
 * @property {number} [more_records]
 * @property {string[]} parties
 * @property {Amount} [amount]
 */
/**
 * @typedef {Subject & {id: string, title?: string, ending: Ending, ended: string,
 *   closed_by?: Signer, is_own: boolean}} Ended
 */

const LINE_CHARACTERS = 160;
const ENDED_UNFOLDED_MAX = 10;

/** @param {AgreementSummary} it */
function standing(it) {
  const isOurTurn = it.waiting_for.some((name) => name.split("/")[0] === session.me.company);
  if (it.state === "draft") return tag("open", "not sent yet");
  if (it.approved_by.length > 0 && isOurTurn) return tag("open", "needs a second approval");
  return (
    !it.may_decide && tag("plain", ["waits for ", listed(it.waiting_for.map(companyName))].flat(2))
  );
}

/**
 * Shows an entry with its record, the other companies and its amount.
 * @param {Subject} subject
 * @param {{href: string, title?: string, isQuoted: boolean, note: Content[], obstacle?: string,
 *   end: Content}} entry
 */
function row(subject, { href, title, isQuoted, note, obstacle, end }) {
  const { space, key, more_records: more, parties, amount } = subject;
  const label = space ? spaceLabel(space) : "";
  const record = [key && [" ", brief(key)], more ? ` and ${number(more)} more` : null];
  const name = clipped(title ?? (label || "Agreement"), LINE_CHARACTERS);

  // The quotes keep a partner's title from passing for one of the rulebook's tasks.
  const text = el(
    "div",
    { class: "item-text" },
    isQuoted ? el("strong", {}, el("q", {}, name)) : el("strong", {}, name, ...record),
    soft(
      parties.length > 0 && [words(joined(parties.map(companyName))), " · "],
      isQuoted && (label || key) && el("span", {}, words(label), ...record, " · "),
      ...note,
    ),
    obstacle &&
      el("span", { class: "problem" }, "Not possible now: ", clipped(obstacle, LINE_CHARACTERS)),
  );
  const anchor = el(
    "a",
    { href },
    avatar(parties[0] ?? session.me.company),
    text,
    amount && el("strong", {}, figure(amount.value, amountField(spaceNamed(space)) ?? amount)),
    el("div", { class: "item-end" }, end),
  );
  return el("li", {}, anchor);
}

/** @param {InboxItem} task */
function actionItem(task) {
  const { space = "", key = "", proposal } = task;
  return row(task, {
    href: proposal ? to("agreement", proposal) : recordAddress(space, key),
    title: task.title,
    isQuoted: false,
    note: [spaceLabel(space), " ", proposal && tag("plain", "waits for a signature")],
    obstacle: task.obstacle,
    end: shownDeadline(task),
  });
}

/** @param {AgreementSummary} it @param {import("./types.js").Deadline} deadline */
function agreementItem(it, deadline = { due: it.deadline }) {
  return row(it, {
    href: to("agreement", it.id),
    title: it.title,
    isQuoted: it.title !== undefined,
    note: [it.state === "draft" ? "Draft to sign " : "Agreement to sign ", standing(it)],
    obstacle: it.obstacle,
    end: shownDeadline(deadline),
  });
}

/** @param {Ended} it */
function endedItem(it) {
  const [tone, outcome] = STATES[it.ending];
  const by = it.ending !== "executed" && it.closed_by;
  const when = soft(moment(it.ended), ` (${OWN_ZONE})`);
  return row(it, {
    href: to("agreement", it.id),
    title: it.title,
    isQuoted: it.title !== undefined,
    note: [it.is_own ? "Your proposal" : "Proposal", by && [`, ${it.ending} by `, signer(by)]],
    end: el("span", { class: "deadline" }, tag(tone, outcome), " ", when),
  });
}

/** @param {Task} task */
function taskItem({ kind, title, details, command }) {
  const copy = async () => {
    await navigator.clipboard.writeText(command);
    toast("The command is copied.");
  };
  return el(
    "li",
    { class: "task" },
    el("div", {}, tag("plain", labelOf(kind)), " ", el("strong", {}, words(title))),
    details.map((line) => el("div", { class: "soft" }, words(line, "\n"))),
    el("div", { class: "command" }, el("code", {}, words(command)), action("Copy", copy)),
  );
}

/** @param {string} title @param {HTMLElement[]} items @param {string} [explanation] */
function section(title, items, explanation) {
  if (items.length === 0) return null;
  return el(
    "section",
    {},
    el("h2", {}, title, " ", soft(number(items.length))),
    explanation && el("p", { class: "soft" }, explanation),
    el("ul", { class: "items card" }, items),
  );
}

/** @param {Inbox} inbox @returns {Content[]} */
function sections(inbox) {
  const { items, agreements, sent, closings, tasks, problems, items_left_out: leftOut } = inbox;
  const draw = (/** @type {InboxItem} */ item) => {
    const closing = closings.find(({ id }) => id === item.id);
    const agreement = agreements.find(({ id }) => id === item.id);
    if (closing) return closingItem(item, closing);
    return agreement ? agreementItem(agreement, item) : actionItem(item);
  };
  const mine = items.filter((item) => item.may_act);
  const others = items.filter((item) => !item.may_act);
  // The obstacle to a task is only a right that this person lacks.
  const isBlocked = (/** @type {InboxItem} */ item) => item.obstacle && !item.action;
  const isDone = mine.length + tasks.length + problems.length === 0;
  const needsKey = "These need your company's identity key, which the desk does not have.";
  return [
    problems.map((problem) => warning("This list may be incomplete.", words(problem))),
    isDone && emptyState("check", "Nothing waits for you", "Tasks and agreements appear here."),
    section("Waiting for you", mine.map(draw)),
    section("For administrators", tasks.map(taskItem), needsKey),
    section("Waiting for a colleague", others.filter((item) => !isBlocked(item)).map(draw)),
    section("Blocked", others.filter(isBlocked).map(draw)),
    section(
      "Waiting for partners",
      sent.map((it) => agreementItem(it)),
    ),
    leftOut > 0 && remark(`This list leaves out ${count(leftOut, "less urgent item")}.`),
  ];
}

/** @type {import("./layout.js").View} */
export async function inbox({ signal }) {
  let [refusal] = await Promise.all([emailWarning(), readInbox()]);
  const content = el("div", { class: "content" });
  let endedMax = ENDED_UNFOLDED_MAX;
  const showAll = () => {
    endedMax = Infinity;
    draw();
  };
  const draw = () => {
    if (!session.inbox) return;
    const age = session.trouble && warning("This list may be out of date.", words(session.trouble));
    const { ended } = session.inbox;
    renew(content, [
      age,
      refusal,
      ...sections(session.inbox),
      section("Recently ended", ended.slice(0, endedMax).map(endedItem)),
      ended.length > endedMax && action(`Show all ${number(ended.length)}`, showAll),
    ]);
  };
  draw();
  onChange("session", signal, draw);

  const onSaved = async () => {
    refusal = await emailWarning();
    draw();
  };
  const buttons = action("Email settings", () => openEmailSettings(onSaved), { picture: "mail" });
  return [topBar("Inbox", { buttons }), content];
}
