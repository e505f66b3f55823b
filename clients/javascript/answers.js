// @ts-check
// Replays the queries about business rules, confidential spaces and agreements on a proof's pages.
//
// As in records.js, a proof contains no result, and is rejected for a page or value that is not
// used. The order of the reads is therefore part of the format (docs/reference/records-queries.md).

import { bytes, hex, join, Reader, startsWith, text, timeOf, uint, unhex } from "./bytes.js";
import { need, ProofError } from "./errors.js";
import * as format3 from "./format3.js";
import { eachRow, earlier, overlapping, readHead, readSpace } from "./records.js";
import { readVersion, wasThereAt, whole } from "./records.js";
import { placeholderChanges, readUpdate, titleOf } from "./updates.js";

/** @import { Query } from "./queries.js" */
/** @import { Answer, Entry, Version } from "./records.js" */
/** @import { Walk } from "./rows.js" */
/** @typedef {{height: number, time: string, client: string, signer: string | null}} Stamp */
/**
 * @typedef {Stamp & {prefix: Uint8Array, number: number, jointOwners: string | null,
 *   rules: format3.Rule[]}} RuleSet
 */
/** @typedef {{ruleSet: RuleSet | null, areRulesDropped: boolean}} FoundRules */
/** @typedef {FoundRules & {entry: Entry, signers: string[]}} Provenance */
/** @typedef {format3.Grant & {check: string, granter: string}} StoredGrant */
/**
 * @typedef {object} ConfidentialSpace
 * @property {Uint8Array} prefix
 * @property {string} origin
 * @property {boolean} hidesNames
 * @property {string} id
 * @property {string} created
 * @property {boolean} isRemoved
 * @property {number} revision
 * @property {number} epoch
 * @property {string} check
 * @property {(format3.NamedKey & {firstEpoch: number})[]} readers
 */
/** @typedef {Stamp & {readingKey: string, generation: number}} AnnouncedKey */
/**
 * @typedef {object} Agreement
 * @property {string} id
 * @property {"open" | "executed" | "rejected" | "expired"} state
 * @property {Stamp} proposer
 * @property {string} deadline
 * @property {Stamp | null} closedBy
 * @property {{name: string, acceptance: Stamp | null}[]} parties
 * @property {Uint8Array} operation The encoded transaction, or the encoded update.
 * @property {format3.Steps} transaction
 * @property {string} [title]
 * @property {import("./updates.js").Update} [update]
 */
/** @typedef {{subject: string, signer: string, signature: Uint8Array}} StoredSignature */
/**
 * @typedef {object} Closing
 * @property {Uint8Array} prefix
 * @property {Stamp} closedBy
 * @property {"sealing" | "copying" | "dropping" | "closed"} phase
 * @property {boolean} forgettable
 * @property {{member: string, location: string | null}[]} copies
 */
/**
 * @typedef {object} ClosingRequest
 * @property {Uint8Array} prefix
 * @property {Stamp} requestedBy
 * @property {string} expires
 * @property {string[]} agreed
 * @property {string[]} awaited
 * @property {string | null} contents
 */
/** @typedef {{key: Uint8Array, version: number | null, erasedBy: Stamp}} Erasure */
/**
 * The fields that a page has if its query is one of this module.
 * @typedef {Partial<FoundRules & {provenance: Provenance | null, confidential: ConfidentialSpace |
 *   null, succeeded: string | null, grants: StoredGrant[], readingKeys: AnnouncedKey[],
 *   signatures: StoredSignature[], agreements: Agreement[], closings: Closing[],
 *   closingRequests: ClosingRequest[], erasures: Erasure[], closed: Closing[]}>} Fields
 */

const STATES = /** @type {const} */ (["open", "executed", "rejected", "expired"]);
const PHASES = /** @type {const} */ (["sealing", "copying", "dropping", "closed"]);
const ALL_VERSIONS = 2n ** 64n - 1n;

/** @param {string} kind @param {ArrayLike<number>[]} parts */
const row = (kind, ...parts) => join([bytes(kind), ...parts]);

/**
 * Fills `page`, and returns the start of the next page.
 * @param {Walk} walk @param {Answer} page @param {string} now The time of the certified block.
 */
export function answerFormat3(walk, page, now) {
  const { query } = page;
  switch (query.name) {
    case "rules": {
      const wasThere = wasThereAt(walk, [query.at]);
      const isEarly = (/** @type {Stamp} */ stamp) => wasThere(stamp, query.at);
      Object.assign(page, findRules(walk, query.prefix, isEarly));
      return null;
    }
    case "provenance":
      page.provenance = provenance(walk, query, page);
      return null;
    case "confidential": {
      const succeeded = walk.get(bytes("m"));
      page.succeeded = succeeded && timeOf(new Reader(succeeded).wide());
      page.confidential = findConfidential(walk, query.key);
      page.grants = [];
      if (!page.confidential || !query.reader) return null;
      return grants(walk, row("g", unhex(page.confidential.id + query.reader)), query, page.grants);
    }
    case "reading-keys":
      page.readingKeys = query.keys.flatMap((key) => {
        const body = walk.get(row("k", unhex(key)));
        return body ? [readAnnouncedKey(body)] : [];
      });
      return null;
    case "signatures":
      page.signatures = query.keys.flatMap((subject) =>
        [0, 1].flatMap((kind) => {
          const body = walk.get(row("l", [kind], unhex(subject)));
          return body ? [paid(body, (reader) => readSignature(subject, reader))] : [];
        }),
      );
      return null;
    case "agreement": {
      const body = walk.get(row("a", unhex(query.id)));
      page.agreements = body ? [readAgreement(query.id, body, now)] : [];
      return null;
    }
    case "agreement-terms": {
      const body = walk.get(row("a", unhex(query.id)));
      page.agreements = body ? [withUpdate(walk, readAgreement(query.id, body, now))] : [];
      return null;
    }
    case "agreements": {
      const found = (page.agreements = /** @type {Agreement[]} */ ([]));
      const range = { ...query, prefix: bytes(`${query.member}/`) };
      return eachRow(walk, bytes("w"), range, (key) => {
        const id = text(key.subarray(-64)) ?? "";
        const body = walk.get(row("a", unhex(id, 32)));
        need(body, "the proof lacks a listed agreement");
        return found.push(readAgreement(id, body, now));
      });
    }
    case "closings": {
      const found = (page.closings = /** @type {Closing[]} */ ([]));
      return overlapping(walk, row("z"), query, (key, body) => found.push(readClosing(key, body)));
    }
    case "closing-requests": {
      const found = (page.closingRequests = /** @type {ClosingRequest[]} */ ([]));
      return overlapping(walk, row("b"), query, (key, body) => found.push(readRequest(key, body)));
    }
    case "erasures": {
      const found = (page.erasures = /** @type {Erasure[]} */ ([]));
      return eachRow(walk, row("q"), query, (key, stored) => {
        return found.push(readErasure(key, stored.body()));
      });
    }
    default:
      throw new ProofError("the query is of an unknown kind");
  }
}

/**
 * Adds the update. Anybody can propose a placeholder, so only the update's row is proof.
 * @param {Walk} walk @param {Agreement} agreement @returns {Agreement}
 */
function withUpdate(walk, agreement) {
  if (placeholderChanges(agreement.transaction) === null) return agreement;
  const body = walk.get(row("tu", unhex(agreement.id)));
  if (!body) return agreement;

  const reader = new Reader(body);
  const operation = reader.part();
  reader.end();
  return { ...agreement, operation, update: readUpdate(operation) };
}

/**
 * Finds the newest rule set of `prefix` for which `isEarly` is true.
 * @param {Walk} walk @param {Uint8Array} prefix @param {(stamp: Stamp) => boolean} isEarly
 * @returns {FoundRules}
 */
function findRules(walk, prefix, isEarly) {
  const start = row("r", uint(16, prefix.length).reverse(), prefix);
  const [first] = walk.scan(start);
  /** @type {FoundRules} */
  let found = { ruleSet: null, areRulesDropped: false };
  if (!first || !startsWith(first.key, start)) return found;
  const count = ~bigEndian(first.key.subarray(start.length)) >>> 0;
  const newest = readRuleSet(prefix, count, first.body());
  if (isEarly(newest)) return { ruleSet: newest, areRulesDropped: false };
  // The first set that is too new is within `low` to `high`. A dropped set counts as early.
  for (let [low, high] = [1, count]; low < high;) {
    const middle = low + Math.floor((high - low) / 2);
    const body = walk.get(join([start, uint(32, ~middle >>> 0).reverse()]));
    const ruleSet = body && readRuleSet(prefix, middle, body);
    if (ruleSet && !isEarly(ruleSet)) high = middle;
    else [low, found] = [middle + 1, { ruleSet, areRulesDropped: !ruleSet }];
  }
  return found;
}

/**
 * @param {Walk} walk @param {Query & {name: "provenance"}} query @param {Answer} page
 * @returns {Provenance | null}
 */
function provenance(walk, { key, version }, { entries, spaces }) {
  const head = walk.row(row("e", key));
  if (!head) return null;
  const { oldest, forgotten, newest } = readHead(key, head);
  const number = version ?? newest.version;
  if (number === 0 || number > newest.version) return null;
  const withoutRules = { ruleSet: null, areRulesDropped: false };
  if (number < oldest) {
    entries.push({ key, state: "not_kept", value: null, version: null });
    return { entry: entries[0], signers: [], ...withoutRules };
  }
  const isNewest = number === newest.version;
  const stored = isNewest ? newest : readVersion(key, walk.row(earlier(key, number)), forgotten);
  const entry = /** @type {Version} */ (whole(stored));
  entries.push(entry);
  const written = { entry, signers: signersIn(entry.signer) };
  for (let length = 1; length <= key.length; length++) {
    const prefix = key.subarray(0, length);
    const body = walk.get(row("s", prefix));
    if (!body) continue;
    spaces.push(readSpace(prefix, body));
    return { ...written, ...findRules(walk, prefix, ({ time }) => time < entry.time) };
  }
  return { ...written, ...withoutRules };
}

/**
 * Returns the confidential space that contains `key`. Removed spaces can overlap others, so it
 * prefers the one that exists, and then the one that was created last.
 * @param {Walk} walk @param {Uint8Array} key
 */
function findConfidential(walk, key) {
  const rank = (/** @type {ConfidentialSpace} */ it) => `${Number(!it.isRemoved)}${it.created}`;
  let best = null;
  for (let length = 1; length <= key.length; length++) {
    const body = walk.get(row("n", key.subarray(0, length)));
    const space = body && readConfidential(key.slice(0, length), body);
    if (space && (!best || rank(space) >= rank(best))) best = space;
  }
  return best;
}

/**
 * @param {Walk} walk @param {Uint8Array} prefix The start of the rows of one reader's grants.
 * @param {Query & {name: "confidential"}} query @param {StoredGrant[]} found
 */
function grants(walk, prefix, { from, limit }, found) {
  try {
    for (const grant of walk.scan(join([prefix, uint(32, from).reverse()]))) {
      const { key } = grant;
      if (!startsWith(key, prefix)) break;
      const epoch = bigEndian(key.subarray(prefix.length));
      if (found.length >= limit) return epoch;
      found.push({ reader: hex(prefix.subarray(-32)), epoch, ...readGrant(grant.body()) });
    }
    return null;
  } catch (error) {
    // A member ends a page early if its proof gets too long, but never before one row.
    if (!(error instanceof ProofError) || found.length === 0) throw error;
    return found[found.length - 1].epoch + 1;
  }
}

/** @param {Uint8Array} data */
function bigEndian(data) {
  need(data.length === 4, "the key of a row is malformed");
  return new Reader(data.slice().reverse()).uint(32);
}

/**
 * Decodes the body of a row, which begins with the account that pays for it and the amount.
 * @template T @param {Uint8Array} body @param {(reader: Reader) => T} read
 */
function paid(body, read) {
  const reader = new Reader(body);
  reader.part(8);
  reader.take(8);
  const content = read(reader);
  reader.end();
  return content;
}

/** @param {string} subject @param {Reader} reader @returns {StoredSignature} */
function readSignature(subject, reader) {
  return { subject, signer: reader.digest(), signature: reader.take(format3.SIGNATURE_BYTES) };
}

/** @param {Reader} reader @returns {Stamp} */
function readStamp(reader) {
  const [height, time] = [reader.uint(64), timeOf(reader.wide())];
  return { height, time, client: reader.digest(), signer: reader.text(8) || null };
}

/** @param {Uint8Array} prefix @param {number} number @param {Uint8Array} body @returns {RuleSet} */
export const readRuleSet = (prefix, number, body) =>
  paid(body, (reader) => ({
    prefix,
    number,
    ...readStamp(reader),
    jointOwners: reader.text(8) || null,
    rules: format3.readRuleSet(reader.part()),
  }));

/** @param {Uint8Array} prefix @param {Uint8Array} body @returns {Closing} */
function readClosing(prefix, body) {
  const reader = new Reader(body);
  const [phase, closedBy] = [PHASES[reader.uint(8)], readStamp(reader)];
  need(phase, "a closing has an unknown phase");
  reader.part(8); // The account that pays.
  const forgettable = reader.flag();
  reader.take((reader.flag() ? 32 : 0) + 24); // The content digest, and three counters.
  reader.take(reader.flag() ? 8 : 0); // The start of the waiting time.
  const copies = reader.list(16, () => {
    const member = reader.text(8);
    reader.take(8); // The time.
    return { member, location: reader.text(8) || null };
  });
  // The rest says how far the members' work has come.
  return { prefix, closedBy, phase, forgettable, copies };
}

/** @param {Uint8Array} prefix @param {Uint8Array} body @returns {ClosingRequest} */
function readRequest(prefix, body) {
  const reader = new Reader(body);
  const requestedBy = readStamp(reader);
  reader.part(8); // The account that pays.
  const expires = timeOf(reader.wide());
  const agreed = reader.list(16, () => reader.text(8));
  const awaited = reader.list(16, () => reader.text(8));

  // Before format 7, the members examine no records, and the row ends here.
  let contents = null;
  if (reader.rest.length > 0) {
    const digestSoFar = reader.digest();
    reader.take(8); // The height of the last write.
    const nextRow = reader.part();
    if (nextRow.length === 0) contents = digestSoFar;
  }
  reader.end();
  return { prefix, requestedBy, expires, agreed, awaited, contents };
}

/** @param {Uint8Array} key @param {Uint8Array} body @returns {Erasure} */
function readErasure(key, body) {
  return paid(body, (reader) => {
    const highest = reader.big();
    const version = highest === ALL_VERSIONS ? null : Number(highest);
    return { key, version, erasedBy: readStamp(reader) };
  });
}

/** @param {Uint8Array} body @returns {AnnouncedKey} */
export const readAnnouncedKey = (body) =>
  paid(body, (reader) => {
    const [stamp, key] = [readStamp(reader), reader.take(format3.READING_KEY_BYTES)];
    return { ...stamp, readingKey: hex(key), generation: new Reader(key.subarray(1)).uint(32) };
  });

/** @param {Uint8Array} body */
export const readGrant = (body) =>
  paid(body, (reader) => ({
    generation: reader.uint(32),
    check: reader.digest(),
    grant: hex(reader.take(format3.GRANT_BYTES)),
    granter: reader.digest(),
  }));

/** @param {Uint8Array} prefix @param {Uint8Array} body @returns {ConfidentialSpace} */
export const readConfidential = (prefix, body) =>
  paid(body, (reader) => ({
    prefix,
    origin: reader.digest(),
    hidesNames: format3.readHidesNames(reader),
    id: reader.digest(),
    created: timeOf(reader.wide()),
    isRemoved: reader.flag(),
    revision: reader.uint(32),
    epoch: reader.uint(32),
    check: reader.digest(),
    readers: reader.list(8, () => {
      return { name: reader.text(), key: reader.digest(), firstEpoch: reader.uint(32) };
    }),
  }));

/** @param {string} id @param {Uint8Array} body @param {string} now @returns {Agreement} */
export const readAgreement = (id, body, now) =>
  paid(body, (reader) => {
    const stamp = () => (reader.flag() ? readStamp(reader) : null);
    const [proposer, deadline] = [readStamp(reader), timeOf(reader.wide())];
    const recorded = STATES[reader.uint(8)];
    need(recorded, "an agreement has an unknown state");
    // The ledger may record an expiry some blocks after the deadline.
    const state = recorded === "open" && now >= deadline ? "expired" : recorded;
    const closedBy = stamp();
    const parties = reader.list(8, () => ({ name: reader.text(), acceptance: stamp() }));
    const operation = reader.part();
    const transaction = format3.readTransaction(operation);
    const title = titleOf(transaction);
    const terms = { operation, transaction, ...(title !== null && { title }) };
    return { id, state, proposer, deadline, closedBy, parties, ...terms };
  });

/**
 * Returns the names in a version's signer, without the people for whom they have signed.
 * @param {string | null | undefined} signer
 */
export function signersIn(signer) {
  return signer?.split(",").map((name) => name.split("/", 2).join("/")) ?? [];
}
