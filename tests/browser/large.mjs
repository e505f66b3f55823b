// The page with 100,000 entries and a document of 1 GiB.
//
// It prints how long each step took, and the longest time for which the page did not respond.

import assert from "node:assert/strict";
import { readdirSync, readFileSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { after, before, test } from "node:test";

import { Ledger, until } from "../../clients/javascript/test/support.js";
import { Browser } from "./driver.mjs";

const [ENTRIES, WRITTEN_AT_ONCE] = [100_000, 1000];
const STEP_MS_MAX = 600_000;
/** What `head -c 1G /dev/zero | sha256sum` prints. */
const ZEROS_SHA256 = "49bc20df15e412a64472421e13fe86ff1c5165e18b2afccf160d4dc19fe68a14";

const browser = new Browser();
let ledger, client;

/** Because 7,919 is prime, every amount and every customer occurs once. */
const shuffled = (i) => (i * 7919) % ENTRIES;
const claim = (i) => ({
  key: `claims/${100_000 + i}`,
  value:
    `{"customer":"Customer ${shuffled(i)}","cause":"water damage","amount":${shuffled(i)}.50,` +
    `"filed":"2026-03-${10 + (i % 19)}","status":"${i % 4 ? "open" : "paid"}"}`,
});

before(async () => {
  [ledger] = await Promise.all([Ledger.start("--members", "1"), browser.start()]);
  client = await ledger.named(0, "claims");
  await client.createSpace("claims/", { writers: ["everybody"] });
  for (let first = 0; first < ENTRIES; first += WRITTEN_AT_ONCE) {
    await client.transact({
      do: Array.from({ length: WRITTEN_AT_ONCE }, (_, i) => claim(first + i)),
    });
  }
  await browser.open(`${ledger.apis[0]}/#/about`);
  await browser.sees(/What is checked/);
  await browser.run(() => document.getElementById("chain").select());
  await browser.enter(ledger.chain);
  await browser.sees(/You trust the chain id/);
  await browser.run(() => {
    const note = (list) => window.pauses.push(...list.getEntries().map((it) => it.duration));
    window.pauses = [];
    new PerformanceObserver(note).observe({ type: "longtask" });
  });
});

after(() => Promise.all([browser.stop(), ledger?.stop()]));

/** Runs `action`, and waits until the page has settled on `pattern`. */
async function step(t, name, action, pattern) {
  const start = performance.now();
  await action();
  const read = () => (document.querySelector('[aria-busy="true"]') ? "" : document.body.innerText);
  while (!pattern.test(await browser.run(read))) {
    assert.ok(performance.now() - start < STEP_MS_MAX, `${name} did not end with ${pattern}`);
    await sleep(100);
  }
  const ms = Math.round(performance.now() - start);
  const pause = await browser.run(() => Math.max(50, ...window.pauses.splice(0)));
  t.diagnostic(`${name}: ${ms} ms, and the page responded within ${pause} ms`);
}

test("100,000 entries are read, sorted, filtered, downloaded and searched", async (t) => {
  await step(t, "read", () => browser.visit("keys/claims/", /Rows 1 to/), /Read all 100,000/);
  assert.ok((await browser.run(() => document.querySelectorAll("*").length)) < 2000);
  await step(t, "sort texts", () => browser.click("customer"), /Customer 9\s.*\n.*Customer 10\s/);
  await browser.click("amount");
  await step(t, "sort numbers", () => browser.click("amount"), /99999\.50.*\n.*99998\.50/);
  await step(t, "download", () => browser.click("Download CSV"), /Saved 100,000 records/);
  const isSaved = (file) => file.endsWith(".csv");
  const name = await until("the file", () => readdirSync(browser.downloads).find(isSaved));
  const rows = readFileSync(join(browser.downloads, name), "utf8").split("\r\n").slice(1, -1);
  assert.equal(rows.length, ENTRIES);
  assert.ok(rows.every((row, i) => row.includes(`,"${ENTRIES - 1 - i}.50",`)));
  await browser.run(() => document.getElementById("find").focus());
  await step(t, "filter", () => browser.press("paid"), /of 25,000 that match/);
  await browser.picture("large-table");
  const search = () => browser.visit("search/199999", /Searched/);
  await step(t, "search", search, /Searched all 100,000 records.*claims\/199999/s);
});

test("a document of 1 GiB is read in small pieces", async (t) => {
  const [file, size] = [join(ledger.folder, "zeros"), 1 << 30];
  writeFileSync(file, "");
  truncateSync(file, size);
  await client.put("zeros", JSON.stringify({ name: "zeros", size, sha256: ZEROS_SHA256 }));
  await browser.visit("key/zeros", /Drop your copy/);
  await browser.run(() => {
    const read = Blob.prototype.arrayBuffer;
    Blob.prototype.arrayBuffer = function () {
      window.largestRead = Math.max(window.largestRead ?? 0, this.size);
      return read.call(this);
    };
  });
  await step(t, "check", () => browser.drop(file), /✓ The file matches/);
  assert.equal(await browser.run(() => window.largestRead), 1 << 20);
});
