// Checks a page with axe-core, at the sizes of a phone and of a laptop.
//
// Set `PICTURES` to a directory to also get a screenshot at each size.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

import { IS_LONG } from "../../clients/javascript/test/support.js";

const INSTALLED = "../../target/servers/axe/node_modules/axe-core/axe.min.js";
const AXE = readFileSync(process.env.TEST_AXE ?? new URL(INSTALLED, import.meta.url), "utf8");
const SCREENS = { phone: [390, 844], laptop: [1366, 800] };

/** Runs in the page. The rows of a table are alike, so the first few stand for all of them. */
async function findViolations() {
  const exclude = [...document.querySelectorAll("tbody tr:nth-child(n + 6)")];
  // To preload style sheets, axe would add inline styles, which the page's policy forbids.
  const options = { resultTypes: ["violations"], preload: false };
  const { violations } = await globalThis.axe.run({ exclude }, options);
  return violations.flatMap(({ id, nodes }) =>
    nodes.map(({ target, failureSummary }) => `${id} at ${target}: ${failureSummary}`),
  );
}

/**
 * Asserts that the current view has no violation and is not wider than the screen. `check` runs at
 * each size too. The browser is left at the size of a laptop.
 */
export async function assertAccessible(browser, name, check = async () => {}) {
  // The page's policy forbids a script element, but not what the browser's own tools evaluate.
  if (!(await browser.run(() => "axe" in globalThis))) {
    await browser.devtools("Runtime.evaluate", { expression: AXE });
  }

  for (const [screen, [width, height]] of Object.entries(SCREENS)) {
    await browser.screen(width, height);
    if (process.env.PICTURES) {
      const { data } = await browser.devtools("Page.captureScreenshot");
      writeFileSync(join(process.env.PICTURES, `${screen}-${name}.png`), data, "base64");
    }

    const where = `${name} on a ${screen}`;
    assert.ok((await browser.run(() => document.documentElement.scrollWidth)) <= width, where);
    // axe is costly, and the markup is the same at both sizes.
    if (IS_LONG || screen === "phone") {
      assert.deepEqual(await browser.run(findViolations), [], where);
    }
    await check();
  }
}
