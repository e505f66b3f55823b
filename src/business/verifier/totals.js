// @ts-check
// Works out a private total from the proved history of its records, by step 6 under "Proofs" in
// docs/reference/private-fields.md.
//
// Invariants:
// - A total is known only if the file proves that no record is left out.

import { bytes, hex, join, part, same } from "../../../clients/javascript/bytes.js";
import { isPrivate } from "./rules/rulebook.js";
import { Decimal, unknown } from "./rules/values.js";
import { digestOf, fitsPlaces, TOTALS } from "./tally.js";

/** @import { Version } from "../../../clients/javascript/records.js" */
/** @import { Evidence } from "./record-file.js" */
/** @import { Total } from "./rules/rulebook.js" */
/** @import { PartialRecord } from "./rules/values.js" */

/** In the definition of a total, this marks a counter of writes. */
const WRITES = [2, 0, 0];
/** These bound the work that a file can cause, as in the program. */
const VERSIONS_MAX = 4096;
const PAGES_MAX = 64;

/**
 * Returns the total of `group` at the time of `write`, if the written record is `own`.
 * @param {Evidence} evidence @param {Total} total @param {string} group @param {Version} write
 * @param {PartialRecord | null} own
 */
export function totalAt(evidence, total, group, write, own) {
  if (!isPrivate(total)) unknown();
  const [, separator] = total.source.settings.key.split(/\{\w+\}/);
  const prefix = join([total.source.prefix, bytes(group + separator)]);
  const { entries, time } = historiesUnder(evidence, prefix, write.time);

  // A listing has the versions of each key newest first. Other groups can share its prefix.
  const kept = /** @type {Version[]} */ (entries.filter(({ state }) => state !== "not_kept"));
  const histories = Map.groupBy(kept, ({ key }) => hex(key));
  const isInGroup = (/** @type {Version} */ version) =>
    evidence.storedField(version, total.reference.name) === group;
  const records = [...histories.values()].filter((versions) => versions.some(isInGroup));

  const { count, since } = writeCount(evidence, total, group, time);
  const listed = records.flat().filter((version) => version.time > since);
  if (since >= write.time || listed.length !== count) unknown();

  let sum = new Decimal(0);
  for (const versions of records) {
    const isOwn = same(versions[0].key, write.key);
    const then = versions.find((version) => version.time <= write.time);
    const record = isOwn ? own : then && evidence.recordBefore(write, then);
    if (record) sum = sum.plus(shareOf(record, total, group));
  }
  return sum;
}

/**
 * Returns all versions under `prefix`, and the time of the newest state that shows some of them.
 * @param {Evidence} evidence @param {Uint8Array} prefix @param {string} since
 */
function historiesUnder(evidence, prefix, since) {
  const entries = [];
  let time = since;
  let page = evidence.pageOf("histories", prefix, since);
  for (let count = 0; count < PAGES_MAX; count++) {
    if (page.certified.time > time) time = page.certified.time;
    entries.push(...page.entries);
    if (entries.length > VERSIONS_MAX) break;
    if (page.next === null) return { entries, time };
    page = evidence.pageOf("histories", prefix, since, page);
  }
  return unknown();
}

/**
 * Returns the group's counter at `time` or later, and the time at which it began to count.
 * @param {Evidence} evidence @param {Total} total @param {string} group @param {string} time
 */
function writeCount(evidence, total, group, time) {
  const prefix = counterPrefix(total);
  const { entries, certified } = evidence.pageOf("record", bytes(prefix + group), time);
  const count = entries.length > 0 ? evidence.storedField(entries[0], "total") : 0;

  // A counter starts again after a rulebook that lacks it.
  let since;
  let rulebook = evidence.rulebookAt(certified.time);
  for (;;) {
    if (!rulebook) return unknown();
    const totals = evidence.read(rulebook).spaces.flatMap((space) => space.totals);
    if (!totals.filter(isPrivate).map(counterPrefix).includes(prefix)) break;
    since = rulebook.time;
    if (rulebook.version === 1) break;
    rulebook = evidence.rulebookOf(rulebook);
  }
  return { count, since: since ?? unknown() };
}

/** @param {Total} total */
const counterPrefix = (total) =>
  `${TOTALS}${digestOf(total, WRITES, part(total.reference.name, 8))},`;

/** @param {PartialRecord} record @param {Total} total @param {string} group */
function shareOf(record, total, group) {
  const { reference, condition, summed } = total;
  const meetsCondition = !condition || record.get(condition[0]) === condition[1];
  if (!meetsCondition || record.get(reference.name) !== group) return new Decimal(0);
  if (!summed) return new Decimal(1);

  const amount = record.get(summed.name);
  if ((amount ?? null) === null && summed.settings.optional) return new Decimal(0);
  return amount instanceof Decimal && fitsPlaces(total, amount) ? amount : unknown();
}
