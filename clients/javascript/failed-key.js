// @ts-check
// Finds the key that made the ledger reject a transaction.
//
// The text of a result is frozen, and names at most a space or the number of a condition. That
// often leaves only one key. If it leaves several, a dry run of the same bytes decides between
// them. Those bytes are already in a block, so the dry run reveals nothing.
//
// A dry run gives a key by its position among the conditions followed by the changes, because
// encryption keeps the positions but can change the keys.

import { bytes, hex, same, startsWith, text, unhex } from "./bytes.js";
import { LedgerError, need, printable } from "./errors.js";
import { readTransaction } from "./format3.js";
import { readOperation } from "./operations.js";

/** @import { Steps } from "./format3.js" */
/** @import { Members } from "./members.js" */

const [SPACE, OF] = ["space ", " of "].map(bytes);
const PREFIX_BYTES_MAX = 1024;

/**
 * Adds the key that failed to `error` if that is a rejection of `given`, and throws it.
 * @param {Members} members @param {Steps | Uint8Array} given A transaction in its plain form.
 * @param {unknown} error @returns {Promise<never>}
 */
export async function throwWithKey(members, given, error) {
  if (!(error instanceof LedgerError && error.proved)) throw error;
  const { client, operation, codeName, result } = error.proved;
  const plain = given instanceof Uint8Array ? readTransaction(given) : given;
  const found = suspects(plain, codeName, result);
  let named = [];
  if (found.length > 1 && readOperation(operation)?.name === "transact") {
    // Each member gets one attempt, because the rejection must not wait for retries.
    const wanted = Math.ceil(members.urls.length / 3);
    const answers = await members
      .several(wanted, (ask) => tryOn(ask, client, operation).catch(() => null))
      .catch(() => []);
    named = answers.filter((it) => it && same(it.reason, result)).map((it) => it?.index);
  }
  error.key = choose(plain, found, named);
  if (error.key) {
    const shown = printable(text(error.key) ?? hex(error.key));
    const message = `${error.message} (at the key "${shown}")`;
    error.stack = error.stack?.replace(error.message, () => message);
    error.message = message;
  }
  throw error;
}

/**
 * Returns the result of a dry run on which f + 1 members agree.
 * @param {import("./connection.js").Connection} ledger
 * @param {string} signer @param {Uint8Array} operation
 */
export async function tryOnEnough(ledger, signer, operation) {
  const { answer, height } = await ledger.agreed(async (ask) => {
    const { height, ...verdict } = await tryOn(ask, signer, operation);
    return { answer: verdict, height };
  });
  return { ...answer, height };
}

/**
 * Sends a dry run to one member.
 * @param {import("./members.js").Ask} ask @param {string} signer @param {Uint8Array} operation
 */
async function tryOn(ask, signer, operation) {
  const body = JSON.stringify({ signer, operation: hex(operation) });
  const init = { method: "POST", headers: { "content-type": "application/json" }, body };
  const { height, result, failed } = (await ask("v1/dry-run", init)).json;
  const { code, value, encoding } = result ?? {};
  const isSound = [height, code].every(Number.isSafeInteger) && typeof value === "string";
  need(isSound, "the result of the dry run is malformed");
  const reason = encoding === "hex" ? unhex(value) : new TextEncoder().encode(value);
  return { height, code, reason, index: failed?.index };
}

/**
 * Returns the only suspect, or else the first one whose position a member has `named`.
 * @param {Steps} plain @param {Uint8Array[]} found @param {unknown[]} named
 */
export function choose(plain, found, named) {
  const steps = [...plain.if, ...plain.do].filter((_, at) => named.includes(at));
  return found.find((key) => found.length === 1 || steps.some((step) => same(step.key, key)));
}

/**
 * Returns the keys that can have caused a result.
 * @param {Steps} plain @param {string} code @param {Uint8Array} reason
 */
export function suspects(plain, code, reason) {
  if (code === "unmet") {
    const number = Number(/^condition (\d+) /.exec(text(reason) ?? "")?.[1]);
    return number < plain.if.length ? [plain.if[number].key] : [];
  }
  const under = (/** @type {Uint8Array} */ prefix) =>
    plain.do.map(({ key }) => key).filter((key) => startsWith(key, prefix));
  if (!startsWith(reason, SPACE)) {
    return ["reserved", "no_space", "confidential"].includes(code) ? under(bytes("")) : [];
  }
  // The text continues with `PREFIX of OWNER`, and the prefix may itself contain " of ".
  const named = reason.subarray(SPACE.length);
  for (let end = Math.min(named.length, PREFIX_BYTES_MAX); end > 0; end--) {
    const inside = startsWith(named.subarray(end), OF) ? under(named.subarray(0, end)) : [];
    // A signer that may not write in a space fails at its first key there.
    if (inside.length > 0) return code === "denied" ? inside.slice(0, 1) : inside;
  }
  return [];
}
