// @ts-check
// Shows one record with its actions, its fields, its account, its history and its proof.

import { el, note, soft, tag } from "../dom.js";
import { to } from "../places.js";
import { folded } from "../values.js";
import { readRelated, relatedSection, totalsOf } from "./account.js";
import { actionsOf } from "./actions.js";
import { documentsOf, inSpace, request } from "./api.js";
import { columnsFor, exact, isSame, labelOf, moment, replacement } from "./cells.js";
import { isUnchecked, shownField, shownValue, signer, valueIn } from "./cells.js";
import { action, Dialog, titled, warning } from "./controls.js";
import { termOf } from "./draft.js";
import { erasureOf } from "./erasure.js";
import { evidenceOf } from "./evidence.js";
import { mayChange, openCorrection, openForm } from "./form.js";
import { redraw, topBar, whyReadOnly } from "./layout.js";
import { inLabels } from "./problems.js";
import { isOutOfDate } from "./query.js";
import { lacksOnlyAcceptance, showReview } from "./review.js";
import { onChange, spaceNamed } from "./session.js";

/** @import { Related } from "./account.js" */
/** @import { Change, Field, History, Row, Space, Trial } from "./types.js" */

/** @type {Record<Exclude<Row["state"], "present">, string>} */
const MISSING = {
  absent: "This record does not exist.",
  forgotten: "This record has been erased.",
  unreadable: "Your company cannot decrypt this record.",
  closed: "This record is closed, and has moved to the archives.",
  withheld: "The members did not provide this record's value.",
};

/** How long the page of a record waits to learn whether the record can be deleted. */
const TRIAL_MS = 3000;
/** How often the page asks again while the related records are out of date. */
const LOADING_PAUSE_MS = 2000;

/** @param {Row | undefined} row */
const namesIn = (row) => [
  ...Object.keys(row?.fields ?? {}),
  ...(row?.hidden_fields ?? []).map((hidden) => hidden.name),
];

/** @param {Space} space @param {Row} row @param {string} name @param {Field} [field] */
const shownIn = (space, row, name, field) =>
  shownField(row, name, field, { read: documentsOf(space, row), erased: row.erased_documents });

/** Says who has signed, and when. @param {Pick<Row, "version" | "signers" | "time">} row */
const originOf = ({ version, signers, time }) =>
  el(
    "div",
    { class: "version" },
    el("strong", {}, `Version ${version ?? 0}`),
    signers.map(signer),
    time && soft(moment(time)),
  );

/** @param {Space} space @param {Row} row */
function fieldsOf(space, row) {
  if (row.breach) return disputedFields(space, row);
  if (row.state !== "present") return note("plain", MISSING[row.state]);
  if (!row.fields)
    return el("div", { class: "card value", tabindex: "0" }, shownValue(undefined, row.text));

  const names = [...space.fields.map((field) => field.name), ...namesIn(row)];
  const pairs = columnsFor(space.fields, names).map(({ name, field, label }) => [
    el("dt", {}, label),
    el("dd", { class: name === space.amount ? "amount" : "" }, shownIn(space, row, name, field)),
  ]);
  return el("dl", { class: "facts card" }, pairs);
}

/** @param {Space} space @param {Row} row @returns {HTMLElement | null} */
function disputedFields(space, row) {
  const fields = row.dispute?.fields;
  if (!fields) return null;
  const facts = fieldsOf(space, { ...row, state: "present", breach: undefined, fields });
  return el("section", {}, el("h2", {}, "Disputed values"), facts);
}

/**
 * Says who has broken which rule, and offers the correction.
 * @param {Space} space @param {Row} row @param {History} history @param {() => void} reload
 */
function breachOf(space, row, history, reload) {
  const { breach, dispute } = row;
  if (!breach) return null;

  let remedy = "Until it is corrected, it counts in no task, sum or export.";
  if (space.mode === "once" || history.is_closed) {
    remedy = "It counts in no task, sum or export, and it cannot be changed.";
  }
  const mayCorrect = dispute && mayChange(space) && !history.is_closed;
  const correct = () => openCorrection(space, row, reload);
  return warning(
    isUnchecked(breach) ? "This record may break a rule." : "This record breaks a rule.",
    el("p", {}, inLabels(breach, space)),
    dispute && originOf({ version: row.version, ...dispute }),
    el("p", {}, remedy),
    mayCorrect && action("Correct", correct, { look: "primary", picture: "edit" }),
  );
}

/** Shows what a version changed. @param {Space} space @param {Row} row @param {Row} [before] */
function difference(space, row, before) {
  if (row.breach) return null;
  if (row.state !== "present") return soft(row.state === "absent" ? "Deleted" : MISSING[row.state]);
  if (!row.fields) return shownValue(undefined, row.text, { isBrief: true });

  const hasBefore = before?.state === "present";
  const differs = (/** @type {string} */ name) =>
    !hasBefore || !isSame(valueIn(row.fields, name), valueIn(before.fields, name));
  const names = [...namesIn(row), ...namesIn(before)].filter(differs);
  const lines = columnsFor(space.fields, names).map(({ name, field, label }) => {
    const shown = (/** @type {Row} */ it) => shownIn(space, it, name, field);
    const change = hasBefore ? replacement(shown(before), shown(row)) : shown(row);
    return el("div", { class: "change" }, soft(label), el("div", {}, change));
  });
  if (!hasBefore) return folded(soft("All fields"), () => el("div", {}, lines));
  return lines.length > 0 ? lines : soft("No field that you can read has changed.");
}

/** @param {Space} space @param {Row} row @param {Row} [before] */
function historyItem(space, row, before) {
  return el(
    "li",
    {},
    originOf(row),
    row.breach &&
      el(
        "p",
        {},
        !isUnchecked(row.breach) && [tag("bad", "Breach"), " "],
        inLabels(row.breach, space),
      ),
    difference(space, row, before),
  );
}

/** Lists versions, and reads older ones on request. @param {Space} space @param {string} key */
function historyOf(space, key, /** @type {History} */ { versions, next }) {
  // The last version is the basis of a comparison, so the next page starts with it.
  const shown = next === undefined || versions.length < 2 ? versions : versions.slice(0, -1);
  const items = shown.map((row, i) => historyItem(space, row, versions[i + 1]));

  const readOlder = async () => {
    const query = { key, from: versions[shown.length]?.version ?? next };
    older.replaceWith(
      ...historyOf(space, key, await request("GET", inSpace(space, "history"), { query })),
    );
  };
  /** @type {HTMLElement} */
  const older = el("li", {}, action("Show older versions", readOlder));
  return next === undefined ? items : [...items, older];
}

/** @param {Space} space @param {Row} row @param {AbortSignal} [signal] */
async function tryDeletion(space, row, signal) {
  /** @type {Change} */
  const change = { action: "delete", space: space.name, key: row.key, version: row.version };
  /** @type {Trial} */
  const { problem } = await request("POST", "v1/dry-runs", { body: { changes: [change] }, signal });
  return { change, problem };
}

/** Asks the desk, because `deletable = false` is a rule that the page does not get. */
async function mayDelete(/** @type {Space} */ space, /** @type {Row} */ row) {
  if (!mayChange(space) || space.mode !== "changeable" || space.has_hidden_fields) return false;
  if (row.state !== "present" && !row.dispute) return false;

  // If there is no answer, the button stays and reports what is wrong.
  const trial = await tryDeletion(space, row, AbortSignal.timeout(TRIAL_MS)).catch(() => null);
  const problem = trial?.problem;
  return !problem || problem.code === "changed" || lacksOnlyAcceptance(problem);
}

/** @param {Space} space @param {Row} row @param {() => void} onDone */
async function reviewDeletion(space, row, onDone) {
  const { change, problem } = await tryDeletion(space, row);
  if (problem && !lacksOnlyAcceptance(problem)) throw new Error(problem.message);

  const terms = [termOf(change, [row], row.key)];
  showReview(new Dialog("panel"), {
    changes: [change],
    terms,
    problem,
    onDone,
  });
}

/**
 * @param {Space} space @param {Row} row @param {History} history @param {boolean} isDeletable
 * @param {Related[]} related @param {() => void} reload
 */
function page(space, row, history, isDeletable, related, reload) {
  const { key } = row;
  const evidence = evidenceOf(space, row);
  const isEditable = mayChange(space) && row.state === "present" && !history.is_closed;
  const buttons = [
    isDeletable && action("Delete", () => reviewDeletion(space, row, reload), { look: "quiet" }),
    ...evidence.buttons,
    isEditable && action("Edit", () => openForm(space, [row], reload), { picture: "edit" }),
  ];

  const versions = historyOf(space, key, history);
  const body = el(
    "div",
    {},
    breachOf(space, row, history, reload),
    history.is_closed && note("plain", "This record is closed, so it can no longer be changed."),
    actionsOf(space, row, reload),
    totalsOf(space, row),
    fieldsOf(space, row),
    related.map(relatedSection),
    versions.length > 0 &&
      el(
        "section",
        { class: "history" },
        el("h2", {}, "History"),
        el("ol", { class: "timeline" }, versions),
      ),
    evidence.printed,
  );
  const details = el(
    "div",
    { class: "details" },
    row.signers.length > 0 && [
      el("h2", {}, "Signed by"),
      ...row.signers.map((by) => el("p", {}, signer(by))),
    ],
    row.time && titled("Last change", el("p", {}, moment(row.time))),
    evidence.caution && titled("Proof", evidence.caution),
    erasureOf(space, row, reload),
    space.write_obstacle && titled("Read only", whyReadOnly(space)),
  );
  return [
    topBar(exact(key), { parent: [to("space", space.name), labelOf(space)], buttons }),
    el("div", { class: "content with-details record" }, body, details),
  ];
}

/** @type {import("./layout.js").View} */
export async function record({ subject, signal }) {
  const [name, ...rest] = subject.split("/");
  const space = spaceNamed(name);
  if (!space) throw new Error("There is no such space, or you may not read it.");

  const element = el("div", {});
  let drawn = "";
  const load = async () => {
    const options = { query: { key: rest.join("/") }, signal };
    /** @type {[Row, History, Related[]]} */
    const [row, history, related] = await Promise.all([
      request("GET", inSpace(space, "record"), options),
      request("GET", inSpace(space, "history"), options),
      readRelated(space, options.query.key, signal),
    ]);
    if (related.some(({ found }) => isOutOfDate(found))) setTimeout(reload, LOADING_PAUSE_MS);

    // Most changes of the space are about other records, and must not disturb the reader.
    const current = JSON.stringify([row, history, related]);
    if (current === drawn) return;
    const isDeletable = !history.is_closed && (await mayDelete(space, row));
    signal.throwIfAborted();
    drawn = current;
    redraw(element, page(space, row, history, isDeletable, related, reload));
  };

  // A running request may finish first, or the account of a busy space would never be drawn.
  let running = load();
  let isQueued = false;
  const reload = async () => {
    if (isQueued) return;
    isQueued = true;
    await running;
    isQueued = false;
    // The side bar reports it if the desk cannot be reached.
    running = load().catch(() => {});
  };
  await running;

  // Totals and actions also depend on the records that refer to this one, and that it refers to.
  const sources = [
    name,
    ...space.related.map((other) => other.space),
    ...space.fields.flatMap((field) => field.refers_to ?? []),
  ];
  for (const source of sources) onChange(`space ${source}`, signal, reload);
  return [element];
}
