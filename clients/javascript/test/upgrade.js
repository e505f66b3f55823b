// Plain values under `_private/` from format 2, before and after the ledger's upgrade.

import assert from "node:assert/strict";
import { test } from "node:test";

import { bytes, hex } from "../bytes.js";
import { text } from "../index.js";
import { put } from "../operations.js";
import { Front, Ledger } from "./support.js";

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
