// Verifies the events that a member streams before the client delivers them.
//
// A streamed event is only a claim. Its receipt in the certified receipt log binds its position,
// its client key, its operation and its result, and the chain of headers binds its time. A few
// details are in no proof: the signer's name, and the JSON form of an operation that this client
// cannot decode. Those are compared with other members (witnesses.js).

import { AccessError, deniedBy } from "./access.js";
import { bytes, hex, Reader, startsWith, timeOf, uint, unhex } from "./bytes.js";
import { isBare } from "./credentials.js";
import { LedgerError, need, ProofError } from "./errors.js";
import { hash } from "./hashes.js";
import { pause, request } from "./members.js";
import { codeName, hasKeys } from "./operations.js";
import { checkReceipts, linkedHeaders } from "./receipt-log.js";
import { renderOperation, renderResult, sameJson } from "./rendering.js";
import { stepsTo } from "./view-chain.js";
import { faultsOf } from "./views.js";
import { Witnesses } from "./witnesses.js";

/** @import { Event, Following } from "./events.js" */
/**
 * @typedef {object} Receipt What a proof shows about one executed transaction.
 * @property {number} sequence
 * @property {number} height
 * @property {string} client
 * @property {bigint} clientSequence
 * @property {string} outcome The digest of the result.
 * @property {Uint8Array} operation
 * @property {string} time
 */

/** The most events that one request to `/v1/receipts` may name. */
const CLAIMS_MAX = 256;
/** How long to wait for a proof. The member itself waits up to 5 s for the block's certificate. */
const PROOF_MS = 12000;
/** How long to wait until the witnesses have executed what a member has skipped. */
const WITNESS_MS = 5000;
const RETRY_MS = 100;
/** The block time for which a confirmed signer name is not compared again. */
const NAME_MS = 60000;
/** The most names that are cached. A full cache is emptied. */
const CACHE_MAX = 4096;
/** The result code of an operation that `kv` and `records` cannot decode. */
const MALFORMED = 4;
/** The result code of an operation that was ordered although it is invalid, from format 3. */
const INVALID = 256;
/** The fields of the ledger's own operations. Any other could pass for an application's write. */
const LEDGER_FIELDS = ["ledger", "bytes", "name", "client", "moved", "member", "accusers"];

/** Verifies the events of one stream. */
export class EventVerifier {
  #urls;
  #verifier;
  #following;
  #witnesses;
  /** The size of the newest committee that has been proved. */
  #seats;
  /** The number of events that a certified header has shown to exist. */
  #size = 0;
  /** The last confirmed name of each key. @type {Map<string, {signer: unknown, time: string}>} */
  #names = new Map();
  /** The members that withhold the receipts of skipped events. @type {Set<URL>} */
  #withholding = new Set();

  /**
   * @param {URL[]} urls @param {import("./proofs.js").Verifier} verifier @param {number} seats
   * @param {Following} following
   */
  constructor(urls, verifier, seats, following) {
    this.#urls = urls;
    this.#verifier = verifier;
    this.#seats = seats;
    this.#following = following;
    this.#witnesses = new Witnesses(urls, verifier.genesis.chain);
  }

  /** The number of members that may be faulty. It is at least 1, even in a small committee. */
  get faults() {
    return Math.max(faultsOf(Math.max(this.#seats, this.#urls.length)), 1);
  }

  /** Throws unless the member serves our ledger. @param {URL} url @param {number} limitMs */
  async checkChain(url, limitMs) {
    const { chain } = await this.#ask(url, "v1/status", limitMs);
    if (typeof chain !== "string") throw unproved("the member does not report its chain id");
    const isOurs = chain === this.#verifier.genesis.chain;
    need(isOurs, `the member serves another ledger, with chain id ${chain}`);
  }

  /** Throws if the token's scope explains why a member skips events. @param {URL} url */
  async requireFullRead(url) {
    const error = await this.#ask(url, "v1/membership").catch((error) => error);
    if (!(error instanceof AccessError)) return;
    if (error.code !== "forbidden") throw error;
    const cause = "following all events needs the scope `read`";
    throw deniedBy(url, error.code, cause, "With `read:PREFIX`, pass the option prefix.");
  }

  /**
   * Yields `claims` one by one, and throws at the first that cannot be verified.
   * @param {URL} url @param {Event[]} claims @returns {AsyncGenerator<Event>}
   */
  async *verify(url, claims) {
    try {
      for (let rest = claims; rest.length > 0; ) {
        const sequences = rest.slice(0, CLAIMS_MAX).map(({ sequence }) => sequence);
        const receipts = await this.#receipts(url, sequences).catch(refusalOnly);
        if (receipts instanceof LedgerError) {
          throw unproved(`the member cannot prove event ${sequences[0]}: ${receipts.message}`);
        }
        for (const [i, receipt] of receipts.entries()) {
          yield await this.#compare(url, rest[i], receipt);
        }
        rest = rest.slice(receipts.length);
      }
    } catch (error) {
      throw asFault(error);
    }
  }

  /**
   * Checks that an event exists, so that a member cannot skip a reader into the future.
   * @param {URL} url @param {number} sequence
   */
  async verifyExists(url, sequence) {
    if (this.#withholding.has(url)) return this.#confirmExists(url, sequence);
    try {
      if (sequence < this.#size) return;
      const refusal = await this.#receipts(url, [sequence]).catch(refusalOnly);
      if (!(refusal instanceof LedgerError)) return;
      throw unproved(`the member skipped to event ${sequence}, which it cannot prove`);
    } catch (error) {
      if (!(error instanceof AccessError) || error.code === "unauthenticated") throw asFault(error);
      if (isBare(url)) throw error;
      // The receipt of a skipped event is usually outside a narrow scope.
      this.#withholding.add(url);
      return this.#confirmExists(url, sequence);
    }
  }

  /** @param {URL} url @param {number} sequence */
  async #confirmExists(url, sequence) {
    if (await this.#eventually(() => this.#witnesses.have(url, sequence, this.faults))) return;
    throw unproved(`the member skipped to event ${sequence}, which the others do not have`);
  }

  /**
   * Fetches and verifies the receipts of a non-empty prefix of `sequences`.
   * @param {URL} url @param {number[]} sequences @returns {Promise<Receipt[]>}
   */
  async #receipts(url, sequences) {
    const proof = await this.#ask(url, `v1/receipts?sequences=${ranges(sequences)}`);
    const { headers, last } = linkedHeaders(proof.headers);
    const steps = await stepsTo(this.#asker(url), this.#verifier, last.view, PROOF_MS);
    this.#note(this.#verifier.certified(last, proof.certificate, steps));

    /** @type {Uint8Array[]} */
    const written = proof.receipts.map((/** @type {string} */ digits) => unhex(digits, 125));
    const isCounted = written.length > 0 && written.length <= sequences.length;
    need(isCounted, "the proof has the wrong number of receipts");
    const leaves = written.map((receipt, i) => ({ place: sequences[i], receipt }));
    checkReceipts(last.receipts, leaves, proof.path);

    const groups = new Map(proof.groups.map(readGroup));
    const times = new Map(headers.map((header) => [header.height, timeOf(header.timestamp_us)]));
    return written.map((receipt) => {
      const reader = new Reader(receipt);
      need(reader.uint(8) === 1, "a receipt has an unknown format");
      const [sequence, height] = [reader.uint(64), reader.uint(64)];
      const [client, clientSequence] = [reader.digest(), reader.big()];
      const [group, index, outcome] = [reader.digest(), reader.uint(32), reader.digest()];
      const [operation, time] = [groups.get(group)?.[index], times.get(height)];
      need(operation && time, `the proof lacks the operation or the block of event ${sequence}`);
      return { sequence, height, client, clientSequence, outcome, operation, time };
    });
  }

  /**
   * Returns the event if `claim` says the same as `receipt` and no witness disproves it.
   * @param {URL} url @param {Event} claim @param {Receipt} receipt
   */
  async #compare(url, claim, receipt) {
    const { application } = this.#verifier.genesis;
    const differs = `event ${claim.sequence} differs from its proof`;
    for (const name of /** @type {const} */ (["sequence", "height", "client", "clientSequence"])) {
      need(claim[name] === receipt[name], differs);
    }
    need((claim.time ?? receipt.time) === receipt.time, differs);
    const { code, code_name: word, value, encoding } = claim.result;
    const data = encoding === "hex" ? unhex(value) : bytes(value);
    need(outcomeDigest(code, data) === receipt.outcome, differs);
    // The names of the ledger's own codes, and of other applications' codes, are not known here.
    const ourWord = codeName(application, code);
    const isWordKnown = !ourWord.startsWith("code_");
    const named = isWordKnown ? { code_name: ourWord } : word && { code_name: word };
    const result = { code, ...named, ...renderResult(data) };

    // Members show an invalid operation in hex unless they can decode it, and they are stricter.
    const isUndecoded = code === INVALID && typeof claim.operation === "string";
    const rendered = isUndecoded ? null : renderOperation(receipt.operation, application);
    const isOfLedger = receipt.operation[0] === 0;
    if (isOfLedger) {
      need(claim.operation?.bytes === hex(receipt.operation), differs);
      const isExpected = Object.keys(claim.operation).every((it) => LEDGER_FIELDS.includes(it));
      need(isExpected && typeof claim.operation.ledger === "string", differs);
      // It may change the name of any key.
      this.#names.clear();
    } else if (hasKeys(application)) {
      const json = rendered && code !== MALFORMED ? rendered.json : hex(receipt.operation);
      need(sameJson(claim.operation, json), differs);
    }
    const isProved = !isOfLedger && hasKeys(application) && (isWordKnown || !word);
    if (!isProved || !this.#isKnownName(claim, receipt.time)) {
      const { isConfirmed, isContradicted } = await this.#askWitnesses(url, claim);
      need(isConfirmed || !isContradicted, `other members contradict event ${claim.sequence}`);
      if (this.#names.size >= CACHE_MAX) this.#names.clear();
      if (!isOfLedger) this.#names.set(claim.client, { signer: claim.signer, time: receipt.time });
    }
    return this.#matching({ ...claim, time: receipt.time, result }, rendered?.keys ?? []);
  }

  /** @param {Event} claim @param {string} time */
  #isKnownName({ client, signer }, time) {
    const { founders } = this.#verifier.genesis;
    if (founders.some(({ identity, name }) => identity === client && name === signer)) return true;
    const known = this.#names.get(client);
    return known && known.signer === signer && Date.parse(time) - Date.parse(known.time) <= NAME_MS;
  }

  /**
   * Returns `event` if it passes the filter. `keys` is empty if they are unknown.
   * @param {Event} event @param {Uint8Array[]} keys
   */
  #matching(event, keys) {
    const { prefix, signer } = this.#following;
    const names = [undefined, event.signer, event.signer?.split("/")[0]];
    const isSigner = names.includes(signer) || signer?.toLowerCase() === event.client;
    const hasPrefix = keys.length === 0 || keys.some((key) => startsWith(key, bytes(prefix ?? "")));
    need(isSigner && hasPrefix, `event ${event.sequence} does not match the filter`);
    return event;
  }

  /** @param {URL} url @param {Event} claim */
  #askWitnesses(url, claim) {
    return this.#witnesses.compare(url, claim, this.faults);
  }

  /** @param {import("./proofs.js").Certified} certified */
  #note({ sequence, seats }) {
    if (sequence < this.#size) return;
    this.#size = sequence;
    this.#seats = seats;
  }

  /**
   * Repeats `attempt` until its result is truthy or `WITNESS_MS` has passed.
   * @template T @param {() => Promise<T>} attempt
   */
  async #eventually(attempt) {
    for (const deadline = performance.now() + WITNESS_MS; ; await pause(RETRY_MS)) {
      const result = await attempt();
      if (result || performance.now() >= deadline) return result;
    }
  }

  /** @param {URL} url */
  #asker(url) {
    return async (/** @type {string} */ path) => ({ json: await this.#ask(url, path) });
  }

  /** @param {URL} url @param {string} path */
  async #ask(url, path, limitMs = PROOF_MS) {
    const [{ signal }, over] = [this.#following, new AbortController()];
    const end = () => over.abort();
    const timer = setTimeout(end, signal?.aborted ? 0 : limitMs);
    signal?.addEventListener("abort", end);
    try {
      return (await request(url, path, { signal: over.signal })).json;
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener("abort", end);
    }
  }
}

/** A failure that does not show the member to be lying, so it is retried. @param {string} why */
function unproved(why) {
  return new LedgerError("unreachable", why, "Ask another member, or try again later.");
}

/** Returns a member's rejection, except `pruned`, and throws anything else. @param {any} error */
function refusalOnly(error) {
  if (error instanceof AccessError) throw error;
  if (error instanceof LedgerError && error.status && error.code !== "pruned") return error;
  throw error;
}

/** Turns the `TypeError` of a missing or mistyped field into a failed proof. @param {any} error */
function asFault(error) {
  if (error instanceof LedgerError || error instanceof ProofError) return error;
  return new ProofError(`an event or its proof is malformed: ${error.message}`);
}

/** @param {number} code @param {Uint8Array} result */
const outcomeDigest = (code, result) => hex(hash("outcome", uint(16, code), result));

/** Returns the digest of a group and its operations. @param {string} digits */
function readGroup(digits) {
  const data = unhex(digits);
  const reader = new Reader(data);
  const operations = reader.list(64, () => {
    // Skip the transaction's sequence and expiry.
    reader.take(16);
    return reader.part(64);
  });
  return [hex(hash("group", data)), operations];
}

/** Writes ascending numbers as inclusive ranges, such as `5-9,12`. @param {number[]} sequences */
function ranges(sequences) {
  /** @type {number[][]} */
  const runs = [];
  for (const sequence of sequences) {
    const run = runs.at(-1);
    if (run && run[1] + 1 === sequence) run[1] = sequence;
    else runs.push([sequence, sequence]);
  }
  return runs.map(([low, high]) => (low < high ? `${low}-${high}` : low)).join(",");
}
