// Ledgers of older formats, before and after their upgrade.

import assert from "node:assert/strict";
import { test } from "node:test";

import { bytes, hex } from "../bytes.js";
import { text } from "../index.js";
import { put } from "../operations.js";
import { Front, Ledger, until } from "./support.js";

const NOTE = "_private/notes/1";

test("an old plain value stays readable, and no new one is sent", async (t) => {
  const ledger = await Ledger.start("--names", "alice", "--members", "1", "--format", "2");
  t.after(() => ledger.stop());
  const front = await Front.before(ledger.apis[0]);
  t.after(() => front.stop());
  await ledger.post({ put: { key: NOTE, value: "plain" } });
  const client = await ledger.client({ members: front.url });
  const entries = client.entries();

  assert.equal(text(client.verifier.value((await client.get(NOTE)).proof, NOTE).value), "plain");
  assert.equal((await entries.read("_private/notes/merger")).content, "absent");
  assert.ok(!front.seen.some(({ url }) => url.includes(hex(bytes("merger")))));
  await assert.rejects(client.put(NOTE, "price"), { code: "needs_upgrade" });
  await assert.rejects(client.submit(put(NOTE, "price")), { code: "plain_value" });

  await ledger.run("upgrade", "consent", "--dir", "ledger");
  await assert.rejects(client.put(NOTE, "price"), { code: "no_space" });
  assert.ok(!front.seen.some(({ body }) => body.includes("price")));
  assert.equal((await entries.read(NOTE)).text(), "plain");
  await client.delete(NOTE);
  await client.put("notes/1", "new");
});

test("a file with other records is made only on request, and has none in format 7", async (t) => {
  const ledger = await Ledger.start("--names", "alice", "--members", "1", "--format", "6");
  t.after(() => ledger.stop());
  const client = await ledger.client();
  const entries = client.entries();
  await client.put("a", "asked for");
  await client.put("b", "beside it");
  const neighbour = hex(bytes("beside it"));

  await assert.rejects(entries.prove("a"), { code: "proof_has_neighbours" });
  const { file } = await entries.withNeighbours().prove("a");
  assert.ok(file.includes(neighbour));
  const padded = JSON.parse(file);
  padded.map += "0100000005";
  assert.throws(() => client.verifier.check(padded), /not needed/);

  await ledger.run("upgrade", "consent", "--dir", "ledger");
  const converted = await until("the conversion", () => entries.prove("a").catch(() => null));
  assert.ok(!converted.file.includes(neighbour));
  assert.equal(text(client.verifier.value(file, "a").value), "asked for");
});
