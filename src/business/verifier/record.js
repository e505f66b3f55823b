// @ts-check
// Says what the proof of a record with private fields shows, and what it leaves open.

import { text } from "../../../clients/javascript/bytes.js";
import { el, note, remark, table, tag } from "../../api/page/dom.js";
import { fieldsOf } from "../../api/page/fields.js";
import { itemOf } from "../../api/page/reading.js";
import * as show from "../../api/page/shown.js";
import { wrote } from "../../api/page/statements.js";
import { folded, wholeValue } from "../../api/page/values.js";

/** @import { Content } from "../../api/page/dom.js" */
/** @import { ProvedRecord, ShownRecord } from "./record-file.js" */
/** @import { Statement } from "../../api/page/statements.js" */

/** @param {ProvedRecord} proved @returns {Statement} */
export function statementOfRecord({ record, previous, others, rulebook, rules }) {
  const disclosed = record.parts.map(({ disclosure }) => disclosure);
  const hasFurtherParts = previous?.parts.some(({ disclosure }) => !disclosed.includes(disclosure));
  const further = (/** @type {ShownRecord} */ shown) => [
    el("p", {}, wrote(shown.version), "."),
    ...details(shown),
  ];

  return [
    el("span", {}, wrote(record.version), ". The record may have later versions."),
    summary(rules, record),
    ...details(record),
    table(
      ["Private rule", "Result"],
      rules.map(({ message, isMet }) => [show.words(message), result(isMet)]),
    ),
    ...(previous && hasFurtherParts
      ? [el("h2", {}, "The previous version, which the file also discloses"), ...further(previous)]
      : []),
    others.length > 0 && el("h2", {}, "Other records that the file discloses"),
    ...others.flatMap(further),
    folded(`Version ${rulebook.version} of the rulebook, which governed this write`, () =>
      show.whole(/** @type {Uint8Array} */ (rulebook.value), "card"),
    ),
  ];
}

/** @param {ProvedRecord["rules"]} rules @param {ShownRecord} record */
function summary(rules, { hiddenFields }) {
  const broken = rules.filter(({ isMet }) => isMet === false).map(({ message }) => message);
  if (broken.length > 0) {
    return note("bad", "This version is in breach of the rulebook:", show.listed(broken), ".");
  }

  const unchecked = rules.filter(({ isMet }) => isMet === null);
  if (unchecked.length === 0) return note("good", "✓ This version meets the private rules.");

  // No proof can show an erased value, so the absence of an erasable one is no cause for doubt.
  const absent = hiddenFields.filter((name) => unchecked.some((rule) => rule.erasable === name));
  if (unchecked.every(({ erasable }) => erasable && absent.includes(erasable))) {
    return note(
      "good",
      "✓ This version meets the private rules for its lasting fields.",
      "The file lacks ",
      show.listed(absent),
      ", which may have been erased. No rule but its type can depend on an erasable field.",
    );
  }

  return note(
    "open",
    "No breach is shown, but some private rules were not checked.",
    "A reader can add what they need with ",
    el("code", {}, "consortium disclose --with-inputs"),
    ", unless it has been erased. The command ",
    el("code", {}, "consortium verify"),
    " also evaluates more kinds of rule.",
  );
}

/** @param {boolean | null} isMet */
function result(isMet) {
  if (isMet === null) return tag("open", "not checked");
  return isMet ? tag("good", "met") : tag("bad", "broken");
}

/** @param {ShownRecord} record @returns {Content[]} */
function details({ version, value, parts, hiddenFields, uncertainFields }) {
  const item = value && itemOf(version.key, value);
  const merged = fieldsOf(text(value) ?? "");
  // Whoever passes the file on must know of every value in it.
  const unmerged = parts.filter(
    ({ fields }) => !fields || [...fields].some(([name, json]) => merged?.get(name) !== json),
  );

  return [
    item && wholeValue(item),
    ...parts.map(({ names, version: written }) =>
      remark(
        "A reader has disclosed ",
        show.listed(names),
        written.time < version.time && [", which ", show.signer(written), " had written at "],
        written.time < version.time && show.time(written.time),
        ".",
      ),
    ),
    hiddenFields.length > 0 &&
      el("p", { class: "note" }, "The file does not show ", show.listed(hiddenFields), "."),
    uncertainFields.length > 0 &&
      note(
        "open",
        "Some disclosed fields may be out of date.",
        "A part that the file lacks could have replaced ",
        show.listed(uncertainFields),
        ".",
      ),
    ...unmerged.map(({ disclosure }) => [
      remark("The file also contains this. Only the fields above are proved to be the record's."),
      show.whole(disclosure.value, "card"),
    ]),
    item && folded("The record as JSON", () => show.whole(value, "card")),
  ];
}
