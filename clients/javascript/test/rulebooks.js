// Private fields, computed fields and totals, and retries that meet a new rulebook.

import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";

import { hex, JsonNumber, LedgerError, text } from "../index.js";
import { loadKey } from "../node.js";
import { blocksOf, Front, Ledger } from "./support.js";

async function start(t, names, rulebook) {
  const ledger = await Ledger.start("--names", names);
  t.after(() => ledger.stop());
  await ledger.adopt(rulebook);
  return ledger;
}

async function clientOf(ledger, company, options) {
  const key = await loadKey(join(ledger.folder, "ledger", company, "identity.key"));
  return ledger.client({ key, ...options });
}

test("only the parties read a private field, and no request contains it", async (t) => {
  const [rulebook] = blocksOf("docs/use/private-fields.md", "toml");
  const ledger = await start(t, "alice,bob,carol", rulebook);
  const front = await Front.before(ledger.apis[0]);
  t.after(() => front.stop());
  const alice = await clientOf(ledger, "alice", { members: front.url });
  const [bob, carol] = [await clientOf(ledger, "bob"), await clientOf(ledger, "carol")];

  const parties = { seller: "alice", buyer: "bob" };
  const invoice = { ...parties, amount: 6543.21, contact: "Ada Lovelace" };
  await alice.entries().writeJson("invoices/1", invoice);
  assert.deepEqual((await bob.entries().read("invoices/1")).json(), invoice);
  const outside = await carol.entries().read("invoices/1");
  assert.deepEqual(outside.json(), parties);
  assert.deepEqual(outside.hiddenFields.map(({ name }) => name).sort(), ["amount", "contact"]);

  await assert.rejects(alice.entries().set("invoices/1", { amount: 7000 }), /the amount never rises/);
  await alice.entries().set("invoices/1", { amount: 110 });
  assert.equal((await bob.entries().read("invoices/1")).json().amount, 110);

  // The older calls take the same path.
  await alice.put("invoices/2", JSON.stringify(invoice));
  assert.deepEqual((await bob.entries().read("invoices/2")).json(), invoice);

  const sent = Buffer.concat(front.seen.map(({ body }) => body));
  assert.ok(sent.includes("invoices/2"));
  for (const secret of ["6543.21", "Ada Lovelace"]) {
    assert.ok(!sent.includes(secret) && !sent.includes(hex(Buffer.from(secret))), secret);
  }
});

test("the client fills in computed fields and keys, and reads totals", async (t) => {
  const [rulebook] = blocksOf("docs/use/computed.md", "toml");
  const ledger = await start(t, "alice,bob", rulebook);
  const alice = (await clientOf(ledger, "alice")).entries();
  const bob = (await clientOf(ledger, "bob")).entries();
  await alice.writeJson("orders/A7", { buyer: "alice", seller: "bob", limit: 1000 });

  const example = blocksOf("docs/use/javascript.md", "js").find((js) => js.includes("totals"));
  const shown = await ledger.node(
    `import { readFileSync } from "node:fs";
    import { Client, text } from "consortium-client";
    import { loadKey } from "consortium-client/node";
    const genesis = readFileSync("ledger/genesis.json");
    const key = await loadKey("ledger/bob/identity.key");
    const client = await Client.connect({ members: process.argv.slice(2), genesis, key });
    const entries = client.entries();
    ${example}`,
    ...ledger.apis,
  );
  const totals = "{ invoiced: 700.99, owed: 841.19, remaining: 299.01 }";
  assert.equal(shown, `invoices/A7/1 841.19\n${totals}\n`);

  const { keys } = await bob.writeJson("invoices/", { order: "A7", net: new JsonNumber("0.01") });
  assert.deepEqual(keys.map(text), ["invoices/A7/2"]);
  const { invoiced } = await alice.totals("orders/A7", { exact: true });
  assert.ok(invoiced instanceof JsonNumber);
  assert.equal(Number(invoiced.text), 701);

  const excess = bob.writeJson("invoices/", { order: "A7", net: 300 });
  await assert.rejects(excess, /the invoices stay within the order/);
});

test("no call denies the retry of a write that has executed", async (t) => {
  const rulebookWith = (fields) =>
    `edition = 2\n[spaces.payments]\nowner = "alice"\nwriters = ["alice"]\nfields = { ${fields} }`;
  const ledger = await start(t, "alice", rulebookWith('cents = "integer", memo = "text"'));
  const value = '{"cents": 500, "memo": "rent"}';
  const writes = [
    (client, id) => client.put(`payments/${id}`, value, { id }),
    (client, id) => client.transact({ do: [{ key: `payments/${id}`, value }] }, { id }),
    (client, id) => client.entries().write(`payments/${id}`, value, { id }),
  ];
  const first = await clientOf(ledger, "alice");
  const heights = [];
  for (const [i, write] of writes.entries()) heights.push((await write(first, `${i}`)).height);

  await ledger.adopt(rulebookWith('cents = "integer"'));
  const later = await clientOf(ledger, "alice");
  for (const [i, write] of writes.entries()) {
    assert.equal((await write(later, `${i}`)).height, heights[i]);
    await assert.rejects(write(later, `new-${i}`), LedgerError);
  }
});
