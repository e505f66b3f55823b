// @ts-check
// Lists what a verified event has changed, with keys and values as the ledger stores them.

import { bytes, Reader, startsWith, unhex } from "./bytes.js";
import { agreementIn, decodeEvent } from "./changes.js";
import { mayHide } from "./opening.js";
import { titleOf } from "./updates.js";

/** @import { Event } from "./events.js" */
/** @import { Step } from "./format3.js" */
/** @import { FeedChange } from "./index.js" */

const CLAIM_SPACE = "15";
/** The operations that close a prefix or cancel that. They change no key. */
const CLOSING = /^3[0-3]/;
/** The operations that manage the rulebook, which change only its own keys. */
const RULEBOOK = /^3[a-f]/;
const RULEBOOK_KEYS = bytes("_tables/rulebook");
/** The first bytes of an approval, and of a proposal to vote on an operation of the application. */
const VOTES = ["0003", "0015"];
/** The result of a vote that leaves its ballot open. */
const OPEN_BALLOT = /^01[0-9a-f]{80}$/;
const WAITING = "waiting for ";

/**
 * Returns whether `storedKey` is under `prefix`, or may hide a name that is.
 * @param {Uint8Array} storedKey @param {Uint8Array} prefix
 */
export const mayMatch = (storedKey, prefix) =>
  startsWith(storedKey, prefix) || mayHide(storedKey, prefix);

/**
 * Returns a change without a key, a value or a signer.
 * @param {{sequence: number, height: number, time: string}} at @returns {FeedChange}
 */
const blank = ({ sequence, height, time }) => ({
  kind: "reload",
  key: new Uint8Array(),
  storedKey: new Uint8Array(),
  value: null,
  problem: null,
  cause: null,
  agreement: null,
  waitingFor: [],
  client: null,
  signers: [],
  sequence,
  height,
  time,
  isLast: false,
  position: "",
});

/**
 * Returns a reload of the keys that are under both prefixes, if there can be any.
 * @param {{sequence: number, height: number, time: string}} at @param {FeedChange["cause"]} cause
 * @param {Uint8Array} prefix @returns {FeedChange[]}
 */
export function reload(at, cause, prefix, other = prefix) {
  const [outer, inner] = [prefix, other].sort((a, b) => a.length - b.length);
  return startsWith(inner, outer) ? [{ ...blank(at), key: inner.slice(), cause }] : [];
}

/**
 * Returns the effects of `event`. Positions count writes, so these come first, and include the ones
 * outside `prefix`.
 * @param {Event} event @param {Uint8Array} prefix @param {string} [reader] @returns {FeedChange[]}
 */
export function effects(event, prefix, reader) {
  const { operation: shown, result, client, signer } = event;
  if (result.code !== 0) return [];
  if (shown.ledger !== undefined) {
    // An approval has only the id of its ballot, so every deciding approval counts.
    const isOpen = result.encoding === "hex" && OPEN_BALLOT.test(result.value);
    return VOTES.includes(shown.bytes.slice(0, 4)) && !isOpen ? reload(event, "vote", prefix) : [];
  }
  if (typeof shown === "string" && shown.startsWith(CLAIM_SPACE)) {
    return reload(event, "eviction", prefix, new Reader(unhex(shown).subarray(1)).part());
  }
  if (typeof shown === "string" && CLOSING.test(shown)) return [];
  if (typeof shown === "string" && RULEBOOK.test(shown)) {
    return reload(event, "rulebook", prefix, RULEBOOK_KEYS);
  }
  const operation = decodeEvent(event, true);
  if (!operation) return reload(event, "unknown", prefix);
  const base = { ...blank(event), client, signers: signer ? [signer] : [] };
  const { name, key, grants, check, parties = [] } = operation;
  if (name === "forget") return [{ ...base, kind: "forget", key, storedKey: key }];
  if (name === "change_readers" && !result.value.startsWith(WAITING)) {
    const own = grants.filter((/** @type {{reader: string}} */ it) => it.reader === reader);
    // The grant for an epoch that starts here opens no earlier value.
    return own.length > (check ? 1 : 0) ? reload(event, "grant", prefix, operation.prefix) : [];
  }
  /** @type {Step[]} */
  const steps = operation.transaction?.do ?? [];
  if (steps.length > 0 && !steps.some((it) => mayMatch(it.key, prefix))) return [];
  const { agreement, proposer } = agreementIn(event, operation);
  if (!agreement) return writes(base, steps);
  const step = { ...base, kind: agreement.step, agreement: agreement.id };
  const title = operation.transaction && titleOf(operation.transaction);
  const titled = title ? { title } : {};
  if (proposer) {
    const executed = { ...step, client: proposer.client, signers: agreement.signers ?? [] };
    return [...writes(executed, steps), { ...executed, ...titled }];
  }
  const waitingFor = name === "accept" ? result.value.slice(WAITING.length).split(",") : parties;
  return [{ ...step, ...titled, waitingFor: waitingFor.sort() }];
}

/** @param {FeedChange} base @param {Step[]} steps @returns {FeedChange[]} */
function writes(base, steps) {
  return steps.map(({ key, value = null }) => {
    return { ...base, kind: value ? "put" : "delete", key, storedKey: key, value };
  });
}
