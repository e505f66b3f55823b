// @ts-check
// How much of the ledger's shared resources each account uses, as this member reports it.

import { el, note, remark, soft, table } from "./dom.js";
import { number, words } from "./shown.js";
import { lacksScope } from "./token.js";
import { size } from "./units.js";

/** @import { Member } from "./member.js" */

const ACCOUNTS_SHOWN = 20;
/** The members warn from the same fraction of an account's room on. */
const NEARLY_FULL = 0.8;
const TITLES = new Map([
  ["key_bytes", "Keys"],
  ["stored_bytes", "Stored versions"],
  ["spaces", "Spaces"],
  ["transactions", "Remembered transactions"],
  ["ids", "Ids"],
]);

/** @param {string} resource @param {number} used @param {number} room */
function gauge(resource, used, room) {
  const write = resource.endsWith("_bytes") ? size : number;
  const levels = { max: String(room), high: String(NEARLY_FULL * room), value: String(used) };
  const meter = el("meter", { ...levels, optimum: "0", "aria-hidden": "true" });
  return el("div", { class: "gauge" }, write(used), soft(` of ${write(room)}`), meter);
}

/**
 * Returns the usage of the whole ledger and its accounts, or only that of some members.
 * @param {Member} member @param {string[]} [only]
 */
export async function usage(member, only) {
  const said = await member.ifPermitted("v1/usage");
  if (!said) return [lacksScope("The usage", "monitor")];
  /** @type {{resource: string, used: number, limit: number, accounts: any[]}[]} */
  const resources = said.resources;
  /** The largest fraction of its room that each account uses. @type {Map<string | null, number>} */
  const fullness = new Map();
  for (const { member: name, used, available } of resources.flatMap((it) => it.accounts)) {
    if (only && !only.includes(name)) continue;
    fullness.set(name, Math.max(fullness.get(name) ?? 0, used / (used + available || 1)));
  }
  const accounts = [...fullness].sort(([, a], [, b]) => b - a).slice(0, ACCOUNTS_SHOWN);
  const rows = accounts.map(([name]) => [
    name === null ? soft("keys without a name") : words(name),
    ...resources.map(({ resource, accounts: all }) => {
      const its = all.find((it) => it.member === name);
      return its ? gauge(resource, its.used, its.used + its.available) : soft("–");
    }),
  ]);
  const total = resources.map(({ resource, used, limit }) => gauge(resource, used, limit));
  if (!only || rows.length === 0) rows.unshift([el("b", {}, "Whole ledger"), ...total]);
  const titles = resources.map(({ resource }) => TITLES.get(resource) ?? resource);
  const warnings = said.warnings.slice(0, only ? 0 : ACCOUNTS_SHOWN);
  return [
    ...warnings.map((/** @type {string} */ it) => note("open", "This member warns:", words(it))),
    table(["Account", ...titles], rows),
    remark(
      said.has_shares
        ? "An account's room is its share and the common room that is still free. "
        : "Members have shares only from format 3. ",
      fullness.size > accounts.length && `Only the ${accounts.length} fullest accounts are shown. `,
      "This member reports these numbers without a proof.",
    ),
  ];
}
