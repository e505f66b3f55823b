// The page as a reader uses it: at a member's own address, and below a proxy's path.
//
// In: `PROGRAM`; `BEYOND_LOOPBACK`, an address of this network for the proxy; `PICTURES`, a folder.

import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { after, afterEach, before, test } from "node:test";

import { bytes, hex } from "../../clients/javascript/bytes.js";
import { changing, Front, Ledger, until } from "../../clients/javascript/test/support.js";
import { Browser, ENTER, TAB } from "./driver.mjs";

const host = process.env.BEYOND_LOOPBACK;
const CHECKED = /Checked in your browser/;
const MARKUP = '<img src=x onerror="document.title=1"><script>document.title=1</script>';
const TURNED = "pay \u202Eevil\u0007\u200B";

const browser = new Browser();
let ledger, front, billing, paid, refused;

before(async () => {
  ledger = await Ledger.start("--names", "alice,bob,carol,dave");
  await browser.start();
  front = await Front.before(ledger.apis[0], { prefix: "/our/ledger", host });
});

afterEach(() => {
  front.meddle = null;
});

after(async () => {
  front?.stop();
  await Promise.all([browser.stop(), ledger?.stop()]);
});

/** Goes to a view, and gives its text once that has `pattern`. */
async function visit(place, pattern, url = `${front.url}/`) {
  await browser.open(`${url}#/about`);
  await browser.sees(/What is checked/);
  await browser.open(`${url}#/${place}`);
  return browser.sees(pattern);
}

async function search(typed, pattern) {
  await visit("about", /What is checked/);
  await browser.press("/");
  await browser.enter(typed);
  await browser.sees(/These results/);
  return browser.sees(pattern);
}

async function trust(digest) {
  if (!(await browser.run(() => document.querySelector("#chain")))) await browser.click("Change");
  await browser.run(() => document.querySelector("#chain").select());
  await browser.enter(digest);
}

/** Waits until the member of the page has certified what was written. */
const shown = ({ height }) =>
  until("the first member", async () => {
    return (await (await fetch(`${ledger.apis[0]}/v1/spaces`)).json()).height >= height;
  });

const placeOf = ({ client, clientSequence }) => `transaction/${client}/${clientSequence}`;

test("the page has a strict policy, and an empty ledger says what to try", async () => {
  for (const path of ["/", "/page/app.js", "/page/page.css"]) {
    const { headers } = await fetch(ledger.apis[0] + path);
    assert.match(headers.get("content-security-policy"), /^default-src 'none';(?!.*unsafe)/);
    assert.equal(headers.get("x-content-type-options"), "nosniff");
  }
  assert.equal((await fetch(`${ledger.apis[0]}/page/..%2Fpage.rs`)).status, 404);
  const text = await visit("", /Nothing is written yet/, `${ledger.apis[0]}/`);
  assert.match(text, /alice.*serves this page.*bob.*carol.*dave/s);
  await browser.picture("empty");
  const refusal = await browser.run(() => {
    try {
      document.body.innerHTML = "<b></b>";
    } catch (error) {
      return error.message;
    }
  });
  assert.match(refusal, /TrustedHTML/);
  await browser.send("/se/log", { type: "browser" });
});

test("below a path without its slash the overview follows, and keeps the focus", async () => {
  await browser.open(front.url);
  await browser.sees(/Newest blocks/);
  if (host) {
    assert.deepEqual(await browser.run(() => [isSecureContext, "subtle" in crypto]), [
      false,
      false,
    ]);
  }
  await browser.run(() => document.querySelector('table a[href="#/block/0"]').focus());
  billing = await ledger.named(0, "billing");
  await browser.sees(/ledger: /);
  assert.equal(await browser.run(() => document.activeElement.hash), "#/block/0");

  const [shop, carol] = [await ledger.named(1, "shop"), await ledger.named(2, "audit")];
  await billing.createSpace("invoices/", { writers: ["alice", "bob"] });
  await billing.put("invoices/2026-0417", "issued: 1,250.00 EUR, due in 30 days");
  await shop.put("invoices/2026-0417", "accepted: goods arrived complete");
  refused = await carol.put("invoices/2026-0417", "void").catch((error) => error.prove());
  paid = await (await billing.put("invoices/2026-0417", "paid: 1,250.00 EUR")).prove();
  await shown(paid);
  await browser.sees(/denied/);
  await browser.picture("overview");
});

test("nothing is called checked without the reader's digest, or with another", async () => {
  assert.doesNotMatch(await visit(placeOf(paid), /Not checked/), CHECKED);
  await trust("12ab");
  await browser.sees(/A chain id has 64 digits/);
  await trust("00".repeat(32));
  assert.doesNotMatch(await browser.sees(/This is another ledger/), /paid|Checked/);
  await browser.picture("another");
  await browser.click("Change");
  await browser.click("Pin in this browser");
  await trust(ledger.chain.toUpperCase());
  await browser.sees(CHECKED);
  await browser.send("/refresh");
  const text = await browser.sees(CHECKED);
  assert.match(text, /pinned in this browser.*invoices\/2026-0417.*paid: 1,250.*alice\/billing/s);
  assert.match(
    await visit(placeOf(refused), CHECKED),
    /denied.*space invoices\/ of alice\/billing/s,
  );
  await browser.picture("transaction");
});

test("a history has names and times, and saved proofs convince the program", async () => {
  const text = await visit("key/invoices/2026-0417", CHECKED);
  assert.match(
    text,
    /3\s+accepted.* → paid.*alice\/billing\s+[\d-]{10} [\d:]{8} UTC.*→ accepted.*bob\/shop/s,
  );
  assert.match(text, /Writers\s+alice, bob/);
  await browser.picture("key");
  for (const [place, name] of [
    ["key/invoices/2026-0417", "history"],
    [placeOf(paid), "transaction"],
  ]) {
    await visit(place, CHECKED);
    await browser.click("Save proof");
    const isSaved = (file) => file.startsWith(name) && file.endsWith(".proof.json");
    const file = await until("the file", () => readdirSync(browser.downloads).find(isSaved));
    await ledger.run(
      "verify",
      "--genesis",
      "ledger/genesis.json",
      "--proof",
      join(browser.downloads, file),
    );
  }
});

test("words beside a proof are not shown; a changed or other proof is refused", async () => {
  const key = "key/invoices/2026-0417";
  front.meddle = changing((body) =>
    body.replaceAll("paid:", "void:").replaceAll("bob/shop", "eve"),
  );
  assert.doesNotMatch(await visit(key, CHECKED), /void|eve\b/);
  front.meddle = changing((body) => body.replaceAll(hex(bytes("paid:")), hex(bytes("void:"))));
  for (const place of [key, "keys/invoices/", placeOf(paid)]) {
    assert.doesNotMatch(await visit(place, /The proof is invalid/), /void|Checked/);
  }
  await browser.picture("lie");
  front.meddle = (path, forward) => forward(path.replace(/key=\w+/, "key=00"));
  await visit(key, /for another query/);
  const other = `/v1/transactions/${refused.client}/${refused.clientSequence}?proof=true`;
  front.meddle = (path, forward) => forward(path.includes("proof=") ? other : path);
  await visit(placeOf(paid), /for another transaction/);
});

test("a repeated answer about who may write is not shown", async () => {
  let old;
  front.meddle = (path, forward) => {
    if (!path.startsWith("/v1/spaces")) return forward();
    old ??= forward();
    return old;
  };
  await visit("key/late/1", /in no space/);
  const made = await billing.createSpace("late/", { writers: ["alice"] });
  await shown(made);
  assert.doesNotMatch(await visit("key/late/1", /No current answer/), /in no space/);

  front.meddle = null;
  const text = await visit("key/late/1", /Who may write/);
  const [, history, space] = /in block (\d+).*Who may write.*in block (\d+)/s.exec(text);
  assert.ok(Math.min(history, space) >= made.height);
});

test("a value that no quorum has confirmed is not shown", async () => {
  front.meddle = changing((body) => body.replace('"attestations"', '"other"'));
  const text = await visit("key/invoices/2026-0417", /no quorum has confirmed.*block \d+, made/);
  assert.doesNotMatch(text, /paid|Checked/);
  await browser.picture("not-current");
});

test("a member's own text cannot reorder the page", async () => {
  front.meddle = changing((body) => body.replace(/"quorum":\d+/, '"quorum":"3\u202E"'));
  assert.doesNotMatch(await visit("", /3\uFFFD signatures/), /\u202E/);
});

test("the search takes keys, prefixes, clients, heights and digests", async () => {
  const block = await (await fetch(`${ledger.apis[0]}/v1/blocks/${paid.height}`)).json();
  await search("invoices/", /invoices\/2026-0417\s+paid/);
  await search(String(paid.height), new RegExp(`Block\\s+${paid.height}`));
  await search(ledger.chain.slice(0, 10), /this ledger/);
  assert.match(
    await search(block.digest, /Blocks.*put invoices/s),
    /Looked through blocks 0 to \d+/,
  );
  await search(block.transactions[0].digest.slice(0, 12), /Transactions.*put invoices/s);
  await search(paid.client.slice(0, 16), /Client\s+alice\/billing.*create space invoices/s);
  assert.equal((await browser.sees(/Client/)).match(/^Client\s/gm).length, 1);
  await browser.picture("search");
  await search("nothing", /Nothing was found/);
  await search("carol", /Member\s+carol/);
  await browser.click("carol");
  assert.match(await browser.sees(/Newest transactions/), /carol\/audit\s+denied/);
  await visit(`block/${paid.height}`, new RegExp(block.digest));
  await browser.picture("block");
  await visit("block/99999", /No such block/);
});

test("lists and histories come in pages, those of a list of one state", async () => {
  const keys = Array.from({ length: 60 }, (_, i) => `stock/${100 + i}`);
  await shown(await billing.transact({ do: keys.map((key) => ({ key, value: "old" })) }));
  assert.doesNotMatch(await visit("keys/stock/", /of 60.*\s124\s+old/s), /\s125\s+old/);
  await shown(await billing.put("stock/155", "new"));
  await browser.click("Next");
  await browser.click("Next");
  assert.match(await browser.sees(/\s159\s+old/), /Checked.*\s150\s+old.*\s155\s+old/s);
  await browser.picture("list");
  assert.doesNotMatch(await visit("key/stock/155?from=1", /1\s+old/), /new\s/);
  await visit(
    "spaces",
    /Checked.*invoices\/\s+alice\/billing\s+alice, bob\s+may change\s+unlimited/s,
  );
});

test("a forgettable value is shown until it is forgotten", async () => {
  await billing.createSpace("people/", { writers: ["alice"], forgettable: true });
  // With a forgettable space, the ledger is no scratch pad any more.
  for (const prefix of ["x/", "tick"]) await billing.createSpace(prefix, { writers: ["alice"] });
  await shown(await billing.put("people/1", "Ann Example"));
  await until("the bytes", async () => /Ann Example/.test(await visit("key/people/1", CHECKED)));
  front.meddle = changing((body) => body.replace("Ann", "Eve"));
  await visit("key/people/1", /does not match its digest/);
  await shown(await billing.entries().forget("people/1"));
  assert.doesNotMatch(await visit("key/people/1", /forgotten/), /Example/);
});

test("users' text stays text, and keys are any bytes", async () => {
  const odd = Uint8Array.of(0x78, 0x2f, 0, 0xff, 0x25, 0x3f, 0x23);
  const changes = [
    { key: `x/${MARKUP}`, value: MARKUP },
    { key: `x/${TURNED}`, value: `${TURNED}\nשלום ${"long".repeat(200)}` },
    { key: odd, value: odd },
  ].map(({ key, value }) => ({ key: bytes(key), value }));
  const written = await (await billing.transact({ do: changes })).prove();
  await shown(written);
  for (const place of ["keys/x/", placeOf(written), "", `search/${encodeURIComponent(MARKUP)}`]) {
    const text = await visit(place, /<img src=x/);
    assert.doesNotMatch(text, /[\u202E\u200B]/);
    assert.equal(
      await browser.run(() => document.querySelectorAll("main img, main script").length),
      0,
    );
  }
  await visit("keys/x/", /pay U\+202EevilU\+0007U\+200B/);
  await browser.picture("hostile");
  await search(`hex:${hex(odd)}`, /782f00ff253f23/);
  await browser.click("782f00ff253f23");
  await browser.sees(/Checked.*History.*782f00ff253f23\s+alice\/billing/s);
});

test("the keyboard reaches a key from the search, and shows where it is", async () => {
  await search("invoices/2", /invoices\/2026-0417/);
  await browser.press(TAB);
  const outline = await browser.run(() => getComputedStyle(document.activeElement).outlineStyle);
  assert.equal(outline, "solid");
  await browser.press(ENTER);
  await browser.sees(/History/);
  await browser.press(TAB);
  await browser.press(TAB);
  assert.equal(await browser.run(() => document.activeElement.textContent), "Save proof");
});

test("nothing is wider than a phone, and the colours are the system's", async () => {
  const colours = () =>
    browser.run(() => {
      const { backgroundColor, color } = getComputedStyle(document.body);
      return [backgroundColor, color].map((rgb) => Number(rgb.match(/\d+/)[0]) > 128);
    });
  await browser.colours("light");
  assert.deepEqual(await colours(), [true, false]);
  await browser.colours("dark");
  assert.deepEqual(await colours(), [false, true]);
  await browser.screen(360, 740);
  const places = [
    "",
    "key/invoices/2026-0417",
    "keys/x/",
    placeOf(refused),
    `block/${paid.height}`,
    "spaces",
  ];
  for (const [i, place] of places.entries()) {
    await visit(place, /Save proof|without a proof/);
    assert.equal(await browser.run(() => document.documentElement.scrollWidth), 360, place);
    await browser.picture(`phone-${i}`);
  }
  await browser.screen(1100, 760);
  await visit("", /Newest blocks/);
  await browser.picture("dark");
  await browser.colours("light");
});

test("proofs are checked after the committee has changed", async () => {
  await ledger.run("key", "rotate", "--dir", ledger.members[1].dir);
  await shown(
    await until("view 1", async () => {
      const written = await (await billing.put("tick", "tock")).prove();
      return written.certified.view > 0 && written;
    }),
  );
  await visit("key/invoices/2026-0417", CHECKED);
});

test("the page asks for a token only if nobody on the network could read it", async () => {
  const body = JSON.stringify({ status: 401, code: "unauthenticated", message: "no token" });
  front.meddle = (path, forward) => (path.startsWith("/v1/") ? { status: 401, body } : forward());
  assert.equal(/not encrypted/.test(await visit("", /requires a token/)), Boolean(host));
  assert.equal(await browser.run(() => document.querySelector("#secret") !== null), !host);
});

test("nothing was asked outside of the path, and the policy had nothing to stop", async () => {
  assert.deepEqual(
    front.seen.filter(({ url, method }) => !url.startsWith(front.prefix) || method !== "GET"),
    [],
  );
  const log = await browser.send("/se/log", { type: "browser" });
  const isUsual = ({ source, message }) =>
    (source === "network" && message.startsWith(front.url)) ||
    /^chrome:|insecure connection/.test(message);
  assert.deepEqual(
    log.filter((entry) => !isUsual(entry)),
    [],
  );
});

test("a member that starts, is down, or has pruned gets a helpful word", async () => {
  const starting = {
    name: "alice",
    state: "bootstrapping",
    bootstrap: { stage: "gather", seconds_left: 40 },
  };
  front.meddle = changing(() => JSON.stringify(starting));
  await visit("", /This member is starting.*gather, with about 40 s/s);
  const gone = { code: "pruned", message: "block 1 was pruned: 5 is the lowest that is kept" };
  const pruning = changing((body) => body.replace(/"first_block":\d+/, '"first_block":5'));
  front.meddle = (path, forward) =>
    /blocks\/[0-4]\?/.test(path)
      ? { status: 410, body: JSON.stringify(gone) }
      : pruning(path, forward);
  await visit("block/1", /No longer retained.*5 is the lowest/s);
  await visit("blocks?top=9", /has pruned the blocks below 5/);
  front.meddle = null;
  await ledger.kill(0);
  await visit("key/tick", /The member does not answer/);
  await browser.picture("down");
  await ledger.restart(0);
  await browser.sees(CHECKED);
});

test("a ledger that runs kv has values with proofs, and says what it lacks", async (t) => {
  const kv = await Ledger.start("--members", "1", "--application", "kv", "--format", "1");
  t.after(() => kv.stop());
  await (await kv.client()).put("greeting", "hello");
  const url = `${kv.apis[0]}/`;
  await visit("keys", /need the application records/, url);
  for (const place of ["tables", "agreements", "space/a"]) {
    await visit(place, /need the application records/, url);
  }
  await visit("", /Throughput.*Members.*\sup\s.*greeting/s, url);
  await visit("ballots", /No ballot is open/, url);
  await trust(kv.chain);
  await visit("key/greeting", /Checked.*hello.*keeps no history/s, url);
  await visit("search/greeting", /Keys.*greeting\s+hello/s, url);
  await visit("key/other", /Checked.*Absent/s, url);
});
