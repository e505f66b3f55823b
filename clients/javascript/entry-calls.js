// @ts-check
// `client.entries()`: writes, reads, lists, follows and proves entries with the same calls in every
// kind of space. `docs/use/entries.md` is the guide.
//
// This module checks the arguments. `salting.js` and `sealing.js` choose how a value is stored, and
// `entry-content.js` reverses that choice.

import { checkCall, checkNoSurplus } from "./arguments.js";
import { bytes } from "./bytes.js";
import { Contents } from "./entry-content.js";
import { prepareErasure } from "./entry-erasure.js";
import { setSecretFields } from "./entry-fields.js";
import { EntryFollower } from "./entry-follower.js";
import { EntryReader } from "./entry-reads.js";
import { presentCounts } from "./erasure-counts.js";
import { LedgerError } from "./errors.js";
import { throwWithKey } from "./failed-key.js";
import { Patch } from "./field-patch.js";
import { readTransaction } from "./format3.js";
import { idInUse } from "./ids.js";
import { toJson } from "./json.js";
import * as operations from "./operations.js";
import { momentOf } from "./queries.js";
import { unlessExecuted } from "./retries.js";
import { Salter } from "./salting.js";
import { encodeSet } from "./updates.js";

/** @import { Data } from "./bytes.js" */
/** @import { Connection } from "./connection.js" */
/** @import { Mode, OnState } from "./entry-reads.js" */
/** @import { Entry } from "./entry.js" */
/** @import { Keyring } from "./keyring.js" */
/** @import { Opener } from "./opening.js" */
/** @import { ProvedTransaction } from "./proofs.js" */
/** @import { PutQueue } from "./put-queue.js" */
/** @import { When } from "./queries.js" */
/** @import { Confidential } from "./readers.js" */
/** @import { Sealer } from "./sealing.js" */
/** @typedef {{id?: string}} Once */
/**
 * @typedef {object} Parts What all the `Entries` of one client share.
 * @property {Connection} ledger
 * @property {Keyring} keyring
 * @property {Opener} opener
 * @property {Salter} salter
 * @property {EntryReader} reader
 * @property {EntryFollower} follower
 */

/**
 * @param {Connection} ledger @param {Keyring} keyring @param {Opener} opener @param {Sealer} sealer
 * @param {PutQueue} puts @param {Confidential} confidential
 */
export function entriesOf(ledger, keyring, opener, sealer, puts, confidential) {
  const contents = new Contents(ledger, opener);
  const salter = new Salter(ledger, sealer, puts);
  const reader = new EntryReader(ledger, keyring, opener, contents, confidential);
  const follower = new EntryFollower(ledger, keyring, opener, contents);
  const parts = { ledger, keyring, opener, salter, reader, follower };
  return new Entries(parts, { at: null, isWithholding: false });
}

/** @param {Once} [once] */
function checkId(once) {
  if (once?.id !== undefined && typeof once.id !== "string") {
    throw new TypeError("id must be a string: pass String(id), or leave it out");
  }
}

class Entries {
  #parts;
  #mode;

  /** @param {Parts} parts @param {Mode & {rewritesErased?: boolean}} mode */
  constructor(parts, mode) {
    this.#parts = parts;
    this.#mode = mode;
  }

  /** @param {Data} key @param {Data} value @param {Once} [once] @param {unknown[]} surplus */
  async write(key, value, once, ...surplus) {
    checkCall("write(key, value", ["id"], once, surplus);
    checkId(once);
    this.#requireWritable();
    if (this.#mode.rewritesErased) {
      return this.transact({ do: [{ key, value: bytes(value) }] }, once);
    }
    return this.#written(once, () => this.#parts.salter.put(key, value, once?.id));
  }

  /** @param {Data} key @param {unknown} value @param {Once} [once] @param {unknown[]} surplus */
  async writeJson(key, value, once, ...surplus) {
    checkCall("writeJson(key, value", ["id"], once, surplus);
    checkId(once);
    return this.write(key, toJson(value), once);
  }

  /**
   * @param {Data} key @param {object | string} fields
   * @param {Once & {expected?: object | string}} [options] @param {unknown[]} surplus
   */
  async set(key, fields, options = {}, ...surplus) {
    checkCall("set(key, fields", ["expected", "id"], options, surplus);
    checkId(options);
    this.#requireRecords();
    this.#requireWritable();

    const { expected = "{}", id } = options;
    const patch = new Patch(jsonText(fields), jsonText(expected));
    const copy = keyOf(key);
    const { ledger, salter } = this.#parts;
    return this.#written({ id }, async () => {
      const guard = ledger.guard(id);
      if (await salter.isSecret(copy, guard)) {
        const counts = this.#mode.rewritesErased ? await presentCounts(this.#parts, [copy]) : [];
        return setSecretFields(this.#parts, copy, patch, counts, id);
      }
      return ledger.submit(encodeSet(copy, patch), { id }, guard);
    });
  }

  /** @param {Data} key @param {Once} [once] @param {unknown[]} surplus */
  async delete(key, once, ...surplus) {
    checkCall("delete(key", ["id"], once, surplus);
    checkId(once);
    return this.#written(once, () => this.#submit(operations.del(key), once));
  }

  /** @param {operations.Transaction} transaction @param {Once} [once] @param {unknown[]} surplus */
  async transact(transaction, once, ...surplus) {
    checkCall("transact(transaction", ["id"], once, surplus);
    checkId(once);
    this.#requireRecords();

    let plain = operations.transact(transaction);
    const { members } = this.#parts.ledger;
    return this.#written(once, async () => {
      if (this.#mode.rewritesErased) plain = await this.#withCounts(plain);
      return this.#submit(plain, once).catch((error) => {
        // A retry states a higher count after another erasure, which a new id would undo.
        if (this.#mode.rewritesErased && error.code === "conflict") throw idInUse();
        return throwWithKey(members, plain, error);
      });
    });
  }

  /** @param {Data} key @param {Once} [once] @param {unknown[]} surplus */
  async forget(key, once, ...surplus) {
    checkCall("forget(key", ["id"], once, surplus);
    checkId(once);
    this.#requireRecords();

    const { ledger, keyring, opener } = this.#parts;
    ledger.ownKey();
    const copy = keyOf(key);
    return unlessExecuted(ledger, once?.id, async () => {
      const { operation, isKeyUnchecked } = await prepareErasure(ledger, keyring, opener, copy);
      return { ...(await written(ledger.submit(operation, once))), isKeyUnchecked };
    });
  }

  /** @param {Data} key @param {unknown[]} surplus */
  async read(key, ...surplus) {
    checkNoSurplus("read(key); to read the past, use at(moment).read(key)", surplus);
    this.#requireReadable();
    return this.#parts.reader.read(keyOf(key), this.#mode);
  }

  /** @param {Data} key @param {unknown[]} surplus */
  async prove(key, ...surplus) {
    checkNoSurplus("prove(key)", surplus);
    this.#requireReadable();
    return this.#parts.reader.prove(keyOf(key), this.#mode);
  }

  /** @param {Data} prefix @param {unknown[]} surplus */
  list(prefix, ...surplus) {
    checkNoSurplus("list(prefix); to list the past, use at(moment).list(prefix)", surplus);
    this.#requireRecords();

    const copy = Uint8Array.from(bytes(prefix));
    return this.#listing((onState) => this.#parts.reader.list(copy, this.#mode, onState));
  }

  /** @param {Data} key @param {unknown[]} surplus */
  history(key, ...surplus) {
    checkNoSurplus("history(key)", surplus);
    this.#requireRecords();

    const copy = keyOf(key);
    return this.#listing((onState) => this.#parts.reader.history(copy, this.#mode, onState));
  }

  /**
   * @param {Data} prefix @param {number | string} position
   * @param {{reveal?: boolean, signal?: AbortSignal}} [options] @param {unknown[]} surplus
   */
  follow(prefix, position, options = {}, ...surplus) {
    checkCall("follow(prefix, position", ["reveal", "signal"], options, surplus);
    this.#requireEntries();
    if (typeof position !== "number" && typeof position !== "string") {
      throw new TypeError("follow needs the position of a listing or a follower, or 0");
    }
    if (typeof (options.reveal ?? false) !== "boolean") {
      throw new TypeError("reveal must be true or false");
    }

    return this.#parts.follower.follow(Uint8Array.from(bytes(prefix)), position, options);
  }

  /** @param {When} moment @param {unknown[]} surplus */
  at(moment, ...surplus) {
    checkNoSurplus("at(moment)", surplus);
    const at = momentOf(moment);
    if (!at) throw new TypeError("at needs a height or a time");
    return new Entries(this.#parts, { ...this.#mode, at });
  }

  /** @param {unknown[]} surplus */
  withholding(...surplus) {
    checkNoSurplus("withholding()", surplus);
    return new Entries(this.#parts, { ...this.#mode, isWithholding: true });
  }

  /** @param {unknown[]} surplus */
  withNeighbours(...surplus) {
    checkNoSurplus("withNeighbours()", surplus);
    return new Entries(this.#parts, { ...this.#mode, withNeighbours: true });
  }

  /** @param {unknown[]} surplus */
  rewritingErased(...surplus) {
    checkNoSurplus("rewritingErased()", surplus);
    return new Entries(this.#parts, { ...this.#mode, rewritesErased: true });
  }

  /** @param {Once | undefined} once @param {() => Promise<ProvedTransaction>} write */
  #written(once, write) {
    return written(unlessExecuted(this.#parts.ledger, once?.id, write));
  }

  /** States the erasures of each key that a transaction writes. @param {Uint8Array} plain */
  async #withCounts(plain) {
    const steps = readTransaction(plain);
    const keys = steps.do.filter(({ value }) => value).map(({ key }) => key);
    const conditions = [...steps.if, ...(await presentCounts(this.#parts, keys))];
    const stated = /** @type {operations.Transaction} */ ({ if: conditions, do: steps.do });
    return operations.transact(stated);
  }

  /** @param {Uint8Array} plain @param {Once} [once] */
  #submit(plain, once) {
    this.#requireWritable();
    return this.#parts.salter.submit(plain, once?.id);
  }

  /** @param {(onState: OnState) => AsyncGenerator<Entry>} start */
  #listing(start) {
    const chain = this.#parts.ledger.verifier.genesis.chain.slice(0, 8);
    /** @type {string | undefined} */
    let position;
    const entries = start((sequence) => {
      // No proof shows which transaction followed a past moment.
      position = `${this.#mode.at ? 0 : sequence}.0@${chain}`;
    });

    const get = () => {
      if (!position) throw new TypeError("iterate over a listing before you take its position");
      return position;
    };
    return Object.defineProperty(entries, "position", { get });
  }

  #requireWritable() {
    this.#requireEntries();
    this.#parts.ledger.ownKey();
  }

  #requireReadable() {
    if (this.#mode.at) this.#requireRecords();
    else this.#requireEntries();
  }

  #requireEntries() {
    const { application } = this.#parts.ledger.verifier.genesis;
    if (operations.hasKeys(application)) return;
    const message = "only the applications records and kv have entries";
    throw new LedgerError("unsupported", message, "Use submit and events.");
  }

  #requireRecords() {
    if (this.#parts.ledger.verifier.genesis.application === "records") return;
    const message = "this call needs the application records, but the ledger runs another one";
    throw new LedgerError("unsupported", message, "With kv, use write, delete, read and follow.");
  }
}

/** @param {object | string} object An object, or its JSON. */
const jsonText = (object) => (typeof object === "string" ? object : toJson(object));

/** Checks a key, and copies it so that the caller can reuse its buffer. @param {Data} key */
function keyOf(key) {
  operations.keyPart(key);
  return Uint8Array.from(bytes(key));
}

/** @param {Promise<ProvedTransaction>} submitted */
async function written(submitted) {
  const proved = await submitted.catch((error) => {
    // An earlier attempt has succeeded so long ago that the members have pruned its result.
    if (error instanceof LedgerError && error.code === "already_executed") return null;
    throw error;
  });
  return { height: proved?.height ?? null, proved, isKeyUnchecked: false };
}
