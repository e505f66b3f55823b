// The frame of the page, and which view stands in it.
//
// Holds: a view is shown whole or not at all; none is shown of a member whose ledger is another
// than the reader named; a view that follows the ledger leaves focus and selection where they are.

import { AccessError } from "./access.js";
import { agreement, agreements } from "./agreements.js";
import { ballots } from "./ballots.js";
import { block, blocks } from "./blocks.js";
import { text } from "./bytes.js";
import { asking, el, facts, heading, inert, link, nodes, note } from "./dom.js";
import { spaces } from "./entries.js";
import { LedgerError, ProofError } from "./errors.js";
import { members } from "./health.js";
import { key } from "./key.js";
import { keys } from "./keys.js";
import { Member } from "./member.js";
import { pause } from "./members.js";
import { about, overview } from "./overview.js";
import { here, to } from "./places.js";
import { row } from "./row.js";
import { client, search } from "./search.js";
import { menuItem, menuSection, showShell } from "./shell.js";
import { digest, words } from "./shown.js";
import { space } from "./space.js";
import { tableRows, tables } from "./tables.js";
import { denied, startWithStoredToken, takeLinkedToken, tokenBar } from "./token.js";
import { transaction } from "./transaction.js";
import { trustBar, trustedChain } from "./trust.js";
import { acceptFiles, verify } from "./verify.js";

/** @import { Content } from "./dom.js" */
/** @import { Place } from "./places.js" */
/** @typedef {(member: Member, place: Place) => Promise<Content[]>} View */

/** @type {Map<string, View>} */
const VIEWS = new Map([
  ...Object.entries({ "": overview, members, ballots, blocks, block, transaction, search, client }),
  ...Object.entries({ key, keys, space, spaces, tables, table: tableRows, row }),
  ...Object.entries({ agreement, agreements, verify }),
]);
/** Each item of the menu opens the first of its views, and is marked on all of them. */
const MENU = {
  Spaces: ["spaces", "space"],
  Records: ["keys", "key"],
  Tables: ["tables", "table", "row"],
  Agreements: ["agreements", "agreement"],
  Verify: ["verify"],
  Overview: [""],
  Members: ["members"],
  Ballots: ["ballots"],
  Blocks: ["blocks", "block", "transaction"],
};
const ICONS = {
  ...{ Spaces: "spaces", Records: "list", Tables: "table", Agreements: "agreement" },
  ...{ Verify: "shield", Overview: "pulse", Members: "people", Ballots: "ballot", Blocks: "block" },
};
const FIRST_FOR_OPERATORS = Object.keys(MENU).indexOf("Overview");
/** Between two looks of the overview, or at a member that does not answer. */
const AGAIN_MS = 3000;

const menu = Object.entries(MENU).map(([name, [view]]) => menuItem(to(view), ICONS[name], name));
const [bar, shown] = [
  el("section", { id: "trust", "aria-label": "Trusted chain id" }),
  el("div", { id: "view" }),
];
const main = el("main", {}, bar, tokenBar, shown);
/** Ends what the view before still does. */
let visit = new AbortController();

export function start() {
  const name = "Part of a key or value, a name, a block or a digest";
  const field = { type: "search", id: "search", "aria-label": name, placeholder: "Search" };
  const form = asking(field, "Search", (typed) => {
    if (!typed) return;
    const before = location.hash;
    location.assign(to("search", typed.replace(/\p{Surrogate}/gu, "\uFFFD")));
    if (location.hash === before) show(true);
  });
  form.setAttribute("role", "search");
  const brand = el("a", { href: to(""), class: "brand" }, "consortium");
  const origin = "This page is served by one member and contacts no others. ";
  showShell({
    brand,
    tools: form,
    menu: [
      menuSection("Data", menu.slice(0, FIRST_FOR_OPERATORS)),
      menuSection("Operations", menu.slice(FIRST_FOR_OPERATORS)),
    ],
    foot: el("p", { class: "soft" }, origin, link(to("about"), "What is checked, and what is not")),
    main,
  });
  addEventListener("hashchange", takeLinkedToken);
  addEventListener("hashchange", () => show(true));
  // A view that goes on reading in the background reports its failure with this event.
  addEventListener("viewfailed", (event) => {
    visit.abort();
    shown.replaceChildren(...nodes(trouble(event.detail).content));
    main.ariaBusy = "false";
  });
  addEventListener("keydown", (event) => {
    const isTyping = event.target instanceof HTMLInputElement || event.ctrlKey || event.metaKey;
    if (event.key !== "/" || isTyping) return;
    event.preventDefault();
    form.querySelector("input")?.select();
  });
  acceptFiles(() => show(true));
  askForTrust();
  startWithStoredToken(() => {
    shown.replaceChildren();
    show(true);
  });
  show(false);
}

function askForTrust() {
  const changed = () => {
    askForTrust();
    // A verdict under the digest before must not stand while the view is asked for again.
    shown.replaceChildren();
    bar.querySelector("input")?.focus();
    show(trustedChain() !== null);
  };
  bar.replaceChildren(trustBar(changed));
}

/** Shows the view of the address, again and again where it goes on. @param {boolean} takesFocus */
async function show(takesFocus) {
  visit.abort();
  visit = new AbortController();
  const [{ signal }, place] = [visit, here()];
  for (const [i, views] of Object.values(MENU).entries()) {
    menu[i].ariaCurrent = views.includes(place.view) ? "page" : null;
  }
  const field = /** @type {HTMLInputElement} */ (document.getElementById("search"));
  field.value = inert((place.view === "search" && text(place.subject)) || "");
  main.ariaBusy = "true";
  for (let isFirst = true; !signal.aborted; isFirst = false) {
    const { content, goesOn } = await look(place, signal).catch((error) =>
      // A late rejection of the previous token must not discard the current one.
      signal.aborted ? { content: [], goesOn: false } : trouble(error),
    );
    if (signal.aborted) return;
    if (isFirst) shown.replaceChildren(...nodes(content));
    else renew(nodes(content));
    const title = shown.querySelector("h1");
    document.title = `${title?.innerText.replace("\n", " ").slice(0, 80)} · consortium`;
    main.ariaBusy = "false";
    if (isFirst && takesFocus) {
      title?.focus({ preventScroll: true });
      scrollTo(0, 0);
    }
    if (!goesOn) return;
    do await pause(AGAIN_MS, signal);
    while (document.hidden && !signal.aborted);
  }
}

/** Replaces the parts that changed. @param {(Node | string)[]} fresh */
function renew(fresh) {
  const focused = shown.contains(document.activeElement) ? document.activeElement : null;
  const old = [...shown.childNodes];
  if (old.length !== fresh.length) shown.replaceChildren(...fresh);
  else {
    for (const [i, node] of fresh.entries()) {
      if (typeof node === "string" || !old[i].isEqualNode(node)) old[i].replaceWith(node);
    }
  }
  if (!focused || focused.isConnected) return;
  const twin = [...shown.querySelectorAll("a")].find((it) => it.isEqualNode(focused));
  (twin ?? shown.querySelector("h1"))?.focus({ preventScroll: true });
}

/**
 * @param {Place} place
 * @param {AbortSignal} signal
 * @returns {Promise<{content: Content[], goesOn?: boolean}>}
 */
async function look(place, signal) {
  if (place.view === "about") return { content: about() };
  const view = VIEWS.get(place.view);
  if (!view) return { content: [heading("", "No such page"), link(to(""), "Go to the overview")] };
  const { status, member } = await Member.meet(signal);
  if (!member) {
    const { stage, seconds_left: left } = status.bootstrap;
    const how = [words(status.name), " is in the stage ", el("code", {}, words(stage))];
    const wait = `${left ? `, with about ${left} s left` : ""}. This page updates automatically.`;
    return {
      content: [heading("", "This member is starting"), note("open", "Please wait:", how, wait)],
      goesOn: true,
    };
  }
  const [trusted, { chain }] = [trustedChain(), member.genesis];
  if (trusted && trusted !== chain) {
    const why =
      "Either your chain id is mistyped or outdated, or this member serves another ledger.";
    const both = facts({
      "Your chain id": digest(trusted),
      "This member's chain id": digest(chain),
    });
    return {
      content: [
        heading("", "This is another ledger"),
        note("bad", "Its data is not shown.", why),
        both,
      ],
    };
  }
  return { content: await view(member, place), goesOn: view === overview || view === members };
}

/** What stands in place of a view that failed. @param {any} error */
function trouble(error) {
  /**
   * @type {(title: string, tone: import("./dom.js").Tone, lead: string, ...rest: Content[]) =>
   *   Content[]}
   */
  const told = (title, tone, lead, ...rest) => [heading("", title), note(tone, lead, ...rest)];
  const said = words(error.message);
  if (error instanceof AccessError) return { content: denied(error) };
  if (error instanceof ProofError) {
    const rest = ". The data is not shown. Try another member, and tell this member's operator.";
    return { content: told("The proof is invalid", "bad", "Verification failed:", said, rest) };
  }
  if (!(error instanceof LedgerError))
    return { content: told("This cannot be shown", "bad", "Error:", said) };
  if (error.code === "pruned") {
    const rest =
      ". Another member or an archive may still have it. The history of keys is not affected.";
    return { content: told("No longer retained", "plain", "This member reports:", said, rest) };
  }
  if (error.code === "closed") {
    const rest = ". The keys still exist. Read them with: consortium get KEY --archive URL";
    return { content: told("Closed", "plain", "This member reports:", said, rest) };
  }
  const again = ". This page keeps retrying. You can also open the same page on any other member.";
  if (error.code === "not_current") {
    const content = told("No current answer", "open", "It cannot be confirmed:", said, again);
    return { content, goesOn: true };
  }
  if (error.code === "unreachable") {
    return {
      content: told("The member does not answer", "open", "It may be down:", said, again),
      goesOn: true,
    };
  }
  const goesOn = error.retryAfterMs > 0 || Number(error.status) >= 500;
  const title = goesOn
    ? "The member is temporarily unavailable"
    : "The member rejected the request";
  return { content: told(title, "open", "It reports:", said, goesOn ? again : "."), goesOn };
}
