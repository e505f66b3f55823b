// @ts-check
// Fetches proofs without their view chain, and only the steps that this client does not know.
//
// A complete proof has one step for each past committee, so it grows with the ledger's age. The
// verifier remembers the steps that it has verified, and they are put back into every proof that a
// caller sees.
//
// Invariant: a proof that is returned has only steps that this client has verified.

import { LedgerError, need } from "./errors.js";
import { isRefusal, pause } from "./members.js";
import { refusing, viewChainOf } from "./proofs.js";

/** @import { Verifier } from "./proofs.js" */
/** @import { KnownSteps } from "./views.js" */
/** @typedef {(path: string) => Promise<{json: any}>} Ask Asks one member. */

/** Ends the path of a request for a proof without its view chain. */
export const WITHOUT_STEPS = "&views=false";
/** How long steps are verified without a pause, in which a page or a server can respond. */
const BUSY_MS = 50;

/**
 * Returns the proof that a member has at `path`, for the verifier's methods. Only its steps have
 * been verified.
 * @param {Ask} ask @param {Verifier} verifier @param {string} path It must have a query string.
 * @returns {Promise<any>}
 */
export async function fetchProof(ask, verifier, path) {
  const { proof } = (await ask(path + WITHOUT_STEPS)).json;
  need(proof?.header instanceof Object, "the proof is malformed or missing");
  need(proof.header.chain === verifier.genesis.chain, "the proof is from another ledger");
  return { ...proof, views: await stepsTo(ask, verifier, proof.header.view) };
}

/**
 * Returns the verified steps up to `view`, which the member claims to have reached. The steps that
 * were verified stay known after a failure, so that a long download resumes.
 * @param {Ask} ask @param {Verifier} verifier @param {number} view
 */
export async function stepsTo(ask, verifier, view) {
  need(Number.isSafeInteger(view) && view >= 0, "the proof is malformed: it names no view");
  const chain = viewChainOf(verifier);
  while (chain.newest < view) {
    const first = chain.newest + 1;
    const { json } = await ask(`v1/views?from=${first}`).catch((cause) => {
      if (!isRefusal(cause)) throw cause;
      // This must not count as the ledger's rejection of the caller's request.
      const message = `the member does not show view ${first} (${cause.message})`;
      throw new LedgerError("unreachable", message, "Ask another member.", { cause });
    });
    const read = () => json.views.map((/** @type {{step: string}} */ { step }) => step);
    await learn(verifier, first, refusing("the page of views is malformed", read), view);
    need(chain.newest >= first, `the member does not show the steps to view ${view}`);
  }
  return /** @type {KnownSteps} */ (chain.stepsTo(view));
}

/**
 * Verifies the new ones among `steps`, which begin at the view `first`, up to the view `last`.
 * @param {Verifier} verifier @param {number} first @param {string[]} steps @param {number} last
 */
async function learn(verifier, first, steps, last) {
  const chain = viewChainOf(verifier);
  // Another call may verify some of them during a pause.
  for (let start = performance.now(); chain.newest < Math.min(last, first + steps.length - 1); ) {
    refusing("a view change is malformed", () => chain.append(steps[chain.newest + 1 - first]));
    if (performance.now() - start < BUSY_MS) continue;
    await pause(0);
    start = performance.now();
  }
}
