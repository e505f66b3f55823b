// @ts-check
// Sends requests to the desk's API, which is all that the page uses.

import { save } from "../dom.js";

/** @import { Problem, Row } from "./types.js" */
/**
 * @typedef {object} Options
 * @property {Record<string, string | number | string[] | undefined>} [query]
 * @property {object} [body] It is sent as JSON, unless it is a file.
 * @property {string} [idempotencyKey]
 * @property {AbortSignal} [signal]
 */

const BASE = new URL("../..", import.meta.url);
const UNREACHABLE = "The desk does not respond. Check your connection, or reload the page.";
/** The code of a response that comes from a proxy, and says nothing about what the desk did. */
export const FROM_PROXY = "proxy";

/** Has the event `signedout` when the desk no longer accepts the session. */
export const connection = new EventTarget();

let csrfToken = "";

export class ApiError extends Error {
  /** @param {Problem} problem @param {number} status It is 0 if there was no response. */
  constructor(problem, status) {
    super(problem.message);
    this.problem = problem;
    this.status = status;
  }

  /** Whether the same request can succeed later. A write may then have happened or not. */
  get isTemporary() {
    // Some proxies respond with 404 while the desk restarts.
    if (this.problem.code === FROM_PROXY && this.status === 404) return true;
    return this.status === 0 || this.status === 429 || this.status >= 500;
  }
}

/** @param {unknown} error @param {string} code */
export const hasCode = (error, code) => error instanceof ApiError && error.problem.code === code;

/** @param {string} token */
export function useCsrfToken(token) {
  csrfToken = token;
}

/** @param {string} path @param {Options["query"]} query */
export function addressOf(path, query = {}) {
  const url = new URL(path, BASE);
  for (const [name, values] of Object.entries(query)) {
    for (const value of [values ?? []].flat()) url.searchParams.append(name, String(value));
  }
  return url;
}

/** @param {{name: string}} space @param {string} route */
export const inSpace = (space, route) => `v1/spaces/${encodeURIComponent(space.name)}/${route}`;

/**
 * @param {{name: string}} space @param {string} key @param {AbortSignal} [signal]
 * @returns {Promise<Row>}
 */
export const readRecord = (space, key, signal) =>
  request("GET", inSpace(space, "record"), { query: { key }, signal });

/**
 * Waits for a step of a request, and reports a failure of the network as an `ApiError`.
 * @template T
 * @param {Promise<T>} step @param {AbortSignal} [signal]
 */
async function overNetwork(step, signal) {
  try {
    return await step;
  } catch {
    signal?.throwIfAborted();
    throw new ApiError({ code: "unreachable", message: UNREACHABLE }, 0);
  }
}

/**
 * A browser refuses to read a file that was saved again or removed after it was chosen, and `fetch`
 * reports that as a failure of the network.
 * @param {File} file
 */
async function requireUnchanged(file) {
  try {
    await file.slice(0, 1).arrayBuffer();
  } catch {
    throw new Error(`The file ${file.name} has changed since you chose it. Choose it again.`);
  }
}

/** @param {string} method @param {string} path @param {Options} options */
async function send(method, path, { query, body, idempotencyKey, signal }) {
  const headers = new Headers();
  if (method !== "GET" && csrfToken) headers.set("X-CSRF-Token", csrfToken);
  if (idempotencyKey) headers.set("Idempotency-Key", idempotencyKey);

  const isFile = body instanceof Blob;
  if (body) headers.set("Content-Type", isFile ? "application/octet-stream" : "application/json");
  const content = isFile ? body : JSON.stringify(body);
  if (body instanceof File) await requireUnchanged(body);

  const sent = fetch(addressOf(path, query), { method, headers, body: content, signal });
  const response = await overNetwork(sent, signal);
  if (response.ok) return response;

  const problem = await response.json().catch(() => null);
  const isFromDesk = typeof problem?.code === "string" && typeof problem.message === "string";
  const message = `A proxy in front of the desk responded with HTTP ${response.status}.`;
  if (response.status === 401) connection.dispatchEvent(new Event("signedout"));
  throw new ApiError(isFromDesk ? problem : { code: FROM_PROXY, message }, response.status);
}

/**
 * Returns the JSON of the response.
 * @param {"GET" | "POST" | "PUT" | "DELETE"} method @param {string} path @param {Options} options
 * @returns {Promise<any>}
 */
export async function request(method, path, options = {}) {
  const response = await send(method, path, options);
  return response.status === 204 ? null : overNetwork(response.json(), options.signal);
}

/** @param {string} path @param {Options["query"]} query */
export async function readFile(path, query = {}) {
  const response = await send("GET", path, { query });
  const content = await overNetwork(response.blob());
  // The address of a blob has the desk's origin, so it must never have a type that can run.
  return new Blob([content], { type: "application/octet-stream" });
}

/** Saves a response as a file, and returns it. @param {string} path @param {string} name */
export async function download(path, name, /** @type {Options["query"]} */ query = {}) {
  const file = await readFile(path, query);
  save(file, name);
  return file;
}

/** Returns a function that reads a record's documents. @param {{name: string}} space */
export const documentsOf =
  (space, /** @type {Row} */ { key, version }) =>
  (/** @type {{sha256: string}} */ { sha256 }) =>
    readFile(inSpace(space, "document"), { key, sha256, version });
