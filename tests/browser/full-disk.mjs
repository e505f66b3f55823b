// Reads the page of a member whose disk is nearly full.
//
// `tests/system/monitoring/problems.rs` runs this, and passes the member's URL.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Browser } from "./driver.mjs";

test("the page shows a problem with its next step", async (t) => {
  const browser = new Browser();
  t.after(() => browser.stop());
  await browser.start();
  await browser.open(process.env.MEMBER_URL);
  const text = await browser.sees(/The ledger needs attention/);
  assert.match(text, /nearly full: \d+ of \d+ MiB are free\. Free some space/);
});
