// @ts-check
// Searches the current entries for those that pass a test, and lists them as they are found.

import { el, link, renew, soft, table } from "./dom.js";
import { to } from "./places.js";
import { rangeOf } from "./queries.js";
import { readPage } from "./reading.js";
import { progressOf, Scan } from "./scan.js";
import * as show from "./shown.js";
import { excerpt, summary } from "./values.js";

/** @import { Content } from "./dom.js" */
/** @import { Member } from "./member.js" */
/** @import { Item } from "./reading.js" */

/** A search pauses after so many more results or entries, until the reader continues it. */
const [RESULTS_PER_RUN, ENTRIES_PER_RUN] = [50, 250_000];
const SPACES_SEARCHED = 1000;

/** Returns the prefixes that cover what the reader may search. @param {Member} member */
async function searchable(member) {
  const query = { name: /** @type {const} */ ("spaces"), ...rangeOf("", { limit: 1 }) };
  if ((await readPage(member, query)).proved) return null;
  // A member does not tell a token its prefixes, but lists the spaces that overlap them.
  const { spaces } = await readPage(member, { ...query, limit: SPACES_SEARCHED });
  return spaces.map(({ prefix }) => prefix);
}

/** @param {Item[]} items @param {RegExp | null} pattern What to highlight. */
export function itemsTable(items, pattern) {
  const rows = items.map((item) => [
    link(to("key", item.key), excerpt(item.name, pattern, show.BRIEF)),
    summary(item, pattern),
    item.stamp && show.signer(item.stamp),
    item.stamp && show.time(item.stamp.time),
  ]);
  return el("div", { class: "results" }, table(["Key", "Value", "Signed by", "Time"], rows));
}

/**
 * Starts a search, and returns the element that shows it.
 * @param {Member} member
 * @param {object} search
 * @param {Uint8Array} search.prefix
 * @param {(item: Item) => boolean} search.isWanted
 * @param {RegExp | null} search.pattern What to highlight.
 * @param {(found: number, scan: Scan) => Content} search.lead Says what was found so far.
 */
export async function finder(member, { prefix, isWanted, pattern, lead }) {
  const spaces = prefix.length > 0 ? null : await searchable(member);
  const [said, results] = [el("div", {}), el("div", {})];
  let found = 0;
  const scan = new Scan(spaces ?? [prefix], (item) => {
    const isFound = isWanted(item);
    if (isFound) {
      const fresh = itemsTable([item], pattern);
      if (found++ === 0) results.append(fresh);
      else results.querySelector("tbody")?.append(...fresh.querySelectorAll("tbody tr"));
    }
    if ((isFound && found % RESULTS_PER_RUN === 0) || scan.count % ENTRIES_PER_RUN === 0)
      scan.stop();
  });
  const progress = progressOf(member, scan, "Searched");
  scan.onChange = () => {
    progress.update();
    renew(said, [lead(found, scan)]);
  };
  scan.run(member);
  const limited = spaces && [
    "Your credentials are limited, so only the spaces that they cover are searched. ",
    "For other keys, ",
    link(to("keys"), "list a prefix"),
    " and search its table.",
  ];
  const scope = prefix.length > 0 && ["Only keys under ", show.data(prefix), " are searched. "];
  const extent = el(
    "p",
    {},
    soft(scope, "Earlier versions and deleted keys are not searched. ", limited),
  );
  return el("div", { class: "finder" }, said, progress.element, results, extent);
}
