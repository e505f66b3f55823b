// @ts-check
// Attaches the console's token to the address of its member, and to no other.
//
// Invariant: the token is stored only in this module's weak map, and no error quotes it.

/** @type {WeakMap<URL, string>} */
const TOKENS = new WeakMap();

/**
 * Returns a copy of `member` that `fetchFrom` reaches with `token`.
 * @param {URL} member @param {string} token
 */
export function withToken(member, token) {
  if (!/^[!-~]+$/.test(token)) throw new TypeError("a token is one word");
  if (!isPrivate(member)) throw new TypeError("a token would travel unencrypted; use https://");

  const authorized = new URL(member);
  TOKENS.set(authorized, token);
  return authorized;
}

/**
 * Sends one request to a member, and never follows a redirect.
 * @param {URL} member @param {string} path Relative to the member's address.
 * @param {RequestInit} init
 */
export async function fetchFrom(member, path, init) {
  const token = TOKENS.get(member);
  const headers = new Headers(init.headers);
  if (token) headers.set("authorization", `Bearer ${token}`);

  const { href } = new URL(path, member);
  const response = await fetch(href, { ...init, headers, redirect: "manual" });
  if (response.type === "opaqueredirect" || (response.status >= 300 && response.status < 400)) {
    response.body?.cancel().catch(() => {});
    throw new TypeError("the response is a redirect");
  }
  return response;
}

/**
 * Removes a member's token from `text`, because some proxies quote the header that they reject.
 * @param {URL} member @param {string} text
 */
export function redact(member, text) {
  const token = TOKENS.get(member);
  return token ? text.replaceAll(token, "[secret]") : text;
}

/** Whether nobody on the network can read a request to `url`. @param {URL} url */
export function isPrivate({ protocol, hostname }) {
  return protocol === "https:" || /^(localhost|\[::1\]|127(\.\d+){3})$/.test(hostname);
}
