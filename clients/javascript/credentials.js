// @ts-check
// Attaches each member's token, password, headers and `fetch` to its address, and to no other.
//
// Members belong to different organisations, so a secret for one must never reach another.
// Credentials therefore apply to exactly one address, including its path, because a proxy may serve
// several members under one host name.
//
// Invariants:
// - Secrets are stored only in this module's weak maps, so printing an object never shows one.
// - No error quotes a secret, or an address that may contain one.

import { nameOf } from "./access.js";
import { checkOptions } from "./arguments.js";

/** @typedef {(url: string, init: RequestInit) => Promise<Response>} Fetch */
/** @typedef {Headers | Record<string, string> | [string, string][]} HeaderList */
/** @typedef {{url: string, token?: string, headers?: HeaderList, fetch?: Fetch}} Entry */
/** @typedef {{headers: Record<string, string>, fetch?: Fetch, isBare?: boolean}} Route */
/**
 * @typedef {object} Access
 * @property {Iterable<Credentials | Entry>} [credentials]
 * @property {HeaderList} [headers] Sent to every member.
 * @property {Fetch} [fetch] Used for every member that has none of its own.
 */

/** @type {WeakMap<Credentials | URL, Route>} */
const ROUTES = new WeakMap();
const ADDRESS_FORM = "list at least one member, each as http://HOST:PORT or https://…";
/** Headers that would let one member impersonate the caller at another. */
const SECRET_HEADERS = ["authorization", "cookie"];

/** How to reach and authenticate to the member at `url`. */
export class Credentials {
  /** @param {Entry} entry */
  constructor(entry) {
    if (["ca", "certificate", "key"].some((name) => name in Object(entry))) {
      throw new TypeError('pass certificates to tlsFetch from "consortium-client/node"');
    }
    checkOptions("a member's credentials", entry, ["url", "token", "headers", "fetch"]);
    const { token, fetch } = entry;
    const { url, basic } = parseAddress(entry.url);
    /** The member's address, without any password. */
    this.url = nameOf(url);
    const headers = headersOf(entry.headers);
    if (token !== undefined && !(typeof token === "string" && /^[!-~]+$/.test(token))) {
      throw new TypeError(`the token for ${this.url} must be the secret from consortium token add`);
    }
    authorize(headers, url, basic);
    authorize(headers, url, token && `Bearer ${token}`);
    ROUTES.set(this, { headers, fetch: checkedFetch(fetch) });
  }
}

/**
 * Returns the distinct members' addresses, which `fetchFrom` then reaches with their credentials.
 * @param {string | string[] | undefined} addresses By default, those of the credentials.
 * @param {Access} [access]
 */
export function memberUrls(addresses, { credentials = [], headers, fetch } = {}) {
  if (typeof credentials === "string" || !(Symbol.iterator in Object(credentials))) {
    throw new TypeError("credentials must be an array; read a file with loadCredentials(path)");
  }
  /** @type {Map<string, Route | undefined>} */
  const known = new Map();
  for (const entry of credentials) {
    const made = entry instanceof Credentials ? entry : new Credentials(entry);
    if (known.has(made.url)) throw new TypeError(`the credentials list ${made.url} twice`);
    known.set(made.url, ROUTES.get(made));
  }
  const [shared, sharedFetch] = [headersOf(headers), checkedFetch(fetch)];
  /** @type {Map<string, URL>} */
  const urls = new Map();
  for (const { url, basic } of [addresses ?? [...known.keys()]].flat().map(parseAddress)) {
    if (urls.has(nameOf(url))) continue;
    const own = known.get(nameOf(url));
    const route = { headers: { ...shared, ...own?.headers }, fetch: own?.fetch ?? sharedFetch };
    authorize(route.headers, url, basic);
    ROUTES.set(url, { ...route, isBare: !own && !headers && !fetch });
    urls.set(nameOf(url), url);
  }
  if (urls.size === 0) throw new TypeError(ADDRESS_FORM);
  const secret = SECRET_HEADERS.find((name) => name in shared);
  if (secret && urls.size > 1) {
    throw new TypeError(`the ${secret} header would reach every member; put it in credentials`);
  }
  return [...urls.values()];
}

/**
 * Sends one request to a member, and never follows a redirect.
 * @param {URL} member @param {string} path Relative to the member's address.
 * @param {RequestInit} init Its `headers` must be a plain object.
 */
export async function fetchFrom(member, path, init) {
  const { headers, fetch = globalThis.fetch } = ROUTES.get(member) ?? {};
  const all = { ...headers, ...init.headers };
  const { href } = new URL(path, member);
  const response = await fetch(href, { ...init, headers: all, redirect: "manual" });
  if (response.type === "opaqueredirect" || (response.status >= 300 && response.status < 400)) {
    response.body?.cancel().catch(() => {});
    throw new TypeError("the response is a redirect");
  }
  return response;
}

/**
 * Removes a member's secret from `text`, because some proxies quote the header that they reject.
 * @param {URL} member @param {string} text
 */
export function redact(member, text) {
  const secret = ROUTES.get(member)?.headers.authorization?.split(" ").at(-1);
  return secret ? text.replaceAll(secret, "[secret]") : text;
}

/**
 * Whether the member was given nothing that could have a scope, and so owes every proof.
 * @param {URL} member
 */
export const isBare = (member) => ROUTES.get(member)?.isBare ?? false;

/** Whether nobody on the network can read a request to `url`. @param {URL} url */
export function isPrivate({ protocol, hostname }) {
  return protocol === "https:" || /^(localhost|\[::1\]|127(\.\d+){3})$/.test(hostname);
}

/** Splits an address into a URL that ends in a slash, and its login. @param {string} address */
function parseAddress(address) {
  let url;
  try {
    url = new URL(address);
  } catch {
    // The original error has the whole address, with its password.
  }
  if (!url || !/^https?:$/.test(url.protocol)) throw new TypeError(ADDRESS_FORM);
  const login = `${url.username}:${url.password}`.replace(/%([0-9a-f]{2})/gi, (_, digits) =>
    String.fromCharCode(parseInt(digits, 16)),
  );
  return {
    url: new URL(url.origin + url.pathname.replace(/\/*$/, "/")),
    basic: login === ":" ? undefined : `Basic ${btoa(login)}`,
  };
}

/**
 * Sets the `Authorization` header if there is a `value`, and checks that it can be sent to `url`.
 * @param {Record<string, string>} headers @param {URL} url @param {string} [value]
 */
function authorize(headers, url, value) {
  if (value && (headers.authorization ?? value) !== value) {
    const kinds = "a token, a password or an authorization header";
    throw new TypeError(`give only one of ${kinds} for ${nameOf(url)}`);
  }
  if (value) headers.authorization = value;
  if (/^bearer /i.test(headers.authorization) && !isPrivate(url)) {
    throw new TypeError(`a token would travel unencrypted to ${nameOf(url)}; use https://`);
  }
}

/** Returns headers by lower-case name. @param {HeaderList} [given] */
function headersOf(given) {
  /** @type {Record<string, string>} */
  const headers = {};
  try {
    new Headers(given).forEach((value, name) => (headers[name] = value));
  } catch {
    // The original error quotes the value.
    throw new TypeError("headers must map valid HTTP header names to single lines of text");
  }
  return headers;
}

/** @param {Fetch | undefined} fetch */
function checkedFetch(fetch) {
  if (fetch === undefined || typeof fetch === "function") return fetch;
  throw new TypeError("fetch must be a function with the signature of the global fetch");
}
