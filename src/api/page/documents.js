// @ts-check
// Checks a file against the documents that `consortium file put` has recorded.
//
// A file matches if its size and SHA-256 are the recorded ones. Its name does not count. The file
// is read in pieces, and stays in the browser.

import { el, nodes, note, remark } from "./dom.js";
import { documentIn } from "./fields.js";
import { finder } from "./finder.js";
import { clipped } from "./grid.js";
import { sha256Of } from "./sha256.js";
import * as show from "./shown.js";
import { verdictOfDocument } from "./trust.js";
import { size } from "./units.js";

/** @import { Content } from "./dom.js" */
/** @import { Member } from "./member.js" */
/** @import { ProvedPage } from "./proofs.js" */
/** @import { Item } from "./reading.js" */

/**
 * The view that checks dropped files itself.
 * @type {{signal: AbortSignal, check: (files: File[]) => void} | null}
 */
let receiver = null;

/** Returns whether the entry that is shown takes these files. @param {File[]} files */
export function offerToEntry(files) {
  if (!receiver || receiver.signal.aborted) return false;
  receiver.check(files);
  return true;
}

/** Returns a place to drop or choose a file. @param {(files: File[]) => void} onChoice */
export function picker(/** @type {string} */ invitation, onChoice) {
  const input = el("input", { type: "file", id: "file" });
  input.onchange = () => {
    const files = Array.from(input.files ?? []);
    // Otherwise, choosing the same file again after editing it would do nothing.
    input.value = "";
    if (files.length > 0) onChoice(files);
  };
  const privacy = el(
    "div",
    { class: "soft" },
    "It is checked in your browser, and is not sent anywhere.",
  );
  return el("label", { class: "note drop" }, el("div", {}, invitation), privacy, input);
}

/** @param {File[]} files */
export const onlyTheFirst = ({ length }) =>
  length > 1 &&
  note("open", `Only the first of ${length} files was checked.`, "Drop the others one at a time.");

/**
 * Reads a file with a progress bar in `output`, and then shows there what `conclude` returns.
 * @param {File} file @param {HTMLElement} output @param {() => boolean} isWanted
 * @param {(matches: (item: Item) => boolean, digest: string) => Promise<Content[]>} conclude
 */
async function examine(file, output, isWanted, conclude) {
  const bar = el("progress", { max: String(file.size || 1), "aria-label": "Progress" });
  const label = `Reading ${size(file.size)}…`;
  output.replaceChildren(el("div", { class: "row progress" }, bar, label));
  const onProgress = (/** @type {number} */ bytesRead) => {
    if (!isWanted()) throw new Error("the file is no longer needed");
    bar.value = bytesRead;
  };
  const digest = await sha256Of(file, onProgress).catch(() => null);
  const matches = (/** @type {Item} */ { fields }) => {
    const recorded = documentIn(fields);
    return recorded?.sha256 === digest && recorded?.size === file.size;
  };
  const unreadable = [note("bad", "The file cannot be read.", "Choose it again.")];
  try {
    const content = digest && isWanted() ? await conclude(matches, digest) : unreadable;
    if (isWanted()) output.replaceChildren(...nodes(content));
  } catch (error) {
    if (isWanted()) dispatchEvent(new CustomEvent("viewfailed", { detail: error }));
  }
}

/** @param {File} file @param {string} digest */
const fingerprint = (file, digest) =>
  remark(
    `Your file has ${show.count(file.size, "byte")} and the SHA-256 `,
    show.digest(digest),
    ".",
  );

/**
 * Returns the part of an entry's view that checks a file against its versions.
 * @param {Member} member @param {Item[]} versions Newest first.
 * @param {{proved: ProvedPage | null, hasNewest: boolean, isWhole: boolean}} history
 */
export function documentCheck(member, versions, { proved, hasNewest, isWhole }) {
  if (!versions.some((it) => documentIn(it.fields))) return null;
  const output = el("div", { role: "status" });
  /** @type {File | null} */
  let current = null;
  /** @param {File} file @param {Item | undefined} match */
  const outcome = (file, match) => {
    const name = clipped(file.name);
    if (!match?.stamp) {
      const which = isWhole && versions.every((it) => !it.gap || it.gap === "deleted");
      const rest = which
        ? "every retained version of this record."
        : "the readable versions on this page.";
      return note("bad", "The file does not match.", name, ` differs from ${rest}`);
    }
    const { stamp } = match;
    const isCurrent = hasNewest && match === versions[0];
    const signed = [", signed by ", show.signer(stamp), " at ", show.time(stamp.time), "."];
    const statement = [
      name,
      ` is the document in version ${show.number(stamp.version)}`,
      ...signed,
    ];
    return verdictOfDocument(member, proved, isCurrent, statement);
  };
  const check = (/** @type {File[]} */ files) => {
    const file = (current = files[0]);
    const isWanted = () => current === file && !member.signal.aborted;
    examine(file, output, isWanted, async (matches, digest) => [
      onlyTheFirst(files),
      outcome(file, versions.find(matches)),
      fingerprint(file, digest),
    ]).then(() => output.scrollIntoView({ block: "nearest" }));
  };
  if (!member.signal.aborted) receiver = { signal: member.signal, check };
  const invitation =
    "Drop your copy of the document here, or choose it, to check it against this record.";
  return el("div", {}, output, picker(invitation, check));
}

/**
 * Returns an element that searches the entries under `prefix` for those that record `file`.
 * @param {Member} member @param {File} file @param {Uint8Array} prefix
 */
export function documentSearch(member, file, prefix) {
  const output = el("div", {});
  /** @param {number} found @param {import("./scan.js").Scan} scan */
  const lead = (found, { phase, proved, gaps }) => {
    if (found > 0) {
      const who = "It is the current document of the records below. Check who signed them.";
      return verdictOfDocument(member, proved ?? null, true, who);
    }
    const why =
      "It is not a proof or disclosure file either. To compare it with earlier versions of a " +
      "document, open that record and drop the file there.";
    const how = gaps.has("encrypted") && " For an encrypted record, use: consortium verify --file";
    const none = "None of the searched records has this file.";
    return phase === "done" && note("bad", none, why, how);
  };
  const isWanted = () => !member.signal.aborted;
  examine(file, output, isWanted, async (matches, digest) => [
    await finder(member, { prefix, isWanted: matches, pattern: null, lead }),
    fingerprint(file, digest),
  ]);
  return output;
}
