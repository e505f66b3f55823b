// @ts-check
// A client of one ledger. `index.d.ts` describes its calls.
//
// The Rust client signs, encrypts, retries and verifies. These classes only check the form of their
// arguments, and give the results the form that JavaScript programs expect.

import { Agreements } from "./agreements.js";
import { checkCall, checkNoSurplus, checkOptions } from "./arguments.js";
import { bytes, hex, text, timeOf } from "./bytes.js";
import { openSession } from "./connecting.js";
import { Entries } from "./entries.js";
import { LedgerError } from "./errors.js";
import { data, moment, ruleList, steps } from "./inputs.js";
import { parseExactly } from "./json.js";
import { seedOf } from "./key.js";
import { call, errorOf, itemsOf, withPosition } from "./native.js";
import { BusinessRules, Confidential } from "./spaces.js";

/** @import { ConnectOptions, Data, EventOptions, FeedOptions, NewSpace } from "./index.js" */
/** @import { Transaction, When, WriteOptions } from "./index.js" */
/** @import { Session } from "./session.js" */

export class Client {
  #session;
  #entries;

  /** @param {Session} session */
  constructor(session) {
    this.#session = session;
    this.#entries = new Entries(session);
    this.verifier = session.verifier;
    this.rules = new BusinessRules(session);
    this.agreements = new Agreements(session);
    this.confidential = new Confidential(session);
  }

  /** @param {ConnectOptions} options @param {unknown[]} surplus */
  static async connect(options, ...surplus) {
    const known = ["members", "genesis", "chain", "key", "timeoutMs", "grouping"];
    checkCall("connect(", [...known, "credentials", "headers", "fetch", "pins"], options, surplus);
    return new Client(await openSession(options));
  }

  /** @param {unknown[]} surplus */
  entries(...surplus) {
    checkNoSurplus("entries()", surplus);
    return this.#entries;
  }

  /** @param {string} member @param {string} name @param {unknown[]} surplus */
  async consent(member, name, ...surplus) {
    checkNoSurplus("consent(member, name)", surplus);
    const { chain } = this.verifier.genesis;
    return call(null, "consent", { seed: seedOf(this.#session.key), chain, member, name });
  }

  /**
   * @param {Data} key @param {Data} value @param {WriteOptions} [options]
   * @param {unknown[]} surplus
   */
  async put(key, value, options, ...surplus) {
    checkCall("put(key, value", ["id"], options, surplus);
    return this.#entries.write(key, value, options);
  }

  /** @param {Iterable<readonly [Data, Data]>} entries @param {unknown[]} surplus */
  async putMany(entries, ...surplus) {
    checkNoSurplus("putMany(entries)", surplus);
    const pairs = Array.from(entries, ([key, value]) => [data(key), data(value)]);
    const outcomes = await Promise.allSettled(pairs.map(([key, value]) => this.put(key, value)));
    const results = outcomes.map((put) => (put.status === "fulfilled" ? put.value : put.reason));

    const failures = results.filter((result) => result instanceof Error);
    if (failures.length === 0) return results;
    const message = `${failures.length} of ${results.length} puts failed: ${failures[0].message}`;
    const help = "The error's property results has the outcome of each put.";
    throw Object.assign(new LedgerError("incomplete", message, help), { results });
  }

  /** @param {Transaction} transaction @param {WriteOptions} [options] @param {unknown[]} surplus */
  async transact(transaction, options, ...surplus) {
    checkCall("transact(transaction", ["id"], options, surplus);
    return this.#session.write("transact", { ...steps(transaction), withReceipt: true }, options);
  }

  /** @param {Uint8Array} operation @param {WriteOptions} [options] @param {unknown[]} surplus */
  async submit(operation, options, ...surplus) {
    checkCall("submit(operation", ["id"], options, surplus);
    if (!(operation instanceof Uint8Array))
      throw new TypeError("an operation must be a Uint8Array");
    return this.#session.write("submit", { operation }, options);
  }

  /**
   * @param {Data} prefix @param {NewSpace} space @param {WriteOptions} [options]
   * @param {unknown[]} surplus
   */
  async createSpace(prefix, space, options, ...surplus) {
    checkCall("createSpace(prefix, space", ["id"], options, surplus);
    const known = ["writers", "mode", "keepVersions", "keepSeconds", "forgettable"];
    checkOptions("a new space", space, [...known, "rules", "readers", "hideKeys"]);
    const rules = space.rules === undefined ? undefined : ruleList(space.rules);
    return this.#session.write("create_space", { ...space, prefix: data(prefix), rules }, options);
  }

  /** @param {Data} key @param {unknown[]} surplus */
  async get(key, ...surplus) {
    checkNoSurplus("get(key); to read the past, use entries().at(moment)", surplus);
    return { key: bytes(key), ...(await this.#session.request("get", { key })) };
  }

  /** @param {Data} key @param {{at?: When}} [options] @param {unknown[]} surplus */
  async record(key, options, ...surplus) {
    checkCall("record(key", ["at"], options, surplus);
    const found = await this.#session.request("read", { key: data(key), at: moment(options?.at) });
    return { entry: found.content === "absent" && !found.version ? null : versionOf(found) };
  }

  /** @param {Data} prefix @param {{at?: When}} [options] @param {unknown[]} surplus */
  list(prefix, options, ...surplus) {
    checkCall("list(prefix", ["at"], options, surplus);
    return this.#pages("list", { prefix: data(prefix), at: moment(options?.at) });
  }

  /** @param {Data} key @param {unknown[]} surplus */
  history(key, ...surplus) {
    checkNoSurplus("history(key)", surplus);
    return this.#pages("history", { key: data(key) });
  }

  /** @param {FeedOptions} [options] @param {unknown[]} surplus */
  changes(options = {}, ...surplus) {
    checkCall("changes(", ["from", "prefix", "signal"], options, surplus);
    const { signal, ...selection } = options;
    const stream = call(this.#session.handle, "changes", selection);
    return withPosition(itemsOf(stream, changeOf, signal), () => call(stream, "position"));
  }

  /** @param {EventOptions} [options] @param {unknown[]} surplus */
  events(options = {}, ...surplus) {
    checkCall("events(", ["from", "prefix", "signer", "party", "signal"], options, surplus);
    const { signal, ...selection } = options;
    return itemsOf(call(this.#session.handle, "events", selection), eventOf, signal);
  }

  /** @param {string} method @param {object} fields */
  async *#pages(method, fields) {
    const listing = await this.#session.request(method, { ...fields, withProofs: true });
    const certified = { height: listing.height, sequence: listing.sequence };
    yield* itemsOf(listing.stream, ({ entries, proof }) => ({
      entries: entries.map(versionOf),
      certified,
      proof,
    }));
  }
}

/** @param {any} entry */
function versionOf({ key, content, value, version, height, timeUs, client, signers }) {
  const states = /** @type {Record<string, string>} */ ({ value: "present", absent: "deleted" });
  const time = timeUs === null ? null : timeOf(timeUs);
  const signer = signers.join(",") || null;
  return { key, state: states[content] ?? content, value, version, height, time, client, signer };
}

/** @param {any} change */
function changeOf({ timeUs, title, ...change }) {
  return { ...change, title: title ?? undefined, time: timeOf(timeUs) };
}

/** @param {any} event */
function eventOf(event) {
  const { code, codeName, value } = event.result;
  const shown =
    text(value) === null
      ? { value: hex(value), encoding: "hex" }
      : { value: text(value), encoding: "utf8" };
  return {
    ...event,
    clientSequence: BigInt(event.clientSequence),
    operation: parseExactly(event.operation),
    result: { code, code_name: codeName, ...shown },
    agreement: event.agreement ?? undefined,
    unreadable: event.unreadable.map(errorOf),
  };
}
