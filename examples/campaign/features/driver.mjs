// @ts-check
// Performs the call on each line of standard input, and prints its result as a line of JSON.

import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";

import { Client, Key, text } from "../../../clients/javascript/index.js";

/** @typedef {{ key: string, value: string }} Put */

const [genesisFile, sellerFile, buyerFile, ...members] = process.argv.slice(2);

/** @param {string} keyFile */
async function connect(keyFile) {
  const key = await Key.fromText(readFileSync(keyFile, "utf8"));
  return Client.connect({ members, genesis: readFileSync(genesisFile), key });
}

const seller = await connect(sellerFile);
const buyer = await connect(buyerFile);
const entries = seller.entries();

/** @type {Record<string, (argument: any) => Promise<unknown>>} */
const calls = {
  /** @param {Put[]} puts */
  async write(puts) {
    await Promise.all(puts.map(({ key, value }) => entries.write(key, value)));
  },
  read: async (key) => (await entries.read(key)).json(),
  list: (prefix) => Array.fromAsync(entries.list(prefix), (entry) => entry.json()),
  history: (key) => Array.fromAsync(entries.history(key), (entry) => entry.json()),
  totals: (key) => entries.totals(key),
  async listTotals(prefix) {
    const records = await entries.listTotals(prefix);
    return records.map(({ key, totals }) => [text(key), totals]);
  },
  /** @param {Put[]} puts */
  async agree(puts) {
    const { agreement } = await seller.agreements.propose(["bob"], { do: puts });
    await buyer.agreements.accept(agreement);
  },
};

console.log("null");
for await (const line of createInterface({ input: process.stdin })) {
  const [name, argument] = JSON.parse(line);
  console.log(JSON.stringify((await calls[name](argument)) ?? null));
}
