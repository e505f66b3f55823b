// @ts-check
// Starts the desk's page, and shows the view that the address names.

import { text } from "../bytes.js";
import { el, link } from "../dom.js";
import { here, to } from "../places.js";
import { about } from "./about.js";
import { agreement } from "./agreement.js";
import { connection, hasCode } from "./api.js";
import { companyName } from "./cells.js";
import { action, fill, messageOf, toast, warning } from "./controls.js";
import { drawMenu, main, showFrame, view } from "./frame.js";
import { inbox } from "./inbox.js";
import { emptyState, topBar } from "./layout.js";
import { record } from "./record.js";
import { followChanges, readSession, session } from "./session.js";
import { isSignInAddress, showSignIn, useSignInAddress } from "./sign-in.js";
import { wasInterrupted } from "./signing.js";
import { space } from "./space.js";

/** @import { View } from "./layout.js" */

/** @type {Map<string, View>} */
const VIEWS = new Map(Object.entries({ "": inbox, inbox, agreement, space, record, about }));

/** Aborts when the session ends. */
const signedIn = new AbortController();
/** Aborts when the reader leaves the current view. */
let visit = new AbortController();

/** @type {View} */
const notFound = async () => [
  topBar("No such page"),
  emptyState("search", "This address leads nowhere.", link(to("inbox"), "Go to your inbox")),
];

/** @param {unknown} error */
function failure(error) {
  const retry = action("Try again", () => show(true));
  const message = warning("The desk reports:", messageOf(error));
  return [topBar("This cannot be shown"), el("div", { class: "content" }, message, retry)];
}

/** @param {boolean} takesFocus */
async function show(takesFocus) {
  visit.abort();
  visit = new AbortController();
  const { signal } = visit;
  const place = here();
  main.ariaBusy = "true";
  drawMenu();

  const draw = VIEWS.get(place.view) ?? notFound;
  const subject = text(place.subject) ?? "";
  const content = await draw({ subject, options: place.options, signal }).catch(failure);
  if (signal.aborted) return;

  fill(view, ...content);
  main.ariaBusy = "false";
  // Browsers keep titles in their history on disk, so a title names no record.
  document.title = `${companyName(session.me.company)} · Desk`;
  if (!takesFocus) return;
  view.querySelector("h1")?.focus({ preventScroll: true });
  scrollTo(0, 0);
}

/** @param {KeyboardEvent} event */
function focusSearch(event) {
  const isTyping =
    event.target instanceof Element && event.target.closest("input, textarea, dialog");
  const search = view.querySelector('input[type="search"]');
  if (event.key !== "/" || isTyping || event.ctrlKey || event.metaKey) return;
  if (!(search instanceof HTMLInputElement)) return;
  event.preventDefault();
  search.select();
}

function endSession() {
  signedIn.abort();
  visit.abort();
  view.replaceChildren();
  showSignIn(["Your session has ended.", "Sign in again to continue."]);
}

async function start() {
  // A link that is pasted into an open tab changes only the fragment.
  addEventListener("hashchange", () => isSignInAddress() && location.reload());

  const refusal = await useSignInAddress();
  try {
    await readSession();
  } catch (error) {
    if (refusal) return showSignIn(["You are not signed in.", refusal]);
    if (hasCode(error, "unauthenticated")) return showSignIn(null);
    const cause = error instanceof Error ? error.message : String(error);
    return showSignIn(["The desk is not available.", cause]);
  }

  const { signal } = signedIn;
  connection.addEventListener("signedout", endSession, { once: true });
  addEventListener("hashchange", () => isSignInAddress() || show(true), { signal });
  addEventListener("keydown", focusSearch, { signal });
  // A file that is dropped in the wrong place must not replace the page.
  for (const type of ["dragover", "drop"]) {
    addEventListener(
      type,
      (event) => event.target instanceof HTMLInputElement || event.preventDefault(),
    );
  }

  showFrame(signal);
  followChanges(signal);
  await show(false);
  if (refusal) toast(`${refusal} You are still signed in as ${session.me.name}.`, "warning");
  else if (wasInterrupted) {
    toast("Your last change may have been signed. Check it before you enter it again.", "warning");
  }
}

start();
