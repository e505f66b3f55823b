// @ts-check
// Works out the readers of computed fields and totals, as `derive/privacy.rs` of the rulebook does.
//
// They decide in which part a field counts. Without them, a writer could show an auditor the right
// figure in one part, while its partner reads a wrong one in another.

/** @import { Input } from "./names.js" */
/** @import { Field, Space, Total } from "./rulebook.js" */

import { byBytes } from "./values.js";

/** The program follows no more fields for one path. */
const PATH_STEPS_MAX = 32;
/** Far more passes than a real rulebook needs until no readers change. */
const ROUNDS_MAX = 256;

/** @param {Space[]} spaces */
export function inferReaders(spaces) {
  for (let round = 0; round < ROUNDS_MAX; round++) {
    if (!spaces.map(narrow).includes(true)) return;
  }
  throw new RangeError("the readers of computed fields do not settle");
}

/** Returns whether any readers have changed. @param {Space} space */
function narrow(space) {
  let hasChanged = false;
  /** @param {Field | Total} value @param {string[][]} lists A public input has no readers. */
  const intersect = (value, lists) => {
    const [first = [], ...others] = lists.filter((list) => list.length > 0);
    const common = first.filter((name) => others.every((list) => list.includes(name)));
    hasChanged ||= common.sort(byBytes).join() !== value.readers.join();
    value.readers = common;
  };

  for (const total of space.totals) {
    const lists = total.inputs.map((input) => readersOfShare(space, total, input));
    intersect(total, lists);
  }
  for (const field of space.fields) {
    if (!field.formula || field.settings.readers || field.settings.public) continue;
    const lists = field.formula.inputs.map((input) => readersOfInput(space, input));
    intersect(field, lists);
  }
  return hasChanged;
}

/** @param {Space} space @param {Input} input */
function readersOfInput(space, { via, space: other, value: { readers } }) {
  if (via.length === 0) return readers;
  return translate(readers, other, space, (own, reader) => isCopy(space, own, [...via, reader]));
}

/** @param {Space} space @param {Total} total @param {Field} input */
function readersOfShare(space, { source, reference }, { readers }) {
  return translate(readers, source, space, (own, reader) =>
    isCopy(source, reader, [reference.name, own]),
  );
}

/**
 * Names the `readers` of a record of `other` by the fields of `space`.
 * @param {string[]} readers @param {Space} other @param {Space} space
 * @param {(own: string, reader: string) => boolean} isSame
 */
function translate(readers, other, space, isSame) {
  const fields = [...space.fields, ...other.fields].map(({ name }) => name);
  const copies = space.fields.filter(
    ({ name, settings }) =>
      settings.type === "member" && readers.some((reader) => isSame(name, reader)),
  );
  return [...readers.filter((name) => !fields.includes(name)), ...copies.map(({ name }) => name)];
}

/** @param {Space} space @param {string} name @param {string[]} path */
function isCopy(space, name, path) {
  const origin = originOf(space, [name]);
  return origin !== null && origin === originOf(space, path);
}

/**
 * Returns the path from which a value was first copied, unless a field on the way can change.
 * @param {Space | undefined} space @param {string[]} path It is used up.
 */
function originOf(space, path) {
  const resolved = [];
  for (let step = 0; step < PATH_STEPS_MAX && space; step++) {
    const word = path.shift();
    /** @type {Field | undefined} */
    const field = space.fields.find(({ name }) => name === word);
    if (!field) break;

    const source = field.settings.computed?.trim() ?? "";
    if (/^[\w.]+$/.test(source)) {
      path.unshift(...source.split("."));
      continue;
    }

    const lasts = field.isKept && (!space.isDeletable || field.isInKey);
    if (resolved.length > 0 && !lasts) break;
    resolved.push(word);
    if (path.length === 0) return resolved.join();
    space = field.target;
  }
  return null;
}
