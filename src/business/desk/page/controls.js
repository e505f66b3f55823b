// @ts-check
// Buttons, dialogs and passing messages.

import { el, nodes } from "../dom.js";
import { icon } from "../icons.js";
import { words } from "../shown.js";

/** @import { Content } from "../dom.js" */
/** @import { IconName } from "../icons.js" */

const TOAST_MS = 6000;

/** The place for passing messages. Screen readers announce them only if it exists beforehand. */
export const toasts = el("div", { class: "toasts", role: "status" });

let lastId = 0;

/** Returns an id with which a label can refer to an element. */
export const uniqueId = () => `id-${++lastId}`;

/** Shows the message of an error or a problem, which can quote a partner's text. */
export function messageOf(/** @type {unknown} */ error) {
  const message = error instanceof Object && "message" in error ? error.message : error;
  return words(message, "\n");
}

/** @param {Content} content @param {IconName} picture */
export function toast(content, picture = "check") {
  const message = el("div", {}, icon(picture), el("span", {}, content));
  toasts.replaceChildren(message);
  setTimeout(() => message.remove(), TOAST_MS);
}

/** Returns a message that needs attention. @param {string} lead @param {Content[]} content */
export const warning = (lead, ...content) =>
  el(
    "div",
    { class: "note bad with-icon" },
    icon("warning"),
    el("div", {}, el("strong", {}, lead), " ", ...content),
  );

/** @param {unknown} error */
export const toastFailure = (error) => toast(messageOf(error), "warning");

/** @param {Element} element @param {Content[]} content */
export const fill = (element, ...content) => element.replaceChildren(...nodes(content));

/** @param {Content[][]} items @param {Record<string, string>} attributes */
export function bullets(items, attributes = {}) {
  const each = items.map((item) => el("li", {}, ...item));
  return el("ul", attributes, each);
}

/** @param {Content} title @param {Content[]} content */
export const titled = (title, ...content) => nodes([el("h2", {}, title), ...content]);

/** @param {string} name @param {IconName} picture @param {() => unknown} work */
export const iconButton = (name, picture, work) =>
  action(null, work, { look: "quiet", picture, name });

/**
 * Returns a button that ignores further clicks while its work runs, and reports a failure.
 * @param {Content} label @param {() => unknown} work
 * @param {{look?: string, picture?: IconName, name?: string}} options `name` labels a bare icon.
 */
export function action(label, work, { look = "", picture, name } = {}) {
  const attributes = {
    type: "button",
    class: look,
    ...(name && { "aria-label": name, title: name }),
  };
  const text = label && el("span", {}, label);
  const button = el("button", attributes, picture && icon(picture), text);

  // A disabled button would lose the keyboard's focus.
  button.onclick = async () => {
    if (button.ariaDisabled === "true") return;
    button.ariaDisabled = "true";
    try {
      await work();
    } catch (error) {
      const alert = button.closest("dialog")?.querySelector(".dialog-alert");
      if (alert) alert.replaceChildren(warning("That failed.", messageOf(error)));
      else toastFailure(error);
    } finally {
      button.ariaDisabled = null;
    }
  };
  return button;
}

/**
 * @param {Record<string, string>} attributes
 * @param {[string, string][]} options The value and the text of each.
 */
export function choice(attributes, options, chosen = "") {
  const select = el("select", attributes);
  select.append(
    ...options.map(([value, text]) => Object.assign(el("option", {}, text), { value })),
  );
  select.value = chosen;
  return select;
}

/** @param {Content} label @param {HTMLElement} control @param {string} [hint] */
export function labelled(label, control, hint) {
  const help = el("div", { class: "hint", id: uniqueId() }, hint);
  control.id = uniqueId();
  control.setAttribute("aria-describedby", help.id);
  return el(
    "div",
    { class: "field" },
    el("label", { for: control.id }, label),
    el("div", {}, control, help),
  );
}

/** Tells a form of a change that the browser does not report. @param {HTMLElement} element */
export const announceInput = (element) =>
  element.dispatchEvent(new Event("input", { bubbles: true }));

/** A modal dialog, whose buttons stay in view while its body scrolls. */
export class Dialog {
  #title = el("h2", { id: uniqueId(), tabindex: "-1" });
  #body = el("div", { class: "dialog-body" });
  #buttons = el("div", { class: "dialog-buttons" });
  #alert = el("div", { class: "dialog-alert", role: "alert" });
  #closing = new AbortController();
  /** Aborts when the dialog closes. */
  signal = this.#closing.signal;

  /** @param {"panel" | "wide" | "small"} look */
  constructor(look) {
    const close = iconButton("Close", "close", () => this.close());
    this.element = el(
      "dialog",
      { class: look, "aria-labelledby": this.#title.id },
      el("div", { class: "dialog-head" }, this.#title, close),
      this.#body,
      this.#alert,
      this.#buttons,
    );
    this.element.onclose = () => this.close();
    // Following a link in this tab would discard what the person has entered.
    this.element.onclick = ({ target }) => {
      if (target instanceof Element) target.closest("a")?.setAttribute("target", "_blank");
    };
    addEventListener("hashchange", () => this.close(), { signal: this.signal });
    document.body.append(this.element);
  }

  /** @param {Content} title @param {Content[]} body @param {Content[]} buttons */
  show(title, body, buttons) {
    fill(this.#title, title);
    fill(this.#body, ...body);
    fill(this.#buttons, ...buttons);
    this.#body.scrollTop = 0;
    this.alert(null);
    if (!this.element.open && !this.signal.aborted) this.element.showModal();

    // The focus never starts on a button, where a repeated key could sign something.
    const first = this.#body.querySelector("form :is(input, select, textarea):enabled");
    (first instanceof HTMLElement ? first : this.#title).focus();
  }

  /**
   * Shows a form that signs nothing, and which Enter therefore submits.
   * @param {string} title @param {Content[]} fields @param {string} verb
   * @param {() => unknown} work
   */
  ask(title, fields, verb, work) {
    const form = el("form", { id: uniqueId(), novalidate: "" }, ...fields);
    const button = action(verb, work, { look: "primary" });
    button.type = "submit";
    button.setAttribute("form", form.id);
    button.addEventListener("click", (event) => event.preventDefault());
    this.show(title, [form], [this.cancelButton(), button]);
  }

  /** Shows a message above the buttons, in place of the previous one. @param {Content} content */
  alert(content) {
    fill(this.#alert, content);
  }

  /** Returns a button that closes the dialog. */
  cancelButton() {
    return action("Cancel", () => this.close());
  }

  close() {
    this.#closing.abort();
    this.element.close();
    this.element.remove();
  }
}
