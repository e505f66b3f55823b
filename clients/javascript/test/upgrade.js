// `_private/` on a ledger that was founded with format 2, before and after its upgrade.

import assert from "node:assert/strict";
import { test } from "node:test";

import { ConfidentialError, Key, text } from "../index.js";
import { del, put } from "../operations.js";
import { Front, Ledger } from "./support.js";

const [NOTE, PERSON, DEALS] = ["notes/1", "people/1", "alice/deals/"].map((it) => `_private/${it}`);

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

  const old = new Map();
  front.meddle = async (path, forward) => {
    if (path.startsWith("/v1/transactions")) return forward();
    if (!old.has(path)) old.set(path, await forward());
    return old.get(path);
  };
  const [deceived, deal] = [await ledger.client({ key, members: front.url }), `${DEALS}1`];
  // The member keeps its answers to the reads that a write makes.
  await deceived.sign(del("any"));
  assert.equal((await deceived.get(deal)).value, null);
  await ledger.run("upgrade", "consent", "--dir", "ledger");
  const owner = await ledger.client({ key });
  await owner.createSpace(DEALS, { writers: ["alice"], readers: [] });
  await assert.rejects(deceived.put(deal, "price"), ConfidentialError);
  await assert.rejects(deceived.submit(put(deal, "price")), { code: "plain_value" });
  front.meddle = null;
  await assert.rejects(shop.put(NOTE, "price"), { code: "no_space" });
  await shop.put(deal, "price");
  assert.ok(!front.seen.some(({ body }) => body.includes("price")));
  assert.equal(text((await shop.get(deal)).value), "price");
  assert.equal(text((await shop.get(NOTE)).value), "three");
  await shop.delete(NOTE);
});
