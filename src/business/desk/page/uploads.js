// @ts-check
// Keeps the files that a person attaches to a form, and stores them before the review.
//
// The members erase and close a document together with its record, so an upload needs the record's
// key. That is known only once the form is complete. Until then, a stand-in describes the file.

import { inSpace, request } from "./api.js";

/** @import { Attachment, Change } from "./types.js" */

/** Each stand-in's file, and its documents by the key for which they were stored. */
const pending = /** @type {WeakMap<object, {file: File, stored: Map<unknown, Attachment>}>} */ (
  new WeakMap()
);

/** The file behind each stand-in and each document stored from it. @type {WeakMap<object, File>} */
export const localFiles = new WeakMap();

/** Returns a value that has the type of a document, for dry runs. @param {File} file */
export function standInFor(file) {
  const standIn = { name: file.name, size: file.size, sha256: "0".repeat(64) };
  pending.set(standIn, { file, stored: new Map() });
  localFiles.set(standIn, file);
  return standIn;
}

/**
 * Returns `value` with a stored document in place of each stand-in.
 * @param {any} value @param {string} space @param {string | undefined} key @returns {Promise<any>}
 */
async function replaceStandIns(value, space, key) {
  if (!(value instanceof Object)) return value;

  const upload = pending.get(value);
  if (upload) {
    const { file, stored } = upload;
    const options = { query: { name: file.name, key }, body: file };
    const path = inSpace({ name: space }, "documents");
    const document = stored.get(key) ?? (await request("POST", path, options));
    stored.set(key, document);
    localFiles.set(document, file);
    return document;
  }

  const copy = Array.isArray(value) ? [...value] : { ...value };
  for (const name of Object.keys(copy)) copy[name] = await replaceStandIns(copy[name], space, key);
  return copy;
}

/** Stores the files of a change. @param {Change} change @param {string} firstKey */
export async function withStoredFiles(change, firstKey) {
  // A document that several records share belongs to none of them.
  const key = change.keys ? undefined : firstKey;
  return { ...change, fields: await replaceStandIns(change.fields, change.space, key) };
}
