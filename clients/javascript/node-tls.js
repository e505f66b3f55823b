// @ts-check
// The entry point `consortium-client/node`: access with a key, private CAs, client certificates and
// credentials files. The main entry point never imports it, which keeps `node:` modules away from
// browsers and bundlers.

import { X509Certificate } from "node:crypto";
import { Agent } from "node:https";
import { dirname, resolve } from "node:path";
import { createSecureContext } from "node:tls";

import { checkOptions } from "./arguments.js";
import { parseExactly } from "./bytes.js";
import { Credentials } from "./credentials.js";
import { fetchThrough, POOLING } from "./node-fetch.js";
import { decode, readText, renewed } from "./node-keyfiles.js";

export { connect } from "./node-discovery.js";
export { loadKey } from "./node-keyfiles.js";
export { pinFiles } from "./node-pins.js";

/** @import { Fetch } from "./credentials.js" */

const FIELDS = ["url", "token", "token_file", "ca", "certificate", "key"];

/**
 * Returns a `fetch` that trusts `ca` in place of the system's certificates, and presents the client
 * `certificate`. Each option is the content of a PEM file. It never follows a redirect, and ignores
 * proxy settings in the environment.
 * @param {{ca?: string | Uint8Array, certificate?: string | Uint8Array, key?: string | Uint8Array}}
 *   options
 * @returns {Fetch}
 */
export function tlsFetch(options) {
  checkOptions("the options of tlsFetch", options, ["ca", "certificate", "key"]);
  const [ca, cert, key] = [options.ca, options.certificate, options.key].map((pem) =>
    pem === undefined ? pem : decode(pem),
  );
  if (!cert !== !key) throw new TypeError("give both certificate and key, or neither");
  // Node.js would silently ignore a `ca` that is not PEM, for example the name of a file.
  if (ca) explaining("ca must contain a certificate in PEM format", () => new X509Certificate(ca));
  const pair = "certificate and key must be a certificate and its unencrypted key in PEM format";
  // Like our other clients, trust an intermediate CA.
  const context = { ca, cert, key, allowPartialTrustChain: true };
  const agent = new Agent({
    secureContext: explaining(pair, () => createSecureContext(context)),
    rejectUnauthorized: true,
    ...POOLING,
  });
  return fetchThrough(agent);
}

/**
 * Reads a credentials file, and the files that it names. PEM files are read again when they change.
 * @param {string} [path] By default, the value of `CONSORTIUM_CREDENTIALS`.
 */
export function loadCredentials(path = process.env.CONSORTIUM_CREDENTIALS) {
  if (!path) throw new TypeError("name a credentials file, or set CONSORTIUM_CREDENTIALS");
  const text = readText(path);
  return explaining(`cannot use the credentials file ${path}`, () => {
    let file;
    try {
      file = parseExactly(text);
    } catch {
      // The parser's message quotes the text around the mistake, which may be a token.
      throw new TypeError("it is not valid JSON, or repeats a field");
    }
    checkOptions("the file", file, ["members"]);
    if (!Array.isArray(file.members)) throw new TypeError("members must be an array");
    return /** @type {any[]} */ (file.members).map((entry, i) =>
      explaining(`entry ${i + 1}`, () => credentialsOf(entry, dirname(path))),
    );
  });
}

/** @param {Record<string, string | undefined>} entry @param {string} directory */
function credentialsOf(entry, directory) {
  checkOptions("it", entry, FIELDS);
  const mistyped = FIELDS.find((name) => name in entry && typeof entry[name] !== "string");
  if (mistyped) throw new TypeError(`${mistyped} must be a string`);
  if ("token" in entry && "token_file" in entry) {
    throw new TypeError("give either token or token_file, not both");
  }
  const [tokenFile, ...pemFiles] = [entry.token_file, entry.ca, entry.certificate, entry.key].map(
    (file) => (file === undefined ? file : resolve(directory, file)),
  );
  const [url, given] = [entry.url ?? "", pemFiles.filter((file) => file !== undefined)];
  const token = entry.token ?? (tokenFile && readText(tokenFile));
  if (given.length === 0) return new Credentials({ url, token });
  if (!/^https:/i.test(url)) throw new TypeError("ca and certificate need an https:// address");
  const current = renewed(given, () => {
    const [ca, certificate, key] = pemFiles.map((file) => file && readText(file));
    return tlsFetch({ ca, certificate, key });
  });
  return new Credentials({ url, token, fetch: (address, init) => current()(address, init) });
}

/**
 * Returns the result of `make`, or throws its error with `what` in front of the message.
 * @template T @param {string} what @param {() => T} make
 */
function explaining(what, make) {
  try {
    return make();
  } catch (error) {
    throw new TypeError(`${what}: ${/** @type {Error} */ (error).message}`, { cause: error });
  }
}
