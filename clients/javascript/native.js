// @ts-check
// Calls the Rust client, and turns its errors and streams into those of JavaScript.
//
// The native part is loaded by the first call. A program that only verifies proofs therefore runs
// without it, also in a browser. `src/business/bindings/core/README.md` lists the calls.

import { AccessError } from "./access.js";
import { loadAddon } from "./addon.js";
import { ConfidentialError } from "./disclosure.js";
import { LedgerError, NotCurrent, ProofError } from "./errors.js";

/** @typedef {object} Handle Stands for a client, a stream or a transaction of the native part. */
/** @typedef {{value?: any, error?: Failure}} Outcome */
/**
 * @typedef {object} Failure
 * @property {string} kind
 * @property {string} code
 * @property {string} message
 * @property {string | null} [help]
 * @property {number | null} [height]
 * @property {Handle | null} [transaction]
 */
/**
 * @typedef {object} Native
 * @property {(target: Handle | null, method: string, fields: object) => Outcome} call
 * @property {(target: Handle | null, method: string, fields: object) =>
 *   {promise: Promise<Outcome>, task: object}} start
 * @property {(task: object) => void} cancel
 */

/** The details of a failure that become properties of a `LedgerError`. */
const DETAILS = ["rule", "key", "field", "height", "status", "retryAfterMs"];

/** A write whose connection has broken may have arrived, so it is reported like a timeout. */
const CODES_BY_KIND = new Map([
  ["unreachable", "timed_out"],
  ["neighbours", "proof_has_neighbours"],
]);

/** @type {Native | undefined} */
let loaded;

const native = () => (loaded ??= /** @type {Native} */ (loadAddon()));

/**
 * Returns the result of `invoke`, and throws a `TypeError` if an argument cannot be converted.
 * @template T @param {(native: Native) => T} invoke
 */
function converting(invoke) {
  try {
    return invoke(native());
  } catch (error) {
    const { code, message } = /** @type {Error & {code?: string}} */ (error);
    throw code === "InvalidArg" ? new TypeError(message) : error;
  }
}

/**
 * Makes a call that needs no network.
 * @param {Handle | null} target @param {string} method @param {object} [fields]
 */
export function call(target, method, fields = {}) {
  const { value, error } = converting((native) => native.call(target, method, fields));
  if (error) throw errorOf(error);
  return value;
}

/**
 * Starts a call, and returns the promise of its outcome.
 * @param {Handle} target @param {string} method @param {object} fields
 */
export function attempt(target, method, fields) {
  return converting((native) => native.start(target, method, fields)).promise;
}

/**
 * Makes a call that waits for members.
 * @param {Handle} target @param {string} method @param {object} [fields]
 */
export async function request(target, method, fields = {}) {
  const { value, error } = await attempt(target, method, fields);
  if (error) throw errorOf(error);
  return value;
}

/**
 * Returns a stream's next item, or null if the stream has ended or `signal` aborts the wait.
 * @param {Handle} stream @param {AbortSignal} [signal]
 */
async function next(stream, signal) {
  if (signal?.aborted) return null;

  const { promise, task } = native().start(stream, "next", {});
  const cancel = () => native().cancel(task);
  signal?.addEventListener("abort", cancel);
  const { value, error } = await promise;
  signal?.removeEventListener("abort", cancel);

  if (error?.kind === "cancelled") return null;
  if (error) throw errorOf(error);
  return value;
}

/**
 * Yields a stream's items, and releases its connection when the iteration ends.
 * @template T
 * @param {Handle} stream @param {(item: any) => T} convert
 * @param {AbortSignal} [signal] Ends the stream, but never after an item whose `isLast` is false.
 */
export async function* itemsOf(stream, convert, signal) {
  try {
    let item = await next(stream, signal);
    while (item !== null) {
      yield convert(item);
      item = await next(stream, item.isLast === false ? undefined : signal);
    }
  } finally {
    call(stream, "close");
  }
}

/**
 * Gives an iterator the property `position`.
 * @template {object} T @param {T} iterator @param {() => string} get
 */
export function withPosition(iterator, get) {
  const extended = Object.defineProperty(iterator, "position", { get });
  return /** @type {T & {readonly position: string}} */ (extended);
}

/** @param {Failure} failure @returns {Error} */
export function errorOf(failure) {
  const { kind, code, message } = failure;
  const help = failure.help ?? "";
  if (kind === "invalid" || kind === "file") return Object.assign(new TypeError(message), { code });
  if (kind === "proof") return new ProofError(message);
  if (kind === "confidential") return new ConfidentialError(code, message);
  if (kind === "not_current") return new NotCurrent(message, failure.height ?? null);
  if (kind === "access") return new AccessError(code, message, help);

  const error = new LedgerError(CODES_BY_KIND.get(kind) ?? code, message, help);
  for (const [name, detail] of Object.entries(failure)) {
    if (DETAILS.includes(name) && detail !== null) Object.assign(error, { [name]: detail });
  }
  return error;
}
