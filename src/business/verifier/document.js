// @ts-check
// Checks a file against the documents that a verified proof shows, as `verify --file` does.
//
// A file matches if its size and SHA-256 are the recorded ones. Only values that were written
// count, so the terms of an open agreement and a rejected transaction record no document.

import { bytes, same, text } from "../../../clients/javascript/bytes.js";
import { parseWithJsonNumbers } from "../../../clients/javascript/json.js";
import { el, note, remark } from "../../api/page/dom.js";
import { documentIn, fieldsOf } from "../../api/page/fields.js";
import { sha256Of } from "../../api/page/sha256.js";
import * as show from "../../api/page/shown.js";
import { operationOf } from "../../api/page/transaction.js";

/** @import { RecordedDocument } from "../../api/page/fields.js" */
/** @import { Answer } from "../../../clients/javascript/records.js" */
/** @import { OnProgress, Outcome } from "./main.js" */
/** @import { AnyProved, CheckedProof } from "./proof.js" */
/** @typedef {{key: Uint8Array, value: Uint8Array | null, version?: number | null}} Written */

/**
 * @param {File} file @param {CheckedProof} proof @param {OnProgress} onProgress
 * @returns {Promise<Outcome<never>>}
 */
export async function checkDocument(file, { proved, application }, onProgress) {
  const values = writtenValues(proved, application);
  // An attachment is the content of the only value that the proof shows.
  const { attachment } = proved;
  const recorded = values.flatMap((written) => {
    const json = text(written.value && (attachment?.value ?? written.value)) ?? "";
    return documentsIn(json).map((found) => ({ ...found, written }));
  });
  if (recorded.length === 0) {
    const help = [
      "Ask for a proof from ",
      el("code", {}, "consortium file get KEY --proof FILE"),
      ", or for a document in a private field from ",
      el("code", {}, "consortium disclose KEY --proof FILE"),
      ".",
    ];
    return { content: [note("bad", "The proof shows no document that was written.", help)] };
  }

  const digest = await sha256Of(file, (bytesRead) => onProgress(bytesRead / file.size));
  const length = show.count(file.size, "byte");
  const fingerprint = remark(`Your file has ${length} and the SHA-256 `, show.digest(digest), ".");
  const match = recorded.find(({ size, sha256 }) => size === file.size && sha256 === digest);
  if (!match) {
    const help = "Do not rely on this file, and ask its sender for the original.";
    return { content: [note("bad", "This is not a document in the proof.", help), fingerprint] };
  }

  const { key, version } = match.written;
  const place = [
    "It is the document in ",
    match.path !== "" && el("span", {}, "the field ", show.data(bytes(match.path)), " of "),
    typeof version === "number" && `version ${show.number(version)} of `,
    show.data(key),
    ".",
  ];
  const isLater = (/** @type {Written} */ other) =>
    same(other.key, key) && (other.version ?? 0) > (version ?? Infinity);
  const verdict = values.some(isLater)
    ? note("open", "The file matches only an earlier version.", place)
    : note("good", "✓ The file matches.", place);
  return { content: [verdict, fingerprint] };
}

/** @param {AnyProved} proved @param {string} application @returns {Written[]} */
function writtenValues(proved, application) {
  switch (proved.kind) {
    case "transaction": {
      const operation = proved.code === 0 ? operationOf(proved, application) : null;
      if (operation?.name === "update") {
        return [...operation.update.transaction.do, ...valuesOfSets(operation.update.sets)];
      }
      if (operation?.name === "transact") return operation.do;
      if (operation?.name !== "put" && operation?.name !== "cas") return [];
      return [{ key: operation.key, value: operation.value }];
    }
    case "value":
      return [proved];
    case "page":
      return valuesOfAnswer(proved);
    case "pages":
      return proved.answers.flatMap(valuesOfAnswer);
    case "disclosure":
      return [{ key: proved.key, value: proved.value, version: proved.provenance.entry.version }];
    case "record":
      return [{ ...proved.record.version, value: proved.record.value }];
  }
}

/** @param {Answer} answer @returns {Written[]} */
function valuesOfAnswer({ entries, agreements = [] }) {
  /** @type {Written[]} */
  const values = [...entries];
  for (const agreement of agreements.filter(({ state }) => state === "executed")) {
    const { transaction } = agreement.update ?? agreement;
    values.push(...transaction.do.map(({ key, value }) => ({ key, value: value ?? null })));
    values.push(...valuesOfSets(agreement.update?.sets ?? []));
  }
  return values;
}

/**
 * All records of a set get the same fields, so the first one stands for them.
 * @param {{keys: Uint8Array[], fields: string}[]} sets @returns {Written[]}
 */
function valuesOfSets(sets) {
  const nonEmpty = sets.filter(({ keys }) => keys.length > 0);
  return nonEmpty.map(({ keys, fields }) => ({ key: keys[0], value: bytes(fields) }));
}

/**
 * Finds the documents that are the whole value, one of its fields, or a field of one of its lines.
 * @param {string} json @returns {(RecordedDocument & {path: string})[]}
 */
function documentsIn(json) {
  const places = [["", json]];
  for (const [name, field] of fieldsOf(json) ?? []) {
    const lines = field.startsWith("[") ? parseWithJsonNumbers(field) : [];
    for (const [index, line] of lines.entries()) {
      for (const [inner, value] of fieldsOf(JSON.stringify(line)) ?? []) {
        places.push([`${name}.${index}.${inner}`, value]);
      }
    }
    if (name !== "") places.push([name, field]);
  }

  return places.flatMap(([path, value]) => {
    const found = documentIn(fieldsOf(value));
    return found ? [{ ...found, path }] : [];
  });
}
