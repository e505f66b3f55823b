// The digests that everything else hangs on: of the genesis document, and of a header.
//
// Source: docs/reference/formats.md, "The genesis file" and "Proposals and headers".
// Holds: every field of a document that is read here is under its digest.

import { bytes, hex, join, part, uint, unhex } from "./bytes.js";
import { hash, sha256 } from "./crypto.js";
import { need } from "./errors.js";
import { isWide, parseExactly } from "./json.js";

/** @typedef {{height: number, digest: string}} BlockRef A block. */
/**
 * @typedef {{version: number, chain: string, height: number, view: number, previous: string,
 *   body: string, receipts: {size: number, root: string}, state: string | null,
 *   timestamp_us: number, checkpoint: BlockRef, reconfiguration: BlockRef}} Header
 */
/**
 * @typedef {object} Genesis
 * @property {string} chain The digest of the document: the chain id.
 * @property {string} name
 * @property {string} application
 * @property {boolean} admitsAnyKey Whether keys without a name may submit.
 * @property {number} expiryBlocksMax
 * @property {number} transactionBytesMax
 * @property {number} batchBytesMax
 * @property {{name: string, identity: string, key: string | null}[]} founders
 * @property {BlockRef} block The block at height 0.
 */

const ZERO = "00".repeat(32);

// What a document that leaves a field out says by that; they never change.
const SIZES = {
  transaction_bytes_max: 131072,
  batch_bytes_max: 1048576,
  seal_every: 8,
  window: 8,
  ahead_max: 32,
  expiry_blocks_max: 100000,
  remembered_max: 2000000,
};
const PARAMETERS = {
  ...SIZES,
  application: "kv",
  committee_engine: "mod-smart",
  group_engine: "certified",
  clients: "open",
};
const VIEWS = { rotation_blocks: 0, assemble_blocks: 64, everyone_below: 100 };
const RISK = { byzantine_ppm: 50000, crashed_ppm: 50000, one_in: 1e9 };
const CHECKPOINTS = { every_blocks: 100000, every_bytes: 2 ** 30, segment_bytes: 65536 };

/** What is signed. @param {string} tag @param {string} chain @param {ArrayLike<number>[]} fields */
export function statement(tag, chain, fields) {
  return join([bytes(`consort/${tag}`.padEnd(16, "\0")), [1], unhex(chain, 32), ...fields]);
}

/** The entry of the list of clients that admits every client that a member has named. */
const MEMBERS = new TextEncoder().encode("every client that a member names");

/** Reads the text of `genesis.json`. @param {string} json @returns {Genesis} */
export function readGenesis(json) {
  const document = parseExactly(json.replace(/^\uFEFF/, ""));
  need([1, 2, 3, 4].includes(document.version), "the genesis document has an unknown version");
  const parameters = { ...PARAMETERS, ...document.parameters };
  const chain = hex(hash("chain", statement("genesis", ZERO, fieldsOf(document, parameters))));
  const nothing = { height: 0, digest: ZERO };
  const digest = headerDigest({
    version: 1,
    chain,
    height: 0,
    view: 0,
    previous: ZERO,
    body: hex(hash("body", [1, 0], unhex(chain))),
    receipts: { size: 0, root: hex(sha256(bytes(""))) },
    state: null,
    timestamp_us: document.founded_us,
    checkpoint: nothing,
    reconfiguration: nothing,
  });
  return {
    chain,
    name: document.name,
    application: parameters.application,
    admitsAnyKey: parameters.clients === "open",
    expiryBlocksMax: parameters.expiry_blocks_max,
    transactionBytesMax: parameters.transaction_bytes_max,
    batchBytesMax: parameters.batch_bytes_max,
    founders: document.founders.map((/** @type {any} */ { name, identity, consensus }) => {
      return { name, identity, key: consensus ? consensus.key : null };
    }),
    block: { height: 0, digest },
  };
}

/** The sign bytes of a document, after their opening. @param {any} document @param {any} given */
function fieldsOf(document, given) {
  const views = { ...VIEWS, ...given.views };
  const risk = { ...RISK, ...views.risk };
  const due = { ...CHECKPOINTS, ...given.checkpoints };
  const u32 = (/** @type {number} */ number) => uint(32, number);
  const u64 = (/** @type {number | string} */ number) => uint(64, BigInt(number));
  const key = (/** @type {string} */ digits) => unhex(digits, 32);

  /** @type {ArrayLike<number>[]} */
  const out = [uint(8, document.version), part(document.name), u64(document.founded_us)];
  out.push(part(given.application), part(given.committee_engine), part(given.group_engine));
  out.push(...Object.keys(SIZES).map((name) => u32(given[name])));
  out.push(u32(views.rotation_blocks), u32(views.assemble_blocks));
  out.push(u32(risk.byzantine_ppm), u32(risk.crashed_ppm), u64(risk.one_in));
  if (given.clients === "open") out.push([0]);
  else if (given.clients === "members") out.push([1], u32(1), MEMBERS);
  else out.push([1], u32(given.clients.listed.length), join(given.clients.listed.map(key)));
  need(Array.isArray(document.founders), "the genesis document has no founders");
  out.push(u32(document.founders.length));
  for (const { name, identity, address = "", consensus } of document.founders) {
    out.push(part(name), key(identity), part(address), [consensus ? 1 : 0]);
    if (!consensus) continue;
    out.push(key(consensus.key), part(unhex(consensus.possession)));
    out.push(part(unhex(consensus.certified)));
  }
  const old = document.successor_of;
  if (old) out.push([1], key(old.chain), u64(old.height), key(old.digest), key(old.state_digest));
  if (views.everyone_below !== VIEWS.everyone_below) out.push([2], u32(views.everyone_below));
  if (Object.entries(CHECKPOINTS).some(([name, usual]) => due[name] !== usual)) {
    out.push([3], u32(due.every_blocks), u64(due.every_bytes), u32(due.segment_bytes));
  }
  return out;
}

/** @param {Header} header */
export function headerDigest(header) {
  const digest = (/** @type {string} */ digits) => unhex(digits, 32);
  const blockRef = (/** @type {BlockRef} */ to) => join([uint(64, to.height), digest(to.digest)]);
  const time = isWide(header.timestamp_us) ? BigInt(header.timestamp_us) : header.timestamp_us;
  const fields = [
    [uint(8, header.version), digest(header.chain), uint(64, header.height), uint(64, header.view)],
    [digest(header.previous), digest(header.body)],
    [uint(64, header.receipts.size), digest(header.receipts.root)],
    header.state === null ? [[0], digest(ZERO)] : [[1], digest(header.state)],
    [uint(64, time), blockRef(header.checkpoint), blockRef(header.reconfiguration)],
  ];
  return hex(hash("header", ...fields.flat()));
}
