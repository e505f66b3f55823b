// @ts-check
// The calls that write and read entries in every kind of space. `index.d.ts` describes them.

import { checkCall, checkNoSurplus } from "./arguments.js";
import { Entry, parseJson, Reload } from "./entry.js";
import { data, moment, steps } from "./inputs.js";
import { toJson } from "./json.js";
import { call, itemsOf, withPosition } from "./native.js";

/** @import { Data, FollowOptions, Transaction, When, WriteOptions } from "./index.js" */
/** @import { Session } from "./session.js" */
/** @typedef {{at?: object | null, withholding?: true, withNeighbours?: true}} Reading */

/** @typedef {{exact?: boolean, month?: string}} TotalsOptions */

/** @param {{name: string, value: string | null}[]} totals @param {TotalsOptions} [options] */
function figures(totals, options) {
  const pairs = totals.map(({ name, value }) => {
    return [name, value === null ? null : parseJson(value, `the total ${name}`, options)];
  });
  return Object.fromEntries(pairs);
}

export class Entries {
  #session;
  #reading;
  #rewritesErased;

  /** @param {Session} session @param {Reading} [reading] */
  constructor(session, reading = {}, rewritesErased = false) {
    this.#session = session;
    this.#reading = reading;
    this.#rewritesErased = rewritesErased;
  }

  /**
   * @param {Data} key @param {Data} value @param {WriteOptions} [options]
   * @param {unknown[]} surplus
   */
  async write(key, value, options, ...surplus) {
    checkCall("write(key, value", ["id"], options, surplus);
    return this.#write("write", { key: data(key), value: data(value) }, options);
  }

  /**
   * @param {Data} key @param {unknown} value @param {WriteOptions} [options]
   * @param {unknown[]} surplus
   */
  async writeJson(key, value, options, ...surplus) {
    checkCall("writeJson(key, value", ["id"], options, surplus);
    return this.write(key, toJson(value), options);
  }

  /**
   * @param {Data} key @param {object | string} fields
   * @param {WriteOptions & {expected?: object | string}} [options] @param {unknown[]} surplus
   */
  async set(key, fields, options, ...surplus) {
    checkCall("set(key, fields", ["id", "expected"], options, surplus);
    const expected = options?.expected === undefined ? null : objectText(options.expected);
    return this.#write("set", { key: data(key), fields: objectText(fields), expected }, options);
  }

  /** @param {Data} key @param {WriteOptions} [options] @param {unknown[]} surplus */
  async delete(key, options, ...surplus) {
    checkCall("delete(key", ["id"], options, surplus);
    return this.#write("delete", { key: data(key) }, options);
  }

  /** @param {Data} key @param {WriteOptions} [options] @param {unknown[]} surplus */
  async forget(key, options, ...surplus) {
    checkCall("forget(key", ["id"], options, surplus);
    return this.#write("forget", { key: data(key) }, options);
  }

  /** @param {Transaction} transaction @param {WriteOptions} [options] @param {unknown[]} surplus */
  async transact(transaction, options, ...surplus) {
    checkCall("transact(transaction", ["id"], options, surplus);
    return this.#write("transact", steps(transaction), options);
  }

  /** @param {Data} key @param {unknown[]} surplus */
  async read(key, ...surplus) {
    checkNoSurplus("read(key)", surplus);
    return new Entry(await this.#read("read", { key: data(key) }));
  }

  /** @param {Data} key @param {TotalsOptions} [options] @param {unknown[]} surplus */
  async totals(key, options, ...surplus) {
    checkCall("totals(key", ["exact", "month"], options, surplus);
    return figures(await this.#read("totals", { key: data(key), month: options?.month }), options);
  }

  /** @param {Data} prefix @param {TotalsOptions} [options] @param {unknown[]} surplus */
  async listTotals(prefix, options, ...surplus) {
    checkCall("listTotals(prefix", ["exact", "month"], options, surplus);
    const records = [];
    const given = { prefix: data(prefix), month: options?.month };
    for (const { key, totals } of await this.#read("list_totals", given)) {
      records.push({ key, totals: figures(totals, options) });
    }
    return records;
  }

  /** @param {Data} key @param {{month?: string}} [options] @param {unknown[]} surplus */
  async proveTotals(key, options, ...surplus) {
    checkCall("proveTotals(key", ["month"], options, surplus);
    const { file } = await this.#read("prove_totals", { key: data(key), month: options?.month });
    return file;
  }

  /** @param {Data} key @param {unknown[]} surplus */
  async prove(key, ...surplus) {
    checkNoSurplus("prove(key)", surplus);
    const { entry, file, revealsSecret } = await this.#read("prove", { key: data(key) });
    return { entry: new Entry(entry), file, revealsSecret };
  }

  /** @param {Data} prefix @param {unknown[]} surplus */
  list(prefix, ...surplus) {
    checkNoSurplus("list(prefix)", surplus);
    return this.#listing("list", { prefix: data(prefix) });
  }

  /** @param {Data} key @param {unknown[]} surplus */
  history(key, ...surplus) {
    checkNoSurplus("history(key)", surplus);
    return this.#listing("history", { key: data(key) });
  }

  /**
   * @param {Data} prefix @param {string | number} position @param {FollowOptions} [options]
   * @param {unknown[]} surplus
   */
  follow(prefix, position, options, ...surplus) {
    checkCall("follow(prefix, position", ["reveal", "signal"], options, surplus);
    const fields = { prefix: data(prefix), from: position, reveal: options?.reveal };
    const stream = call(this.#session.handle, "follow", fields);
    const changes = itemsOf(
      stream,
      ({ entry, reload }) => (entry ? new Entry(entry) : new Reload(reload)),
      options?.signal,
    );
    return withPosition(changes, () => call(stream, "position"));
  }

  /** @param {When} when @param {unknown[]} surplus */
  at(when, ...surplus) {
    checkNoSurplus("at(moment)", surplus);
    if (when === undefined) throw new TypeError("at(moment) needs a height or a time");
    return this.#with({ at: moment(when) });
  }

  /** @param {unknown[]} surplus */
  withholding(...surplus) {
    checkNoSurplus("withholding()", surplus);
    return this.#with({ withholding: true });
  }

  /** @param {unknown[]} surplus */
  withNeighbours(...surplus) {
    checkNoSurplus("withNeighbours()", surplus);
    return this.#with({ withNeighbours: true });
  }

  /** @param {unknown[]} surplus */
  rewritingErased(...surplus) {
    checkNoSurplus("rewritingErased()", surplus);
    return new Entries(this.#session, this.#reading, true);
  }

  /** @param {Reading} reading */
  #with(reading) {
    return new Entries(this.#session, { ...this.#reading, ...reading }, this.#rewritesErased);
  }

  /** @param {string} method @param {object} fields @param {WriteOptions} [options] */
  #write(method, fields, options) {
    return this.#session.write(
      method,
      { ...fields, rewritesErased: this.#rewritesErased },
      options,
    );
  }

  /** @param {string} method @param {object} fields */
  #read(method, fields) {
    return this.#session.request(method, { ...fields, ...this.#reading });
  }

  /** @param {string} method @param {object} fields */
  #listing(method, fields) {
    const start = () => this.#read(method, fields);
    /** @type {string | undefined} */
    let position;

    async function* entries() {
      const listing = await start();
      position = listing.position;
      for await (const page of itemsOf(listing.stream, (page) => page.entries)) {
        for (const entry of page) yield new Entry(entry);
      }
    }
    return withPosition(entries(), () => {
      if (position !== undefined) return position;
      throw new TypeError("a listing has no position until its iteration has begun");
    });
  }
}

/** @param {object | string} fields */
function objectText(fields) {
  return typeof fields === "string" ? fields : toJson(fields);
}
