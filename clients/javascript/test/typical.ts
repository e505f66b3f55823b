// A program that uses every method of the package. It is only compiled (see types.js).

import { readFileSync } from "node:fs";
import {
  AccessError,
  Client,
  ConfidentialError,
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
    { url: "https://bob.example", token: "secret", fetch: tlsFetch({ ca: readFileSync("ca") }) },
    { url: "https://carol.example", headers: new Headers() },
  ],
  headers: { "x-trace": "1" },
  timeoutMs: 5000,
  pins: pinFiles(),
});

await Client.connect({ genesis, credentials: loadCredentials() });

await client.consent("alice", "erp");
await client.createSpace("orders/", { writers: ["alice"], mode: "once" }, { id: "space" });
const done: ProvedTransaction | null = await (
  await client.put("a", unhex("00ff"), { id: "a" })
).prove();
if (done) await client.submit(done.operation);
await client.putMany([["a", "1"]]);
const receipt = await client.transact({ if: [{ key: "b", version: 2n }], do: [] });

const read = await client.get("a");
console.log(read.proof, hex(read.key));
const { entry } = await client.record("a", { at: new Date() });
console.log(entry?.time, entry?.state === "present");
for (const pages of [client.list("", { at: 5 }), client.history("a")]) {
  for await (const { entries, certified } of pages) {
    for (const { signer, value } of entries) console.log(printable(signer), text(value));
    console.log(certified.sequence);
  }
}
try {
  const feed = client.changes({ prefix: "a", from: 0, signal: AbortSignal.timeout(1) });
  for await (const { kind, value, signers } of feed) {
    if (kind === "put") console.log(value?.length, signers.join(), feed.position.length);
  }
  for await (const event of client.events({ prefix: "a", signal: AbortSignal.timeout(1) })) {
    const { result }: LedgerEvent = event;
    console.log(result.code);
  }
} catch (error) {
  if (error instanceof AccessError) console.log(error.status);
  else if (error instanceof LedgerError) console.log(error.code, error.help, await error.prove?.());
  else if (error instanceof ProofError) console.log(error.message);
}

const proved = new Verifier(genesis, client.verifier.genesis.chain).check(receipt.proof ?? "");
if (proved.kind === "value") console.log(text(proved.value));

await client.createSpace("invoices/", { writers: ["alice"], rules: { stays: "new != null" } });
const { ruleSet } = await client.rules.get("invoices/", { at: 3 });
await client.rules.set("invoices/", ruleSet?.rules ?? [], { replaces: ruleSet?.number });
console.log((await client.rules.provenance("invoices/1")).provenance?.signers);
const change = { do: [{ key: "invoices/1", value: null }] };
console.log((await client.rules.dryRun(change)).rule);

const { agreement } = await client.agreements.propose(["bob"], change, { seconds: 60 });
console.log((await client.agreements.get(agreement)).agreement?.error?.message);
for await (const { agreements } of client.agreements.list("bob")) console.log(agreements[0].state);
if (!(await client.agreements.accept(agreement)).isExecuted)
  await client.agreements.reject(agreement);

const deals = "_private/alice/deals/";
await client.confidential.announce();
await client.createSpace(deals, { writers: ["alice"], readers: ["bob"], hideKeys: true });
await client.confidential.changeReaders(deals, { add: ["carol"], fromNow: true });
console.log((await client.confidential.space(deals)).space.epoch);
await client.get(`${deals}17`).catch((error) => error instanceof ConfidentialError && error.code);
const { proof } = await client.confidential.disclose(`${deals}17`, { version: 1 });
console.log(text(client.verifier.disclosure(proof).value));

const entries = client.entries();
const written = await entries.write("a", "1", { id: "write" });
await entries.writeJson("b", { height: written.height, key: text(written.keys[0]) });
const counter = await entries.at(3).read("a");
await entries.transact({ if: [{ key: counter.key, version: counter.version ?? 0 }], do: [] });
console.log((await entries.totals("a", { exact: true })).owed, counter.hiddenFields[0]?.name);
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
// @ts-expect-error Only `tlsFetch` makes this option.
await Client.connect({ genesis, fetch });
// @ts-expect-error An absent key may have no proof.
console.log(read.proof.length);
