// @ts-check
// Confirms an absence without a second round trip.
//
// The map also proves a closed key absent, so the ordered tree must confirm every absence. Members
// attach the tree's pages to their response. If none is valid, the caller queries the tree.

import { ProofError } from "./errors.js";
import { fetchProof } from "./view-chain.js";

/** @import { Verifier } from "./proofs.js" */
/** @import { Query } from "./queries.js" */
/** @import { Ask } from "./view-chain.js" */

/** The unverified proofs of a record that came with the responses to one read of a key. */
export class AttachedRecords {
  #verifier;
  /** @type {any[]} */
  #proofs = [];

  /** @param {Verifier} verifier */
  constructor(verifier) {
    this.#verifier = verifier;
  }

  /** Returns a member's proof of the value, like `fetchProof`. @param {Ask} ask */
  async fetchProof(ask, /** @type {string} */ path) {
    /** @type {unknown} */
    let map;
    /** @type {Ask} */
    const askAndKeep = async (asked) => {
      const response = await ask(asked);
      map ??= response.json.record_map;
      return response;
    };

    const proof = await fetchProof(askAndKeep, this.#verifier, path);
    if (typeof map === "string") this.#proofs.push({ ...proof, key: "", map });
    return proof;
  }

  /**
   * Returns the page for `query` in the state of `absence`, which is therefore just as current.
   * @param {{certified: {height: number}}} absence @param {Query} query
   */
  confirming({ certified }, query) {
    for (const proof of this.#proofs.filter(({ header }) => header.height === certified.height)) {
      try {
        return this.#verifier.page(proof, query);
      } catch (error) {
        if (!(error instanceof ProofError)) throw error;
      }
    }
    return undefined;
  }
}
