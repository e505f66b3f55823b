// @ts-check
// Draws one page of a sheet, with a button to sort and a field to filter in each heading.
//
// Rows keep arriving while the reader types, so a heading is created once and keeps the focus.

import { el, link, soft } from "./dom.js";
import { containing, isNumber } from "./fields.js";
import { to } from "./places.js";
import { cellText } from "./sheet.js";
import * as show from "./shown.js";
import { excerpt, fieldCell, fieldName, summary } from "./values.js";

/** @import { Item } from "./reading.js" */
/** @import { Choice } from "./sheet.js" */

/** The columns that come from the ledger. They look different, so that no field can pose as one. */
export const OWN_COLUMNS = new Map([
  ["key", "Key"],
  ["value", "Value"],
  ["signer", "Signed by"],
  ["time", "Written (UTC)"],
]);
const OTHER_FIELDS_SHOWN = 2;

/** @param {Record<string, string>} attributes @param {string} value */
export function filterField(attributes, value) {
  const plain = { type: "search", autocomplete: "off", spellcheck: "false", maxlength: "200" };
  return Object.assign(el("input", { ...plain, ...attributes }), { value });
}

export class SheetTable {
  #head = el("tr", {});
  #body = el("tbody", {});
  element = el(
    "div",
    { class: "grid sheet card", role: "region", "aria-label": "Records" },
    el("table", {}, el("thead", {}, this.#head), this.#body),
  );
  /** @type {Map<string, HTMLElement>} */
  #headings = new Map();
  /** What is drawn. @type {unknown[]} */
  #drawn = [];
  #prefix;
  #choice;
  #onChoice;

  /** @param {string} prefix @param {Choice} choice @param {() => void} onChoice */
  constructor(prefix, choice, onChoice) {
    this.#prefix = prefix;
    this.#choice = choice;
    this.#onChoice = onChoice;
  }

  /** Returns the link of each row. */
  get links() {
    return [...this.#body.querySelectorAll("a")];
  }

  /** @param {string} id */
  #heading(id) {
    const [own, choice] = [OWN_COLUMNS.get(id), this.#choice];
    const name = (own ?? id.slice(1)).slice(0, 63);
    const sort = el("button", { type: "button", title: "Sort" }, own ?? fieldName(id.slice(1)));
    sort.onclick = () => {
      choice.isDescending = choice.sort === id && !choice.isDescending;
      choice.sort = id;
      this.#onChoice();
    };
    const attributes = { "aria-label": `Filter ${name}`, placeholder: "Filter", size: "1" };
    const filter = filterField(attributes, choice.filters.get(id) ?? "");
    filter.oninput = () => {
      if (filter.value.trim()) choice.filters.set(id, filter.value);
      else choice.filters.delete(id);
      this.#onChoice();
    };
    return el("th", { scope: "col", class: own ? "own" : "" }, sort, filter);
  }

  /** @param {Item} item @param {string} id @param {string[]} ids @param {RegExp | null} pattern */
  #cell(item, id, ids, pattern) {
    const { name, fields, stamp } = item;
    if (id === "key") {
      // The heading of the view has the prefix, which would otherwise hide the rest of a long key.
      const isShortened = this.#prefix.endsWith("/") && name.startsWith(this.#prefix);
      const rest = (isShortened && name.slice(this.#prefix.length)) || name;
      return link(to("key", item.key), excerpt(rest, pattern, show.BRIEF));
    }
    if (id === "signer")
      return stamp?.signer ? show.words(stamp.signer) : stamp && show.signer(stamp).textContent;
    if (id === "time") return soft(cellText(item, id).slice(0, 19));
    if (id !== "value") return fieldCell(fields, id.slice(1), pattern);
    const others = [...(fields?.keys() ?? [])].filter((it) => !ids.includes(`.${it}`));
    return summary(item, pattern, others, OTHER_FIELDS_SHOWN);
  }

  /** @param {string[]} ids The columns. @param {Item[]} items */
  draw(ids, items) {
    const { sort, isDescending, search } = this.#choice;
    const focused = document.activeElement;
    const looks = ids.map((id) => {
      if (OWN_COLUMNS.has(id)) return "own";
      const texts = items.map((it) => cellText(it, id)).filter(Boolean);
      return texts.length > 0 && texts.every(isNumber) ? "numeric" : "";
    });
    const old = this.#headings;
    this.#headings = new Map(ids.map((id) => [id, old.get(id) ?? this.#heading(id)]));
    const headings = [...this.#headings.values()];
    for (const [i, heading] of headings.entries()) {
      heading.ariaSort = ids[i] !== sort ? null : isDescending ? "descending" : "ascending";
      if (items.length > 0) heading.className = looks[i];
    }
    if (!isSame(headings, [...this.#head.children])) this.#head.replaceChildren(...headings);
    if (!isSame([search, ...ids, ...items], this.#drawn)) {
      this.#drawn = [search, ...ids, ...items];
      const pattern = search.trim() ? containing(search.trim()) : null;
      const cells = (/** @type {Item} */ item) =>
        ids.map((id, i) => el("td", { class: looks[i] }, this.#cell(item, id, ids, pattern)));
      this.#body.replaceChildren(...items.map((it) => el("tr", {}, cells(it))));
    }
    if (focused instanceof HTMLElement && focused !== document.activeElement) {
      const twin = this.links.find((it) => it.href === /** @type {any} */ (focused).href);
      (focused.isConnected ? focused : (twin ?? this.links[0]))?.focus({ preventScroll: true });
    }
  }
}

/** @param {unknown[]} a @param {unknown[]} b */
const isSame = (a, b) => a.length === b.length && a.every((it, i) => it === b[i]);
