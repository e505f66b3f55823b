// Who may certify: leads from the founders to the committee of any view, and checks certificates.
//
// Source: docs/reference/formats.md, "Certificates" and "View chain".
// Holds: a view comes about only by a step that a quorum of the view before it certified.

import { hex, join, part, Reader, uint, unhex } from "./bytes.js";
import { hash, isSigned } from "./crypto.js";
import { need } from "./errors.js";
import { headerDigest, statement } from "./genesis.js";

/** @import { BlockRef, Genesis, Header } from "./genesis.js" */
/** @typedef {{id: string, name: string, key: string | null}} Seat */
/**
 * @typedef {{number: number, chain: string, seats: Seat[], opened: BlockRef,
 *   members?: number}} View
 *   After view 0, `members` counts the members with and without a seat.
 */
/**
 * @typedef {{ballot: {kind: string, view: number, regency: number, height: number, digest: string},
 *   signers: string, signatures: string[]}} Certificate
 */

const KINDS = ["propose", "write", "accept", "persist"];
const KEY_PROOF_BYTES = 160;

/** How many of so many seats may fail. @param {number} seats */
export const faultsOf = (seats) => Math.floor((seats - 1) / 3);

/** @param {string} identity */
const memberId = (identity) => hex(hash("member", unhex(identity)));

/** View 0. @param {Genesis} genesis @returns {View} */
export function foundingView({ chain, founders, block }) {
  const seats = founders.map(({ name, identity, key }) => ({ id: memberId(identity), name, key }));
  return { number: 0, chain, seats, opened: block };
}

/**
 * The names of those who certified `header`, if they are a quorum of `view`.
 * @param {View} view @param {Header} header @param {Certificate} certificate
 */
export function certifiers(view, header, { ballot, signers, signatures }) {
  const { chain, number, seats } = view;
  need(header.chain === chain && header.version === 1, "the block is from another ledger");
  need(
    header.view === number && header.height > view.opened.height,
    "the block is from another view",
  );
  const digest = headerDigest(header);
  need(
    ballot.kind === "persist" && ballot.regency === 0,
    "the certificate does not consist of PERSIST votes",
  );
  const isOfHeader = ballot.view === number && ballot.height === header.height;
  need(isOfHeader && ballot.digest === digest, "the certificate is for another block");
  const bitmap = unhex(signers);
  need(bitmap.length <= 32 && bitmap.at(-1) !== 0, "the signer bitmap is malformed");
  const places = Array.from({ length: 8 * bitmap.length }, (_, place) => place);
  const signed = places.filter((place) => (bitmap[place >> 3] >> (place & 7)) & 1);
  need(signed.length === signatures.length, "signers and signatures do not match");
  need(
    2 * signed.length > seats.length + faultsOf(seats.length),
    "the certificate has too few signatures",
  );
  const numbers = [number, 0, header.height].map((field) => uint(64, field));
  const said = statement("persist", chain, [...numbers, unhex(digest)]);
  return signed.map((place, i) => {
    const key = seats[place]?.key;
    need(
      key && isSigned(unhex(key), unhex(signatures[i]), said),
      "a signature in the certificate is invalid",
    );
    return seats[place].name;
  });
}

/**
 * The view that `step` makes after `view`.
 * @param {View} view
 * @param {string} step
 * @returns {View}
 */
export function nextView(view, step) {
  const reader = new Reader(unhex(step));
  const [header, body] = [readHeader(reader), readBody(reader)];
  const certificate = readCertificate(reader);
  reader.end();
  const { chain, opened } = view;
  const last = header.reconfiguration;
  need(body.makes === view.number + 1, "a view is left out of the view chain");
  need(
    last.height === opened.height && last.digest === opened.digest,
    "a view change does not follow the previous view",
  );
  need(header.body === body.root, "a view change does not match its header");
  certifiers(view, header, certificate);

  const faults = faultsOf(body.seats.length);
  const carried = body.seats.filter(({ fresh }) => !fresh);
  const old = carried.filter(({ id }) => view.seats.some((seat) => seat.id === id));
  need(
    new Set(body.seats.map(({ id }) => id)).size === body.seats.length,
    "a member has two seats",
  );
  need(carried.length <= faults, "a view has too few fresh keys");
  need(old.length <= faultsOf(view.seats.length), "a view has too many old keys");
  const seats = body.seats.map(({ id, fresh }) => {
    const member = body.members.get(id);
    need(member, "a seat belongs to no member");
    if (!fresh) return { id, name: member.name, key: member.key };
    const [identity, key] = [unhex(member.identity), fresh.subarray(0, 32)];
    const about = [uint(64, body.makes), body.assemble, identity, key];
    const isHeld = isSigned(key, fresh.subarray(32, 96), statement("possess", chain, about));
    const isOwn = isSigned(identity, fresh.subarray(96), statement("certify", chain, about));
    need(isHeld && isOwn, "a consensus key does not belong to its member");
    return { id, name: member.name, key: hex(key) };
  });
  const opening = { height: header.height, digest: certificate.ballot.digest };
  return { number: body.makes, chain, seats, opened: opening, members: body.members.size };
}

/** The verified steps up to one view. No JSON can pass for an instance. */
export class KnownSteps {
  /** @param {View} view @param {string} step The last one. @param {KnownSteps} [before] */
  constructor(view, step, before) {
    this.view = view;
    this.step = step;
    this.length = view.number;
    /** Their lines in a proof file. The engine shares the text of the earlier ones. */
    this.lines = before ? `${before.lines}${before.length > 0 ? ",\n" : ""}    "${step}"` : "";
  }
}

/** The views of one ledger that have been verified. The list only grows. */
export class ViewChain {
  #known;

  /** @param {Genesis} genesis */
  constructor(genesis) {
    this.#known = [new KnownSteps(foundingView(genesis), "")];
  }

  /** The number of the last view. */
  get newest() {
    return this.#known.length - 1;
  }

  /** @param {number} view @returns {KnownSteps | undefined} */
  stepsTo(view) {
    return this.#known[view];
  }

  /** Verifies and remembers the step after the last view. @param {string} step */
  append(step) {
    const last = this.#known[this.newest];
    this.#known.push(new KnownSteps(nextView(last.view, step), step, last));
  }

  /** Returns the view that `steps` lead to. @param {string[] | KnownSteps} steps */
  walk(steps) {
    if (steps === this.#known[steps.length]) return steps.view;
    for (const [i, step] of steps.entries()) {
      if (i === this.newest) this.append(step);
      const known = this.#known[i + 1];
      if (step === known.step) continue;
      // Two members may have certificates with different signers for the same block.
      const { opened } = nextView(this.#known[i].view, step);
      need(opened.digest === known.view.opened.digest, "the view chain has forked");
    }
    return this.#known[steps.length].view;
  }
}

/** @param {Reader} reader @returns {Header} */
export function readHeader(reader) {
  const blockRef = () => ({ height: reader.uint(64), digest: reader.digest() });
  return {
    version: reader.uint(8),
    chain: reader.digest(),
    height: reader.uint(64),
    view: reader.uint(64),
    previous: reader.digest(),
    body: reader.digest(),
    receipts: { size: reader.uint(64), root: reader.digest() },
    state: reader.flag() ? reader.digest() : null,
    timestamp_us: reader.wide(),
    checkpoint: blockRef(),
    reconfiguration: blockRef(),
  };
}

/** A body of kind 3, and its root. @param {Reader} reader */
function readBody(reader) {
  const [makes, height, assemble] = [reader.uint(64), reader.take(8), reader.take(32)];
  const listed = reader.list(64, () => {
    const [identity, name, address] = [reader.digest(), reader.text(64), reader.part(64)];
    const [weight, proof] = [reader.uint(32), reader.take(KEY_PROOF_BYTES)];
    const hashed = [unhex(identity), part(name, 64), part(address, 64), uint(64, weight), proof];
    return { identity, name, key: hex(proof.subarray(0, 32)), hashed: join(hashed) };
  });
  const members = new Map(listed.map((member) => [memberId(member.identity), member]));
  need(members.size === listed.length, "a view lists a member twice");
  const before = reader.rest;
  const seats = reader.list(64, () => {
    return { id: reader.digest(), fresh: reader.flag() ? reader.take(KEY_PROOF_BYTES) : null };
  });
  const seated = before.subarray(0, before.length - reader.rest.length);
  const threshold = reader.flag() ? [[1], part(reader.part(64), 64)] : [[0], uint(64, 0)];
  const list = [uint(64, listed.length), join(listed.map(({ hashed }) => hashed))];
  const root = hash(
    "body",
    [1, 3],
    uint(64, makes),
    height,
    assemble,
    ...list,
    seated,
    ...threshold,
  );
  return { makes, assemble, members, seats, root: hex(root) };
}

/** @param {Reader} reader @returns {Certificate} */
function readCertificate(reader) {
  const [kind, view, regency] = [KINDS[reader.uint(32)], reader.uint(64), reader.uint(64)];
  return {
    ballot: { kind, view, regency, height: reader.uint(64), digest: reader.digest() },
    signers: hex(reader.part(64)),
    signatures: reader.list(64, () => hex(reader.take(64))),
  };
}
