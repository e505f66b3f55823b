// @ts-check
// The entry point `consortium-client/node`: access with a key, certificates, and local files.

import { checkCall, checkNoSurplus, checkOptions } from "./arguments.js";
import { Client } from "./client.js";
import { openSession, Setting } from "./connecting.js";
import { data } from "./inputs.js";
import { Key } from "./key.js";
import { call } from "./native.js";

/** @import { KeyAccessOptions, TlsOptions } from "./node.js" */

/** @param {KeyAccessOptions} options @param {unknown[]} surplus */
export async function connect(options, ...surplus) {
  const known = ["members", "genesis", "key", "discover", "timeoutMs", "pins", "grouping"];
  checkCall("connect(", known, options, surplus);
  return new Client(await openSession(options, options.discover === false ? "listed" : "discover"));
}

/** @param {TlsOptions} options */
export function tlsFetch(options) {
  checkOptions("the options of tlsFetch", options, ["ca", "certificate", "key"]);
  const pems = Object.entries(options).filter(([, pem]) => pem !== undefined);
  const fields = pems.map(([name, pem]) => [`${name}Pem`, data(pem)]);
  return new Setting("fetch", Object.fromEntries(fields));
}

/** @param {string} [home] */
export function pinFiles(home) {
  return new Setting("pins", { home });
}

/** @param {string} path @param {unknown[]} surplus */
export async function loadKey(path, ...surplus) {
  checkNoSurplus("loadKey(path)", surplus);
  const found = call(null, "load_key", { path });
  return new Key(found.seed, found.public);
}

/** @param {string} [path] */
export function loadCredentials(path = process.env.CONSORTIUM_CREDENTIALS) {
  if (!path) throw new TypeError("name a credentials file, or set CONSORTIUM_CREDENTIALS");
  return new Setting("credentials", { credentialsFile: path });
}
