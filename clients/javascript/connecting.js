// @ts-check
// Turns the options of `connect` into a session.

import { checkOptions } from "./arguments.js";
import { bytes, savedText } from "./bytes.js";
import { seedOf } from "./key.js";
import { call, request } from "./native.js";
import { Verifier } from "./proofs.js";
import { Session } from "./session.js";

/** @import { ConnectOptions, CredentialsOptions, HeaderList } from "./index.js" */

/** A credentials file, a home directory or certificates, as `consortium-client/node` gives them. */
export class Setting {
  /** The fields are private, so that printing a setting never shows a key. */
  #fields;
  #option;

  /** @param {string} option The option that takes it. @param {object} fields */
  constructor(option, fields) {
    this.#option = option;
    this.#fields = fields;
  }

  /**
   * Returns the native arguments for which an option stands.
   * @param {string} option @param {unknown} given @param {string} maker
   */
  static fieldsOf(option, given, maker) {
    if (given === undefined) return {};
    if (given instanceof Setting && given.#option === option) return given.#fields;
    throw new TypeError(`${option} must come from ${maker} of "consortium-client/node"`);
  }
}

/**
 * @param {ConnectOptions} options
 * @param {"discover" | "listed"} [access] Authenticates with the key.
 */
export async function openSession(options, access) {
  const { members, genesis, chain, key, timeoutMs, grouping } = options;
  if (genesis === undefined && chain === undefined) {
    throw new TypeError("pass the content of genesis.json as genesis, or the chain id as chain");
  }
  if (![undefined, "directory", "any"].includes(grouping)) {
    throw new TypeError('grouping must be "any" or "directory"');
  }

  const given = genesis === undefined ? undefined : savedText(bytes(genesis));
  const verifier = given === undefined ? undefined : new Verifier(given, chain);

  const handle = call(null, "open", {
    members: typeof members === "string" ? [members] : members,
    genesis: given,
    chain: verifier ? undefined : chain,
    seed: key === undefined ? undefined : seedOf(key),
    timeoutMs,
    access,
    grouping: grouping === "any",
    ...credentialsOf(options.credentials),
    defaultCredentials: sharedRouteOf(options),
    // The default directory remembers all that a `Map` would.
    ...(options.pins instanceof Map ? {} : Setting.fieldsOf("pins", options.pins, "pinFiles")),
  });
  const found = await request(handle, "connect");
  return new Session(handle, verifier ?? new Verifier(found.genesis, chain), key);
}

/** @param {ConnectOptions["credentials"]} credentials */
function credentialsOf(credentials) {
  if (!Array.isArray(credentials)) {
    return Setting.fieldsOf("credentials", credentials, "loadCredentials");
  }

  const members = credentials.map((/** @type {CredentialsOptions} */ member) => {
    checkOptions("a member's credentials", member, ["url", "token", "headers", "fetch"]);
    return { url: member.url, token: member.token, ...routeOf(member) };
  });
  return { credentials: members };
}

/** @param {ConnectOptions} options */
function sharedRouteOf(options) {
  const route = routeOf(options);
  // One member could use it to impersonate the caller at another.
  if (route.headers.some(({ name }) => name === "cookie")) {
    throw new TypeError("a cookie would reach every member, so put it in one member's credentials");
  }
  return route;
}

/** @param {{headers?: HeaderList, fetch?: unknown}} options */
function routeOf({ headers, fetch }) {
  let pairs;
  try {
    pairs = [...new Headers(headers)];
  } catch {
    // The original error quotes the value.
    throw new TypeError("headers must map valid HTTP header names to single lines of text");
  }
  return {
    headers: pairs.map(([name, value]) => ({ name, value })),
    ...(fetch === globalThis.fetch ? {} : Setting.fieldsOf("fetch", fetch, "tlsFetch")),
  };
}
