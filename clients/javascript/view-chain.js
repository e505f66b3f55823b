// @ts-check
// Fetches the steps of the view chain that this client has not verified yet.

import { LedgerError, need } from "./errors.js";
import { isRefusal } from "./members.js";

/** @import { Ask } from "./members.js" */
/** @import { Verifier } from "./proofs.js" */

/** @type {WeakMap<Verifier, string[]>} */
const STEPS = new WeakMap();

/**
 * Returns the verified steps up to `view`, which the member claims to have reached.
 * @param {Ask} ask @param {Verifier} verifier @param {number} view
 */
export async function stepsTo(ask, verifier, view) {
  let steps = STEPS.get(verifier) ?? [];
  while (steps.length < view) {
    const first = steps.length + 1;
    const { json } = await ask(`v1/views?from=${first}`).catch((cause) => {
      if (!isRefusal(cause)) throw cause;
      // This must not count as the ledger's rejection of the caller's request.
      const message = `the member does not show view ${first} (${cause.message})`;
      throw new LedgerError("unreachable", message, "Ask another member.", { cause });
    });
    need(Array.isArray(json.views), "the page of views is malformed");
    steps = steps.concat(json.views.map((/** @type {any} */ it) => it?.step));
    need(steps.length >= first, `the member does not show the steps to view ${view}`);
    verifier.walk(steps);
    STEPS.set(verifier, steps);
  }
  return steps.slice(0, view);
}
