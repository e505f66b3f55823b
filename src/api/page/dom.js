// The pieces that every view is built of.
//
// Holds: strings become text nodes, never markup; the page's policy forbids every other way.

import { INVISIBLE } from "./invisible.js";

/** @typedef {Node | string | false | null | undefined} Child What is not there is left out. */
/** @typedef {Child | Child[] | Child[][]} Content */
/** @typedef {"good" | "open" | "bad" | "plain"} Tone */

/**
 * Replaces control characters, other than line feeds and tabs, and invisible characters. This is
 * the last line of defence for any string from a member that did not go through `words`.
 * @param {unknown} written
 */
export function inert(written) {
  return String(written).replace(INVISIBLE, (it) => ("\n\t".includes(it) ? it : "\uFFFD"));
}

/** @param {Content[]} content */
export function nodes(content) {
  const present = content.flat(9).filter(Boolean);
  return present.map((child) => (child instanceof Node ? child : inert(child)));
}

/**
 * @template {keyof HTMLElementTagNameMap} T
 * @param {T} tag @param {Record<string, string>} attributes @param {Content[]} content
 */
export function el(tag, attributes, ...content) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, inert(value));
  for (const node of nodes(content)) element.append(node);
  return element;
}

/** @type {(href: string, ...content: Content[]) => HTMLElement} */
export const link = (href, ...content) => el("a", { href }, ...content);

/** @type {(...content: Content[]) => HTMLElement} */
export const soft = (...content) => el("span", { class: "soft" }, ...content);

/** @type {(...content: Content[]) => HTMLElement} */
export const remark = (...content) => el("p", { class: "soft" }, ...content);

/** @type {(tone: Tone, word: Content) => HTMLElement} */
export const tag = (tone, word) => el("span", { class: `tag ${tone}` }, word);

/** @type {(tone: Tone, lead: string, ...content: Content[]) => HTMLElement} */
export const note = (tone, lead, ...content) =>
  el("div", { class: `note ${tone}` }, el("strong", {}, lead), " ", ...content);

/** @type {(kind: string, ...content: Content[]) => HTMLElement} */
export const heading = (kind, ...content) =>
  el("h1", { tabindex: "-1" }, kind && el("small", {}, kind), ...content);

/** @param {string} label @param {() => void} onclick */
export function button(label, onclick) {
  return Object.assign(el("button", { type: "button" }, label), { onclick });
}

/**
 * Replaces the content of an element unless it is the same, so that links in it keep the focus.
 * @param {HTMLElement} element @param {Content[]} content
 */
export function renew(element, content) {
  const fresh = element.cloneNode();
  fresh.append(...nodes(content));
  if (!fresh.isEqualNode(element)) element.replaceChildren(...fresh.childNodes);
}

/** Saves a file in the reader's downloads. @param {Blob} file @param {string} name */
export function save(file, name) {
  const href = URL.createObjectURL(file);
  el("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60000);
}

/**
 * Links to further pages; those without an address are left out.
 * @param {Record<string, string | false | null | undefined>} links
 */
export function pager(links) {
  const all = Object.entries(links).map(
    ([to, href]) => href && el("a", { href, class: "button" }, to),
  );
  return all.some(Boolean) && el("div", { class: "row" }, all);
}

/**
 * Names with what they stand for; those without content are left out.
 * @param {Record<string, Content>} all
 */
export function facts(all) {
  const known = Object.entries(all).filter(([, content]) => content);
  const pairs = known.map(([name, content]) => [el("dt", {}, name), el("dd", {}, content)]);
  return el("dl", { class: "facts card" }, pairs);
}

/**
 * @param {string[]} columns
 * @param {Content[][]} rows
 * @param {string} [none] Said in place of no rows.
 */
export function table(columns, rows, none) {
  if (rows.length === 0) return none && el("p", { class: "note soft" }, none);
  const head = el(
    "tr",
    {},
    columns.map((name) => el("th", { scope: "col" }, name)),
  );
  const body = rows.map((row) =>
    el(
      "tr",
      {},
      row.map((cell, i) => el("td", { "data-label": columns[i] }, el("div", {}, cell))),
    ),
  );
  return el("table", { class: "card" }, el("thead", {}, head), el("tbody", {}, body));
}

/**
 * A form of one field.
 * @param {Record<string, string>} field
 * @param {string} action
 * @param {(typed: string) => void} then
 */
export function asking(field, action, then) {
  const plain = {
    autocomplete: "off",
    autocapitalize: "off",
    autocorrect: "off",
    spellcheck: "false",
  };
  const input = el("input", { type: "text", ...plain, ...field });
  const form = el("form", {}, input, el("button", {}, action));
  form.onsubmit = (event) => {
    event.preventDefault();
    then(input.value);
  };
  return form;
}
