// @ts-check
// The page for a person who is not signed in, and the use of a one-time link.

import { el, remark } from "../dom.js";
import { words } from "../shown.js";
import { addressOf, ApiError, request } from "./api.js";
import { avatar } from "./cells.js";
import { warning } from "./controls.js";

/** @import { Status } from "./types.js" */

/** The address names only a reason, so that a link cannot put its own words on this page. */
const FAILURES = new Map([
  ["expired", "The sign-in took too long. Try again."],
  ["provider", "Your company's sign-in service refused or failed. Try again."],
  ["no_rights", "Your account is in no group that may use this desk. Ask your administrator."],
]);

export const isSignInAddress = () => /^#sign-in(-failed)?=/.test(location.hash);

/**
 * Signs in with the code in the address, if there is one, and removes it from the browser's
 * history. Returns why a sign-in has failed, or null.
 */
export async function useSignInAddress() {
  if (!isSignInAddress()) return null;
  const given = new URLSearchParams(location.hash.slice(1));
  history.replaceState(null, "", location.pathname);

  const code = given.get("sign-in");
  if (code === null) return FAILURES.get(given.get("sign-in-failed") ?? "") ?? "Try again.";

  // Another site or a mail scanner can open a link too, so only a click uses it.
  const proceed = el("a", { href: "#", class: "button primary" }, "Sign in with this link");
  await showSignIn(null, proceed);
  proceed.focus();
  await new Promise((resolve) => proceed.addEventListener("click", resolve));

  try {
    await request("POST", "v1/session", { body: { code } });
    return null;
  } catch (error) {
    if (!(error instanceof ApiError)) throw error;
    if (error.status !== 401) return error.message;
    return "This link has been used or has expired. Ask for a new one.";
  }
}

/**
 * @param {[string, string] | null} notice A lead and an explanation.
 * @param {HTMLElement} [control] It replaces the usual way to sign in.
 */
export async function showSignIn(notice, control) {
  // An unhealthy desk responds with an error status, but with the same body.
  /** @type {Status | null} */
  const status = await fetch(addressOf("health"))
    .then((response) => response.json())
    .catch(() => null);

  const next = location.hash.slice(1) || undefined;
  const href = addressOf("sign-in", { next }).href;
  const withProvider = el(
    "a",
    { href, class: "button primary" },
    "Sign in with your company account",
  );
  const withLink = remark(
    "Ask the person who runs this desk for a sign-in link, and open it here.",
  );

  const card = el(
    "div",
    {},
    status && avatar(status.company),
    el("h1", { tabindex: "-1" }, "Sign in", status && [" to ", words(status.company)]),
    remark("Read your company's records, and sign what waits for you."),
    notice && el("div", { role: "alert" }, warning(notice[0], words(notice[1]))),
    control ?? (status && (status.has_provider ? withProvider : withLink)),
  );
  document.title = "Sign in · Desk";
  document.body.className = "signed-out";
  document.body.replaceChildren(el("main", { "aria-busy": "false" }, card));
}
