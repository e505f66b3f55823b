// @ts-check
// Fills the side bar: the inbox, the spaces, the state of verification, and who is signed in.

import { el, link, renew, soft } from "../dom.js";
import { icon } from "../icons.js";
import { here, to } from "../places.js";
import { menuItem, menuSection, showShell } from "../shell.js";
import { words } from "../shown.js";
import { text } from "../bytes.js";
import { request } from "./api.js";
import { avatar, companyName, labelOf } from "./cells.js";
import { iconButton, toasts, warning } from "./controls.js";
import { number } from "./locale.js";
import { onChange, session } from "./session.js";

/** The element that holds the current view. */
export const view = el("div", { id: "view" });

const alert = el("div", { class: "ledger-alert", role: "alert" });
export const main = el("main", { "aria-busy": "true" }, alert, view, toasts);

const menu = el("div", {});
const verified = el("div", { class: "verified" });

/** Returns the address of the menu's item to which the current view belongs. */
function currentItem() {
  const place = here();
  if (place.view === "space" || place.view === "record") {
    return to("space", (text(place.subject) ?? "").split("/")[0]);
  }
  return place.view === "about" ? null : to("inbox");
}

export function drawMenu() {
  const { inbox, rulebook } = session;
  const waiting = inbox
    ? inbox.items.filter((item) => item.may_act).length + inbox.tasks.length
    : 0;
  const badge = waiting > 0 && el("span", { class: "badge" }, number(waiting));

  const first = menuItem(to("inbox"), "inbox", "Inbox", badge);
  const spaces = rulebook.spaces.map((space) =>
    menuItem(to("space", space.name), space.is_confidential ? "lock" : "table", labelOf(space)),
  );
  for (const item of [first, ...spaces]) {
    if (item.getAttribute("href") === currentItem()) item.ariaCurrent = "page";
  }

  const focused = menu.querySelector(":focus")?.getAttribute("href");
  renew(menu, [menuSection("", [first]), menuSection("Records", spaces)]);
  for (const item of menu.querySelectorAll("a")) {
    if (item.getAttribute("href") === focused) item.focus();
  }
}

/** Verification takes one quiet line, unless it fails. */
function drawVerification() {
  const { height, problem } = session.me.ledger;
  const trouble = session.trouble || problem;
  const line = trouble ? "Needs attention" : `Verified up to block ${number(height)}`;
  // Few of the desk's problems make the data old, and those say so themselves.
  const lead = session.trouble ? "What you see may be out of date." : "The desk has a problem.";
  verified.classList.toggle("failed", Boolean(trouble));
  renew(verified, [icon(trouble ? "warning" : "shield"), line]);
  renew(alert, [trouble && warning(lead, words(trouble))]);
}

async function signOut() {
  await request("DELETE", "v1/session");
  // Leaving the page removes the company's data from the tab's memory.
  const atProvider = session.me.sign_out_url;
  if (atProvider) location.replace(atProvider);
  else location.reload();
}

/** Shows the frame, and keeps it up to date until `signal` aborts. @param {AbortSignal} signal */
export function showFrame(signal) {
  const { company, name } = session.me;
  const person = el(
    "div",
    { class: "person" },
    el("div", {}, el("div", {}, words(name)), soft("signs for ", words(companyName(company)))),
    iconButton("Sign out", "leave", signOut),
  );
  showShell({
    brand: el(
      "a",
      { href: to("inbox"), class: "brand" },
      avatar(company),
      words(companyName(company)),
    ),
    menu: [menu],
    foot: [link(to("about"), verified), person],
    main,
  });

  const draw = () => {
    drawMenu();
    drawVerification();
  };
  draw();
  onChange("session", signal, draw);
}
