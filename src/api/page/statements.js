// @ts-check
// Says in words what a verified file proves. Each sentence continues "This file proves that".
//
// A sentence claims only what the proof covers. For example, the proof of a transaction has the
// signer's key but not its name, and a page of a list covers only part of a prefix.

import { AS_PROVED_MS, agreementFacts, agreementsTable } from "./agreements.js";
import { timeOf } from "./bytes.js";
import { el, remark, soft, table } from "./dom.js";
import { closingsTable, entriesTable, spaceFacts } from "./entries.js";
import { digestIn } from "./operations.js";
import * as show from "./shown.js";
import { readersTable, rulesTable } from "./space.js";
import { operationOf, provedFacts } from "./transaction.js";
import { placeholderChanges } from "./updates.js";

/** @import { FoundRules } from "./answers.js" */
/** @import { Content } from "./dom.js" */
/** @import { Genesis } from "./genesis.js" */
/** @import { ProvedPages, WholeAnswer } from "./pages-file.js" */
/** @import { Certified, ProvedPage, ProvedTransaction, Verifier } from "./proofs.js" */
/** @import { Moment } from "./queries.js" */
/** @import { Entry, Version } from "./records.js" */
/** @typedef {[HTMLElement, ...Content[]]} Statement A sentence, and the details for it. */

const KEY_CHARACTERS = 200;
/** A browser needs seconds to lay out a longer table. */
const VERSIONS_SHOWN_MAX = 2000;
const REMOVED_KEYS =
  "A key that a ballot or a retention limit has removed entirely would not appear.";
const CLAIMED_NAME =
  " The name of the key is hidden from the ledger, so it is only the signer's claim." +
  " Another record may claim the same name, even in a write-once space.";

/**
 * A template for a part of a sentence. Bytes in it are shown as a key.
 * @param {TemplateStringsArray} fixed @param {(Content | Uint8Array)[]} values
 */
function say(fixed, ...values) {
  const shown = values.map((it) => (it instanceof Uint8Array ? show.data(it, KEY_CHARACTERS) : it));
  return el("span", {}, ...fixed.flatMap((piece, i) => [piece, shown[i]]));
}

/** @param {Uint8Array} key @param {Uint8Array} value @returns {Content} */
function valueOf(key, value) {
  const sealed = show.sealed(key, value);
  if (sealed) return el("p", { class: "note" }, sealed);
  const isDigest = digestIn(value) && remark("This is the digest of a forgettable value.");
  return [show.whole(value, "card"), isDigest];
}

/**
 * Returns whether `moment` is after the proof's block, so that later blocks can change the answer.
 * @param {Moment} moment @param {Certified} certified
 */
function isBeyond(moment, { height, time }) {
  if (!moment) return false;
  return "height" in moment ? moment.height > height : timeOf(moment.microseconds) > time;
}

/** @param {NonNullable<Moment>} moment */
function named(moment) {
  if ("height" in moment) return `block ${show.number(moment.height)}`;
  return show.time(moment.microseconds);
}

/**
 * Says when a fact held, which is never after the proof's block.
 * @param {Moment} moment @param {Certified} certified
 */
function when(moment, certified) {
  if (isBeyond(moment, certified)) return say`at ${show.time(certified.time)}`;
  return say`at ${named(moment ?? { height: certified.height })}`;
}

/**
 * States the figures that the offline verifier has computed from a file.
 * @param {{key: Uint8Array, at: Moment, month: string}} about @param {Certified} certified
 */
export function hadTotals({ key, at, month }, certified) {
  const dated = month && `, counting the records that are dated up to the end of ${month}`;
  const fact = say`${key} had these totals ${when(at, certified)}${dated}.`;
  if (!at || !isBeyond(at, certified)) return fact;
  return say`${fact} It shows nothing about ${named(at)}, which is after its block.`;
}

/** Says who wrote a version and when. @param {Version} it */
export function wrote(it, key = it.key) {
  const what = `${it.value ? "wrote" : "deleted the value in"} version ${show.number(it.version)}`;
  return say`${show.signer(it)} ${what} of ${key} at ${show.time(it.time)}`;
}

/** @param {Entry | null} entry */
function briefly(entry) {
  if (!entry?.value) return soft(entry?.state === "not_kept" ? "no longer retained" : "no value");
  return show.sealed(entry.key, entry.value) ?? show.brief(entry.value);
}

/** @param {FoundRules | null | undefined} found @returns {Content[]} */
function appliedRules(found) {
  if (!found?.ruleSet?.rules.length && !found?.areRulesDropped) return [];
  return [el("h2", {}, "Rules that applied to it"), rulesTable(found)];
}

/** @param {ProvedTransaction} proved @param {Genesis} genesis @returns {Statement} */
function ofTransaction(proved, { application, founders }) {
  const operation = operationOf(proved, application);
  const subject = [operation?.key, operation?.prefix].find((it) => it instanceof Uint8Array);
  const what = operation
    ? say`the operation ${el("code", {}, operation.name)}${subject && say` of ${subject}`}`
    : "an operation";
  const signed = say`the key ${show.short(proved.client)} signed ${what}`;
  const outcome = proved.code === 0 ? "executed" : "rejected";
  const { height, time } = proved.certified;
  const at = proved.height === height && say`, at ${show.time(time)}`;
  const block = say`block ${show.number(proved.height)}${at}`;
  const founder = founders.find((it) => it.identity === proved.client);
  const whose = founder
    ? say`The genesis file lists that key for the founder ${show.words(founder.name)}.`
    : "The file does not prove a name for that key.";
  return [
    say`${signed}, which the ledger ${outcome} in ${block}. ${whose}`,
    ...provedFacts(proved, operation),
  ];
}

/**
 * Says what the ledger itself no longer has of some histories, and shows their versions.
 * @param {Entry[]} entries @returns {Content[]}
 */
function historyDetails(entries) {
  const rows = entries.slice(0, VERSIONS_SHOWN_MAX).map((it) => {
    if (it.state === "not_kept") return [show.keyLink(it.key), "earlier", briefly(it), "", ""];
    const value = it.state === "present" ? briefly(it) : soft(it.state);
    const written = [show.signer(it), show.time(it.time)];
    return [show.keyLink(it.key), show.number(it.version), value, ...written];
  });
  const shortened = entries.filter(({ state }) => state === "not_kept").length;
  const erased = entries.filter(({ state }) => state === "forgotten").length;

  return [
    shortened > 0 &&
      remark(`For ${show.count(shortened, "key")}, earlier versions are no longer retained.`),
    erased > 0 && remark(`For ${show.count(erased, "version")}, the value has been erased.`),
    remark(REMOVED_KEYS),
    table(["Key", "Version", "Value", "Signer", "Time"], rows),
    rows.length < entries.length &&
      remark(`These are the first ${show.number(rows.length)} rows. consortium verify shows all.`),
  ];
}

/** @param {ProvedPages} proved @returns {Statement} */
function ofPages({ answers, certified, proof }) {
  const statements = answers.map((answer) =>
    ofPage({ ...answer, kind: "page", certified, proof }, answer.closed),
  );
  const [[sentence, ...details], ...others] = statements;
  const further = others.flatMap(([other, ...more]) => [
    el("p", { class: "note statement" }, "In the same state, ", other),
    ...more,
  ]);
  return [sentence, ...details, ...further];
}

/**
 * @param {ProvedPage} page @param {WholeAnswer["closed"]} [closed] The prefixes that it lacks.
 * @returns {Statement}
 */
function ofPage(page, closed = []) {
  const { query, certified } = page;
  const [sentence, ...details] = ofAnswer(page, closed);

  const moments = query.name === "diff" ? [query.since, query.until] : ["at" in query && query.at];
  const later = moments.find((moment) => moment && isBeyond(moment, certified));
  if (!later) return [sentence, ...details];
  const limit = say`It shows nothing about ${named(later)}, which is after its block.`;
  return [say`${sentence} ${limit}`, ...details];
}

/** @param {ProvedPage} page @param {WholeAnswer["closed"]} closed @returns {Statement} */
function ofAnswer(page, closed) {
  const { query, entries, certified, next, agreements = [], readingKeys = [] } = page;
  const now = when(null, certified);
  const at = "at" in query ? when(query.at, certified) : now;
  const first = /** @type {Version | undefined} */ (entries[0]);
  const hasStart = "from" in query && query.from instanceof Uint8Array && query.from.length > 0;
  const gaps = closed.map(({ prefix }) => say` It leaves out the closed keys under ${prefix}.`);
  const part =
    next !== null || hasStart
      ? " It covers only one page, so there may be others."
      : gaps.length > 0 && say` It is not complete.${gaps}`;
  const under = "prefix" in query && query.prefix.length > 0 && say` under ${query.prefix}`;
  const removed = "at" in query && Boolean(query.at) && remark(REMOVED_KEYS);

  switch (query.name) {
    case "record":
    case "provenance": {
      if (query.name === "record" && !first)
        return [say`${query.key} had no value ${at}.`, removed];
      if (!first?.version)
        return [say`the ledger did not have that version of ${query.key} ${now}.`];
      const newest = query.name === "record" && say`, which was its newest version ${at}`;
      const value = first.value && valueOf(first.key, first.value);
      return [say`${wrote(first)}${newest}.`, value, ...appliedRules(page.provenance)];
    }
    case "history": {
      const rows = /** @type {Version[]} */ (entries).map((it) => {
        return [show.number(it.version), briefly(it), show.signer(it), show.time(it.time)];
      });
      const upTo = query.from !== null && ` up to version ${show.number(query.from)}`;
      const rest = (next !== null || upTo) && " It may have others.";
      return [
        say`${query.key} had ${first ? "these" : "no"} retained versions${upTo} ${now}.${rest}`,
        table(["Version", "Value", "Signer", "Time"], rows),
      ];
    }
    case "histories": {
      const isExact = !part && query.version === null;
      const count = entries.filter(({ state }) => state !== "not_kept").length;
      const those = `${isExact ? "exactly" : "at least"} ${show.count(count, "retained version")}`;
      return [say`the keys${under} had ${those} ${at}.${part}`, ...historyDetails(entries)];
    }
    case "list": {
      // A key whose version is no longer retained may have had no value at that time.
      const known = entries.filter(({ state }) => state !== "not_kept").length;
      const isExact = !part && known === entries.length;
      const keys = `${isExact ? "exactly" : "at least"} ${show.count(known, "key")}`;
      return [say`the ledger had ${keys}${under} ${at}.${part}`, entriesTable(entries), removed];
    }
    case "diff": {
      const rows = page.differences.map(({ key, before, after }) => {
        return [show.keyLink(key), briefly(before), briefly(after)];
      });
      const [since, until] = [query.since, query.until].map((it) => when(it, certified));
      const whole = rows.length > 0 ? "only these keys" : "no keys";
      const those = part ? `at least ${show.count(rows.length, "key")}` : whole;
      return [
        say`${those}${under} differ between the states ${since} and ${until}.${part}`,
        table(["Key", "Before", "After"], rows),
        remark(REMOVED_KEYS),
      ];
    }
    case "spaces": {
      const spaces = show.count(page.spaces.length, "space");
      return [say`${spaces} covered the keys${under} ${now}.${part}`, page.spaces.map(spaceFacts)];
    }
    case "closings":
      return [
        say`these closed prefixes overlapped the keys${under} ${now}.${part}`,
        closingsTable(page.closings ?? []),
      ];
    case "closing-requests": {
      const rows = (page.closingRequests ?? []).map(({ prefix, awaited, expires }) => {
        return [show.data(prefix), show.words(awaited.join(", ")), show.time(expires)];
      });
      const those = show.count(rows.length, "request");
      return [
        say`${those} to close a prefix overlapped the keys${under} ${now}.${part}`,
        table(["Prefix", "Waits for", "Expires"], rows),
      ];
    }
    case "erasures": {
      const rows = (page.erasures ?? []).map(({ key, version, erasedBy }) => {
        const versions = version === null ? "all, if any" : `up to ${show.number(version)}`;
        return [show.data(key), versions, show.signer(erasedBy), show.time(erasedBy.time)];
      });
      const those = show.count(rows.length, "erasure");
      return [
        say`the ledger listed ${those} of closed keys${under} ${now}.${part}`,
        table(["Key", "Versions", "Signer", "Time"], rows),
      ];
    }
    case "rules":
      return [say`this was the state of the rules of ${query.prefix} ${at}.`, rulesTable(page)];
    case "confidential": {
      const space = page.confidential;
      if (!space || space.isRemoved)
        return [say`${query.key} was in no confidential space ${now}.`];
      return [say`${space.prefix} had these readers ${now}.`, readersTable(space)];
    }
    case "reading-keys": {
      const rows = readingKeys.map((it) => [show.signer(it), show.time(it.time)]);
      const those = `${rows.length} of ${show.count(query.keys.length, "key")}`;
      return [say`${those} had announced a reading key ${now}.`, table(["Signer", "Time"], rows)];
    }
    case "signatures": {
      const those = show.count(page.signatures?.length ?? 0, "signature");
      return [say`The ledger held ${those} for this query ${now}, which may not be valid.`];
    }
    case "agreements": {
      const those = show.count(agreements.length, "unfinished agreement");
      const sentence = say`${show.words(query.member)} had ${those} ${now}.${part}`;
      return [sentence, agreementsTable(agreements, undefined, AS_PROVED_MS)];
    }
    case "agreement":
    case "agreement-terms": {
      const [found] = agreements;
      if (!found) return [say`the ledger retained no agreement ${show.short(query.id)} ${now}.`];
      const mayHaveUpdate = placeholderChanges(found.transaction) !== null;
      const parties = show.listed(found.parties.map(({ name }) => name));
      const outcome =
        found.state === "executed"
          ? "All parties accepted it, and the ledger executed it."
          : say`It had not executed ${now}, and was ${found.state}.`;
      return [
        say`${show.signer(found.proposer)} proposed this transaction to ${parties}. ${outcome}`,
        ...agreementFacts(found, [], mayHaveUpdate && query.name === "agreement", AS_PROVED_MS),
      ];
    }
  }
}

/**
 * @param {ReturnType<Verifier["check"]> | ProvedPages} proved @param {Genesis} genesis
 * @returns {Statement}
 */
export function statementOf(proved, genesis) {
  switch (proved.kind) {
    case "transaction":
      return ofTransaction(proved, genesis);
    case "value": {
      const [{ key, value }, now] = [proved, when(null, proved.certified)];
      // The map proves a closed key absent too.
      if (!value && genesis.application === "records") {
        return [say`${key} had no value ${now}, or was closed.`];
      }
      return [say`${key} had ${value ? "this" : "no"} value ${now}.`, value && valueOf(key, value)];
    }
    case "page":
      return ofPage(proved);
    case "pages":
      return ofPages(proved);
    case "disclosure": {
      const { key, value, provenance, isNameClaimed } = proved;
      const version = /** @type {Version} */ (provenance.entry);
      return [
        say`${wrote(version, key)}, with this confidential value.${isNameClaimed && CLAIMED_NAME}`,
        show.whole(value, "card"),
        remark("A reader has disclosed this version, and no other encrypted value."),
        ...appliedRules(provenance),
      ];
    }
  }
}
