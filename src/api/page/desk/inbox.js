// @ts-check
// Lists what waits for the person, and what their company waits for.

import { el, renew, soft, tag } from "../dom.js";
import { clipped } from "../grid.js";
import { to } from "../places.js";
import { listed, number, words } from "../shown.js";
import { duration } from "../units.js";
import { avatar, joined, labelOf } from "./cells.js";
import { closingItem } from "./closing.js";
import { action, toast, warning } from "./controls.js";
import { emptyState, topBar } from "./layout.js";
import { onChange, readInbox, session } from "./session.js";

/** @import { Content } from "../dom.js" */
/** @import { AgreementSummary, Inbox, Task } from "./types.js" */

const LINE_CHARACTERS = 160;
/** An agreement that expires sooner than this is marked. */
const SOON_MS = 24 * 3_600_000;

/** @param {string} deadline */
function timeLeft(deadline) {
  const leftMs = Date.parse(deadline) - Date.now();
  if (leftMs <= 0) return tag("bad", "expired");
  const left = `${duration(Math.max(leftMs, 120_000))} left`;
  return leftMs < SOON_MS ? tag("open", left) : soft(left);
}

/** @param {AgreementSummary} it */
function standing(it) {
  const isOurTurn = it.waiting_for.some((name) => name.split("/")[0] === session.me.company);
  if (it.state === "draft") return tag("open", "not sent yet");
  if (it.approved_by.length > 0 && isOurTurn) return tag("open", "needs a second approval");
  return !it.may_decide && tag("plain", ["waits for ", listed(it.waiting_for)].flat(2));
}

/** @param {AgreementSummary} it */
function agreementItem(it) {
  const untitled = `Changes in ${joined(it.spaces.map(labelOf)) || "the ledger"}`;
  const from = it.proposer.name.split("/")[0];
  const lines = it.summary.length > 0 && [" · ", clipped(it.summary.join(" · "), LINE_CHARACTERS)];
  const item = el(
    "a",
    { href: to("agreement", it.id) },
    avatar(from),
    el(
      "div",
      { class: "item-text" },
      el("strong", {}, clipped(it.title ?? untitled, LINE_CHARACTERS)),
      soft("From ", words(from), lines),
    ),
    el("div", { class: "item-end" }, standing(it), timeLeft(it.deadline)),
  );
  return el("li", {}, item);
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
function sections({ agreements, sent, closings, tasks, problems }) {
  const mine = agreements.filter((it) => it.may_decide);
  const colleagues = agreements.filter((it) => !it.may_decide);
  const isDone = mine.length + closings.length + tasks.length + problems.length === 0;
  const needsKey = "These need your company's identity key, which the desk does not have.";
  return [
    problems.map((problem) => warning("This list may be incomplete.", words(problem))),
    isDone &&
      emptyState(
        "check",
        "Nothing waits for you",
        "Agreements that need your signature appear here.",
      ),
    section("Waiting for you", mine.map(agreementItem)),
    section("Closings", closings.map(closingItem)),
    section("For administrators", tasks.map(taskItem), needsKey),
    section("Waiting for a colleague", colleagues.map(agreementItem)),
    section("Waiting for partners", sent.map(agreementItem)),
  ];
}

/** @type {import("./layout.js").View} */
export async function inbox({ signal }) {
  await readInbox();
  const content = el("div", { class: "content" });
  const draw = () => session.inbox && renew(content, sections(session.inbox));
  draw();
  onChange("session", signal, draw);
  return [topBar("Inbox"), content];
}
