// @ts-check
// Reads the spaces of a rulebook that the ledger has certified (docs/reference/rulebook.md).
//
// It takes the text for valid, because each approver has compiled it. A setting that it does not
// know could add or change a rule, so such a rulebook is marked as not understood.

import { bytes, unhex } from "../../../../clients/javascript/bytes.js";
import { withAbsentAsNull } from "./absence.js";
import { expand } from "./names.js";
import { inferReaders } from "./readers.js";
import { sorted } from "./values.js";

/** @import { Expanded } from "./names.js" */
/**
 * @typedef {object} Field
 * @property {string} name
 * @property {any} settings As in the file.
 * @property {string[]} readers A public field has none.
 * @property {Field[]} columns The fields of its lines.
 * @property {boolean} [isInKey]
 * @property {boolean} [isKept] Whether it keeps its first value.
 * @property {Space} [target] The space that it refers to.
 * @property {Expanded} [formula]
 */
/**
 * @typedef {object} Total
 * @property {string} name
 * @property {string[]} readers
 * @property {Space} source
 * @property {Field} reference
 * @property {Field} [summed] A count has none.
 * @property {[string, string]} [condition] A field, and the value that it must have.
 * @property {Field} [tested] The field of that condition.
 * @property {Field} [lines] The field whose lines are added up.
 * @property {Field[]} per The fields whose values choose a cell.
 * @property {Field} [month] The date that divides each cell further.
 * @property {Field[]} inputs
 */
/**
 * @typedef {object} Space
 * @property {string} name
 * @property {any} settings As in the file.
 * @property {Uint8Array} prefix
 * @property {Field[]} fields
 * @property {Total[]} totals
 * @property {Map<string, string>} formulas The text of each formula over those totals.
 * @property {string[]} writers Those that are not fields.
 * @property {Groups} groups Those of the whole file.
 * @property {boolean} isOnce
 * @property {boolean} isDeletable
 */
/** @typedef {Map<string, string[]>} Groups */
/** @typedef {ReturnType<typeof readRulebook>} Rulebook */

export const SETTINGS = new Set(
  `edition title time_zone members partners groups labels spaces case_state
  description owner writers readers prefix prefix_hex hide_keys forgettable mode deletable
  keep_versions keep_for key fields totals rules cases label columns sums amount actions finished
  type one_of refers_to lines places optional fixed erasable computed default public unit multiline
  sum count by where per pinned text_in_keys absent_is_null`.split(/\s+/),
);

/** @template {{name: string}} T @param {T[]} items @param {string} wanted */
export const find = (items, wanted) => items.find(({ name }) => name === wanted);
/** @param {Field | Total} [value] */
export const isPrivate = (value) => Boolean(value?.readers.length);
/** Returns the name under which a record refers to the field's part. @param {Field} field */
export const groupOf = ({ readers, settings }) =>
  readers.join() + (settings.erasable ? ",erasable" : "");

/** @param {any} file The parsed TOML. @param {string} zones The table for a text without a pin. */
export function readRulebook(file, zones) {
  const edition = Number(file.edition ?? 1);
  const hasShortNames = edition > 1;
  const groups = new Map(Object.entries(file.groups ?? {}));
  const spaces = Object.entries(file.spaces ?? {}).map((space) => readSpace(space, groups));
  const { pinned = {} } = file;
  const tables = [file, pinned];
  const nullable = [];
  for (const space of spaces) {
    if (hasShortNames) followReferences(space);
    const totals = Object.values(space.settings.totals ?? {});
    tables.push(space.settings, ...totals.filter((total) => typeof total !== "string"));
    for (const field of space.fields.flatMap((field) => [field, ...field.columns])) {
      field.target = find(spaces, field.settings.refers_to);
      tables.push(field.settings);
      if (pinned.absent_is_null && field.settings.optional) nullable.push(field.name);
    }
  }

  for (const space of spaces) {
    for (const [name, total] of Object.entries(space.settings.totals ?? {})) {
      const formula = typeof total === "string" ? total : total.computed;
      if (formula) space.formulas.set(name, formula);
      else space.totals.push(readTotal([name, total], space, spaces));
    }
  }
  for (const space of spaces) readFormulas(space, nullable);
  inferReaders(spaces);

  const name = file.time_zone ?? "UTC0";
  const lines = zones.split("\n").map((line) => line.split(" "));
  const [unpinned] = lines.find((words) => words[0] !== "#" && words.includes(name)) ?? [name];
  const zone = /[,<]/.test(name) ? name : (pinned.time_zone ?? unpinned);
  const isUnderstood = edition <= 2 && tables.flatMap(Object.keys).every((n) => SETTINGS.has(n));
  const members = file.partners ? undefined : membersOf(file, spaces);
  return { spaces, zone, members, hasShortNames, isUnderstood };
}

/** Replaces each group in the settings of a space or field. @param {any} settings */
function replaceGroups(settings, /** @type {Groups} */ groups) {
  const companies = (/** @type {string} */ name) => {
    const [group] = name.split("/");
    const names = sorted(groups.get(group) ?? [group]);
    return names.map((company) => company + name.slice(group.length));
  };
  for (const name of ["owner", "writers", "readers"]) {
    if (settings[name]) settings[name] = [settings[name]].flat().flatMap(companies);
  }

  const fields = settings.fields ?? settings.lines ?? {};
  for (const [name, value] of Object.entries(fields)) {
    const field = typeof value === "string" ? { type: value } : value;
    const group = groups.get(field.type);
    fields[name] = group ? { ...field, type: "member", one_of: sorted(group) } : field;
    replaceGroups(fields[name], groups);
  }
}

/** @param {[string, any]} declaration @param {Groups} groups @returns {Space} */
function readSpace([name, settings], groups) {
  replaceGroups(settings, groups);
  const { key = "", prefix_hex: digits, readers, writers = [] } = settings;
  const [owner] = String(settings.owner).split(/[,/]/);
  const usual = readers ? `_private/${owner}/${name}/` : `${name}/`;
  const prefix = digits ? unhex(digits.toLowerCase()) : bytes(settings.prefix ?? usual);

  const fields = readFields(settings.fields);
  for (const field of fields) field.isInKey = key.includes(`{${field.name}}`);

  const isOnce = settings.mode === "once";
  const hasFixed = fields.some((field) => field.settings.fixed && !field.isInKey);
  const isDeletable = !isOnce && (settings.deletable ?? !(settings.totals || hasFixed));
  const derived = { totals: [], formulas: new Map() };
  return { name, settings, prefix, fields, ...derived, writers, groups, isOnce, isDeletable };
}

/** @param {Record<string, any>} declared @returns {Field[]} */
function readFields(declared = {}) {
  return Object.entries(declared).map(([name, settings]) => {
    const readers = sorted(settings.readers ?? []);
    return { name, settings, readers, columns: readFields(settings.lines) };
  });
}

/** Adds the field `payer` for a reader or writer such as `order.payer`. @param {Space} space */
function followReferences(space) {
  const { fields } = space;
  const follow = (/** @type {string} */ path) => {
    const [first, ...rest] = path.split(".");
    const name = rest.at(-1);
    if (!name || !find(fields, first)) return path;

    const declared = fields.find((field) => field.name.toLowerCase() === name.toLowerCase());
    if (!declared) fields.push(...readFields({ [name]: { type: "member", computed: path } }));
    return declared?.name ?? name;
  };

  const writers = sorted(space.writers).map(follow);
  for (const field of fields) field.readers = sorted(field.readers.map(follow));
  space.writers = writers.filter((name) => !find(fields, name));
}

/** @param {[string, any]} declaration @param {Space} space @param {Space[]} spaces */
function readTotal([name, { sum, count, by, where = {}, per = [] }], space, spaces) {
  const [sourceName, ...path] = (sum ?? count).split(".");
  const source = /** @type {Space} */ (find(spaces, sourceName));
  const lines = path.length > 1 ? find(source.fields, path[0]) : undefined;
  const fields = [...(lines?.columns ?? []), ...source.fields];

  const references = fields.filter(({ target }) => target === space);
  const reference = find(references, by?.split(".").at(-1)) ?? references[0];
  const [condition] = Object.entries(where);
  const named = (/** @type {string} */ word) => {
    const [first, column] = word.split(".");
    return /** @type {Field} */ (column ? find(lines?.columns ?? [], column) : find(fields, first));
  };
  const summed = path.length > 0 ? named(path.join(".")) : undefined;
  const tested = condition && named(condition[0]);

  const [, date] = /^month\((.*)\)$/.exec(per.at(-1) ?? "") ?? [];
  const month = date ? named(date) : undefined;
  const cells = { lines, per: (date ? per.slice(0, -1) : per).map(named), month };
  const used = [reference, lines, summed, tested, ...cells.per, month];
  const inputs = source.fields.filter((field) => used.includes(field));
  return { name, readers: [], source, reference, summed, condition, tested, ...cells, inputs };
}

/** @param {Space} space @param {string[]} nullable The fields for which absent means null. */
function readFormulas(space, nullable) {
  for (const field of space.fields) {
    const { computed, fixed, optional } = field.settings;
    field.isKept = space.isOnce || field.isInKey || (fixed && !optional);
    if (!computed) continue;

    const formula = expand(computed, space, { isFormula: true });
    field.formula = { ...formula, node: withAbsentAsNull(formula.node, nullable) };
  }

  // A formula can use a later field, and each pass settles at least one more.
  for (let pass = 0; pass < space.fields.length; pass++) {
    for (const field of space.fields) {
      field.isKept ||= field.formula?.ownFields.every(({ isKept }) => isKept);
    }
  }
}

/** Returns the values of the type `member`. @param {any} file @param {Space[]} spaces */
function membersOf(file, spaces) {
  const lists = spaces.map(({ settings, writers }) => [settings.owner, settings.readers, writers]);
  const signers = [file.members, Object.values(file.groups ?? {}), lists].join().split(",");
  const names = signers.map((signer) => signer.split("/")[0]);
  return sorted(names.filter((name) => !/^(|everybody|[0-9a-fA-F]{64})$/.test(name)));
}
