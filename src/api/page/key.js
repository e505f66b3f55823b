// @ts-check
// One entry: its value, what each version changed and who signed it, and who may write it.

import { isWithheld } from "./access.js";
import { hex } from "./bytes.js";
import { documentCheck } from "./documents.js";
import { el, heading, note, pager, remark, table } from "./dom.js";
import { lacking, spaceFacts } from "./entries.js";
import { hasKeys } from "./operations.js";
import { numberIn, to } from "./places.js";
import { itemOf, openAll, readPage, spaceOf } from "./reading.js";
import * as show from "./shown.js";
import { placeOf } from "./table-format.js";
import { verdict, verdictIfProved } from "./trust.js";
import { changes, stored, wholeValue } from "./values.js";

/** @import { View } from "./app.js" */
/** @import { Content } from "./dom.js" */
/** @import { Member } from "./member.js" */
/** @import { Item, Page } from "./reading.js" */

const VERSIONS_SHOWN = 25;
const OUTSIDE_SPACES =
  "This key is in no space, so no rule protects it. On a scratch pad or a ledger of an older " +
  "format, any client may have written it.";

/**
 * Returns the proved value of a key, or null if the member withholds the proof. It does so for an
 * absent key if the token is limited to prefixes.
 * @param {Member} member @param {Uint8Array} key
 */
export async function valueInScope(member, key) {
  try {
    const path = `v1/kv?certified=true&encoding=hex&key=${hex(key)}`;
    return await member.newest(path, (proof) => member.verifier.value(proof, key));
  } catch (error) {
    if (!isWithheld(error)) throw error;
    return null;
  }
}

/** @param {Item} item @returns {Content[]} */
function current(item) {
  const how = [
    "This page never asks for a private key. A reader can decrypt the value with ",
    el("code", {}, "consortium get"),
    ".",
  ];
  return [wholeValue(item), item.fields && stored(item), item.gap === "encrypted" && remark(how)];
}

/** Shows the value without its history. @param {Member} member @param {Uint8Array} key */
async function valueAlone(member, key) {
  const proved = await valueInScope(member, key);
  if (!proved) return [note("plain", "Absent.", "This member reports that the key has no value.")];
  const absent = [note("plain", "Absent.", "This key has no value.")];
  return [
    verdict(member, proved, "value"),
    ...(proved.value ? current(itemOf(key, proved.value)) : absent),
  ];
}

/** Links from a key of a shared table to its row or table. @param {Uint8Array} key */
function tableLinks(key) {
  const place = placeOf(key);
  if (!place) return {};
  const name = `${place.owner}/${place.table}`;
  return place.row === null
    ? { "Show the table": to("table", name) }
    : { "Show as a row": to("row", `${name}/${place.row}`) };
}

/**
 * @param {Member} member @param {Uint8Array} key @param {Page} page
 * @param {Item[]} versions Newest first. @param {boolean} hasNewest @returns {Content[]}
 */
function history(member, key, page, versions, hasNewest) {
  // The last version is only the basis for a comparison, and the next page starts with it.
  const count = page.next === null ? versions.length : Math.max(versions.length - 1, 1);
  const rows = versions.slice(0, count).map((item, i) => {
    const stamp = /** @type {NonNullable<Item["stamp"]>} */ (item.stamp);
    const block = member.hasInherited(stamp)
      ? `${show.number(stamp.height)} of an earlier ledger`
      : show.blockLink(stamp.height);
    const where = [show.time(stamp.time), block];
    return [
      show.number(stamp.version),
      changes(item, versions[i + 1]),
      show.signer(stamp),
      ...where,
    ];
  });
  const none = hasNewest
    ? "This key has no value, and no earlier version of it is retained."
    : "These versions are no longer retained.";
  const older = versions[count]?.stamp?.version ?? page.next;
  const oldest = versions.at(-1)?.stamp?.version ?? 1;
  return [
    el(
      "div",
      { class: "history" },
      table(["Version", "What changed", "Signed by", "Time", "Block"], rows, none),
    ),
    page.next === null && oldest > 1 && remark(`Versions before ${oldest} are no longer retained.`),
    pager({
      Newest: !hasNewest && to("key", key),
      Older: typeof older === "number" && to("key", key, { from: older }),
    }),
  ];
}

/** @type {View} */
export async function key(member, { subject, options }) {
  const title = heading("Record", show.data(subject));
  const { application } = member.genesis;
  if (!hasKeys(application)) return lacking(member, "Record");
  if (application === "kv") {
    const why = remark("This ledger runs kv, which keeps no history.");
    return [title, ...(await valueAlone(member, subject)), why];
  }
  const from = numberIn(options.get("from")) ?? null;
  const [page, { space, proved }] = await Promise.all([
    readPage(member, { name: "history", key: subject, from, limit: VERSIONS_SHOWN + 1 }),
    spaceOf(member, subject),
  ]);
  const versions = await openAll(member, page.entries);
  const hasNewest = from === null;
  // A limited token gets no proof of the history, but does get one of the value. That proof has
  // only the digest of a forgettable value.
  const hasOwnProof = hasNewest && !page.proved && !space?.forgettable;
  const checked = verdictIfProved(member, page.proved, "history");
  const value = hasOwnProof
    ? await valueAlone(member, subject)
    : [checked, ...(hasNewest && versions[0] ? current(versions[0]) : [])];
  const isWhole = hasNewest && page.next === null;
  return [
    title,
    ...value,
    documentCheck(member, versions, { proved: page.proved, hasNewest, isWhole }),
    pager({
      ...tableLinks(subject),
      "All records of this space": space && to("keys", space.prefix),
    }),
    el("h2", {}, "History"),
    hasOwnProof && checked,
    ...history(member, subject, page, versions, hasNewest),
    el("h2", {}, "Who may write"),
    verdictIfProved(member, proved, "space"),
    space ? spaceFacts(space) : el("p", { class: "note" }, OUTSIDE_SPACES),
  ];
}
