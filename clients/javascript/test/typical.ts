// A program that uses every method of the package. It is only compiled (see types.js).

import { readFileSync } from "node:fs";
import {
  AccessError,
  Client,
  Credentials,
  hex,
  Key,
  LedgerError,
  printable,
  ProofError,
  text,
  unhex,
  Verifier,
} from "consortium-client";
import type { LedgerEvent, ProvedTransaction } from "consortium-client";
import { loadCredentials, tlsFetch } from "consortium-client/node";

const genesis = readFileSync("genesis.json");
const key = await Key.fromText(await (await Key.generate()).toText());
const client = await Client.connect({
  genesis,
  key,
  credentials: [
    ...loadCredentials(),
    { url: "https://bob.example", token: "secret", fetch: tlsFetch({ ca: readFileSync("ca") }) },
    new Credentials({ url: "https://carol.example", headers: new Headers() }),
  ],
  headers: { "x-trace": "1" },
  fetch,
  timeoutMs: 5000,
});

await client.consent("alice", "erp");
await client.createSpace("orders/", { writers: ["alice"], mode: "once" }, { id: "space" });
await client.changeSpace("orders/", { addWriters: ["bob"], keepVersions: 3 });
const done: ProvedTransaction = await client.put("a", unhex("00ff"), { id: "a" });
await client.compareAndSet("a", null, "1");
await client.delete("a");
await client.send(await client.sign(done.operation));
await client.submit(done.operation);
const holders: number = (await client.putForgettable("people/1", "Ann")).holders;
await client.forget("people/1");

const read = await client.get("a");
if (read.proof !== null) console.log(read.certified.time, read.stale, holders, hex(read.key));
const { entry } = await client.record("a", { at: new Date() });
if (entry && entry.state !== "not_kept") {
  await client.transact({ if: [entry, { key: "b", version: 2n }], do: [entry] });
  console.log(entry.time.length, text(await client.reveal(entry)));
}
for (const pages of [client.list("", { limit: 5 }), client.history("a"), client.spaces()]) {
  for await (const { entries, spaces } of pages) {
    for (const { version, time, value } of entries) console.log(version, time, text(value));
    for (const { owner, forgettable } of spaces) console.log(printable(owner), forgettable);
  }
}
for await (const page of client.diff("", { since: 3, until: "2026-01-01" })) {
  console.log(page.differences[0]?.after?.version);
}
try {
  for await (const event of client.events({ prefix: "a", signal: AbortSignal.timeout(1) })) {
    const { result }: LedgerEvent = event;
    console.log(result.code, (await client.transaction(event)).codeName);
  }
} catch (error) {
  if (error instanceof AccessError) console.log(error.causes["https://bob.example"]);
  else if (error instanceof LedgerError) console.log(error.code, error.help, error.proved?.height);
  else if (error instanceof ProofError) console.log(error.message);
}

const proved = new Verifier(genesis, client.verifier.genesis.chain).check(done.proof);
if (proved.kind === "value") console.log(text(proved.value));

// @ts-expect-error The client must be told which ledger to trust.
await Client.connect({ members: "https://alice.example" });
// @ts-expect-error The id is an option, not an argument.
await client.put("a", "1", "id");
// @ts-expect-error A diff needs its start.
client.diff("", {});
// @ts-expect-error An absent key may have no proof.
console.log(read.certified.height);
