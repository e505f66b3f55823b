// @ts-check
// Shows one record with its fields, the records that refer to it, its history and its proof.

import { el, link, note, soft, tag } from "../dom.js";
import { to } from "../places.js";
import { number, words } from "../shown.js";
import { download, inSpace, request } from "./api.js";
import { amount, columnsFor, isSame, labelOf, moment, replacement } from "./cells.js";
import { isUnchecked, shownField, shownValue, signer, valueIn } from "./cells.js";
import { action, Dialog, toast, warning } from "./controls.js";
import { termOf } from "./draft.js";
import { mayChange, openForm } from "./form.js";
import { redraw, topBar } from "./layout.js";
import { Query } from "./query.js";
import { showReview } from "./review.js";
import { onChange, session, spaceNamed } from "./session.js";
import { Latest } from "./waiting.js";

/** @import { Showing } from "./cells.js" */
/** @import { Change, History, Row, Space, Trial } from "./types.js" */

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
const PROOF_WARNING = "The proof can include the private values that you see. Share it with care.";

/** @param {Row | undefined} row */
const namesIn = (row) => [
  ...Object.keys(row?.fields ?? {}),
  ...(row?.hidden_fields ?? []).map((hidden) => hidden.name),
];

/** @param {Space} space @param {Row} row @returns {NonNullable<Showing["download"]>} */
export const documentsOf =
  (space, { key, version }) =>
  ({ name, sha256 }) =>
    download(inSpace(space, "document"), name, { key, sha256, version });

/** @param {Space} space @param {Row} row */
function fieldsOf(space, row) {
  if (row.state !== "present") return note("plain", MISSING[row.state]);
  if (!row.fields)
    return el("div", { class: "card value", tabindex: "0" }, shownValue(undefined, row.text));

  const names = [...space.fields.map((field) => field.name), ...namesIn(row)];
  const pairs = columnsFor(space.fields, names).map(({ name, field, label }) => [
    el("dt", {}, label),
    el("dd", {}, shownField(row, name, field, { download: documentsOf(space, row) })),
  ]);
  return el("dl", { class: "facts card" }, pairs);
}

/** @param {Row} row */
function totalsOf({ totals = [] }) {
  const pairs = totals.map(({ name, value }) => [
    el("dt", {}, labelOf(name)),
    el("dd", {}, value === undefined ? soft("Private, or still being counted") : amount(value)),
  ]);
  return pairs.length > 0 && [el("h2", {}, "Totals"), el("dl", { class: "facts card" }, pairs)];
}

/** Shows what a version changed. @param {Space} space @param {Row} row @param {Row} [before] */
function difference(space, row, before) {
  if (row.state !== "present") return soft(row.state === "absent" ? "Deleted" : MISSING[row.state]);
  if (!row.fields) return shownValue(undefined, row.text, { isBrief: true });

  const hasBefore = before?.state === "present";
  const differs = (/** @type {string} */ name) =>
    !hasBefore || !isSame(valueIn(row.fields, name), valueIn(before.fields, name));
  const names = [...namesIn(row), ...namesIn(before)].filter(differs);
  const lines = columnsFor(space.fields, names).map(({ name, field, label }) => {
    const shown = (/** @type {Row} */ it) =>
      shownField(it, name, field, { download: documentsOf(space, it) });
    const change = hasBefore ? replacement(shown(before), shown(row)) : shown(row);
    return el("div", { class: "change" }, soft(label), el("div", {}, change));
  });
  return lines.length > 0 ? lines : soft("No field that you can read has changed.");
}

/** @param {Space} space @param {Row} row @param {Row} [before] */
function historyItem(space, row, before) {
  return el(
    "li",
    {},
    el(
      "div",
      { class: "version" },
      el("strong", {}, `Version ${number(row.version ?? 0)}`),
      row.signers.map(signer),
      row.time && soft(moment(row.time)),
    ),
    row.breach &&
      el("p", {}, !isUnchecked(row.breach) && [tag("bad", "Breach"), " "], words(row.breach)),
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

/** Links to the rows of other spaces that refer to a record. @param {Space} space */
function referrers(space, /** @type {string} */ key) {
  return session.rulebook.spaces.flatMap((other) =>
    other.fields
      .filter((field) => field.refers_to === space.name)
      .map(({ name }) => {
        const query = new Query(other.name);
        query.filters.push({ field: name, operator: "eq", value: key });
        const label = `${labelOf(other.name)} with this ${labelOf(name).toLowerCase()}`;
        return el("li", {}, link(query.address(), label));
      }),
  );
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
  if (!mayChange(space) || space.mode !== "changeable" || row.state !== "present") return false;
  if (space.has_hidden_fields) return false;

  // If there is no answer, the button stays and reports what is wrong.
  const trial = await tryDeletion(space, row, AbortSignal.timeout(TRIAL_MS)).catch(() => null);
  const problem = trial?.problem;
  if (!problem) return true;
  return ["changed", "needs_approval"].includes(problem.code) || Boolean(problem.partners?.length);
}

/** @param {Space} space @param {Row} row @param {() => void} onDone */
async function reviewDeletion(space, row, onDone) {
  const { change, problem } = await tryDeletion(space, row);
  const needsApproval = problem?.code === "needs_approval";
  if (problem && !problem.partners?.length && !needsApproval) throw new Error(problem.message);

  const terms = [termOf(change, [row], row.key)];
  showReview(new Dialog("panel"), {
    changes: [change],
    terms,
    partners: problem?.partners ?? [],
    needsApproval,
    onDone,
  });
}

/**
 * @param {Space} space @param {Row} row @param {History} history @param {boolean} isDeletable
 * @param {() => void} reload
 */
function page(space, row, history, isDeletable, reload) {
  const { key } = row;
  const file = `${space.name}-${key.replace(/[^\p{L}\p{N}]+/gu, "-").slice(0, 80)}.proof`;
  const hasPrivateValues = space.fields.some(
    ({ name, readers }) => readers.length > 0 && !isSame(valueIn(row.fields, name), null),
  );
  const saveProof = async () => {
    await download(inSpace(space, "proof"), file, { key });
    if (hasPrivateValues) toast(PROOF_WARNING, "lock");
  };
  const isEditable = mayChange(space) && row.state === "present" && !history.is_closed;
  const buttons = [
    isDeletable && action("Delete", () => reviewDeletion(space, row, reload), { look: "quiet" }),
    !space.has_hidden_fields && action("Download proof", saveProof, { picture: "download" }),
    isEditable &&
      action("Edit", () => openForm(space, [row], reload), { look: "primary", picture: "edit" }),
  ];

  const versions = historyOf(space, key, history);
  const links = referrers(space, key);
  const body = el(
    "div",
    {},
    row.breach &&
      warning(
        isUnchecked(row.breach) ? "This record may break a rule." : "This record breaks a rule.",
        el("p", {}, words(row.breach)),
        !isUnchecked(row.breach) &&
          el("p", {}, "Download its proof before you contact the signer."),
      ),
    history.is_closed && note("plain", "This record is closed, so it can no longer be changed."),
    fieldsOf(space, row),
    totalsOf(row),
    versions.length > 0 && [el("h2", {}, "History"), el("ol", { class: "timeline" }, versions)],
  );
  const details = el(
    "div",
    { class: "details" },
    row.signers.length > 0 && [
      el("h2", {}, "Signed by"),
      ...row.signers.map((by) => el("p", {}, signer(by))),
    ],
    row.time && [el("h2", {}, "Last change"), el("p", {}, moment(row.time))],
    links.length > 0 && [el("h2", {}, "Linked records"), el("ul", { class: "links" }, links)],
    hasPrivateValues && [el("h2", {}, "Proof"), el("p", { class: "soft" }, PROOF_WARNING)],
  );
  return [
    topBar(words(key), { parent: [to("space", space.name), labelOf(space.name)], buttons }),
    el("div", { class: "content with-details" }, body, details),
  ];
}

/** @type {import("./layout.js").View} */
export async function record({ subject, signal }) {
  const [name, ...rest] = subject.split("/");
  const space = spaceNamed(name);
  if (!space) throw new Error("There is no such space, or you may not read it.");

  const element = el("div", {});
  const latest = new Latest(signal);
  let drawn = "";
  let hasTotals = false;
  const load = async (/** @type {AbortSignal} */ signal) => {
    const options = { query: { key: rest.join("/") }, signal };
    /** @type {[Row, History]} */
    const [row, history] = await Promise.all([
      request("GET", inSpace(space, "record"), options),
      request("GET", inSpace(space, "history"), options),
    ]);

    // Most changes of the space are about other records, and must not disturb the reader.
    const current = JSON.stringify([row, history.is_closed]);
    if (current === drawn) return;
    const isDeletable = !history.is_closed && (await mayDelete(space, row));
    signal.throwIfAborted();
    drawn = current;
    hasTotals = row.totals !== undefined;
    redraw(element, page(space, row, history, isDeletable, reload));
  };
  // The side bar reports it if the desk cannot be reached.
  const reload = () => void latest.run(0, load).catch(() => {});

  await latest.run(0, load);
  // The totals change with the records that refer to this one.
  for (const other of session.rulebook.spaces) {
    const mayFeed = hasTotals && other.fields.some((field) => field.refers_to === space.name);
    if (other.name === space.name || mayFeed) onChange(`space ${other.name}`, signal, reload);
  }
  return [element];
}
