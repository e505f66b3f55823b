// @ts-check
// Joins the verified pages of a proof file into answers (see docs/reference/records-queries.md).
//
// Each page names its own query, so it must begin exactly where the page before it has ended. The
// only gaps are closed prefixes, each of which a page of the file proves.

import { same, startsWith } from "./bytes.js";
import { endOf, firstKey } from "./closed.js";
import { ProofError } from "./errors.js";
import { writeQuery } from "./queries.js";

/** @import { Closing } from "./answers.js" */
/** @import { Proved } from "./proofs.js" */
/** @import { Query } from "./queries.js" */
/** @import { Answer } from "./records.js" */
/** @typedef {Answer & {closed: Closing[]}} WholeAnswer */
/** @typedef {Proved & {kind: "pages", answers: WholeAnswer[]}} ProvedPages */

export const PAGES = "consortium pages 1";
/** The fields of an answer that continue on its next page. */
const LISTS = /** @type {const} */ ([
  "entries",
  "differences",
  "spaces",
  "closings",
  "closingRequests",
  "erasures",
  "grants",
  "agreements",
]);

/** Returns whether `query` skips the beginning of its result. @param {Query} query */
function hasStart(query) {
  if (query.name === "history") return query.from !== null;
  if (query.name === "confidential") return query.from > 0;
  if (query.name === "histories" && query.version !== null) return true;
  return "from" in query && query.from.length > 0;
}

/**
 * Returns the query that continues `query` at `from`, or null if nothing follows.
 * @param {Query} query @param {Answer["next"]} from @param {number | null} [version]
 */
function continued(query, from, version = null) {
  if (from === null) return null;
  return /** @type {Query} */ ({ ...query, from, ...(query.name === "histories" && { version }) });
}

/** Returns whether two queries differ at most in their limits. @param {Query[]} queries */
function areSame(...queries) {
  const [one, other] = queries.map((query) => /** @type {Query} */ ({ ...query, limit: 1 }));
  return same(writeQuery(one), writeQuery(other));
}

/**
 * Returns the first closing on `page`, if the range of `query` starts in it and is being dropped.
 * @param {Query} query @param {Answer} page
 */
function droppedAtStart(query, page) {
  const closing = page.closings?.[0];
  const key = firstKey(query);
  if (!closing || !key || !("prefix" in query)) return null;

  const isDropped = closing.phase === "dropping" || closing.phase === "closed";
  return isDropped && startsWith(key, closing.prefix) ? closing : null;
}

/** @param {Answer[]} pages @returns {WholeAnswer[]} */
export function joinPages(pages) {
  /** @type {WholeAnswer[]} */
  const answers = [];
  /** @type {Query | null} */
  let expected = null;

  for (const page of pages) {
    const whole = answers[answers.length - 1];
    if (!expected) {
      if (hasStart(page.query)) throw new ProofError("the first page of an answer is missing");
      const end = { next: null, ...("nextVersion" in page && { nextVersion: null }) };
      answers.push({ ...page, ...end, closed: [] });
      expected = continued(page.query, page.next, page.nextVersion);
    } else if (areSame(page.query, expected)) {
      for (const name of LISTS) {
        const items = /** @type {unknown[] | undefined} */ (whole[name]);
        items?.push(...(page[name] ?? []));
      }
      whole.hasNeighbours ||= page.hasNeighbours;
      expected = continued(page.query, page.next, page.nextVersion);
    } else {
      const closing = droppedAtStart(expected, page);
      if (!closing) throw new ProofError("a page of an answer is missing or out of order");
      whole.closed.push(closing);
      expected = continued(expected, endOf(closing));
    }
  }

  if (expected) throw new ProofError("the last page of an answer is missing");
  return answers;
}
