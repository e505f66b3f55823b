// @ts-check
// Shows the actions that are open on a record, and the deadlines of tasks.

import { el, link, soft, tag } from "../dom.js";
import { to } from "../places.js";
import { words } from "../shown.js";
import { moment } from "./cells.js";
import { action } from "./controls.js";
import { openAction } from "./form.js";
import { count, dayInWords } from "./locale.js";
import { byName, session } from "./session.js";

/** @import { Deadline, Row, Space } from "./types.js" */

export const OWN_ZONE = new Intl.DateTimeFormat().resolvedOptions().timeZone;
const HOUR_MS = 3_600_000;
/** A nearer deadline is marked, and counted in hours. */
const SOON_HOURS = 48;
/** Beyond two months, the date says more than a number of days. */
const FAR_HOURS = 60 * 24;

/** Rounds down, so that nobody counts on time that they do not have. @param {string} due */
function timeLeft(due) {
  const hours = Math.floor((Date.parse(due) - Date.now()) / HOUR_MS);
  if (hours < 0) return tag("bad", "Overdue");
  if (hours === 0) return tag("bad", "Due within the hour");
  if (hours < SOON_HOURS) return tag("open", `Due in ${count(hours, "hour")}`);
  if (hours > FAR_HOURS) return tag("plain", "Due");
  return tag("plain", `Due in ${count(Math.floor(hours / 24), "day")}`);
}

/** @param {Deadline} deadline */
export function shownDeadline({ due, due_date: day }) {
  if (!due) return null;

  // A day ends in the rulebook's time zone, so a person elsewhere needs the hour.
  const isLocal = session.rulebook.time_zone === OWN_ZONE;
  const end = [day && isLocal ? dayInWords(day) : moment(due), ` (${OWN_ZONE})`];
  return el("span", { class: "deadline" }, timeLeft(due), " ", soft(end));
}

/** @param {Space} space @param {Row} row @param {() => void} onDone */
export function actionsOf(space, row, onDone) {
  const all = (row.actions ?? []).map((open) => {
    const declared = byName(space.actions, open.name);
    if (!declared) return null;

    const begin = () => openAction({ action: declared, space, row }, onDone);
    const button = action(declared.label, begin, { look: declared.is_task ? "primary" : "" });
    button.disabled = Boolean(open.obstacle);
    const task = session.inbox?.items.find(
      (item) => item.space === space.name && item.key === row.key && item.action === open.name,
    );
    return el(
      "div",
      {},
      button,
      shownDeadline(open),
      open.obstacle && el("span", { class: "soft sentence" }, words(open.obstacle)),
      task?.proposal && link(to("agreement", task.proposal), "Already waits for a signature"),
    );
  });
  return (
    all.length > 0 && el("div", { class: "actions", role: "group", "aria-label": "Actions" }, all)
  );
}
