// @ts-check
// Shows one agreement as its terms, and accepts or rejects it.
//
// A decision carries the digest of the terms on the screen, and the desk refuses it if they differ
// by then. The page never exchanges those terms by itself while the person could sign them.

import { el, nodes, note, remark, soft, tag } from "../dom.js";
import { icon } from "../icons.js";
import { to } from "../places.js";
import { listed, short, words } from "../shown.js";
import { folded } from "../values.js";
import { OWN_ZONE } from "./actions.js";
import { hasCode, readFile, request } from "./api.js";
import { bareField, company, companyName, moment, shownValue, signer } from "./cells.js";
import { action, bullets, Dialog, messageOf, titled, toast, warning } from "./controls.js";
import { redraw, topBar } from "./layout.js";
import { count } from "./locale.js";
import { isAway, onChange, readInbox, session } from "./session.js";
import { shownTerms } from "./terms.js";

/** @import { Content, Tone } from "../dom.js" */
/** @import { Agreement, Attachment, Decided, Ending, State } from "./types.js" */

/** @type {Record<State | Ending, [Tone, string]>} */
export const STATES = {
  draft: ["plain", "Draft"],
  open: ["open", "Open"],
  executed: ["good", "In effect"],
  rejected: ["bad", "Rejected"],
  withdrawn: ["plain", "Withdrawn"],
  erased: ["plain", "Ended by an erasure"],
  expired: ["plain", "Expired"],
};
const CONDITIONS_UNFOLDED_MAX = 3;
const SUMMARY_LINES_MAX = 5;
/** The feed tells of neither drafts nor approvals, so the page asks this often. */
const REFRESH_MS = 3000;
const DOCUMENT = bareField("", "document");

/** @param {string} id */
const pathOf = (id) => `v1/agreements/${encodeURIComponent(id)}`;

/** @param {Agreement} it */
const isOurs = (it) => it.proposer.name.split("/")[0] === session.me.company;

/** @param {Agreement | null} it */
const isUndecided = (it) => it?.state === "open" || it?.state === "draft";

/** @param {Agreement} it @param {Attachment} wanted */
async function readDocument(it, wanted) {
  const found = it.documents.find((document) => document.sha256 === wanted.sha256);
  if (!found) throw new Error("This agreement records only the file's digest, not the file.");
  return readFile(`${pathOf(it.id)}/documents/${found.index}`);
}

/** Says in a sentence what has become of an agreement. @param {Agreement} it @returns {Content} */
function standing(it) {
  const missing = it.parties.filter((party) => !party.accepted_by).map((party) => party.name);
  switch (it.state) {
    case "draft":
      if (it.parties.length === 0) return "The desk writes this once two people have approved it.";
      return "The desk sends this agreement once enough people of your company have approved it.";
    case "open": {
      const verb = missing.length === 1 ? " accepts." : " accept.";
      return el(
        "span",
        {},
        "These changes take effect together when ",
        listed(missing.map(companyName)),
        verb,
      );
    }
    case "executed":
      if (it.parties.length === 0) return "It was approved, and the changes took effect.";
      return "All parties have accepted, and the changes took effect.";
    case "rejected": {
      if (it.ending === "erased") return "Data in it may have been erased, so make a new draft.";
      const by = it.closed_by && [" by ", signer(it.closed_by)];
      return el("span", {}, `It was ${it.ending}`, by, ", so nothing changed.");
    }
    case "expired":
      return "It was not signed by everybody in time, so nothing changed.";
  }
}

/** @param {Agreement} it */
function obstacle(it) {
  if (!it.obstacle || !isUndecided(it)) return null;
  const advice = it.state === "draft" ? "If that remains so, end it and make a new draft." : "";
  const reason = el("span", { class: "sentence" }, words(it.obstacle, "\n"));
  return warning("This cannot be accepted now.", el("span", {}, reason, el("br", {}), advice));
}

/** @param {Agreement} it */
function changedRecords({ records_changed: changed }) {
  if (!changed) return null;
  const lead = `${count(changed, "record")} changed after this was proposed.`;
  return note("open", lead, "Check the present values. A change cancels earlier approvals.");
}

/** @param {Agreement} agreement */
function lapsedApprovals({ lapsed_approvals: names }) {
  if (names.length === 0) return null;
  return note(
    "open",
    "An approval no longer counts.",
    el(
      "span",
      {},
      "A record changed after ",
      listed(names),
      " had approved. If that keeps happening, ask the writer to stop, or reject the agreement.",
    ),
  );
}

/** @param {Agreement} it */
function summary(it) {
  const ownLine = (/** @type {string} */ value) => el("div", {}, words(value));
  /** @type {Content[][]} */
  const lines = it.summary
    .slice(0, SUMMARY_LINES_MAX)
    .map((group) => [words(group.line), group.present_values.map(ownLine)]);
  const rest = it.summary.slice(SUMMARY_LINES_MAX).reduce((sum, group) => sum + group.count, 0);
  if (rest > 0) lines.push([`changes to ${count(rest, "more record")}, shown above`]);
  return lines.length > 0 && titled("In short", bullets(lines, { class: "sentences" }));
}

/** @param {string[]} all @returns {Content} */
function conditions(all) {
  if (all.length === 0) return null;
  const lines = all.map((it) => [words(it, "\n")]);
  const list = () => bullets(lines, { class: "sentences" });
  const body =
    all.length > CONDITIONS_UNFOLDED_MAX ? folded(count(all.length, "condition"), list) : list();
  return titled("It takes effect only if", body);
}

/** @param {Agreement} it */
function signatures(it) {
  const step = (/** @type {boolean} */ isDone, /** @type {Content[]} */ ...content) =>
    el(
      "li",
      { class: isDone ? "done" : "" },
      icon(isDone ? "check" : "clock"),
      el("div", {}, ...content),
    );
  const detail = (/** @type {Content[]} */ ...content) => el("div", { class: "soft" }, ...content);

  const parties = it.parties.map(({ name, accepted_by: by }) =>
    by
      ? step(true, signer(by), detail("accepted"))
      : step(false, company(name), detail("has not accepted")),
  );
  const when = moment(it.proposed);
  const proposal =
    it.state === "draft"
      ? step(false, signer(it.proposer), detail("drafted on ", when, ", not sent yet"))
      : step(true, signer(it.proposer), detail("proposed on ", when));
  return el("ul", { class: "signatures signed" }, proposal, parties);
}

class AgreementView {
  element = el("div", {});
  #alert = el("div", { role: "alert" });
  /** @type {Agreement | null} */
  #shown = null;
  /** Whether the terms on the screen stay until the person asks for the present ones. */
  #isOutdated = false;

  /** @param {string} id @param {AbortSignal} signal */
  constructor(id, signal) {
    this.id = id;
    this.signal = signal;
  }

  /** @returns {Promise<Agreement>} */
  #read() {
    return request("GET", pathOf(this.id), { signal: this.signal });
  }

  async load() {
    this.#draw(await this.#read());
  }

  /** Shows what others have decided, unless that would exchange terms that can still be signed. */
  async refresh() {
    const shown = this.#shown;
    if (!shown || !isUndecided(shown) || this.#isOutdated) return;
    const fresh = await this.#read().catch(() => null);
    // The person's own decision may have overtaken this response.
    if (!fresh || shown !== this.#shown || JSON.stringify(fresh) === JSON.stringify(shown)) return;

    if (!shown.may_decide || !fresh.may_decide || fresh.digest === shown.digest) {
      this.#draw(fresh);
      return;
    }
    this.#draw({ ...shown, may_decide: false, may_reject: false }, true);
    const reload = action("Show the present terms", () => this.load());
    this.#alert.replaceChildren(warning("The records have changed since you opened this.", reload));
  }

  /** @param {Agreement} it @param {"accept" | "reject"} verb */
  async #decide(it, verb) {
    /** @type {Decided} */
    let decided;
    try {
      decided = await request("POST", `${pathOf(it.id)}/${verb}`, { body: { digest: it.digest } });
    } catch (error) {
      const hasChanged = hasCode(error, "changed");
      if (hasChanged || hasCode(error, "closed")) await this.load();
      const changed = "The records changed while you were reading. Check the terms again.";
      this.#alert.replaceChildren(
        hasChanged
          ? warning("Nothing was signed.", changed)
          : warning("That failed.", messageOf(error)),
      );
      this.#alert.scrollIntoView({ block: "nearest" });
      return;
    }

    if (verb === "reject") toast("You have ended it.");
    else if (decided.approvals_missing > 0)
      toast("You have approved it. A colleague must approve too.");
    else toast("You have signed it.");
    readInbox().catch(() => {});

    // A draft gets a new id when it is sent, and is gone when it is withdrawn or written.
    const isGone = it.state === "draft" && ["rejected", "executed"].includes(decided.state);
    if (isGone) location.assign(to("inbox"));
    else if (decided.id !== it.id) location.replace(to("agreement", decided.id));
    else await this.load();
  }

  /** @param {Agreement} it @param {string} verb */
  #confirmRejection(it, verb) {
    const dialog = new Dialog("small");
    const reject = async () => {
      dialog.close();
      await this.#decide(it, "reject");
    };
    dialog.show(
      `${verb} this agreement?`,
      [remark("This ends it for all parties, and none of its changes takes effect.")],
      [dialog.cancelButton(), action(`${verb} it`, reject, { look: "danger" })],
    );
  }

  /** @param {Agreement} it */
  #buttons(it) {
    const isLast = it.approved_by.length + 1 >= it.approvers;
    const signs = it.state === "draft" ? "Approve and send" : "Accept and sign";
    const accept = () => this.#decide(it, "accept");
    const isOwn = it.state === "draft" ? it.proposer.person === session.me.person : isOurs(it);
    const refusal = isOwn ? "Withdraw" : "Reject";
    const buttons = nodes([
      it.may_reject && action(refusal, () => this.#confirmRejection(it, refusal)),
      it.may_decide &&
        action(isLast ? signs : "Approve", accept, { look: "primary", picture: "check" }),
    ]);
    return buttons.length > 0 && el("div", { class: "decision" }, buttons);
  }

  /** @param {Agreement} it */
  #draw(it, isOutdated = false) {
    this.#shown = it;
    this.#isOutdated = isOutdated;
    this.#alert.replaceChildren();
    const isOpen = isUndecided(it);
    const read = (/** @type {Attachment} */ document) => readDocument(it, document);

    const terms = el(
      "div",
      {},
      this.#alert,
      obstacle(it),
      changedRecords(it),
      lapsedApprovals(it),
      it.state === "executed" ? note("good", "Done.", standing(it)) : remark(standing(it)),
      el("h2", {}, "Terms"),
      shownTerms(it.terms, read),
      summary(it),
      conditions([...new Set(it.conditions)]),
    );

    // A signature that was not made at the desk names no approvers.
    const hasApprovals = it.approvers > 1 && (it.approved_by.length > 0 || it.may_decide);
    const approvals = hasApprovals &&
      isOpen && [
        el("h2", {}, "Your company's approvals"),
        el("p", {}, `${it.approved_by.length} of ${it.approvers} `, soft(listed(it.approved_by))),
      ];
    const documents = it.documents.length > 0 && [
      el("h2", {}, "Documents"),
      ...it.documents.map((document) => el("p", {}, shownValue(DOCUMENT, document, { read }))),
    ];
    const details = el(
      "div",
      { class: "details" },
      el("h2", {}, "Signatures"),
      signatures(it),
      approvals,
      documents,
      isOpen && titled("Deadline", el("p", {}, moment(it.deadline), ` (${OWN_ZONE})`)),
      el("h2", {}, "Id"),
      el("p", {}, short(it.id)),
    );

    // The quotes set the proposer's title apart from what the page itself says.
    const title = it.title === undefined ? "Agreement" : el("q", {}, words(it.title));
    const bar = topBar(title, {
      parent: [to("inbox"), "Inbox"],
      beside: tag(...STATES[it.ending ?? it.state]),
      buttons: this.#buttons(it),
    });
    redraw(this.element, [bar, el("div", { class: "content with-details" }, terms, details)]);
  }
}

/** @type {import("./layout.js").View} */
export async function agreement({ subject, signal }) {
  const view = new AgreementView(subject, signal);
  await view.load();
  onChange("agreements", signal, () => view.refresh());
  const timer = setInterval(() => document.hidden || isAway() || view.refresh(), REFRESH_MS);
  signal.addEventListener("abort", () => clearInterval(timer));
  return [view.element];
}
