// @ts-check
// The last step before a signature: it shows the changes, and sends exactly those.

import { el, link, note, remark, soft } from "../dom.js";
import { to } from "../places.js";
import { words } from "../shown.js";
import { ApiError, hasCode } from "./api.js";
import { company, companyName } from "./cells.js";
import { action, labelled, messageOf, toast, warning } from "./controls.js";
import { erasureHint } from "./erasure.js";
import { readInbox, session, spaceNamed } from "./session.js";
import { Signing } from "./signing.js";
import { shownTerms } from "./terms.js";

/** @import { Dialog } from "./controls.js" */
/** @import { Change, Decided, Problem, Term } from "./types.js" */
/** @typedef {Partial<Pick<Problem, "code" | "partners">>} Lack */
/**
 * @typedef {object} Review
 * @property {Change[]} changes
 * @property {{path: string, body: object}} [call] The action that makes the changes, if any.
 * @property {Term[]} terms The same changes, for people.
 * @property {Lack} [problem] Whose acceptance the changes need, according to their trial.
 * @property {(refusal?: Problem) => void} [onBack] Returns to the form.
 * @property {() => void} onDone Called after a write, but not after a proposal.
 */

/** Lets the person ask more companies to sign than the rules require. @param {string[]} required */
function furtherParties(required) {
  return session.rulebook.members
    .filter((name) => name !== session.me.company && !required.includes(name))
    .map((value) => Object.assign(el("input", { type: "checkbox" }), { value }));
}

/**
 * Says that the desk has only repeated the result of an earlier attempt.
 * @param {string | undefined} id The earlier proposal, if it was one.
 */
const signedEarlier = (id) =>
  warning(
    "You have already signed this earlier.",
    "That attempt succeeded, so nothing new was signed now. To do it once more, sign again. ",
    id && link(to("agreement", id), "See the earlier agreement"),
  );

/** Says why a write becomes a draft. */
export const approvalNote = () =>
  note("plain", "Two people must approve this.", "It waits in the inbox until they have.");

/** @param {Decided} decided @param {Change[]} changes */
function showProposal(decided, changes) {
  const isDraft = decided.state === "draft";
  toast(
    isDraft ? "A colleague must approve it before it is sent." : "You have proposed the agreement.",
  );
  readInbox().catch(() => {});
  const isHidden = changes.some((change) => spaceNamed(change.space)?.has_hidden_fields);
  if (!isHidden) location.assign(to("agreement", decided.id));
}

/** @param {Dialog} dialog @param {Review} review */
export function showReview(dialog, review) {
  const { changes, call, terms, problem, onBack, onDone } = review;
  const partners = problem?.partners ?? [];
  let needsApproval = problem?.code === "needs_approval";
  const boxes = call ? [] : furtherParties(partners);
  const parties = () => [
    ...partners,
    ...boxes.filter((box) => box.checked).map((box) => box.value),
  ];
  const title = el("input", { type: "text", autocomplete: "off" });
  const titleField = labelled(
    ["Title", soft(" optional")],
    title,
    "All members can read the title.",
  );
  const labels = boxes.map((box) => el("label", {}, box, company(box.value)));
  const settings = el(
    "fieldset",
    { class: "signed" },
    partners.length > 0 &&
      el(
        "div",
        { class: "field" },
        el("span", {}, "To be accepted by"),
        el("div", { class: "parties settled" }, partners.map(company)),
      ),
    titleField,
    boxes.length > 0 &&
      el(
        "details",
        { class: "aside" },
        el("summary", {}, "Ask other companies to sign too"),
        el("div", { class: "parties" }, labels),
      ),
  );

  const signing = new Signing();
  const sign = async () => {
    // A retry has the same idempotency key only if the request stays the same.
    settings.disabled = back.disabled = true;
    dialog.alert(null);
    try {
      const isProposal = parties().length > 0 || needsApproval;
      const proposal = { changes, parties: parties(), title: title.value.trim() || undefined };
      const own = isProposal
        ? { path: "v1/proposals", body: proposal }
        : { path: "v1/writes", body: { changes } };
      const { path, body } = call ?? own;
      const { result, isReplay } = await signing.send(path, body);

      if (isReplay) {
        settings.disabled = back.disabled = false;
        if (dialog.signal.aborted) toast("You have already signed this earlier.", "warning");
        else dialog.alert(signedEarlier(result.id));
        return;
      }

      if (result.id && result.state !== "executed") showProposal(result, changes);
      else {
        const numbered = result.keys?.[terms.findIndex((term) => term.keys[0] === "")];
        const suffix = numbered ? [" as ", words(numbered)] : [];
        toast(["You have signed and saved it", ...suffix, "."]);
        onDone();
      }
      dialog.close();
    } catch (error) {
      const isOpen = signing.isOutcomeOpen;
      settings.disabled = back.disabled = isOpen;
      const again = "You can sign again, because it is never written twice. ";
      const lead = isOpen ? "It is not known yet whether this was signed." : "Nothing was written.";
      const isAboutRecord =
        error instanceof ApiError && ["changed", "rule"].includes(error.problem.code);

      if (dialog.signal.aborted) toast([lead, " ", messageOf(error)], "warning");
      else if (hasCode(error, "needs_approval")) {
        needsApproval = true;
        update();
        dialog.alert(approvalNote());
      } else if (isAboutRecord && onBack) onBack(error.problem);
      else dialog.alert(warning(lead, isOpen && again, messageOf(error)));
    }
  };

  const label = el("span", {});
  const update = () => {
    titleField.hidden = call !== undefined || parties().length === 0;
    const alone = needsApproval ? "Ask for approval" : "Sign and save";
    label.textContent = parties().length > 0 ? "Sign and propose" : alone;
  };
  settings.onchange = update;
  update();

  const back = onBack ? action("Back", () => onBack()) : dialog.cancelButton();
  const signButton = action(label, sign, { look: "primary", picture: "check" });
  // This button appears where "Review" was, so the second half of a double click must not sign.
  signButton.addEventListener(
    "click",
    (event) => event.detail > 1 && event.stopImmediatePropagation(),
    true,
  );

  const { name, signer } = session.me;
  const who = remark(
    "You sign exactly this, as ",
    words(name),
    " for ",
    words(companyName(signer)),
    ".",
  );
  const changed = new Set(changes.filter(({ version }) => version !== 0).map(({ space }) => space));
  const hints = session.rulebook.spaces.filter(({ name }) => changed.has(name)).map(erasureHint);
  dialog.show("Review and sign", [who, shownTerms(terms), hints, settings], [back, signButton]);
}

/** Returns whether partners or a colleague can overcome `problem`. @param {Lack} problem */
export const lacksOnlyAcceptance = ({ code, partners }) =>
  code === "needs_approval" || Boolean(partners?.length);
