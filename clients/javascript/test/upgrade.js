// `_private/` on a ledger that was founded with format 2, before and after its upgrade.

import assert from "node:assert/strict";
import { test } from "node:test";

import { bytes, hex } from "../bytes.js";
import { ConfidentialError, Key, text } from "../index.js";
import { del, put } from "../operations.js";
import { Front, Ledger, older } from "./support.js";

const [NOTE, PERSON, DEALS] = ["notes/1", "people/1", "alice/deals/"].map((it) => `_private/${it}`);
const BIDS = "_private/alice/bids/";

test("_private/ is ordinary until the upgrade, although a member denies that", async (t) => {
  const ledger = await Ledger.start("--names", "alice", "--members", "1", "--format", "2");
  t.after(() => ledger.stop());
  const front = await Front.before(ledger.apis[0]);
  t.after(() => front.stop());
  await ledger.run("client", "add", "shop", "--dir", "ledger/alice");
  const key = await Key.fromText(ledger.read("home/shop.key"));
  const shop = await ledger.client({ key, members: front.url });

  await shop.put(NOTE, "one");
  const failed = await shop.compareAndSet(NOTE, "other", "two").catch((error) => error);
  assert.equal(failed.proved.codeName, "mismatch");
  await shop.transact({ if: [{ key: NOTE, value: "one" }], do: [{ key: NOTE, value: "two" }] });
  const relay = await ledger.client({ key: undefined });
  await relay.send(await shop.sign(put(NOTE, "three")));
  assert.equal(text(shop.verifier.value((await shop.get(NOTE)).proof, NOTE).value), "three");

  await shop.createSpace("_private/people/", { writers: ["alice"], forgettable: true });
  await assert.rejects(shop.put(PERSON, "erasable"), { code: "forgettable" });
  await shop.putForgettable(PERSON, "erasable");
  assert.equal(text(await shop.reveal((await shop.record(PERSON)).entry)), "erasable");

  const entries = shop.entries();
  const digest = `forgettable:${"a".repeat(64)}`;
  for (const [name, value] of [
    [PERSON, "replaced"],
    ["_private/notes/2", "plain"],
    ["alike", digest],
  ]) {
    await entries.write(name, value);
    assert.equal((await entries.read(name)).text(), value);
  }
  assert.equal((await entries.read("_private/notes/merger")).content, "absent");
  assert.ok(!front.seen.some(({ url }) => url.includes(hex(bytes("merger")))));

  const old = new Map();
  front.meddle = older(async (path, forward) => {
    if (path.startsWith("/v1/transactions")) return forward();
    if (!old.has(path)) old.set(path, await forward());
    return old.get(path);
  });
  const [deceived, deal] = [await ledger.client({ key, members: front.url }), `${DEALS}1`];
  // The member keeps its answers to the reads that a write makes.
  await deceived.sign(del("any"));
  await deceived.sign(put("any", "value"));
  assert.equal((await deceived.get(deal)).value, null);

  // This member keeps showing a forgettable space after a confidential one has replaced it.
  const [other, last] = [await Front.before(ledger.apis[0]), new Map()];
  t.after(() => other.stop());
  let isUpgraded = false;
  other.meddle = older(async (path, forward) => {
    const isLookup = path.startsWith("/v1/spaces") && !path.includes(hex(bytes("_private/")));
    if (!(isUpgraded && (isLookup || path.startsWith("/v1/kv")))) last.set(path, await forward());
    return last.get(path);
  });
  const owner = await ledger.client({ key });
  const misled = await ledger.client({ key, members: other.url });
  await owner.createSpace(BIDS, { writers: ["alice"], forgettable: true });
  await assert.rejects(misled.put(`${BIDS}1`, "erasable"), { code: "forgettable" });

  await ledger.run("upgrade", "consent", "--dir", "ledger");
  isUpgraded = true;
  await ledger.run("space", "remove", BIDS, "--key", "shop", "--dir", "ledger");
  for (const prefix of [DEALS, BIDS]) {
    await owner.createSpace(prefix, { writers: ["alice"], readers: [] });
  }
  await assert.rejects(misled.putForgettable(`${BIDS}1`, "price"), { code: "plain_value" });
  await assert.rejects(deceived.put(deal, "price"), ConfidentialError);
  await assert.rejects(deceived.submit(put(deal, "price")), { code: "plain_value" });
  front.meddle = null;
  await assert.rejects(shop.put(NOTE, "price"), { code: "no_space" });
  await shop.put(deal, "price");
  assert.ok(![...front.seen, ...other.seen].some(({ body }) => body.includes("price")));
  assert.equal(text((await shop.get(deal)).value), "price");
  assert.equal(text((await shop.get(NOTE)).value), "three");
  await shop.delete(NOTE);
});
