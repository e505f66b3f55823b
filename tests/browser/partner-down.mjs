// Reads the page of a member whose partner dave is down, with a token that may only monitor.
//
// `tests/system/monitoring.rs` runs this against the ledger on which it also checks `status` and an
// alert. It passes the member's URL, the files of its certificate and token, and the expected time.

import assert from "node:assert/strict";
import { createHash, X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { Browser } from "./driver.mjs";

const { MEMBER_URL, CERTIFICATE_FILE, TOKEN_FILE, DOWN_SINCE } = process.env;

test("the page tells which partner is down, and since when", async (t) => {
  const { publicKey } = new X509Certificate(readFileSync(CERTIFICATE_FILE));
  const digest = createHash("sha256").update(publicKey.export({ type: "spki", format: "der" }));
  const browser = new Browser();
  t.after(() => browser.stop());
  await browser.start(`ignore-certificate-errors-spki-list=${digest.digest("base64")}`);
  await browser.open(MEMBER_URL);
  await browser.sees(/This member requires a token/);
  await browser.run(() => document.getElementById("secret").select());
  await browser.enter(readFileSync(TOKEN_FILE, "utf8").trim());
  const text = await browser.sees(/dave is down\..*cannot survive another failure/s);
  const since = DOWN_SINCE.replace("T", " ").replace("Z", " UTC");
  assert.match(text, new RegExp(`dave[^\\n]*\\s+down since ${since}`));
  assert.match(text, /1 ballot waits for this member/);
});
