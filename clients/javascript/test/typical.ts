// A program that uses every method of the package. It is only compiled (see types.js).

import { readFileSync } from "node:fs";
import {
  AccessError,
  Client,
  ConfidentialError,
  Credentials,
  hex,
  Key,
  LedgerError,
  printable,
  ProofError,
  Reload,
  text,
  unhex,
  Verifier,
} from "consortium-client";
import type { LedgerEvent, ProvedTransaction } from "consortium-client";
import { loadCredentials, pinFiles, tlsFetch } from "consortium-client/node";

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
  pins: pinFiles(),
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
if (read.proof !== null) console.log(read.certified.time, holders, hex(read.key));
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
  const feed = client.changes({ prefix: "a", from: 0, signal: AbortSignal.timeout(1) });
  for await (const { kind, value, signers } of feed) {
    if (kind === "put") console.log(value?.length, signers.join(), feed.position.length);
  }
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

await client.createSpace("invoices/", { writers: ["alice"], rules: { stays: "new != null" } });
const { ruleSet } = await client.rules.get("invoices/", { at: 3 });
await client.rules.set("invoices/", ruleSet?.rules ?? [], { replaces: ruleSet?.number });
console.log((await client.rules.provenance("invoices/1")).provenance?.signers);
const change = { do: [{ key: "invoices/1", value: null }] };
console.log((await client.rules.dryRun(change, { signer: "bob" })).rule);

const { agreement } = await client.agreements.propose(["bob"], change, { seconds: 60 });
console.log((await client.agreements.get(agreement)).agreement?.unreadable[0].signer);
for await (const { agreements } of client.agreements.list("bob")) console.log(agreements[0].state);
if (!(await client.agreements.accept(agreement)).isExecuted)
  await client.agreements.reject(agreement);

const deals = "_private/alice/deals/";
const generation: number = await client.confidential.announce();
await client.createSpace(deals, { writers: ["alice"], readers: ["bob"], hideKeys: true });
await client.confidential.changeReaders(deals, { add: ["carol"], fromNow: true });
console.log(generation, (await client.confidential.space(deals)).space.epoch);
const { entry: deal } = await client.record(`${deals}17`);
if (deal?.error instanceof ConfidentialError) console.log(deal.error.code, deal.signer);
const { proof } = await client.confidential.disclose(`${deals}17`, { version: 1 });
console.log(text(client.verifier.disclosure(proof).value));

const entries = client.entries();
const written = await entries.write("a", "1", { id: "write" });
await entries.writeJson("b", { height: written.height, proof: written.proved?.proof ?? null });
const counter = await entries.at(3).read("a");
await entries.transact({ if: [{ key: counter.key, version: counter.version ?? 0 }], do: [] });
await entries.delete("a");
console.log((await entries.forget("people/1")).isKeyUnchecked, counter.json() + 1);
const listing = entries.withholding().list("people/");
for await (const { content, problem, timeUs } of listing) console.log(content, problem, timeUs);
for await (const version of entries.history("a")) console.log(version.text(), version.signers);
for await (const next of entries.follow("people/", listing.position, { reveal: true })) {
  console.log(next instanceof Reload ? next.prefix : next.value());
}
const { file, revealsSecret } = await entries.prove("a");
console.log(file.length, revealsSecret);

// @ts-expect-error The client must be told which ledger to trust.
await Client.connect({ members: "https://alice.example" });
// @ts-expect-error The id is an option, not an argument.
await client.put("a", "1", "id");
// @ts-expect-error A diff needs its start.
client.diff("", {});
// @ts-expect-error An absent key may have no proof.
console.log(read.certified.height);
