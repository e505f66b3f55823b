// @ts-check
// Asks the reader for a token when the member requires one, and keeps it for this tab.
//
// Invariants:
// - The token is stored only in memory and in `sessionStorage`, and never shown. A link carries it in
//   the fragment, which no server receives, and the page removes it from the address at once.
// - It is sent only to the member that served the page, and only over HTTPS or on loopback.

import { isPrivate, withToken } from "./credentials.js";
import { asking, button, el, heading, note } from "./dom.js";
import { words } from "./shown.js";

/** @import { AccessError } from "./access.js" */
/** @import { Content } from "./dom.js" */

const BASE = new URL("..", import.meta.url);
const STORED = "consortium token";
/** Storage belongs to the origin, so another member below another path could read it. */
const IS_STORED = BASE.pathname === "/";

/** Says that a token is in use, and offers to forget it. It is empty otherwise. */
export const tokenBar = el("section", { id: "token", "aria-label": "Access token" });

let member = BASE;
let onChange = () => {};

/** Returns the member's address, to which the client's `request` adds the token. */
export const authorizedMember = () => member;

/** Restores this tab's token. @param {() => void} changed Called when the reader changes it. */
export function startWithStoredToken(changed) {
  onChange = changed;
  try {
    if (IS_STORED) use(sessionStorage.getItem(STORED));
  } catch {
    // The browser forbids storage, or what it has stored is not a token.
  }
  takeLinkedToken();
}

/** Uses the token in a link from `consortium token sign --link`, if the address is such a link. */
export function takeLinkedToken() {
  const [, token] = /^#token=([\w.-]+)$/.exec(location.hash) ?? [];
  if (!token) return;
  history.replaceState(null, "", location.pathname);
  if (isPrivate(BASE)) use(token);
}

/** Sends `token` from now on. Throws if it cannot be a token. @param {string | null} token */
function use(token) {
  member = token === null ? BASE : withToken(BASE, token);
  try {
    if (token === null) sessionStorage.removeItem(STORED);
    else if (IS_STORED) sessionStorage.setItem(STORED, token);
  } catch {
    // Without storage, the token lasts until the page is reloaded.
  }
  const forget = button("Forget token", () => {
    use(null);
    onChange();
  });
  const said = el("span", {}, "You use a token, which is kept for this tab only.");
  tokenBar.replaceChildren(...(token === null ? [] : [el("div", { class: "row" }, said, forget)]));
}

/**
 * Returns what to show in place of a view that the member denied. A rejected token is forgotten.
 * @param {AccessError} error @returns {Content[]}
 */
export function denied(error) {
  const cause = [words(error.message), "."];
  if (error.code !== "unauthenticated") {
    const rest = " Overview and Verify work with any scope.";
    return [
      heading("", "Your credentials lack a scope"),
      note("open", "This member reports:", cause, rest),
      tokenForm("To see this page, enter a token with a wider scope."),
    ];
  }
  if (member === BASE) {
    return [heading("", "This member requires a token"), tokenForm("Enter your token.")];
  }
  use(null);
  return [
    heading("", "Your token was rejected"),
    note("bad", "This member reports:", cause, " This tab has forgotten the token."),
    tokenForm("Enter another token."),
  ];
}

/** Stands in for a part of a view that the member denied. @param {string} what */
export const lacksScope = (what, /** @type {string} */ scope) =>
  el("p", { class: "note soft" }, `${what} needs the scope ${scope}, which your credentials lack.`);

/** @param {string} lead */
function tokenForm(lead) {
  if (!isPrivate(BASE)) {
    const why = "Anyone on the network could read a token, so open this page with https://.";
    return note("bad", "This connection is not encrypted.", why);
  }
  const wrong = el("p", { role: "alert" });
  const field = { type: "password", id: "secret", "aria-label": "Token", placeholder: "Token" };
  const form = asking(field, "Use token", (typed) => {
    try {
      use(typed.trim());
    } catch {
      wrong.textContent = "A token is one word of letters, digits and punctuation.";
      return;
    }
    onChange();
  });
  const command = el("code", {}, "consortium token add NAME --may read");
  const how = ["The member's operator creates one with ", command, ". Only this tab keeps it."];
  how.push(" If the member accepts your key, use ", el("code", {}, "consortium token sign"), ".");
  return note("plain", lead, how, form, wrong);
}
