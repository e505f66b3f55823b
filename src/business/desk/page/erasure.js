// @ts-check
// Says which data of a record can be erased, and erases it after a confirmation.

import { el, remark } from "../dom.js";
import { words } from "../shown.js";
import { inSpace, request } from "./api.js";
import { companyName, exact, joined, labelOf } from "./cells.js";
import { action, Dialog, titled, toast, warning } from "./controls.js";

/** @import { Erased, Row, Space } from "./types.js" */

const COPIES =
  "The record's key, its signers and its times stay. So do the copies in downloads, email, " +
  "backups and open agreements.";
const SECOND_PERSON =
  "Two people must approve this. Ask a colleague to erase it on the same page, because it does " +
  "not appear in their inbox.";

/** Names what an erasure removes, or returns "" if there is nothing. @param {Space} space */
function erasableIn({ is_forgettable: isForgettable, erasable_fields: names, fields }) {
  if (isForgettable) return "the whole record";
  return joined(fields.filter(({ name }) => names.includes(name)).map(labelOf));
}

/** Corrects the belief that an edit or a deletion removes personal data. @param {Space} space */
export function erasureHint(space) {
  const what = erasableIn(space);
  const rest = ". Editing or deleting erases nothing, because the history keeps every version.";
  return what !== "" && remark("Erasable on the record's page: ", words(what), rest);
}

/** @param {Space} space @param {Row} row @param {() => void} onDone */
function confirmErasure(space, { key, version }, onDone) {
  const dialog = new Dialog("small");
  const erase = async () => {
    /** @type {Erased} */
    const result = await request("POST", inSpace(space, "erasures"), { body: { key, version } });
    onDone();

    const rest = result.approvals_missing > 0 ? [SECOND_PERSON] : result.notes;
    if (result.other_companies.length > 0) {
      const others = joined(result.other_companies.map(companyName));
      rest.push(`Your company cannot erase all of it. Ask ${others} to erase this record too.`);
    }
    if (rest.length === 0) {
      dialog.close();
      toast("You have erased it.");
      return;
    }

    const title = result.approvals_missing > 0 ? "Nothing is erased yet" : "Some data remains";
    const sentences = rest.map((sentence) => el("p", {}, words(sentence)));
    dialog.show(title, sentences, [action("OK", () => dialog.close())]);
  };

  const effect = ["It erases ", words(erasableIn(space)), " in all versions, for every company."];
  dialog.show(
    ["Erase personal data of ", exact(key)],
    [warning("This cannot be undone.", effect), remark(COPIES)],
    [dialog.cancelButton(), action("Erase for good", erase, { look: "danger" })],
  );
}

/** Returns the part of a record's page. @param {Space} space @param {Row} row */
export function erasureOf(space, row, /** @type {() => void} */ onDone) {
  const hint = erasureHint(space);
  if (!hint || row.version === 0) return null;

  const obstacle = space.erase_obstacle;
  const offer = obstacle
    ? el("p", { class: "soft sentence" }, words(obstacle))
    : action("Erase…", () => confirmErasure(space, row, onDone));
  return titled("Personal data", hint, offer);
}
