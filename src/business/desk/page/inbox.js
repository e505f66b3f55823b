// @ts-check
// Lists what waits for the person, and what their company waits for.

import { el, remark, renew, soft, tag } from "../dom.js";
import { clipped } from "../grid.js";
import { to } from "../places.js";
import { listed, words } from "../shown.js";
import { shownDeadline } from "./actions.js";
import { avatar, brief, companyName, figure, joined, labelOf } from "./cells.js";
import { amountField, recordAddress, spaceLabel } from "./cells.js";
import { closingItem } from "./closing.js";
import { action, toast, warning } from "./controls.js";
import { emailWarning, openEmailSettings } from "./email.js";
import { emptyState, topBar } from "./layout.js";
import { count, number } from "./locale.js";
import { onChange, readInbox, session, spaceNamed } from "./session.js";

/** @import { Content } from "../dom.js" */
/** @import { AgreementSummary, Inbox, InboxItem, Task } from "./types.js" */

const LINE_CHARACTERS = 160;

/** @param {AgreementSummary} it */
function standing(it) {
  const isOurTurn = it.waiting_for.some((name) => name.split("/")[0] === session.me.company);
  if (it.state === "draft") return tag("open", "not sent yet");
  if (it.approved_by.length > 0 && isOurTurn) return tag("open", "needs a second approval");
  return (
    !it.may_decide && tag("plain", ["waits for ", listed(it.waiting_for.map(companyName))].flat(2))
  );
}

/** @param {InboxItem} item @param {AgreementSummary} [agreement] It is missing for a task. */
function workItem(item, agreement) {
  const { space = "", key = "", amount, obstacle, proposal } = item;
  const others = item.parties.filter((name) => name !== session.me.company);
  const id = item.action ? proposal : item.id;
  const fields = (agreement?.spaces ?? [space]).map((name) => amountField(spaceNamed(name)));
  const places = fields.find((field) => field && field.unit === amount?.unit)?.places;

  // The quotes keep a partner's title from passing for one of the rulebook's tasks.
  const title = el(agreement?.title ? "q" : "span", {}, clipped(item.title, LINE_CHARACTERS));
  const kind = agreement?.state === "draft" ? "Draft" : "Agreement";
  const subject = item.action ? spaceLabel(space) : `${kind} to sign`;
  const text = el(
    "div",
    { class: "item-text" },
    el("strong", {}, title, key && [" ", brief(key)]),
    soft(
      others.length > 0 && [words(joined(others.map(companyName))), " · "],
      subject,
      " ",
      agreement && standing(agreement),
      proposal && tag("plain", "waits for a signature"),
    ),
    obstacle &&
      el("span", { class: "problem" }, "Not possible now: ", clipped(obstacle, LINE_CHARACTERS)),
  );
  const row = el(
    "a",
    { href: id ? to("agreement", id) : recordAddress(space, key) },
    avatar(others[0] ?? session.me.company),
    text,
    amount && el("strong", {}, figure(amount.value, { places, ...amount })),
    el("div", { class: "item-end" }, shownDeadline(item)),
  );
  return el("li", {}, row);
}

/** @param {AgreementSummary} sent */
function sentItem(sent) {
  const title = sent.title ?? (joined(sent.spaces.map(spaceLabel)) || "Agreement");
  return workItem({ ...sent, title, due: sent.deadline }, sent);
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
    return closing ? closingItem(item, closing) : workItem(item, agreement);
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
    section("Waiting for partners", sent.map(sentItem)),
    leftOut > 0 && remark(`This list leaves out ${count(leftOut, "less urgent item")}.`),
  ];
}

/** @type {import("./layout.js").View} */
export async function inbox({ signal }) {
  let [refusal] = await Promise.all([emailWarning(), readInbox()]);
  const content = el("div", { class: "content" });
  const draw = () => {
    const age = session.trouble && warning("This list may be out of date.", words(session.trouble));
    if (session.inbox) renew(content, [age, refusal, ...sections(session.inbox)]);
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
