// @ts-check
// The parts that every view of the desk has.

import { el, link } from "../dom.js";
import { icon } from "../icons.js";

/** @import { Content } from "../dom.js" */
/** @import { IconName } from "../icons.js" */
/** @import { Place } from "../places.js" */
/**
 * @typedef {object} Visit One stay of the reader in a view.
 * @property {string} subject
 * @property {Place["options"]} options
 * @property {AbortSignal} signal Aborts when the reader leaves.
 */
/** @typedef {(visit: Visit) => Promise<Content[]>} View */

/**
 * Returns the bar at the top of a view.
 * @param {Content} title
 * @param {{parent?: [string, string], beside?: Content, buttons?: Content}} parts
 *   `parent` is the address and the name of the view above this one.
 */
export function topBar(title, { parent, beside, buttons } = {}) {
  return el(
    "div",
    { class: "top-bar" },
    parent && el("span", { class: "parent" }, link(parent[0], parent[1]), icon("next")),
    el("h1", { tabindex: "-1" }, title),
    el("div", { class: "beside" }, beside),
    el("div", { class: "buttons" }, buttons),
  );
}

/** Says which right to write is missing. @param {import("./types.js").Space} space */
export const whyReadOnly = ({ write_obstacle: obstacle }) =>
  obstacle && el("p", { class: "soft sentence read-only" }, obstacle);

/** Says that there is nothing to show. @param {IconName} picture @param {string} lead */
export const emptyState = (picture, lead, /** @type {Content[]} */ ...rest) =>
  el("div", { class: "empty" }, icon(picture), el("strong", {}, lead), el("p", {}, ...rest));

/** Replaces a view's content, and moves the focus to its heading if it was inside. */
export function redraw(/** @type {HTMLElement} */ element, /** @type {Node[]} */ content) {
  const hadFocus = element.contains(document.activeElement);
  element.replaceChildren(...content);
  if (hadFocus) element.querySelector("h1")?.focus({ preventScroll: true });
}
