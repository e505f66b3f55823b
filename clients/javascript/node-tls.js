// @ts-check
// The entry point `consortium-client/node`: private CAs, client certificates and credentials files.
//
// The global `fetch` of Node.js accepts neither a CA nor a client certificate without a dependency,
// so this module implements the part of `fetch` that the client uses with `node:https`. The main
// entry point never imports it, which keeps `node:` modules away from browsers and bundlers.

import { X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { Agent, request } from "node:https";
import { dirname, resolve } from "node:path";
import { createSecureContext } from "node:tls";

import { checkOptions } from "./arguments.js";
import { parseExactly } from "./bytes.js";
import { Credentials } from "./credentials.js";

export { pinFiles } from "./node-pins.js";

/** @import { IncomingMessage } from "node:http" */
/** @import { Fetch } from "./credentials.js" */

const FIELDS = ["url", "token", "token_file", "ca", "certificate", "key"];
/** The most idle connections to one member, which accepts only 256 from all of its clients. */
const IDLE_MAX = 8;
/** How long an idle connection is reused. Common proxies close it after 60 seconds. */
const IDLE_MS = 30000;
const STATUSES_WITHOUT_BODY = [204, 205];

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
    pem === undefined ? pem : Buffer.from(pem),
  );
  if (!cert !== !key) throw new TypeError("give both certificate and key, or neither");
  // Node.js would silently ignore a `ca` that is not PEM, for example the name of a file.
  if (ca) explaining("ca must contain a certificate in PEM format", () => new X509Certificate(ca));
  const pair = "certificate and key must be a certificate and its unencrypted key in PEM format";
  const agent = new Agent({
    secureContext: explaining(pair, () => createSecureContext({ ca, cert, key })),
    rejectUnauthorized: true,
    keepAlive: true,
    maxFreeSockets: IDLE_MAX,
    timeout: IDLE_MS,
  });
  return (url, { method, headers, body, signal } = {}) =>
    new Promise((fulfil, reject) => {
      signal?.throwIfAborted();
      const fields = /** @type {Record<string, string>} */ (headers);
      const sending = request(url, { agent, method, headers: fields });
      // The option `signal` would destroy the socket with an error, which is uncaught if the
      // response has just ended and the socket is on its way back to the agent.
      const abort = () => sending.destroy();
      signal?.addEventListener("abort", abort);
      sending.on("error", reject).on("close", () => {
        signal?.removeEventListener("abort", abort);
        reject(new Error("the connection closed"));
      });
      sending.on("response", (incoming) => {
        try {
          fulfil(responseOf(incoming));
        } catch (error) {
          reject(error);
          sending.destroy();
        }
      });
      sending.end(body);
    });
}

/** Converts a response. Throws if it is a redirect or invalid. @param {IncomingMessage} incoming */
function responseOf(incoming) {
  const status = incoming.statusCode ?? 0;
  if (status >= 300 && status < 400) throw new TypeError("the response is a redirect");
  const headers = Object.entries(incoming.headers).map(
    ([name, value]) => /** @type {[string, string]} */ ([name, String(value)]),
  );
  if (STATUSES_WITHOUT_BODY.includes(status)) {
    incoming.resume();
    return new Response(null, { status, headers });
  }
  const pieces = incoming[Symbol.asyncIterator]();
  const body = new ReadableStream({
    async pull(controller) {
      const { done, value } = await pieces.next();
      if (done) controller.close();
      else controller.enqueue(value);
    },
    cancel: () => void incoming.destroy(),
  });
  return new Response(body, { status, headers });
}

/**
 * Reads a credentials file, and the files that it names.
 * @param {string} [path] By default, the value of `CONSORTIUM_CREDENTIALS`.
 */
export function loadCredentials(path = process.env.CONSORTIUM_CREDENTIALS) {
  if (!path) throw new TypeError("name a credentials file, or set CONSORTIUM_CREDENTIALS");
  const text = readFileSync(path, "utf8");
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
  const read = (/** @type {string | undefined} */ file) =>
    file === undefined ? file : readFileSync(resolve(directory, file), "utf8");
  const [ca, certificate, key] = [entry.ca, entry.certificate, entry.key].map(read);
  const [url, isTls] = [entry.url ?? "", [ca, certificate, key].some((it) => it !== undefined)];
  if (isTls && !/^https:/i.test(url)) {
    throw new TypeError("ca and certificate need an https:// address");
  }
  const fetch = isTls ? tlsFetch({ ca, certificate, key }) : undefined;
  return new Credentials({ url, token: entry.token ?? read(entry.token_file)?.trim(), fetch });
}

/**
 * Returns the result of `make`, or throws its error with `what` in front of the message.
 * @template T @param {string} what @param {() => T} make
 */
function explaining(what, make) {
  try {
    return make();
  } catch (error) {
    throw new TypeError(`${what}: ${/** @type {Error} */ (error).message}`);
  }
}
