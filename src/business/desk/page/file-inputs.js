// @ts-check
// The controls with which a person attaches one file or several.

import { el, soft } from "../dom.js";
import { isAttachment, shownValue, valueIn } from "./cells.js";
import { action, announceInput } from "./controls.js";
import { standInFor } from "./uploads.js";

/** @import { Input } from "./inputs.js" */
/** @import { Attachment, Field } from "./types.js" */

/** @param {boolean} isMultiple @param {(documents: Attachment[]) => void} take */
export function dropZone(isMultiple, take) {
  const control = Object.assign(el("input", { type: "file" }), { multiple: isMultiple });
  control.onchange = () => {
    if (control.files?.length) take([...control.files].map(standInFor));
    // Otherwise a browser would not report that the same file is chosen again after an edit.
    control.value = "";
    announceInput(control);
  };

  const choose = el("span", { class: "as-link" }, isMultiple ? "Choose files" : "Choose a file");
  const prompt = soft(choose, isMultiple ? " or drop them here" : " or drop it here");
  return { control, element: el("div", { class: "upload" }, prompt, control) };
}

/** @param {Field} field @param {unknown[]} initial @param {boolean} isMultiple */
function documents(field, initial, isMultiple) {
  /** @type {WeakMap<Element, unknown>} */
  const values = new WeakMap();
  const list = el("div", { class: "gallery", role: "status" });

  const add = (/** @type {unknown} */ value) => {
    const remove = () => {
      item.remove();
      control.focus();
      announceInput(control);
    };
    const name = `Remove ${isAttachment(value) ? value.name : "the document"}`;
    const button = action(null, remove, { look: "quiet remove", picture: "close", name });
    const item = el("div", {}, shownValue(field, value), button);
    values.set(item, value);
    list.append(item);
  };
  const { control, element } = dropZone(isMultiple, (chosen) => {
    if (!isMultiple) list.replaceChildren();
    chosen.forEach(add);
  });

  initial.forEach(add);
  const read = () => [...list.children].map((item) => values.get(item));
  return { element: el("div", {}, list, element), control, read };
}

/** @param {Field} field @param {unknown} initial @returns {Input} */
export function documentInput(field, initial) {
  const input = documents(field, [initial].filter(isAttachment), false);
  return { ...input, read: () => input.read()[0] };
}

/** Asks for lines whose only column is a document. @param {Field} column @returns {Input} */
export function galleryInput(column, /** @type {unknown} */ initial) {
  const present = Array.isArray(initial) ? initial.map((line) => valueIn(line, column.name)) : [];
  const input = documents(column, present, true);
  const read = () => {
    const lines = input.read().map((document) => ({ [column.name]: document }));
    return lines.length > 0 ? lines : undefined;
  };
  return { ...input, read };
}
