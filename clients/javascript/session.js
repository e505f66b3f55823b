// @ts-check
// What all calls of one client share: its native handle, its verifier, and how a write ends.

import { printable } from "./errors.js";
import { attempt, call, errorOf, request } from "./native.js";

/** @import { ProvedPage, ProvedTransaction, Verifier } from "./proofs.js" */
/** @import { Handle } from "./native.js" */
/** @import { Key, WriteOptions } from "./index.js" */

export class Session {
  /** @param {Handle} handle @param {Verifier} verifier @param {Key} [key] */
  constructor(handle, verifier, key) {
    this.handle = handle;
    this.verifier = verifier;
    this.key = key;
  }

  /** @param {string} method @param {object} [fields] */
  request(method, fields) {
    return request(this.handle, method, fields);
  }

  /**
   * Performs a write, and returns its result without the native handles.
   * @param {string} method @param {object} fields @param {WriteOptions} [options]
   */
  async write(method, fields, options) {
    const id = options?.id;
    if (id !== undefined && typeof id !== "string") throw new TypeError("an id must be a string");

    const { value, error } = await attempt(this.handle, method, { ...fields, id });
    for (const warning of call(this.handle, "warnings")) {
      process.emitWarning(printable(warning), "SigningWarning");
    }

    if (error) {
      const thrown = errorOf(error);
      const { transaction } = error;
      throw transaction ? Object.assign(thrown, { prove: () => this.#prove(transaction) }) : thrown;
    }

    const { transaction, receipt, ...written } = value;
    written.prove = () => this.#prove(transaction);
    if (!("withReceipt" in fields)) return written;
    return { ...written, sequence: receipt?.sequence ?? null, proof: receipt?.proof ?? null };
  }

  /** @param {Handle | null} transaction @returns {Promise<ProvedTransaction | null>} */
  async #prove(transaction) {
    if (!transaction) return null;
    const { proof, client, clientSequence } = await this.request("receipt", { transaction });
    return this.verifier.transaction(proof, client, BigInt(clientSequence));
  }

  /** Returns the first page of a query. @param {object} query */
  async page(query) {
    const { proof } = await this.request("query", query);
    return /** @type {ProvedPage} */ (this.verifier.check(proof));
  }
}
