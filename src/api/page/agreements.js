// @ts-check
// The open agreements of one member, and one agreement with its parties and its transaction.

import { text } from "./bytes.js";
import { isClosed } from "./closed.js";
import { asking, el, facts, heading, link, note, pager, remark, soft, table, tag } from "./dom.js";
import { lacking, paging } from "./entries.js";
import { to } from "./places.js";
import { itemOf } from "./reading.js";
import * as show from "./shown.js";
import { terms } from "./terms.js";
import { verdict, verdictOfAll } from "./trust.js";
import { placeholderChanges } from "./updates.js";
import { summary } from "./values.js";

/** @import { View } from "./app.js" */
/** @import { Content, Tone } from "./dom.js" */
/** @import { Agreement } from "./answers.js" */
/** @import { Member } from "./member.js" */
/** @import { Item } from "./reading.js" */

const PAGE = 25;
/** Agreements can be large, so the overview asks for them less often than for the rest. */
const RECOUNT_MS = 30_000;
/** An open agreement is compared with the current values of this many of its keys. */
const KEYS_COMPARED = 10;
const ID = /^[0-9a-f]{64}$/;
/** @type {Record<string, Tone>} */
const TONES = { open: "open", executed: "good", rejected: "bad", expired: "plain" };

/** @param {Agreement} agreement */
const missing = ({ parties }) => parties.flatMap((it) => (it.acceptance ? [] : [it.name]));

/** Stands for the time of a saved proof, whose agreements may have executed since. */
export const AS_PROVED_MS = 0;

/**
 * An agreement expires only with the next block, which an idle ledger does not make.
 * @param {Agreement} it @param {number} nowMs
 */
const isOverdue = (it, nowMs) => it.state === "open" && Date.parse(it.deadline) <= nowMs;

/** @param {Agreement} it @param {number} nowMs */
function deadline(it, nowMs) {
  return [show.time(it.deadline), " ", isOverdue(it, nowMs) && tag("bad", "has passed")];
}

/** The quotes set a title apart from what the page itself says. @param {string} title */
const titled = (title) => el("q", {}, show.words(title));

/** @param {Agreement} agreement @returns {Content[]} */
function briefTerms({ transaction }) {
  const count = placeholderChanges(transaction);
  if (count !== null) return [soft(`Open it to read its ${show.count(count, "change")}`)];

  const [first, ...more] = transaction.do;
  return [
    first.value ? "Set " : "Delete ",
    show.data(first.key, show.BRIEF),
    more.length > 0 && soft(` and ${show.count(more.length, "more change")}`),
    first.value && el("div", {}, summary(itemOf(first.key, first.value), null)),
  ];
}

/** @param {Agreement[]} all @param {string} [none] */
export function agreementsTable(all, none, nowMs = Date.now()) {
  const rows = all.map((it) => {
    const { state } = it;
    return [
      link(to("agreement", it.id), show.short(it.id)),
      el("div", {}, it.title !== undefined && el("div", {}, titled(it.title)), ...briefTerms(it)),
      show.signer(it.proposer),
      state === "open" ? el("span", {}, show.listed(missing(it))) : tag(TONES[state], state),
      deadline(it, nowMs),
    ];
  });
  return table(["Agreement", "Terms", "Proposed by", "Waits for", "Deadline"], rows, none);
}

/**
 * Says in a sentence what has become of an agreement.
 * @param {Agreement} it @param {number} nowMs
 */
function standing(it, nowMs) {
  const { state, closedBy } = it;
  const parties = show.listed(it.parties.map(({ name }) => name));
  const proposal = el(
    "span",
    {},
    show.signer(it.proposer),
    " proposed these terms to ",
    parties,
    ". ",
  );
  const when = closedBy && show.time(closedBy.time);
  const lapsed = ["Not all of them accepted by ", show.time(it.deadline), ", so nothing changes."];
  const outcomes = {
    open: [
      "They take effect together if ",
      el("b", {}, show.listed(missing(it))),
      missing(it).length === 1 ? " accepts by " : " accept by ",
      show.time(it.deadline),
      ".",
    ],
    executed: ["All have accepted, and the terms took effect at ", when, "."],
    rejected: [
      "They were rejected",
      ...(closedBy ? [" by ", show.signer(closedBy), " at ", when] : []),
      ", so nothing changes.",
    ],
    expired: lapsed,
  };
  const outcome = isOverdue(it, nowMs) ? lapsed : outcomes[state];
  return el("p", { class: "note statement" }, proposal, outcome);
}

/**
 * @param {Agreement} it @param {Item[]} [present]
 * @param {boolean} [lacksTerms] Whether its transaction may stand for an update that was not read.
 * @returns {Content[]}
 */
export function agreementFacts(it, present = [], lacksTerms = false, nowMs = Date.now()) {
  const { state } = it;
  const canDecide = state === "open" && !isOverdue(it, nowMs);
  const parties = it.parties.map(({ name, acceptance }) => [
    show.words(name),
    acceptance ? tag("good", "accepted") : tag("plain", "has not accepted"),
    acceptance ? show.signer(acceptance) : soft("–"),
    acceptance ? show.time(acceptance.time) : soft("–"),
  ]);
  const command = (/** @type {string} */ verb) =>
    el("div", {}, el("code", {}, `consortium agreement ${verb} ${it.id}`));
  const compared = "Highlighted fields differ from the record's current value";
  const { transaction } = it.update ?? it;
  const isPartly = transaction.do.length > KEYS_COMPARED;
  return [
    standing(it, nowMs),
    el("h2", {}, "Terms"),
    it.title !== undefined && el("p", {}, "The proposer calls them ", titled(it.title), "."),
    ...(lacksTerms
      ? [note("open", "This proof does not contain the terms.", "They may set fields of records.")]
      : terms(transaction, present, it.update?.sets)),
    present.length > 0 &&
      remark(compared, isPartly && ` in the first ${KEYS_COMPARED} changes`, "."),
    el("h2", {}, "Parties"),
    table(["Party", "Decision", "Signed by", "Time"], parties),
    facts({
      State: [
        tag(TONES[state], state),
        state === "open" && el("span", {}, " waits for ", show.listed(missing(it))),
        it.closedBy && [" by ", show.signer(it.closedBy), ", ", show.time(it.closedBy.time)],
      ].flat(),
      Id: show.digest(it.id),
      Proposed: ["by ", show.signer(it.proposer), ", ", show.time(it.proposer.time)],
      Deadline: deadline(it, nowMs),
      "To decide": canDecide && [command("accept"), command("reject")],
    }),
  ];
}

/** An agreement cannot execute if its proposer or a party is gone. @param {any[]} signers */
function hasItsSigners(signers) {
  const keys = new Map(signers.map((it) => [it.name, it.key]));
  return (/** @type {any} */ { proposed_by, parties }) =>
    keys.get(proposed_by.signer) === proposed_by.client &&
    parties.every((/** @type {any} */ it) => keys.has(it.name));
}

/** The last count for the overview. @type {{signal: AbortSignal, ms: number, page: any}} */
let counted;

/** Says on the overview how many agreements wait for this member. @param {Member} member */
export async function waitingAgreements(member) {
  const { signal, status, genesis } = member;
  if (genesis.application !== "records") return null;
  if (counted?.signal !== signal || performance.now() - counted.ms > RECOUNT_MS) {
    const path = `v1/agreements?${new URLSearchParams({ member: status.name, limit: `${PAGE}` })}`;
    // A member that is not current refuses this query, and its overview must still say so.
    const page = await member.ifPermitted(path).catch(() => null);
    const names = page?.agreements?.length && (await member.said("v1/signers").catch(() => null));
    if (names) page.agreements = page.agreements.filter(hasItsSigners(names.signers));
    counted = { signal, ms: performance.now(), page };
  }
  const { agreements: all = [], next = null } = counted.page ?? {};
  const isOurs = (/** @type {any} */ party) =>
    !party.accepted_by && party.name.split("/")[0] === status.name;
  const { length } = all.filter(
    (/** @type {any} */ it) => Date.parse(it.deadline) > Date.now() && it.parties.some(isOurs),
  );
  const details = link(to("agreements"), "See the agreements");
  if (next !== null) return note("open", "This member has many open agreements.", details);
  const lead = `${show.count(length, "agreement")} ${length === 1 ? "waits" : "wait"}`;
  return length > 0 && note("open", `${lead} for this member.`, details);
}

/** @type {View} */
export async function agreements(member, { subject, options }) {
  if (member.genesis.application !== "records") return lacking(member, "Agreements");
  const [name, { from }] = [text(subject) || String(member.status.name), paging(options)];
  const page = await member.page({ name: "agreements", member: name, from, limit: PAGE });
  const label = "A member's name, or the id of an agreement";
  const field = { id: "party", "aria-label": label, placeholder: label };
  const find = (/** @type {string} */ typed) => {
    const word = typed.trim().toWellFormed();
    location.assign(ID.test(word) ? to("agreement", word) : to("agreements", word.split("/")[0]));
  };
  return [
    heading("Open agreements of", show.words(name)),
    remark(
      "An agreement is a transaction that executes only when all its parties have accepted it.",
    ),
    asking(field, "Show", find),
    verdict(member, page, "agreements"),
    agreementsTable(page.agreements ?? [], "No agreement of this member is open."),
    pager({
      "First page": from.length > 0 && to("agreements", name),
      "Next page": page.next !== null && to("agreements", name, { from: page.next }),
    }),
  ];
}

/** @type {View} */
export async function agreement(member, { subject }) {
  if (member.genesis.application !== "records") return lacking(member, "Agreement");
  const id = text(subject) ?? "";
  if (!ID.test(id)) return [heading("", "No such agreement"), remark("An id has 64 hex digits.")];
  let page = await member.page({ name: "agreement", id });
  if (page.agreements?.some(({ transaction }) => placeholderChanges(transaction) !== null)) {
    page = await member.page({ name: "agreement-terms", id });
  }
  const found = page.agreements?.[0];
  const why = "The ledger drops an agreement 30 days after it has closed.";
  const ordinary = found?.state === "open" ? (found.update ?? found).transaction.do : [];
  const changes = ordinary.slice(0, KEYS_COMPARED);
  const read = (/** @type {{key: Uint8Array}} */ { key }) =>
    member
      .page({ name: "record", key, at: null })
      .catch((error) => (isClosed(error) ? [] : Promise.reject(error)));
  const records = (await Promise.all(changes.map(read))).flat();
  const present = records
    .flatMap(({ entries }) => entries)
    .flatMap(({ key, value, state }) => (state === "present" ? [itemOf(key, value)] : []));
  return [
    heading("Agreement", show.short(id)),
    verdictOfAll(member, [page, ...records], "agreement"),
    ...(found
      ? agreementFacts(found, present)
      : [note("plain", "There is no such agreement.", why)]),
  ];
}
