// @ts-check
// What the page knows about the person who is signed in, and keeps up to date from the feed.

import { hasCode, request, useCsrfToken } from "./api.js";
import { pause } from "./waiting.js";

/** @import { Feed, Inbox, Me, Rulebook } from "./types.js" */

const FEED_WAIT_S = 25;
/** A busy ledger changes all the time, but people cannot read that fast. */
const REFRESH_PAUSE_MS = 700;
const RETRY_PAUSE_MS = 3000;
/** After this time without a key or the pointer, the person is taken to be away. */
const AWAY_MS = 5 * 60_000;

export const session = {
  me: /** @type {Me} */ ({}),
  /** @type {Rulebook} */
  rulebook: { members: [], has_partners: false, spaces: [] },
  /** It is null until it has been read. @type {Inbox | null} */
  inbox: null,
  /** Why the page cannot follow the desk at present. */
  trouble: "",
};

const events = new EventTarget();
/** The topics that have changed while the person was away. @type {Set<string>} */
const missed = new Set();
let lastActivityMs = Date.now();

/**
 * @template {{name: string}} T
 * @param {T[] | undefined} all @param {string | undefined} name
 */
export const byName = (all, name) => all?.find((item) => item.name === name);

/** @param {string | undefined} name */
export const spaceNamed = (name) => byName(session.rulebook.spaces, name);

/**
 * Calls `listener` whenever something changes, until `signal` aborts.
 * @param {"session" | "agreements" | `space ${string}`} topic
 * @param {AbortSignal} signal @param {() => void} listener
 */
export function onChange(topic, signal, listener) {
  events.addEventListener(topic, listener, { signal });
}

export const isAway = () => Date.now() - lastActivityMs > AWAY_MS;

/** @param {string} topic */
const announce = (topic) => events.dispatchEvent(new Event(topic));

/**
 * A view reads its data again when its topic is announced. The desk counts that as use of the
 * session, which would then never expire at an unattended screen.
 * @param {string} topic
 */
function announceUnlessAway(topic) {
  if (isAway()) missed.add(topic);
  else announce(topic);
}

function onActivity() {
  lastActivityMs = Date.now();
  missed.forEach(announce);
  missed.clear();
}

/**
 * All tabs share the session's cookie, so another person can sign in while this page is open. The
 * page then starts again. It never takes that person's token, without which it cannot write.
 */
export async function readSession() {
  /** @type {[Me, Rulebook]} */
  const [me, rulebook] = await Promise.all([
    request("GET", "v1/me"),
    request("GET", "v1/rulebook"),
  ]);
  const { person, name } = session.me;
  if (person !== undefined && (person !== me.person || name !== me.name)) {
    location.reload();
    throw new Error("Somebody else has signed in from another tab.");
  }

  session.me = me;
  session.rulebook = rulebook;
  useCsrfToken(me.csrf_token ?? "");
  session.trouble = "";
  announce("session");
}

export async function readInbox() {
  session.inbox = await request("GET", "v1/inbox");
  announce("session");
}

/** Follows the feed of changes until `signal` aborts. @param {AbortSignal} signal */
export async function followChanges(signal) {
  for (const type of ["keydown", "pointerdown", "pointermove"]) {
    addEventListener(type, onActivity, { signal });
  }

  /** @type {string | undefined} */
  let after;
  while (!signal.aborted) {
    // Browsers open only a few connections to a host, so a hidden tab must not hold one.
    if (document.hidden) {
      await pause(REFRESH_PAUSE_MS);
      continue;
    }

    try {
      after = await takeChanges(after, signal);
      await pause(REFRESH_PAUSE_MS);
    } catch (error) {
      if (signal.aborted || hasCode(error, "unauthenticated")) return;
      after = undefined;
      session.trouble = error instanceof Error ? error.message : String(error);
      announce("session");
      await pause(RETRY_PAUSE_MS);
    }
  }
}

/**
 * Waits for the next changes, announces them, and returns the cursor after them.
 * @param {string | undefined} after @param {AbortSignal} signal
 */
async function takeChanges(after, signal) {
  const query = { after, wait_s: after ? FEED_WAIT_S : 0 };
  /** @type {Feed} */
  const { changes, cursor } = await request("GET", "v1/changes", { query, signal });
  await readSession();

  // Without a cursor, anything may have changed since a view was drawn.
  const spaces = after
    ? changes.map((it) => it.space)
    : session.rulebook.spaces.map((it) => it.name);
  for (const name of new Set(spaces)) announceUnlessAway(`space ${name}`);

  // The feed has no events for ballots or for colleagues' approvals, so a quiet period counts too.
  const hasNews = changes.length === 0 || changes.some((change) => change.kind !== "record");
  if (hasNews) announceUnlessAway("agreements");

  // Any record can open or end a task.
  const hasActions = session.rulebook.spaces.some((space) => space.actions.length > 0);
  if (hasNews || hasActions) await readInbox();
  return cursor;
}
