// @ts-check
// Shows a closing that waits for the company, and lets a person consent to it or decline it.

import { el, soft } from "../dom.js";
import { words } from "../shown.js";
import { shownDeadline } from "./actions.js";
import { request } from "./api.js";
import { companyName, spaceLabel } from "./cells.js";
import { Dialog, action, toast, warning } from "./controls.js";
import { number } from "./locale.js";
import { readInbox } from "./session.js";

/**
 * @typedef {object} Closing
 * @property {string} id
 * @property {string} space
 * @property {string} prefix
 * @property {string} [asked_by]
 * @property {string[]} approved_by
 * @property {boolean} may_decide
 * @property {boolean} may_decline
 */
/**
 * @typedef {object} Effect
 * @property {number} records
 * @property {boolean} is_complete
 * @property {string[]} reading_spaces
 * @property {number} agreements
 * @property {string} [obstacle]
 */

/** @param {Effect} effect */
function consequences({ records, is_complete, reading_spaces, agreements }) {
  const lines = [
    ["Records to close: ", number(records)],
    "They move to the archives with their private fields and documents. Erasable fields stay.",
    "Nobody can ever change them again, or add a record with such a key.",
    "If one of them changes before the last company has consented, the request ends.",
    reading_spaces.length > 0 && [
      "The rules of ",
      words(reading_spaces.map(spaceLabel).join(", ")),
      " may need them.",
    ],
    agreements > 0 && ["Open agreements that may then fail: ", number(agreements)],
    !is_complete && "Not everything could be examined, so the closing may affect more.",
  ];
  return lines.map((line) => line && el("p", {}, line));
}

/** @param {Closing} closing @param {string} title */
async function review(closing, title) {
  const path = `v1/closings/${closing.id}`;
  /** @type {Effect} */
  const effect = await request("GET", path);
  const dialog = new Dialog("small");

  /** @param {string} route @param {string} message */
  const decide = async (route, message) => {
    const decided = await request("POST", `${path}/${route}`);
    dialog.close();
    toast(decided.approvals_missing > 0 ? "A colleague must approve it too." : message);
    await readInbox();
  };
  const consent = () => decide("consent", "Your company has consented.");
  const decline = () => decide("decline", "The closing is declined.");

  const { obstacle } = effect;
  dialog.show(
    words(title),
    [obstacle && warning("This cannot be closed yet.", words(obstacle)), consequences(effect)],
    [
      dialog.cancelButton(),
      closing.may_decline && action("Decline", decline),
      closing.may_decide && !obstacle && action("Consent", consent, { look: "primary" }),
    ],
  );
}

/** @param {import("./types.js").InboxItem} item @param {Closing} closing */
export function closingItem(item, closing) {
  const approvals = closing.approved_by.map((name) => [" · approved by ", words(name)]);
  const button = action("Review", () => review(closing, item.title));
  return el(
    "li",
    { class: "task" },
    el("strong", {}, words(item.title)),
    el(
      "div",
      {},
      soft("From ", words(companyName(closing.asked_by ?? "the members")), approvals.flat()),
    ),
    el("div", {}, button, " ", shownDeadline(item)),
  );
}
