// Performs calls for the table of behaviours that all clients share (tests/system/client/drivers.rs).

import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";

import { Client, Key, LedgerError, ProofError, text, unhex } from "../index.js";

const genesis = readFileSync(process.argv[2]);
const signer = await Key.fromText(`consortium client key 1\nsecret ${process.argv[3]}`);
let client;

const CALLS = {
  async connect({ members, seconds }) {
    const timeoutMs = 1000 * seconds;
    client = await Client.connect({ members, genesis, key: signer, timeoutMs });
  },
  submit: async ({ operation }) => void (await client.submit(unhex(operation))),
  transact: async ({ key, value }) => void (await client.transact({ do: [{ key, value }] })),
  async put_forgettable({ key, value, id }) {
    await client.putForgettable(key, value, { id: id ?? undefined });
  },
  get_forgettable: async ({ key }) => text(await client.reveal((await client.record(key)).entry)),
  get: async ({ key }) => text((await client.get(key)).value),
  async history({ key }) {
    const { value: page } = await client.history(key).next();
    return page.entries.map(({ value }) => text(value));
  },
  async events({ from, count, prefix }) {
    const [events, signal] = [[], AbortSignal.timeout(60000)];
    for await (const { clientSequence, result, ...rest } of client.events({
      from,
      prefix,
      signal,
    })) {
      if (events.push({ ...rest, code: result.code }) === count) break;
    }
    return events;
  },
  check: ({ file }) => void client.verifier.check(file),
};

for await (const line of createInterface({ input: process.stdin })) {
  const call = JSON.parse(line);
  let reply;
  try {
    reply = { ok: (await CALLS[call.call](call)) ?? null };
  } catch (error) {
    const isExpected = [LedgerError, ProofError, RangeError].some((kind) => error instanceof kind);
    if (!isExpected) throw error;
    const kind = error instanceof ProofError ? "unproved" : error.proved ? "rejected" : "failed";
    reply = { error: kind, message: error.message };
  }
  console.log(JSON.stringify(reply));
}
