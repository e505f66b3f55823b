// @ts-check
// The form for one or more changes that take effect together.
//
// While the person types, the desk tries the changes without signing them. A broken rule appears
// beside its field, and a rule that only lacks partners' signatures turns the form into a proposal.

import { el, link, note } from "../dom.js";
import { listed, words } from "../shown.js";
import { folded } from "../values.js";
import { ApiError, request } from "./api.js";
import { companyName, isSame, labelOf, recordAddress, valueIn } from "./cells.js";
import { action, bullets, choice, Dialog, toast, warning } from "./controls.js";
import { Draft, termOf } from "./draft.js";
import { explanationOf } from "./problems.js";
import { approvalNote, lacksOnlyAcceptance, showReview } from "./review.js";
import { onChange, readSession, session, spaceNamed } from "./session.js";
import { withStoredFiles } from "./uploads.js";
import { inTurns, Latest, TYPING_MS } from "./waiting.js";

/** @import { Planned, Step } from "./draft.js" */
/** @import { Change, Problem, Row, Space, Trial, Values } from "./types.js" */
/**
 * @typedef {object} Tried
 * @property {(Planned & {draft: Draft, key: string, filled: Values})[]} planned `key` is the
 *   change's first key, and `filled` has its computed fields and defaults.
 * @property {Problem} [problem]
 */

const TOO_LARGE =
  "One agreement has room for about 60 records whose private values are passed on. " +
  "Select fewer records, and change the rest afterwards.";

/** @param {Space} space */
export const mayCreate = (space) => space.may_write && space.is_writer;

/** @param {Space} space */
export const mayChange = (space) => mayCreate(space) && space.mode !== "once";

/** @param {Space} space */
function rulesOf(space) {
  const { rules } = space;
  const list = () => bullets(rules.map((rule) => [words(rule.message)]));
  return (
    rules.length > 0 &&
    el("div", { class: "aside" }, folded(`The rules of ${labelOf(space)}`, list))
  );
}

/**
 * @param {Draft} draft The first one, which may be an action's.
 * @param {Change[]} changes @param {AbortSignal} [signal] @returns {Promise<Trial>}
 */
function tryChanges(draft, changes, signal) {
  const call = draft.callFor(changes[0]);
  const body = call?.body ?? { changes };
  return request("POST", `${call?.path ?? "v1"}/dry-runs`, { body, signal });
}

/**
 * A rule judges all lines at once, so this searches for the fewest that break it, and returns the
 * number of the last one in the form. A rule that even an empty list breaks concerns no line.
 * @param {Planned & {draft: Draft}} planned @param {Problem} problem
 * @param {(change: Change) => Promise<Trial>} tryInstead
 */
async function faultyLine({ change, draft }, { field = "", message }, tryInstead) {
  const lines = valueIn(change.fields, field);
  const grid = draft.fields.find((entry) => entry.field.name === field)?.input;
  if (!Array.isArray(lines) || !grid?.numberOf) return undefined;

  let passing = -1;
  let failing = lines.length;
  while (failing - passing > 1) {
    const length = Math.floor((passing + failing) / 2);
    const fields = { ...change.fields, [field]: lines.slice(0, length) };
    const { problem } = await tryInstead({ ...change, fields });
    if (problem?.message === message) failing = length;
    else passing = length;
  }
  return failing > 0 ? grid.numberOf(failing - 1) : undefined;
}

/**
 * @param {Draft[]} drafts @param {AbortSignal} [signal]
 * @param {Row[]} [rows] The rows of the first draft to try, if not all of them.
 * @returns {Promise<Tried>}
 */
async function dryRun(drafts, signal, rows) {
  try {
    const all = await Promise.all(drafts.map((it, i) => it.changes(i === 0 ? rows : undefined)));
    const planned = all.flatMap((changes, i) => changes.map((it) => ({ ...it, draft: drafts[i] })));
    const changes = planned.map(({ change }) => change);
    const { problem, keys, filled } = await tryChanges(drafts[0], changes, signal);

    const index = changes.findLastIndex(({ space }) => space === problem?.space);
    if (problem?.code === "rule" && !problem.partners?.length && index >= 0) {
      problem.line = await faultyLine(planned[index], problem, (change) =>
        tryChanges(drafts[0], changes.with(index, change), signal),
      );
    }
    const tried = planned.map((it, i) => ({ ...it, key: keys[i], filled: filled?.[i] ?? {} }));
    return { planned: tried, problem };
  } catch (error) {
    signal?.throwIfAborted();
    const isVerdict =
      error instanceof ApiError && ["changed", "too_large"].includes(error.problem.code);
    if (!isVerdict) throw error;
    return { planned: [], problem: error.problem };
  }
}

/**
 * Tries the drafts, and tells a selection that is too large from a broken rule.
 * @param {Draft[]} drafts @param {AbortSignal} [signal] @returns {Promise<Tried>}
 */
async function tryDrafts(drafts, signal) {
  const tried = await dryRun(drafts, signal);
  const { problem } = tried;
  const { rows } = drafts[0];
  if (!problem || problem.partners?.length || rows.length <= 1) return tried;
  const isAboutAll = problem.code === "rejected" && problem.key === undefined;
  if (problem.code !== "rule" && !isAboutAll) return tried;

  // If partners can satisfy the same rule for one record, then only the number is in the way.
  const row = rows.find((it) => it.key === problem.key) ?? rows[0];
  const alone = (await dryRun(drafts, signal, [row])).problem;
  if (!alone?.partners?.length || !problem.message.includes(alone.message)) return tried;
  return { ...tried, problem: { ...problem, code: "too_large" } };
}

/**
 * Returns a change that states its computed values, so that the desk signs no others. It leaves out
 * the next number, which a colleague may take first, unless its files belong to that key.
 * @param {Tried["planned"][number]} planned
 */
async function toSign({ change, key, filled, draft }) {
  const stored = await withStoredFiles(change, key);
  const hasFiles = !isSame(stored.fields, change.fields);
  const fields = { ...stored.fields, ...filled };
  for (const { name, derivation } of draft.space.fields) {
    if (derivation === "next" && !hasFiles && Object.hasOwn(filled, name)) delete fields[name];
  }
  return Object.keys(filled).length > 0 ? { ...stored, fields } : stored;
}

class Form {
  #dialog = new Dialog("panel");
  #trials = new Latest(this.#dialog.signal);
  #element = el("form", { novalidate: "" });
  /** @type {Draft[]} */
  #drafts = [];
  #next = action("Review", () => this.#review(), { look: "primary" });
  #onDone;
  #hasWarned = false;
  /** A warning of new readers, which the next review repeats. @type {Node | undefined} */
  #newReaders;

  /** @param {Draft} draft @param {() => void} onDone */
  constructor(draft, onDone) {
    this.#onDone = onDone;
    this.#drafts.push(draft);
    this.#element.append(el("section", {}, draft.element, rulesOf(draft.space)));
    this.#element.oninput = () => this.#onInput();
    this.#element.onsubmit = (event) => event.preventDefault();
    this.#element.onkeydown = (event) => {
      const isInLine = event.target instanceof HTMLInputElement && event.target.type !== "file";
      if (event.key !== "Enter" || !isInLine || event.isComposing) return;
      event.preventDefault();
      this.#next.click();
    };
    this.#dialog.element.addEventListener("cancel", (event) => this.#onEscape(event));
    onChange("session", this.#dialog.signal, () => this.#updateReaders());
    onChange("session", this.#dialog.signal, () => this.#checkAction());
  }

  /** The desk performs the action of the rulebook in effect, which the review must have shown. */
  #checkAction() {
    const [{ step }] = this.#drafts;
    if (!step || spaceNamed(step.space.name)?.actions.some((other) => isSame(other, step.action)))
      return;
    this.#dialog.close();
    toast("The rulebook has changed this action. Reload the page, and start it again.", "warning");
  }

  /** A private value is encrypted for the readers of the rulebook in effect when it is signed. */
  #updateReaders() {
    const labels = this.#drafts.flatMap((draft) =>
      draft.updateReaders(spaceNamed(draft.space.name) ?? draft.space),
    );
    if (labels.length === 0) return;

    const advice = ". Check who can read what you have entered before you sign.";
    const lead = "The rulebook has changed.";
    this.#newReaders = warning(lead, "There are now other readers for ", listed(labels), advice);
    this.#dialog.alert(this.#newReaders);
  }

  show() {
    const [{ title, step }] = this.#drafts;
    const buttons = [this.#dialog.cancelButton(), this.#next];
    this.#dialog.show(title, [this.#element, !step && this.#adder()], buttons);
  }

  /** Goes straight to the review if there is nothing to enter. */
  begin() {
    this.show();
    if (this.#drafts[0].fields.length === 0) this.#next.click();
    else this.#onInput();
  }

  /** People also press Escape to close a list of suggestions. @param {Event} event */
  #onEscape(event) {
    const hasInput = this.#fields.some((field) => field.isChanged);
    if (event.target !== this.#dialog.element || !hasInput || this.#hasWarned) return;
    event.preventDefault();
    this.#hasWarned = true;
    this.#dialog.alert(note("open", "Press Escape again to discard what you have entered."));
  }

  /** Offers to create another record together with the change, such as a delivery note. */
  #adder() {
    /** @type {[string, string][]} */
    const spaces = session.rulebook.spaces
      .filter(mayCreate)
      .map((space) => [space.name, labelOf(space)]);
    const select = choice({ "aria-label": "Space of the record to add" }, spaces, spaces[0]?.[0]);
    const add = () => {
      const space = spaceNamed(select.value);
      if (space) this.#add(new Draft(space, []));
    };
    const button = action("Add", add, { picture: "plus" });
    return el(
      "div",
      { class: "adder" },
      el("span", {}, "Sign together with a new record in"),
      select,
      button,
    );
  }

  /** @param {Draft} draft */
  #add(draft) {
    const remove = () => {
      this.#drafts = this.#drafts.filter((other) => other !== draft);
      section.remove();
      this.#next.focus();
      this.#onInput();
    };
    const head = el(
      "div",
      { class: "section-head" },
      el("h3", {}, draft.title),
      action("Remove", remove, { look: "quiet" }),
    );
    const section = el("section", {}, head, draft.element, rulesOf(draft.space));
    this.#drafts.push(draft);
    this.#element.append(section);
    draft.fields[0]?.input.control.focus();
  }

  #clearProblems() {
    const all = this.#drafts.flatMap((draft) => [...draft.fields, ...draft.handovers]);
    for (const field of all) field.showProblem(null);
    this.#dialog.alert(null);
  }

  get #fields() {
    return this.#drafts.flatMap((draft) => draft.fields);
  }

  #doubtfulFields() {
    return this.#fields.filter((field) => field.doubt);
  }

  #onInput() {
    this.#hasWarned = false;
    const tryQuietly = async (/** @type {AbortSignal} */ signal) => {
      // The desk would judge a guess. The person may still be typing, so only the review objects.
      if (this.#doubtfulFields().length > 0) {
        for (const field of this.#fields) {
          if (!field.doubt) field.showProblem(null);
        }
        for (const draft of this.#drafts) draft.showComputed({});
        return;
      }

      const trial = await tryDrafts([...this.#drafts], signal);
      this.#clearProblems();
      for (const draft of this.#drafts) {
        draft.showComputed(trial.planned.find((it) => it.draft === draft)?.filled ?? {});
      }
      if (!trial.problem) return;

      // Nobody wants to hear about fields that they have not reached yet.
      const isComplete = this.#drafts.every((draft) => draft.isComplete);
      const isReached = this.#fieldOf(trial.problem, trial.planned)?.isTouched;
      if (isComplete || isReached) this.#showProblem(trial.problem, trial.planned);
    };
    // The review reports a failure of the request.
    this.#trials.run(TYPING_MS, tryQuietly).catch(() => this.#clearProblems());
  }

  /** Returns the form's field that a problem is about. @param {Problem} problem */
  #fieldOf(problem, /** @type {Tried["planned"]} */ planned) {
    const inSpace = this.#drafts.filter((draft) => draft.space.name === problem.space);
    const byKey = planned.find((it) => it.key === problem.key && inSpace.includes(it.draft))?.draft;
    const name = problem.field?.split(/[.[]/)[0];
    const draft = byKey ?? inSpace[0] ?? this.#drafts[0];
    const field = draft.fields.find((it) => it.field.name === name);
    return field?.element.hidden ? draft.handovers.find((it) => it.entry === field) : field;
  }

  /** Returns the field that shows the problem, if any. @param {Problem} problem */
  #showProblem(problem, /** @type {Tried["planned"]} */ planned) {
    if (problem.partners?.length) {
      const rest = [listed(problem.partners.map(companyName)), ", so you will propose it."].flat(2);
      this.#dialog.alert(note("plain", "This needs the signature of", rest));
      return undefined;
    }
    if (problem.code === "needs_approval") {
      this.#dialog.alert(approvalNote());
      return undefined;
    }
    if (problem.code === "too_large" && this.#drafts[0].rows.length > 1) {
      this.#dialog.alert(warning("The selection is too large.", TOO_LARGE));
      return undefined;
    }
    if (problem.code === "changed") return this.#showConflict(problem);

    const field = this.#fieldOf(problem, planned);
    if (field) field.showProblem(explanationOf(problem));
    else this.#dialog.alert(warning("This cannot be signed.", explanationOf(problem)));
    return field;
  }

  /** Returns the field of a new record's key, if that is taken. @param {Problem} problem */
  #showConflict({ space, key, message }) {
    const drafts = this.#drafts.filter((draft) => draft.space.name === space);
    const isNew = drafts.length > 0 && drafts.every((draft) => draft.isNew);
    const lead = isNew
      ? "This record exists already."
      : "Somebody else has changed this meanwhile.";
    if (space === undefined || key === undefined) {
      this.#dialog.alert(warning(lead, words(message)));
      return undefined;
    }

    const current = link(recordAddress(space, key), "See ", words(key), " as it is now");
    const field = isNew && drafts.length === 1 ? drafts[0].keyField : undefined;
    if (field) field.showProblem([lead, " ", current]);
    else this.#dialog.alert(warning(lead, "Nothing was signed. ", current));
    return field;
  }

  /** Returns whether the person has entered enough, and otherwise says what is missing. */
  #checkCompleteness() {
    const doubtful = this.#doubtfulFields();
    if (doubtful.length > 0) {
      for (const field of doubtful) field.showProblem(field.doubt);
      doubtful[0].input.control.focus();
      return false;
    }

    const missing = this.#drafts.flatMap((draft) => draft.missing);
    for (const field of missing) field.showProblem("Enter a value.");
    missing[0]?.input.control.focus();

    const isComplete = this.#drafts.every((draft) => draft.isComplete);
    if (!isComplete && missing.length === 0) {
      this.#dialog.alert(note("plain", "You have not changed anything yet."));
    }
    return isComplete;
  }

  async #review() {
    this.#trials.cancel();
    this.#clearProblems();
    if (!this.#checkCompleteness()) return;

    await readSession();
    if (this.#newReaders) {
      this.#dialog.alert(this.#newReaders);
      this.#newReaders = undefined;
      return;
    }

    const { problem, planned } = await tryDrafts([...this.#drafts]);
    if (problem && !lacksOnlyAcceptance(problem)) {
      this.#showProblem(problem, planned)?.input.control.focus();
      return;
    }

    const changes = await inTurns(planned, toSign);
    this.#trials.cancel();
    for (const { draft, filled } of planned) draft.showComputed(filled);
    showReview(this.#dialog, {
      changes,
      call: this.#drafts[0].callFor(changes[0]),
      terms: changes.map((change, i) => {
        const { rows, key, filled } = planned[i];
        const isFinal = Object.keys(filled).every((name) => Object.hasOwn(change.fields, name));
        return termOf(change, rows, isFinal ? key : "");
      }),
      problem,
      onBack: (refusal) => {
        this.show();
        if (refusal) this.#showProblem(refusal, planned);
      },
      onDone: this.#onDone,
    });
  }
}

/**
 * Opens a form that changes `rows`, or creates a record if there are none.
 * @param {Space} space @param {Row[]} rows @param {() => void} onDone Called after a write.
 */
export function openForm(space, rows, onDone) {
  new Form(new Draft(space, rows), onDone).show();
}

/**
 * Opens a form that replaces a record in breach as a whole.
 * @param {Space} space @param {Row} row @param {() => void} onDone
 */
export function openCorrection(space, row, onDone) {
  const disputed = { ...row, fields: row.dispute?.fields };
  new Form(new Draft(space, [], undefined, disputed), onDone).begin();
}

/** Opens the form of an action. @param {Step} step @param {() => void} onDone */
export function openAction(step, onDone) {
  const space = spaceNamed(step.action.space);
  if (!space) throw new Error("You may not read the records that this action writes.");
  new Form(new Draft(space, step.action.is_creation ? [] : [step.row], step), onDone).begin();
}
