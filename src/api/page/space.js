// @ts-check
// One space: who may write it, its rules now or earlier, its readers, and its usage.

import { bytes, same, startsWith } from "./bytes.js";
import { isClosed } from "./closed.js";
import { PRIVATE } from "./disclosure.js";
import { el, heading, link, note, pager, remark, table } from "./dom.js";
import { closingsTable, lacking, spaceFacts } from "./entries.js";
import { numberIn, to } from "./places.js";
import { momentOf, rangeOf } from "./queries.js";
import * as show from "./shown.js";
import { unprovedHeading, verdict } from "./trust.js";
import { size } from "./units.js";
import { usage } from "./usage.js";

/** @import { View } from "./app.js" */
/** @import { ConfidentialSpace, FoundRules } from "./answers.js" */
/** @import { Content } from "./dom.js" */
/** @import { Member } from "./member.js" */
/** @import { ProvedPage } from "./proofs.js" */

/** The ledger keeps no total for a space, so the page counts this many of its keys at most. */
const KEYS_COUNTED = 200;

/** Returns the proved readers if the space is confidential. @param {Member} member */
export async function readersOf(member, /** @type {Uint8Array} */ prefix) {
  if (!startsWith(prefix, PRIVATE)) return null;
  const query = /** @type {const} */ ({ name: "confidential", reader: null, from: 1, limit: 1 });
  const proved = await member.page({ ...query, key: prefix });
  const found = proved.confidential;
  return found && !found.isRemoved && same(found.prefix, prefix) ? { ...found, proved } : null;
}

/** @param {Partial<FoundRules>} found @returns {Content} */
export function rulesTable({ ruleSet: set, areRulesDropped }) {
  if (areRulesDropped) return el("p", { class: "note" }, "Those rules are no longer retained.");
  if (!set || set.rules.length === 0) {
    return el("p", { class: "note" }, "No rules restrict what the writers may write.");
  }
  const rows = set.rules.map(({ message, expression }) => [
    show.words(message),
    el("code", {}, show.words(expression, "\n\t")),
  ]);
  return [
    table(["Message of a rejection", "What must be true"], rows),
    remark(
      `Rule set ${set.number}, signed by `,
      show.signer(set),
      " at ",
      show.time(set.time),
      ".",
    ),
  ];
}

/** @param {ConfidentialSpace} space @returns {Content} */
export function readersTable({ readers, epoch, hidesNames }) {
  const rows = readers.map(({ name, key, firstEpoch }) => [
    show.words(name),
    link(to("client", key), show.short(key)),
    ["nothing yet", "everything"][firstEpoch] ?? `what was written from key epoch ${firstEpoch} on`,
  ]);
  const what = hidesNames ? "Values and the names of keys are" : "Values are";
  const known = `signers, times${hidesNames ? "" : ", keys"} and approximate sizes`;
  return [
    table(["Reader", "Signing key", "May read"], rows),
    remark(
      `${what} encrypted, currently in key epoch ${epoch}. Everyone can see ${known}. `,
      "This page never asks for a private key, so read the values with ",
      el("code", {}, "consortium get"),
      ".",
    ),
  ];
}

/** @param {ProvedPage | null} list It is null if the whole space is closed. */
function contents(list) {
  if (!list) return "The records of this space have moved to archives.";
  const { entries, next } = list;
  const total = entries.reduce((sum, { key, value }) => sum + key.length + (value?.length ?? 0), 0);
  const least = next === null ? "" : "at least ";
  const keys = show.count(entries.length, "key");
  return `The space holds ${least}${keys}, with ${least}${size(total)} in current keys and values.`;
}

/** @param {Member} member @param {ProvedPage} page @returns {Content[]} */
function closedPrefixes(member, page) {
  if (!page.closings?.length) return [];
  return [
    el("h2", {}, "Closed prefixes"),
    verdict(member, page, "closings"),
    closingsTable(page.closings),
    page.next !== null && remark("There are more. List them with: consortium space show"),
  ];
}

/**
 * Returns the moment whose rules are shown, which is a block or the instant before a time.
 * @param {number | undefined} height @param {string | null} before
 */
function momentOfRules(height, before) {
  const moment = momentOf(height ?? before ?? undefined);
  if (!moment || "height" in moment) return moment;
  return { microseconds: Number(moment.microseconds) - 1 };
}

/** @type {View} */
export async function space(member, { subject, options }) {
  if (member.genesis.application !== "records") return lacking(member, "Space");
  const page = await member.page({ name: "spaces", ...rangeOf(subject, { limit: 1 }) });
  const found = page.spaces.find(({ prefix }) => prefix.length <= subject.length);
  if (!found) {
    const none = note("plain", "There is no such space.", link(to("spaces"), "All spaces"));
    return [heading("Space", show.data(subject)), verdict(member, page, "space"), none];
  }
  const [{ prefix }, height] = [found, numberIn(options.get("at"))];
  const at = momentOfRules(height, options.get("before"));
  const owners = found.owner.split(",").map((name) => name.split("/")[0]);
  const writers = found.writers.map((name) => name.split("/")[0]);
  const [rules, readers, list, closings, accounts] = await Promise.all([
    member.page({ name: "rules", prefix, at }),
    readersOf(member, prefix),
    member
      .page({ name: "list", ...rangeOf(prefix, { limit: KEYS_COUNTED }), at: null })
      .catch((error) => (isClosed(error) ? null : Promise.reject(error))),
    member.page({ name: "closings", ...rangeOf(prefix, { limit: KEYS_COUNTED }) }),
    usage(member, [...owners, ...writers]),
  ]);
  const set = rules.ruleSet;
  // The height of inherited rules means nothing on this ledger, but their time does.
  const earlier =
    set &&
    (member.hasInherited(set)
      ? to("space", prefix, { before: set.time })
      : to("space", prefix, { at: set.height - 1 }));
  return [
    heading(readers ? "Confidential space" : "Space", show.prefix(prefix)),
    verdict(member, page, "space"),
    spaceFacts(found),
    pager({
      "Show its records": to("keys", prefix),
      "Shared tables": startsWith(prefix, bytes("_tables/")) && to("tables"),
    }),
    el(
      "h2",
      {},
      "Rules",
      height !== undefined && [" at block ", show.blockLink(height)],
      at && "microseconds" in at && [" at ", show.time(at.microseconds)],
    ),
    verdict(member, rules, "rules"),
    rulesTable(rules),
    pager({
      "Current rules": at !== null && to("space", prefix),
      "Earlier rules": set && set.number > 1 && earlier,
    }),
    el("h2", {}, "Readers"),
    readers && verdict(member, readers.proved, "readers"),
    readers
      ? readersTable(readers)
      : el("p", { class: "note" }, "Every member can read this space. It is not encrypted."),
    ...closedPrefixes(member, closings),
    unprovedHeading("Usage", member.status.name),
    el("p", {}, contents(list), " Storage is charged to the accounts of its owner and writers:"),
    accounts,
  ];
}
