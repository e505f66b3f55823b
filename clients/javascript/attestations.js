// @ts-check
// Counts the attestations that show a read to be current.
//
// In an attestation, a member promises that it had signed no header above some height when the read
// arrived. Every certificate has a quorum of signers, and two quorums share a correct member. If a
// quorum attests heights up to that of a proof, no later block was durable when the read began. See
// docs/use/clients.md.
//
// Invariants:
// - A seat counts once, however many addresses or answers carry its attestation.
// - An attestation that is malformed or too high is ignored, so it never spoils the others.

import { bytes, hex, timeOf, unhex } from "./bytes.js";
import { hash, isSigned } from "./crypto.js";
import { NotCurrent } from "./errors.js";
import { parseExactly } from "./json.js";
import { viewChainOf } from "./proofs.js";
import { stepsTo, WITHOUT_STEPS } from "./view-chain.js";
import { faultsOf } from "./views.js";

/** @import { Ask } from "./members.js" */
/** @import { Proved, Verifier } from "./proofs.js" */
/** @import { Moment } from "./queries.js" */
/** @import { KnownSteps } from "./views.js" */
/**
 * @typedef {object} Attestation One member's promise.
 * @property {string} member
 * @property {number} view The view that orders the block after `height`.
 * @property {number} height
 * @property {() => boolean} isSigned Verifies the signature, the first time that it is called.
 */
/** @typedef {{confirmed: number, quorum: number, seats: number}} Count */

const BASE64_URL = /** @type {const} */ ({ alphabet: "base64url" });
const TYPE = "consortium-attestation+jwt";
/** The most attestations that are read from one answer. No committee has more seats. */
const ATTESTATIONS_MAX = 256;
const ATTESTATION_LENGTH_MAX = 1 << 10;

/** @param {number} seats */
const quorumOf = (seats) => Math.floor((seats + faultsOf(seats)) / 2) + 1;

/** The random challenge of one read, and the attestations that answer it. */
export class Tally {
  #verifier;
  #nonce;
  #opened;
  /** @type {Attestation[]} */
  #attestations = [];

  /** @param {Verifier} verifier @param {Uint8Array} nonce 32 random bytes. */
  constructor(verifier, nonce) {
    this.#verifier = verifier;
    this.#nonce = hex(nonce);
    // This block was durable before the read began, so no earlier state can be current.
    this.#opened = this.#view(viewChainOf(verifier).newest).opened.height;
  }

  /**
   * Runs `prove`, and adds the challenge to its request for a proof.
   * @template {Proved} T
   * @param {Ask} ask
   * @param {(ask: Ask) => Promise<T>} prove
   */
  async fetch(ask, prove) {
    /** @type {Attestation[]} */
    let attestations = [];
    const proved = await prove(async (path) => {
      if (!path.endsWith(WITHOUT_STEPS)) return ask(path);
      const response = await ask(`${path}&current=true&nonce=${this.#nonce}&relay=true`);
      attestations = this.parse(response.json.attestations);
      return response;
    });

    // If the proved block has ended its view, the attestations name the next one.
    const { newest } = viewChainOf(this.#verifier);
    const known = attestations.filter(({ view }) => view <= newest).length;
    if (known < Math.min(attestations.length, quorumOf(this.#view(newest).seats.length))) {
      // If the member does not show that view, its proof is still valid.
      await stepsTo(ask, this.#verifier, proved.certified.view + 1).catch(() => {});
    }
    return { proved, attestations };
  }

  /** Returns the attestations in one answer that are for this read. @param {unknown} texts */
  parse(texts) {
    // With one for each member, an answer costs at most one verification for each seat.
    /** @type {Map<string, Attestation>} */
    const found = new Map();
    for (const text of Array.isArray(texts) ? texts.slice(0, ATTESTATIONS_MAX) : []) {
      const attestation = decode(text, this.#verifier.genesis.chain, this.#nonce);
      if (attestation && !found.has(attestation.member)) found.set(attestation.member, attestation);
    }
    return [...found.values()];
  }

  /** @param {Attestation[]} attestations */
  add(attestations) {
    this.#attestations.push(...attestations);
  }

  /**
   * Counts, up to a quorum, the seats that confirm the state at `height`.
   * @param {number} height @returns {Count}
   */
  count(height) {
    // If that block has ended a view, it is the next committee that could have gone on.
    let view = this.#view(viewChainOf(this.#verifier).newest);
    while (view.opened.height > Math.max(height, this.#opened)) view = this.#view(view.number - 1);

    const missing = new Set(view.seats.map(({ id }) => id));
    const count = { confirmed: 0, quorum: quorumOf(missing.size), seats: missing.size };
    if (height < this.#opened) return count;

    for (const attestation of this.#attestations) {
      if (count.confirmed === count.quorum) break;
      const isCovered = attestation.view <= view.number && attestation.height <= height;
      if (isCovered && missing.has(attestation.member) && attestation.isSigned()) {
        missing.delete(attestation.member);
        count.confirmed++;
      }
    }
    return count;
  }

  /**
   * Throws `NotCurrent` unless a quorum confirms the state of `proved`, or it is about the past.
   * @param {Proved} proved
   */
  requireCurrent(proved) {
    const { height, time } = proved.certified;
    const { confirmed, quorum } = this.count(height);
    if (confirmed >= quorum || isAboutPast(proved)) return;

    const age = duration((Date.now() - Date.parse(time)) / 1000);
    const newest = `the newest proved state is block ${height}, made ${age} ago`;
    const details = `only ${confirmed} of the ${quorum} needed; ${newest}`;
    throw new NotCurrent(`no quorum has confirmed that the answer is current (${details})`, height);
  }

  /** @param {number} number A view that has been verified. */
  #view(number) {
    return /** @type {KnownSteps} */ (viewChainOf(this.#verifier).stepsTo(number)).view;
  }
}

/**
 * Returns whether a query names only moments that its proved state already includes. No later block
 * can change such an answer, so it needs no quorum.
 * @param {Proved & {query?: {name: string, at?: Moment, since?: Moment, until?: Moment}}} proved
 */
function isAboutPast({ query, certified }) {
  const moments = query?.name === "diff" ? [query.since, query.until] : [query?.at];
  return moments.every((moment) => {
    if (!moment) return false;
    if ("height" in moment) return moment.height <= certified.height;
    return timeOf(moment.microseconds) < certified.time;
  });
}

/** Writes a duration in its two largest units, for example `3m 20s`. @param {number} seconds */
function duration(seconds) {
  const count = (/** @type {number} */ unit) => Math.floor(Math.max(seconds, 0) / unit);
  if (count(86400) > 0) return `${count(86400)}d ${count(3600) % 24}h`;
  if (count(3600) > 0) return `${count(3600)}h ${count(60) % 60}m`;
  return count(60) > 0 ? `${count(60)}m ${count(1) % 60}s` : `${count(1)}s`;
}

/**
 * Returns null unless `text` is an attestation, as a JSON Web Signature, for this chain and nonce.
 * @param {unknown} text @param {string} chain @param {string} nonce @returns {Attestation | null}
 */
function decode(text, chain, nonce) {
  if (typeof text !== "string" || text.length > ATTESTATION_LENGTH_MAX) return null;
  try {
    const parts = text.split(".").map((part) => Uint8Array.fromBase64(part, BASE64_URL));
    if (parts.length !== 3) return null;
    const decoder = new TextDecoder();
    const [header, claims] = parts.slice(0, 2).map((json) => parseExactly(decoder.decode(json)));
    if (header.alg !== "EdDSA" || header.typ !== TYPE) return null;
    if (claims.chain !== chain || claims.nonce !== nonce) return null;
    const { view, height } = claims;
    if (![view, height].every((number) => Number.isSafeInteger(number) && number >= 0)) return null;

    const issuer = unhex(claims.iss, 32);
    const signed = bytes(text.slice(0, text.lastIndexOf(".")));
    /** @type {boolean | undefined} */
    let isValid;
    const verify = () => (isValid ??= isSigned(issuer, parts[2], signed));
    return { member: hex(hash("member", issuer)), view, height, isSigned: verify };
  } catch {
    return null;
  }
}
