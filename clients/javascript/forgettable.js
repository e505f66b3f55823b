// The bytes of forgettable values, which travel beside the ledger.
//
// Source: docs/use/forgetting.md. Holds: bytes are given out only where they lead to the salted
// digest that the ledger holds.

import { AccessError, denial } from "./access.js";
import { bytes, hex, join, part, same, unhex } from "./bytes.js";
import { LedgerError, need } from "./errors.js";
import { hash } from "./hashes.js";
import { backoffMs, isRefusal, pause, request } from "./members.js";
import { digestIn, standIn } from "./operations.js";

/** How long the other members are waited for, once enough have the bytes. */
const GRACE_MS = 2000;
/** The codes for a value that the ledger no longer has. */
export const GONE = ["forgotten", "absent", "closed"];

/** @param {Uint8Array} key */
const pathOf = (key) => `v1/forgettable?encoding=hex&key=${hex(key)}`;

/**
 * Derives a salt from the writer's secret key, so that repeating a write yields the same digest.
 * The Rust and Python clients derive the same salt.
 * @param {import("./key.js").Key} signer @param {string} chain @param {string} id
 * @param {import("./bytes.js").Data} key @param {import("./bytes.js").Data} value
 */
export async function deriveSalt(signer, chain, id, key, value) {
  const seed = unhex((await signer.toText()).trim().slice(-64));
  const parts = [id, key, value].map((field) => part(field, 64));
  return hash("operation", bytes("salt\0"), seed, unhex(chain), ...parts);
}

/**
 * Gives a value to every member, and says how many have it: `needed` at least.
 * @param {import("./members.js").Members} members @param {number} needed
 * @param {{key: Uint8Array, salt: Uint8Array, value: Uint8Array}} given
 */
export async function handOver({ urls, timeoutMs }, needed, { key, salt, value }) {
  const over = new AbortController();
  const { signal } = over;
  const headers = { "content-type": "application/octet-stream" };
  const init = { method: "PUT", headers, body: join([salt, value]), signal };
  const timers = [setTimeout(() => over.abort(), timeoutMs)];
  let [holders, cause] = [0, /** @type {unknown} */ (undefined)];
  /** @type {AccessError[]} */
  const denied = [];
  // A member that has dropped a closed key says so, or has erased the value, or serves it.
  const isClosedOrHeld = (/** @type {URL} */ url) =>
    request(url, `${pathOf(key)}&digest=${digestIn(standIn(key, salt, value))}`, { signal }).then(
      () => true,
      (error) => error.code === "closed" || error.code === "forgotten",
    );
  const give = async (/** @type {URL} */ url) => {
    for (let round = 0; !signal.aborted; round++) {
      try {
        await request(url, pathOf(key), init).catch(async (error) => {
          if (error.code !== "absent" || !(await isClosedOrHeld(url))) throw error;
        });
        if (++holders === needed) timers.push(setTimeout(() => over.abort(), GRACE_MS));
        return;
      } catch (error) {
        if (!signal.aborted) cause = error;
        if (error instanceof AccessError) {
          if (urls.length - denied.push(error) < needed) over.abort();
          return;
        }
        // Absent is what a member says that has not executed the put yet.
        if (isRefusal(error) && error.code !== "absent") return;
        await pause(backoffMs(round), signal);
      }
    }
  };
  await Promise.all(urls.map(give));
  timers.forEach(clearTimeout);
  if (holders >= needed) return holders;
  const count = `${holders} of the ${needed} required members`;
  let message = `the digest is in the ledger, but only ${count} have the value`;
  if (denied.length > 0) message += ` (${(cause = denial(denied)).message})`;
  const help = "Repeat the call. With the same id, that does not create a second version.";
  throw new LedgerError("not_held", message, help, { cause });
}

/**
 * Returns what `attempt` downloads from any member. The answer that a value is gone needs f + 1
 * members, because it has no proof, and callers stop waiting for such a value or skip its upload.
 * @template T
 * @param {import("./connection.js").Connection} ledger
 * @param {(ask: import("./members.js").Ask) => Promise<T>} attempt
 * @returns {Promise<T>}
 */
export async function download(ledger, attempt) {
  const { members } = ledger;
  const needed = ledger.convincing();
  try {
    return await members.any(attempt);
  } catch (error) {
    // A member that lacks the value may be the only one that has not heard of its erasure.
    const isDisputable = isRefusal(error) && [...GONE, "not_found"].includes(error.code);
    if (needed === 1 || !isDisputable) throw error;
  }

  /** @param {import("./members.js").Ask} ask @returns {Promise<T | LedgerError>} */
  const question = (ask) =>
    attempt(ask).catch((error) => {
      if (!isRefusal(error)) throw error;
      return error;
    });
  /** @type {LedgerError[]} */
  const refusals = [];
  for (const answer of await members.several(members.urls.length, question, needed, needed)) {
    if (!(answer instanceof LedgerError)) return answer;
    refusals.push(answer);
  }

  // An erasure is final, so it counts before the answers of members that merely lack the value.
  for (const refusal of [...refusals.filter(({ code }) => GONE.includes(code)), ...refusals]) {
    if (refusals.filter(({ code }) => code === refusal.code).length >= needed) throw refusal;
  }
  const message = `no member has sent the value, but fewer than ${needed} say that it is gone`;
  throw Object.assign(new LedgerError("not_found", message, "Try again."), { status: 404 });
}

/**
 * The value that `standing` stands for under `key`, from one member.
 * @param {import("./members.js").Ask} ask @param {Uint8Array} key @param {Uint8Array} standing
 */
export async function fetchValue(ask, key, standing) {
  return (await fetchSalted(ask, key, standing)).value;
}

/**
 * Like `fetchValue`, but also returns the salt.
 * @param {import("./members.js").Ask} ask @param {Uint8Array} key @param {Uint8Array} standing
 */
export async function fetchSalted(ask, key, standing) {
  const { json } = await ask(`${pathOf(key)}&digest=${digestIn(standing)}`);
  const isText = typeof json.value === "string" && !/\p{Surrogate}/u.test(json.value);
  need(isText, "the forgettable value is malformed");
  const value = json.encoding === "hex" ? unhex(json.value) : bytes(json.value);
  const salt = unhex(json.salt, 32);
  need(
    same(standIn(key, salt, value), standing),
    "the value does not match its digest in the ledger",
  );
  return { salt, value };
}
