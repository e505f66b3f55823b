// @ts-check
// Sends the write that its argument describes, and prints the outcome as JSON.

import { readFileSync } from "node:fs";
import process from "node:process";

import { Client, ConfidentialError, Key, LedgerError } from "../../../../../../clients/javascript/index.js";

/**
 * @typedef {object} Request
 * @property {string[]} members
 * @property {string} genesis
 * @property {string} key_file
 * @property {string} id
 * @property {"put" | "set" | "delete" | "forget"} operation
 * @property {string} key
 * @property {string} value
 * @property {string} expected
 * @property {number | null} version
 * @property {boolean} rewrites_erased
 */

const UNCERTAIN_CODES = ["timed_out", "id_in_use", "expired"];

/**
 * @param {Client} client
 * @param {Request} request
 * @returns {Promise<unknown>}
 */
function send(client, { id, operation, key, value, expected, version, rewrites_erased }) {
  const entries = rewrites_erased ? client.entries().rewritingErased() : client.entries();
  if (operation === "set") return entries.set(key, value, { expected, id });
  if (operation === "delete") return entries.delete(key, { id });
  if (operation === "forget") return entries.forget(key, { id });
  if (version === null) return entries.write(key, value, { id });
  return entries.transact({ if: [{ key, version }], do: [{ key, value }] }, { id });
}

/**
 * @param {Request} request
 * @returns {Promise<unknown>}
 */
async function outcomeOf(request) {
  const key = await Key.fromText(readFileSync(request.key_file, "utf8"));
  const client = await Client.connect({ members: request.members, genesis: readFileSync(request.genesis), key });

  try {
    await send(client, request);
    return "Done";
  } catch (error) {
    if (!(error instanceof LedgerError || error instanceof ConfidentialError)) throw error;
    const reason = `${error.code}: ${error.message}`;
    return UNCERTAIN_CODES.includes(error.code) ? { Uncertain: reason } : { Refused: reason };
  }
}

process.stdout.write(JSON.stringify(await outcomeOf(JSON.parse(process.argv[2]))));
