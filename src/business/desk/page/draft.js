// @ts-check
// The part of a form that describes one change: a new record, an edit, a change of many rows, or an
// action of the rulebook, which asks for only some of the fields. A correction is like a new record
// that begins with the disputed values.
//
// An edit sends only the fields that the person has changed, so it keeps those that they cannot
// read. It also names what they saw, so that the desk refuses it if somebody else was faster.
//
// If a change names other readers, the person decides what happens to each private value, because
// the desk never shows a value to another company unless the change states it.

import { el, renew, soft } from "../dom.js";
import { icon } from "../icons.js";
import { words } from "../shown.js";
import { ApiError, inSpace, readRecord } from "./api.js";
import { amountField, bareField, companyName, exact, isSame, joined, labelOf } from "./cells.js";
import { shownField, shownValue, valueIn } from "./cells.js";
import { choice, fill, uniqueId } from "./controls.js";
import { inputFor, longText, newKeyInput } from "./inputs.js";
import { count } from "./locale.js";
import { byName } from "./session.js";
import { inTurns } from "./waiting.js";

/** @import { Content } from "../dom.js" */
/** @import { Input } from "./inputs.js" */
/** @import { Action, Change, Field, Row, Space, Term, Values } from "./types.js" */
/** @typedef {{action: Action, space: Space, row: Row}} Step An action, and the record it is on. */
/** @typedef {{change: Change, rows: Row[]}} Planned A change, and its records as they were seen. */

/** A rulebook's fields begin with a letter, so these two names cannot clash with one. */
const KEY = "_key";
const TEXT = "_text";
/** Each value that is passed on needs its own change, and a write has at most this many. */
const PASSED_ON_MAX = 256;

/** Says who can read a field, unless it is public. @param {Space} space @param {string} name */
function readersInWords({ fields }, name) {
  const readers = byName(fields, name)?.readers ?? [];
  const names = readers.map((reader) => {
    const field = byName(fields, reader);
    return field ? `the ${labelOf(field).toLowerCase()}` : companyName(reader);
  });
  return names.length > 0 ? `Only ${joined(names)} can read this.` : "";
}

/** Says what a new record gets if a field stays blank. @param {Field} field */
function defaultInWords(field) {
  const { derivation, type, default_value: value = "" } = field;
  if (!derivation || derivation === "computed") return null;
  const constant = shownValue(field, type === "boolean" ? value === "true" : value);
  const meaning = { today: "today's date", next: "the next number", constant };
  return ["If you leave this blank, it is ", meaning[derivation], ". "];
}

/** Shows a value that the person cannot change. @param {Content} label @param {Content[]} value */
const settled = (label, ...value) =>
  el("div", { class: "field" }, el("span", {}, label), el("div", { class: "settled" }, ...value));

/** One labelled control, with room for a problem. */
class FormField {
  #problem = el("div", { class: "problem", id: uniqueId(), "aria-live": "polite" });
  #readers = el("span", {});
  /** Whether the person has entered anything. */
  isTouched = false;

  /**
   * @param {Field} field @param {string} label @param {Input} input @param {boolean} isOptional
   * @param {Content} [note] Precedes the field's description.
   */
  constructor(field, label, input, isOptional, note) {
    this.field = field;
    this.input = input;
    this.initial = input.read();

    const hint = el(
      "div",
      { class: "hint", id: uniqueId() },
      this.#readers,
      note,
      field.description && words(field.description),
    );
    const optional = isOptional && el("span", { class: "soft" }, " optional");
    const { control } = input;
    control.id = uniqueId();
    const caption = el("label", { for: control.id, id: uniqueId() }, label, optional);
    control.setAttribute("aria-labelledby", caption.id);
    control.setAttribute("aria-describedby", `${this.#problem.id} ${hint.id}`);

    this.element = el(
      "div",
      { class: "field" },
      caption,
      el("div", {}, input.element, this.#problem, hint),
    );
    this.element.addEventListener("input", () => (this.isTouched = true));
  }

  get isChanged() {
    return !isSame(this.input.read(), this.initial);
  }

  /** Says why the entry may not be what the person meant. A hidden entry is not sent. */
  get doubt() {
    return this.element.hidden ? undefined : this.input.doubt?.();
  }

  /** @param {string} sentence It is empty for a public field. */
  showReaders(sentence) {
    const content = sentence ? [icon("lock"), " ", words(sentence), " "] : [];
    fill(this.#readers, content);
  }

  /** @param {Content} problem */
  showProblem(problem) {
    fill(this.#problem, problem);
    this.input.control.ariaInvalid = problem ? "true" : null;
  }
}

/** Asks what happens to the values of a private field when its readers change. */
class Handover extends FormField {
  /**
   * @param {Field} field @param {Row[]} rows
   * @param {FormField | undefined} entry Takes a new value. A fixed field has none.
   */
  constructor(field, rows, entry) {
    const isHidden = rows.some((row) => hasHiddenValue(row, field.name));
    /** @type {[string, string][]} */
    const options = [["", "Choose what happens"]];
    if (!isHidden) {
      options.push(["pass", rows.length > 1 ? "Pass on each record's own value" : "Pass it on"]);
    }
    if (entry && field.is_optional) options.push(["clear", "Clear it"]);
    if (entry) options.push(["set", "Set a new value"]);

    const description = isHidden
      ? "Your company cannot read the present value, so you cannot pass it on."
      : "The new readers will see what you pass on or set.";
    const control = choice({}, options);
    super(
      { ...bareField(`_${field.name}`), description },
      `Present ${labelOf(field).toLowerCase()}`,
      { element: control, control, read: () => control.value || undefined },
      false,
    );
    this.subject = field;
    this.entry = entry;
    this.select = control;
    this.element.hidden = true;
  }

  /** Is empty if the readers stay, or if the person has not chosen yet. */
  get decision() {
    return this.element.hidden ? "" : this.select.value;
  }

  /** The controls that the person still has to fill in. @returns {FormField[]} */
  get missing() {
    if (this.element.hidden) return [];
    if (this.decision === "") return [this];
    const isBlank = this.decision === "set" && this.entry?.input.read() === undefined;
    return isBlank && this.entry ? [this.entry] : [];
  }

  /** @param {boolean} hasNewReaders */
  update(hasNewReaders) {
    const { entry, select } = this;
    // What the person has already entered must not disappear.
    if (hasNewReaders && this.element.hidden && entry?.isChanged) select.value = "set";
    this.element.hidden = !hasNewReaders;
    if (entry) entry.element.hidden = hasNewReaders && select.value !== "set";
  }
}

/** @param {Row} row @param {string} name */
const hasHiddenValue = (row, name) =>
  row.hidden_fields.some((hidden) => hidden.name === name && hidden.reason !== "forgotten");

/**
 * Returns the number of erasures that the person has seen. An old erasure may have no count, so a
 * change states 0 if it fills a field that is shown as erased.
 * @param {Row | undefined} row @param {Values} values @returns {number | undefined}
 */
function erasuresSeen(row, values) {
  const fillsErased = (row?.hidden_fields ?? []).some(
    ({ name, reason }) => reason === "forgotten" && Object.hasOwn(values, name),
  );
  return row?.erasures ?? (fillsErased ? 0 : undefined);
}

/** @param {Row} row @param {string} name */
const hasVisibleValue = (row, name) => !isSame(valueIn(row.fields, name), null);

/**
 * Returns the fields that records still have from an earlier rulebook. An edit must remove them.
 * @param {Space} space @param {Row[]} rows
 */
function leftoversIn(space, rows) {
  if (space.fields.length === 0) return [];
  const names = rows.flatMap((row) => [
    ...Object.keys(row.fields ?? {}),
    ...row.hidden_fields.map((hidden) => hidden.name),
  ]);
  return [...new Set(names)].filter((name) => !space.fields.some((field) => field.name === name));
}

export class Draft {
  /** @type {FormField[]} */
  fields = [];
  /** @type {Handover[]} */
  handovers = [];
  /** The versions of rows from a list, once they have been read. @type {Map<Row, number>} */
  #versions = new Map();
  #computed = el("div", { class: "computed", "aria-live": "polite" });
  /** The declaration of the space whose readers the form shows. */
  #shown;
  element = el("div", { class: "fields" });

  /**
   * @param {Space} space
   * @param {Row[]} rows The records to change. If there are none, the draft creates one.
   * @param {Step} [step] @param {Row} [disputed] The record in breach that the new one replaces.
   */
  constructor(space, rows, step, disputed) {
    this.disputed = disputed;
    this.step = step;
    this.space = space;
    this.#shown = space;
    this.rows = rows;
    this.leftovers = step ? [] : leftoversIn(space, rows);
    const isNew = rows.length === 0;

    if (step) this.#addSubject(step);
    else if (isNew && !disputed && !space.key_template) {
      this.#add(bareField(KEY), "Key", newKeyInput());
    }
    if (space.fields.length === 0)
      this.#add(bareField(TEXT), "Value", longText(rows[0]?.text ?? ""));
    const asked = step?.action.asks.flatMap((name) =>
      space.fields.filter((field) => field.name === name),
    );
    for (const field of asked ?? space.fields) {
      if (field.derivation === "computed") continue;
      this.#addField(field);
      this.#addHandover(field);
    }
    for (const name of this.leftovers) this.#addLeftover(name);
    if (rows.length <= 1) this.element.append(this.#computed);
    this.showComputed({});

    const updateHandovers = () => {
      for (const it of this.handovers) it.update(this.#hasNewReaders(it.subject));
    };
    updateHandovers();
    this.element.addEventListener("input", updateHandovers);
  }

  /** @returns {Content} */
  get title() {
    if (this.step) return this.step.action.label;
    if (this.disputed) return ["Correct ", exact(this.disputed.key)];
    const space = labelOf(this.space);
    if (this.rows.length === 0) return `New record in ${space}`;
    if (this.rows.length === 1) return ["Edit ", exact(this.rows[0].key)];
    return `Change ${count(this.rows.length, "record")} in ${space}`;
  }

  /** Whether there is enough in the form for the desk's verdict to be of use. */
  get isComplete() {
    const hasChange = this.leftovers.length > 0 || this.fields.some((it) => it.isChanged);
    if (this.rows.length > 0 && !hasChange && !this.step) return false;
    return this.missing.length === 0;
  }

  get isNew() {
    return this.rows.length === 0 && !this.disputed && !this.step;
  }

  /** The last of the controls that choose the key. */
  get keyField() {
    const names = [KEY, ...this.space.key_fields];
    return this.fields.findLast(({ field }) => names.includes(field.name));
  }

  /** The fields that need a value and have none. */
  get missing() {
    if (this.rows.length > 0) return this.handovers.flatMap((it) => it.missing);
    const isRequired = (/** @type {Field} */ { name, type, derivation, is_optional: isOptional }) =>
      name === KEY || (!isOptional && !derivation && type !== "text" && type !== "lines");
    return this.fields.filter((it) => isRequired(it.field) && it.input.read() === undefined);
  }

  /**
   * Shows the readers that the rulebook in effect declares.
   * @param {Space} space @returns {string[]} The labels of the fields whose readers have changed.
   */
  updateReaders(space) {
    const changed = this.fields.filter(
      ({ field }) => readersInWords(space, field.name) !== readersInWords(this.#shown, field.name),
    );
    for (const entry of changed) entry.showReaders(readersInWords(space, entry.field.name));
    this.#shown = space;
    return changed.map(({ field }) => labelOf(field));
  }

  /** Shows the values that the desk has computed for the form's entries. @param {Values} filled */
  showComputed(filled) {
    const [row] = this.rows;
    const lines = this.space.fields.map((field) => {
      if (field.derivation !== "computed") return null;
      const value = valueIn(filled, field.name);
      // The form of an action leaves out what only follows from its record. The review has it.
      const isImplied = row
        ? value === undefined
        : field.type === "member" || this.space.key_fields.includes(field.name);
      if (this.step && isImplied) return null;

      const source = row && value === undefined ? row : { fields: filled };
      const shown = shownField(source, field.name, field, {});
      return settled(
        labelOf(field),
        field.name === this.space.amount ? el("strong", {}, shown) : shown,
      );
    });
    renew(this.#computed, lines);
  }

  /** The values that the desk adds when it performs the action. @returns {Values} */
  get #preset() {
    if (!this.step) return {};
    const { action, row } = this.step;
    return action.reference ? { ...action.sets, [action.reference]: row.key } : action.sets;
  }

  /** Returns the request that makes this change, if it is an action's. @param {Change} change */
  callFor(change) {
    if (!this.step) return undefined;
    const { action, space, row } = this.step;
    const fields = { ...change.fields };
    for (const name of Object.keys(this.#preset)) delete fields[name];
    const path = inSpace(space, `actions/${encodeURIComponent(action.name)}`);
    return {
      path,
      body: { key: row.key, version: row.version, erasures: change.erasures, fields },
    };
  }

  /** The form can cover the record, so it repeats its key and its amount. @param {Step} step */
  #addSubject({ space, row }) {
    const field = amountField(space);
    const subject = el("span", {}, soft(labelOf(space)), " ", exact(row.key));
    const amount =
      field && el("span", {}, soft(labelOf(field)), " ", shownField(row, field.name, field, {}));
    this.element.append(el("p", { class: "subject" }, subject, amount));
  }

  /** @param {Field} field @param {string} label @param {Input} input */
  #add(field, label, input) {
    const note = this.rows.length === 0 ? defaultInWords(field) : null;
    const isOptional = (field.is_optional || note !== null) && this.rows.length <= 1;
    const added = new FormField(field, label, input, isOptional, note);
    added.showReaders(readersInWords(this.space, field.name));
    this.fields.push(added);
    this.element.append(added.element);
  }

  /** @param {Field} field */
  #addField(field) {
    const { space, rows } = this;
    const { name } = field;
    const isHidden = rows.some((row) => row.hidden_fields.some((hidden) => hidden.name === name));
    const hasValue = isHidden || rows.some((row) => hasVisibleValue(row, name));
    const isSettled = hasValue && (field.is_fixed || space.key_fields.includes(name));

    if (this.disputed) {
      this.#add(field, labelOf(field), inputFor(field, valueIn(this.disputed.fields, name)));
    } else if (isSettled && rows.length === 1) {
      this.element.append(settled(labelOf(field), shownField(rows[0], name, field, {})));
    } else if (rows.length > 1) {
      if (!isSettled) this.#add(field, labelOf(field), inputFor(field, undefined, "No change"));
    } else if (rows.length === 0 && field.type === "text" && space.key_fields.includes(name)) {
      // A reference is not tidied, because it must match an existing key exactly.
      this.#add(field, labelOf(field), newKeyInput());
    } else {
      const input = inputFor(field, valueIn(rows[0]?.fields, name), isHidden ? "Private" : "");
      this.#add(field, labelOf(field), input);
    }
  }

  /** @param {string} name */
  #addLeftover(name) {
    const { rows } = this;
    const value = rows.length === 1 && shownField(rows[0], name, undefined, {});
    const hint = el(
      "div",
      { class: "hint" },
      "The rulebook no longer has this field, so it will be removed.",
    );
    this.element.append(settled(el("code", {}, words(name)), value, hint));
  }

  /** @param {Field} field */
  #addHandover(field) {
    const { name, readers } = field;
    const hasValue = this.rows.some((it) => hasVisibleValue(it, name) || hasHiddenValue(it, name));
    if (readers.length === 0 || !hasValue) return;

    const entry = this.fields.find((it) => it.field === field);
    const handover = new Handover(field, this.rows, entry);
    this.handovers.push(handover);
    this.element.insertBefore(handover.element, entry?.element ?? null);
  }

  /** @param {Field} field */
  #hasNewReaders({ readers }) {
    if (readers.some((name) => Object.hasOwn(this.#preset, name))) return true;
    return this.fields.some((other) => readers.includes(other.field.name) && other.isChanged);
  }

  /** Returns the values that the change writes to all its records. @returns {Values} */
  #values() {
    /** @type {Values} */
    const values = {};
    for (const formField of this.fields) {
      const { field, input } = formField;
      if (field.name === KEY) continue;
      const value = input.read();
      const blank = field.is_optional ? undefined : blankOf(field);
      const decision = this.handovers.find((it) => it.subject === field)?.decision;

      if (this.rows.length === 0) {
        const stated = field.derivation ? value : (value ?? blank);
        if (stated !== undefined) values[field.name] = stated;
      } else if (decision === "clear") {
        values[field.name] = null;
      } else if (decision === "set" || (formField.isChanged && decision !== "pass")) {
        values[field.name] = value ?? blank ?? null;
      }
    }
    return values;
  }

  /** Returns the private values that a record takes to its new readers. @param {Row} row */
  #passedOn(row) {
    const names = this.handovers
      .filter((it) => it.decision === "pass")
      .map((it) => it.subject.name);
    const filled = names.filter((name) => hasVisibleValue(row, name));
    return Object.fromEntries(filled.map((name) => [name, valueIn(row.fields, name)]));
  }

  /** Returns what a change writes to this record only. @param {Row} row @returns {Values} */
  #ownValues(row) {
    const removed = leftoversIn(this.space, this.step ? [] : [row]).map((name) => [name, null]);
    return { ...Object.fromEntries(removed), ...this.#passedOn(row) };
  }

  /**
   * Returns the public values that all rows share in these fields, with null if they all have none.
   * @param {Values} values
   */
  #commonValues(values, /** @type {Row[]} */ rows) {
    /** @type {Values} */
    const common = {};
    for (const { name, readers } of this.space.fields) {
      if (!Object.hasOwn(values, name) || readers.length > 0) continue;
      const first = valueIn(rows[0].fields, name) ?? null;
      const isCommon = rows.every((row) => isSame(valueIn(row.fields, name), first));
      if (isCommon && !(first instanceof Object)) common[name] = first;
    }
    return common;
  }

  /** Returns the version in which a record has the values that the person saw. @param {Row} row */
  async #versionOf(row) {
    const known = row.version ?? this.#versions.get(row);
    if (known !== undefined) return known;

    const { fields, version } = await readRecord(this.space, row.key);
    if (version === undefined || !isSame(fields, row.fields)) {
      const place = { space: this.space.name, key: row.key };
      throw new ApiError({ code: "changed", message: "the record has changed", ...place }, 409);
    }
    this.#versions.set(row, version);
    return version;
  }

  /**
   * Returns the changes that give rows the same values. The desk encrypts only for readers that a
   * change names, so rows with different readers get separate changes.
   * @param {Row[]} all @param {Values} fields @returns {Planned[]}
   */
  #commonChanges(all, fields) {
    const isWritten = (/** @type {string} */ name) => Object.hasOwn(fields, name);
    const touched = this.space.fields.filter((it) => [it.name, ...it.readers].some(isWritten));
    const readers = touched.flatMap((field) => field.readers);
    const names = this.space.fields.map((it) => it.name).filter((name) => readers.includes(name));
    const readersOf = (/** @type {Row} */ row) =>
      Object.fromEntries(names.map((name) => [name, valueIn(row.fields, name) ?? null]));

    const groups = Map.groupBy(all, (row) => JSON.stringify(readersOf(row)));
    return [...groups.values()].map((rows) => {
      const keys = rows.map((row) => row.key);
      const expected = { ...this.#commonValues(fields, rows), ...readersOf(rows[0]) };
      return { change: { action: "set", space: this.space.name, keys, fields, expected }, rows };
    });
  }

  /** @param {Row[]} [rows] Some of the draft's rows. @returns {Promise<Planned[]>} */
  async changes(rows = this.rows) {
    if (this.disputed) return [{ change: this.#onlyChange(), rows: [this.disputed] }];
    if (this.rows.length <= 1) return [{ change: this.#onlyChange(), rows }];

    // The form is read before the first request, because the person can go on typing.
    const fields = this.#values();
    const own = new Map(rows.map((row) => [row, this.#ownValues(row)]));
    const hasOwn = (/** @type {Row} */ row) => Object.keys(own.get(row) ?? {}).length > 0;
    const passing = rows.filter(hasOwn);
    if (passing.length > PASSED_ON_MAX) {
      throw new ApiError({ code: "too_large", message: "too many values are passed on" }, 413);
    }

    const common = this.#commonChanges(
      rows.filter((row) => !hasOwn(row)),
      fields,
    );
    const separate = await inTurns(passing, async (row) => {
      /** @type {Change} */
      const change = {
        action: "set",
        space: this.space.name,
        key: row.key,
        version: await this.#versionOf(row),
        fields: { ...fields, ...own.get(row) },
        erasures: erasuresSeen(row, fields),
      };
      return { change, rows: [row] };
    });
    return [...separate, ...common];
  }

  /** @returns {Change} */
  #onlyChange() {
    const space = this.space.name;
    const [row] = this.rows;
    const fields = { ...this.#values(), ...(row && this.#ownValues(row)), ...this.#preset };

    const typedKey = this.fields.find((it) => it.field.name === KEY)?.input.read();
    const seen = row ?? this.disputed;
    const key = seen?.key ?? /** @type {string | undefined} */ (typedKey);
    const version = seen?.version ?? 0;
    if (this.space.fields.length === 0) {
      const text = String(fields[TEXT] ?? row?.text ?? "");
      return { action: "put", space, key, version, text, erasures: seen?.erasures };
    }
    const action = row ? "set" : "put";
    return { action, space, key, version, fields, erasures: erasuresSeen(seen, fields) };
  }
}

/** Returns what a blank control means in a field that must have a value. @param {Field} field */
function blankOf({ type }) {
  if (type === "text") return "";
  return type === "lines" ? [] : undefined;
}

/**
 * Returns a change as a term, for the review.
 * @param {Change} change @param {Row[]} rows The records as the person saw them.
 * @param {string} firstKey The key that the desk has derived from the fields.
 * @returns {Term}
 */
export function termOf({ action, space, key, keys, fields, text, expected }, rows, firstKey) {
  const old = rows.length === 1 ? rows[0].fields : undefined;
  return {
    action,
    space,
    keys: keys ?? [key ?? firstKey],
    fields,
    text,
    expected,
    old,
    hidden_fields: [],
  };
}
