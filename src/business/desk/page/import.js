// @ts-check
// Imports a spreadsheet, after a preview of what it would change.
//
// The import carries the preview's digest, so the desk refuses it if it would now do anything else.

import { el, note, remark, soft, tag } from "../dom.js";
import { clipped } from "../grid.js";
import { listed, words } from "../shown.js";
import { hasCode, inSpace, readRecord, request } from "./api.js";
import { columnsFor, isNumeric, isSame, labelOf, replacement } from "./cells.js";
import { company, companyName, shownField, shownValue, valueIn } from "./cells.js";
import { action, bullets, choice, Dialog, messageOf, toast } from "./controls.js";
import { toastFailure, warning } from "./controls.js";
import { termOf } from "./draft.js";
import { LayoutEditor, setting } from "./import-layout.js";
import { count, number, TIME_ZONE } from "./locale.js";
import { approvalNote, showReview } from "./review.js";
import { byName } from "./session.js";
import { inTurns, Latest, pause } from "./waiting.js";

/** @import { Tone } from "../dom.js" */
/** @import { Field, Import, Row, Space } from "./types.js" */
/** @typedef {Import["sample"][number] & {old?: Row}} Compared */
/** @typedef {Omit<Import, "sample"> & {sample: Compared[]}} Preview */

/** @type {Record<string, [Tone, string]>} */
const VERDICTS = {
  create: ["good", "new"],
  replace: ["open", "replaces"],
  update: ["open", "updates"],
  unchanged: ["plain", "unchanged"],
  keep: ["plain", "kept"],
  problem: ["bad", "problem"],
};
/** @type {[string, string][]} */
const EXISTING = [
  ["stop", "Report it as a problem"],
  ["keep", "Keep the record"],
  ["update", "Update these columns"],
  ["replace", "Replace the whole record"],
];

/** A time before any import. */
const LONG_AGO = "2000-01-01T00:00:00Z";
const PROGRESS_MS = 300;
/** Further notes are folded away, so that the rows stay in view. */
const OPEN_NOTES_MAX = 5;

/** @param {Preview} preview @param {boolean} isUpdate */
function figures({ created, replaced, unchanged, kept, skipped }, isUpdate) {
  const all = Object.entries({
    New: created,
    [isUpdate ? "Updated" : "Replaced"]: replaced,
    Unchanged: unchanged,
    Kept: kept,
    Skipped: skipped,
  });
  const items = all.map(([name, rows]) =>
    el("div", {}, el("dt", {}, name), el("dd", {}, number(rows))),
  );
  return el("dl", { class: "figures" }, items);
}

/** @param {string[]} parties */
const agreementNote = (parties) =>
  parties.length > 0
    ? note("plain", "This becomes an agreement with", parties.map(company))
    : approvalNote();

/**
 * Asks whether the rows that equal existing records have been imported before.
 * @param {Import["problems"]} problems @param {(importedAfter: string) => void} answer
 */
function equalRowsQuestion(problems, answer) {
  const now = problems.find((problem) => problem.new_after)?.new_after;
  if (!now) return null;

  return el(
    "p",
    {},
    action("These rows were imported before", () => answer(LONG_AGO)),
    " ",
    action("These rows are new records", () => answer(now)),
  );
}

/**
 * @param {Import["problems"]} problems @param {LayoutEditor} editor
 * @param {(importedAfter: string) => void} answer
 */
function problemList(problems, editor, answer) {
  const hasColumns = editor.layout.columns.length > 0;
  const items = problems.map(({ line, cell, field, message, may_be_subtotal }) => [
    line !== undefined && [`Line ${number(line)}`, cell && `, cell ${cell}`, ": "],
    field && [words(field), ": "],
    words(message),
    hasColumns &&
      line !== undefined && [
        action(`Skip line ${line}`, () => editor.skip(line)),
        may_be_subtotal && action(`Skip rows like line ${line}`, () => editor.skipLike(line)),
      ],
  ]);
  const list = bullets(items, { class: "problems", tabindex: "0" });
  const question = equalRowsQuestion(problems, answer);
  return warning("Nothing is imported until these problems are fixed.", list, question);
}

/** Says which values a replacement removes. @param {Preview} preview */
function removalList({ removals }) {
  if (removals.length === 0) return null;

  const items = removals.map(({ field, records }) => [
    labelOf(field),
    ` of ${count(records, "record")}`,
  ]);
  const advice = el("p", {}, "To keep them, choose “Update these columns” above.");
  return warning("This removes values.", bullets(items), advice);
}

/** Says who can read private values after the import, but not before. @param {Preview} preview */
function readerList({ new_readers }) {
  if (new_readers.length === 0) return null;

  const items = new_readers.map(({ company, fields, records }) => [
    words(companyName(company)),
    " becomes a reader of ",
    listed(fields.map(labelOf)),
    ` in ${count(records, "record")}`,
  ]);
  return warning("This shares private fields.", bullets(items));
}

/** @param {string[]} notes */
function noteList(notes) {
  const items = notes.map((text) => remark("Note: ", words(text), "."));
  if (items.length <= OPEN_NOTES_MAX) return items;
  return el("details", {}, el("summary", {}, count(items.length, "note")), items);
}

/**
 * Shows the progress of an import in `dialog`, and cancels the import when that closes.
 * @param {string} path @param {string} digest @param {Dialog} dialog @param {AbortSignal} ended
 */
async function follow(path, digest, dialog, ended) {
  const bar = el("progress", { "aria-label": "Progress" });
  const said = soft("Reading the file…");
  dialog.alert(el("div", { class: "import-progress", "aria-live": "off" }, bar, said));

  // The desk knows the import only once its request has arrived, so a failure is just repeated.
  const ask = () => {
    const method = dialog.signal.aborted ? "DELETE" : "GET";
    return request(method, path, { query: { digest } }).catch(() => null);
  };
  dialog.signal.addEventListener("abort", ask, { signal: ended });
  for (await pause(PROGRESS_MS); !ended.aborted; await pause(PROGRESS_MS)) {
    const { rows = 0, checked = 0, written = 0 } = (await ask()) ?? {};
    if (rows === 0) continue;
    Object.assign(bar, { max: 2 * rows, value: checked + written });
    const done = checked < rows ? `Checked ${number(checked)}` : `Imported ${number(written)}`;
    said.textContent = `${done} of ${count(rows, "record")}`;
  }
}

/** @param {Compared} row @param {string} name @param {Field | undefined} field */
function sampleCell(row, name, field) {
  const brief = { isBrief: true };
  const fresh = valueIn(row.fields, name);
  if (!row.old) return shownValue(field, fresh, brief);

  const old = shownField(row.old, name, field, brief);
  if (isSame(fresh, valueIn(row.old.fields, name))) return old;
  if (isSame(fresh, null)) {
    const isRemoved = row.verdict === "replace" && !isSame(valueIn(row.old.fields, name), null);
    return isRemoved ? replacement(old, tag("bad", "removed")) : old;
  }
  return replacement(old, shownValue(field, fresh, brief));
}

/** @param {Space} space @param {Preview} preview */
function sampleTable(space, { sample, rows }) {
  const columns = columnsFor(
    space.fields,
    sample.flatMap((row) => Object.keys({ ...row.fields, ...row.old?.fields })),
  );
  const look = (/** @type {Field | undefined} */ it) => ({ class: isNumeric(it) ? "numeric" : "" });
  const head = [
    ["Line", "Result", "Key"].map((name) => el("th", { scope: "col" }, name)),
    columns.map(({ field, label }) => el("th", { scope: "col", ...look(field) }, label)),
  ];
  const body = sample.map((row) =>
    el(
      "tr",
      {},
      el("td", {}, soft(number(row.line))),
      el("td", {}, tag(...(VERDICTS[row.verdict] ?? VERDICTS.problem))),
      el("td", {}, clipped(row.key)),
      columns.map(({ name, field }) => el("td", look(field), sampleCell(row, name, field))),
    ),
  );

  const table = el("table", {}, el("thead", {}, el("tr", {}, head)), el("tbody", {}, body));
  return [
    el("div", { class: "grid card scrolling", tabindex: "0" }, table),
    sample.length < rows &&
      remark(`These are the first ${sample.length} of ${count(rows, "row")}.`),
  ];
}

/** Shows the rows that became lines. @param {Space} space @param {Preview} preview */
function sampleLines(space, { sample }, /** @type {string | undefined} */ name) {
  const field = byName(space.fields, name);
  return field && sample.map((row) => shownValue(field, valueIn(row.fields, field.name)));
}

/**
 * @param {Space} space @param {File} file @param {Record<string, string | undefined>} query
 * @param {AbortSignal} signal @returns {Promise<Preview>}
 */
async function readPreview(space, file, query, signal) {
  const options = { query, body: file, signal };
  /** @type {Import} */
  const found = await request("POST", inSpace(space, "import-previews"), options);

  // A row that changes a record is shown beside the record's current values.
  const verdict = query.existing === "update" ? "update" : "replace";
  const sample = await inTurns(found.sample, async (row) =>
    row.verdict === "replace"
      ? { ...row, verdict, old: await readRecord(space, row.key, signal) }
      : row,
  );
  return { ...found, sample };
}

/**
 * Returns the browser's lasting storage, or `null` if that is blocked.
 * @returns {Storage | null}
 */
function storage() {
  try {
    return localStorage;
  } catch {
    return null;
  }
}

/** @param {Space} space @param {File} file @param {() => void} onDone */
function openImport(space, file, onDone) {
  const dialog = new Dialog("wide");
  const previews = new Latest(dialog.signal);
  const existing = choice({}, EXISTING, "stop");
  const refresh = () => void previews.run(0, preview);
  const editor = new LayoutEditor(space, file, refresh);
  const result = el("div", {});
  /** @type {Preview | null} */
  let shown = null;
  // After an interruption, neither answer would be right for all rows, so the first one is kept.
  const answerKey = `consortium desk import ${space.name} ${file.size} ${file.lastModified}`;
  let importedAfter = storage()?.getItem(answerKey) ?? undefined;
  const answer = (/** @type {string} */ time) => {
    importedAfter = time;
    refresh();
  };

  const settings = () => ({
    utc_offset: TIME_ZONE,
    name: file.name,
    existing: existing.value,
    imported_after: importedAfter,
    layout: editor.text,
  });
  const preview = async (/** @type {AbortSignal} */ signal) => {
    shown = null;
    dialog.alert(null);
    signButton.disabled = reviewButton.disabled = true;
    result.replaceChildren(remark("Reading the file…"));
    try {
      await editor.complete(signal);
      const found = await readPreview(space, file, settings(), signal);
      signal.throwIfAborted();
      const isUpdate = existing.value === "update";
      const hasProblems = found.problems.length > 0 && !found.agreement;
      editor.element.open ||= hasProblems;
      dialog.alert(hasProblems && problemList(found.problems, editor, answer));
      result.replaceChildren(
        el(
          "div",
          {},
          figures(found, isUpdate),
          found.agreement && agreementNote(found.agreement.parties),
          noteList(found.notes),
          isUpdate
            ? remark("Empty cells and missing columns keep their values.")
            : removalList(found),
          readerList(found),
          found.sample.length > 0 && sampleTable(space, found),
          sampleLines(space, found, editor.layout.lines),
        ),
      );
      shown = found;
      signButton.hidden = Boolean(found.agreement);
      reviewButton.hidden = reviewButton.disabled = !found.agreement;
      signButton.disabled = found.problems.length > 0 || found.created + found.replaced === 0;
    } catch (error) {
      signal.throwIfAborted();
      editor.element.open = true;
      result.replaceChildren();
      dialog.alert(warning("This file cannot be imported yet.", messageOf(error)));
    }
  };

  /** Returns the number of records that it has written. @param {Preview} previewed */
  const write = async ({ digest }) => {
    const path = inSpace(space, "imports");
    const ending = new AbortController();
    options.inert = editor.element.inert = true;
    void follow(path, digest, dialog, ending.signal);
    try {
      if (importedAfter) storage()?.setItem(answerKey, importedAfter);
      /** @type {Import} */
      const done = await request("POST", path, { query: { ...settings(), digest }, body: file });
      if (done.problems.length > 0) throw new Error(done.problems[0].message);
      storage()?.removeItem(answerKey);
      return done.created + done.replaced;
    } finally {
      ending.abort();
      options.inert = editor.element.inert = false;
    }
  };

  const sign = async () => {
    if (!shown) return;
    try {
      toast(`You have imported ${count(await write(shown), "record")}.`);
      dialog.close();
    } catch (error) {
      // Some rows may be written by now, and a new preview shows what is left.
      await previews.run(0, preview);
      const lead = hasCode(error, "changed")
        ? "The records have changed. Check the new preview."
        : "The import did not finish.";
      if (dialog.signal.aborted) toast([lead, " ", messageOf(error)], "warning");
      else dialog.alert(warning(lead, messageOf(error)));
    }
    onDone();
  };
  const signButton = action("Sign and import", sign, { look: "primary", picture: "check" });

  const review = () => {
    if (!shown?.agreement) return;
    const { changes, parties } = shown.agreement;
    showReview(dialog, {
      changes,
      terms: changes.map((change) => termOf(change, [], "")),
      problem: parties.length > 0 ? { partners: parties } : { code: "needs_approval" },
      onBack: show,
      onDone,
    });
  };
  const reviewButton = action("Review", review, { look: "primary" });
  reviewButton.hidden = true;

  const options = el(
    "div",
    { class: "import-settings" },
    setting("If a record differs from its row", existing),
    setting("Saved layout", editor.savedChoice),
  );
  existing.onchange = refresh;
  const title = ["Import ", clipped(file.name), ` into ${labelOf(space)}`];
  const show = () => {
    const buttons = [dialog.cancelButton(), signButton, reviewButton];
    dialog.show(title, [options, editor.element, result], buttons);
    refresh();
  };
  show();
  editor.offerSaved().catch(toastFailure);
}

/** Asks for a file to import. @param {Space} space @param {() => void} onDone */
export function chooseSpreadsheet(space, onDone) {
  const input = el("input", { type: "file", accept: ".csv,.tsv,.xlsx,.ods" });
  input.onchange = () => input.files?.[0] && openImport(space, input.files[0], onDone);
  input.click();
}

/**
 * Imports a file that is dropped on the page, until `signal` aborts.
 * @param {Space} space @param {AbortSignal} signal @param {() => void} onDone
 */
export function acceptSpreadsheets(space, signal, onDone) {
  const isForTable = (/** @type {DragEvent} */ event) =>
    Boolean(event.dataTransfer?.types.includes("Files")) && !document.querySelector("dialog");
  const highlight = (/** @type {boolean} */ isOn) =>
    document.body.classList.toggle("dragging", isOn);

  addEventListener("dragover", (event) => highlight(isForTable(event)), { signal });
  addEventListener("dragleave", () => highlight(false), { signal });
  const onDrop = (/** @type {DragEvent} */ event) => {
    highlight(false);
    const file = event.dataTransfer?.files[0];
    if (file && isForTable(event)) openImport(space, file, onDone);
  };
  addEventListener("drop", onDrop, { signal });
}
