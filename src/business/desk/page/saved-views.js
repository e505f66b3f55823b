// @ts-check
// Shows a person's saved views of a list. The desk stores each as the options of an address.

import { el, link } from "../dom.js";
import { words } from "../shown.js";
import { inSpace, request } from "./api.js";
import { action, Dialog, fill, iconButton, labelled, toast } from "./controls.js";
import { Query } from "./query.js";

export class SavedViews {
  element = el("nav", { class: "views", "aria-label": "Saved views", hidden: "" });
  button = action("Save view", () => this.#askForName(), { look: "quiet" });
  /** @type {{name: string, text: string}[]} */
  #items = [];

  /** @param {Query} query What the list shows. */
  constructor(query) {
    this.query = query;
    this.path = inSpace({ name: query.space }, "saved/views");
  }

  async load() {
    this.#items = (await request("GET", this.path)).items;
    this.draw();
  }

  draw() {
    const tabs = [{ name: "", text: "" }, ...this.#items].map(({ name, text }) => {
      const saved = new Query(this.query.space, new URLSearchParams(text));
      const tab = link(saved.address(), name ? words(name) : "All");
      if (saved.text !== this.query.text) return [tab];

      tab.ariaCurrent = "true";
      const label = `Delete the saved view ${name}`;
      return [tab, name && iconButton(label, "close", () => this.#delete(name))];
    });
    fill(this.element, ...tabs);
    this.element.hidden = this.#items.length === 0;
  }

  /** @param {string} name */
  async #delete(name) {
    await request("DELETE", this.path, { query: { name } });
    await this.load();
    this.button.focus();
    toast("The saved view is deleted.");
  }

  #askForName() {
    const dialog = new Dialog("small");
    const name = el("input", { type: "text", autocomplete: "off" });
    const hint = "Only you see it. It replaces a saved view of the same name.";
    dialog.ask("Save this view", [labelled("Name", name, hint)], "Save", async () => {
      await request("PUT", this.path, {
        query: { name: name.value.trim() },
        body: { text: this.query.text },
      });
      await this.load();
      dialog.close();
    });
  }
}
