// @ts-check
// The lag of the `share` and `apply` processes that use the directory of this member.

import { el, remark, renew, soft, table, tag } from "./dom.js";
import { pause } from "./members.js";
import { count, listed, words } from "./shown.js";
import { lacksScope } from "./token.js";
import { unprovedHeading } from "./trust.js";
import { duration, size } from "./units.js";

/** @import { Content } from "./dom.js" */
/** @import { Member } from "./member.js" */

const REFRESH_MS = 3000;

/** @param {any} process */
function stateOf({ running, waiting, table_problems: problems, paused, lag_rows: rows }) {
  if (!running) return tag("bad", "not running");
  if (waiting) return [tag("bad", "waiting"), " for the database or the ledger"];
  if (paused.length > 0) return [tag("open", "paused"), " for ", el("span", {}, listed(paused))];
  if (problems > 0) return [tag("open", "incomplete"), ` for ${count(problems, "table")}`];
  return tag("good", rows > 0 ? "copying" : "up to date");
}

/** Returns a table of the processes, or nothing if there are none. @param {any[]} processes */
export function processTable(processes) {
  const rows = processes.map((it) => {
    const amount = soft(` (${count(it.lag_rows, "row")}, ${size(it.lag_bytes)})`);
    const direction = it.command === "share" ? " to the ledger" : " from the ledger";
    return [
      [el("code", {}, words(it.command)), soft(direction)],
      words(it.database),
      stateOf(it),
      it.running ? [duration(it.lag_ms), amount] : soft("unknown"),
    ];
  });
  return table(["Process", "Database", "State", "Replication lag"], rows);
}

/**
 * Returns a section that updates itself until the reader leaves.
 * @param {Member} member
 * @param {string} [owner] Shows only the processes that copy the tables of this member.
 */
export async function replication(member, owner) {
  const command = owner && (owner === member.status.name ? "share" : "apply");
  /** @returns {Promise<Content[]>} */
  const look = async () => {
    const said = await member.ifPermitted("v1/replication");
    if (!said) return [lacksScope("The replication lag", "monitor")];
    const others = "Only a table's owner knows how far the ledger lags behind its database.";
    /** @type {any[]} */
    const all = said.processes;
    const processes = all.filter((it) => !command || it.command === command);
    const code = (/** @type {string} */ name) => el("code", {}, name);
    const none = command
      ? ["This member does not run ", code(command), ". "]
      : ["This member runs neither ", code("share"), " nor ", code("apply"), ". "];
    const remarks = [...(processes.length > 0 ? [] : none), command !== "share" && others];
    return [processTable(processes), remarks.some(Boolean) && remark(...remarks)];
  };
  const shown = el("div", {}, ...(await look()));
  const refresh = async () => {
    for (;;) {
      await pause(REFRESH_MS, member.signal);
      if (member.signal.aborted) return;
      if (document.hidden) continue;
      const failed = () => [remark("The replication lag is unknown: this member does not answer.")];
      renew(shown, await look().catch(failed));
    }
  };
  void refresh();
  return el("section", {}, unprovedHeading("Replication", member.status.name), shown);
}
