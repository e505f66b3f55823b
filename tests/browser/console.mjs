// The page as an operator's console: health, charts, tables, ballots, agreements, spaces and files.
//
// The browser reaches only the first member. Set `PICTURES` to a directory to get screenshots.

import assert from "node:assert/strict";
import { mkdirSync, readdirSync, rmSync, truncateSync, utimesSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { after, afterEach, before, test } from "node:test";

import { bytes, hex, join as concat, part } from "../../clients/javascript/bytes.js";
import { blake3 } from "../../clients/javascript/crypto.js";
import { Verifier } from "../../clients/javascript/proofs.js";
import { chance, changing, Front, Ledger, until } from "../../clients/javascript/test/support.js";
import { Browser, ENTER, TAB } from "./driver.mjs";

const CHECKED = /Checked in your browser/;
const MARKUP = "<img src=x onerror=alert(1)>";
/** Markup, a change of direction and an invisible character. It fits into a table's name. */
const HOSTILE = `${MARKUP}\u202Eevil\u200B`;
const SHOWN = /<img src=x onerror=alert\(1\)>U\+202EevilU\+200B/;
const TIME = String.raw`[\d-]{10} [\d:]{8} UTC`;
const INVOICE = { id: "integer", customer: "text", cents: "bigint", status: "text", paid: "date" };

const browser = new Browser();
let ledger, front, alice, bob, agreement;

before(async () => {
  ledger = await Ledger.start("--names", "alice,bob,carol,dave");
  await browser.start();
  // Live views update every three seconds, for which these tests would otherwise mostly wait.
  const hurry = (wait) => (then, ms) => wait(then, ms === 3000 ? 400 : ms);
  const source = `setTimeout = (${hurry})(setTimeout);`;
  await browser.devtools("Page.addScriptToEvaluateOnNewDocument", { source });
  front = await Front.before(ledger.apis[0]);
  [alice, bob] = await Promise.all([ledger.named(0, "share"), ledger.named(1, "share")]);
  await browser.open(`${front.url}/#/about`);
  await browser.sees(/What is checked/);
  await type("chain", ledger.chain);
  await browser.sees(/You trust the chain id/);
});

afterEach(() => {
  front.meddle = null;
});

after(async () => {
  front?.stop();
  await Promise.all([browser.stop(), ledger?.stop()]);
});

const visit = (place, pattern) => browser.visit(place, pattern);

async function type(field, typed) {
  await browser.run((id) => document.getElementById(id).select(), field);
  await browser.enter(typed);
}

const json = async (url) => (await fetch(url)).json();
const texts = (selector) => browser.texts(selector);
const run = (signer, ...words) => ledger.run(...words, "--dir", "ledger", "--as", signer);
const pathOf = (file) => resolve(ledger.folder, file);

/** Waits until every member has certified all that any member has executed. */
async function settle() {
  const all = await Promise.all(ledger.apis.map((api) => json(`${api}/v1/status`)));
  const height = Math.max(...all.map((status) => status.height));
  const isLevel = async (api) => (await json(`${api}/v1/spaces?certified=true`)).height >= height;
  await Promise.all(ledger.apis.map((api) => until(api, () => isLevel(api))));
}

/** Writes keys of an owner's tables as `share` does. Objects are stored as JSON. */
function share(client, owner, changes) {
  const stored = (it) =>
    it instanceof Object && !ArrayBuffer.isView(it) ? JSON.stringify(it) : it;
  const all = Object.entries(changes).map(([key, value]) => {
    return { key: `_tables/${owner}/${key}`, value: stored(value) };
  });
  return client.transact({ do: all });
}

function schema(types, key, more) {
  const columns = Object.entries(types).map(([name, type]) => ({ name, type }));
  return { columns, key, copied: "1", ...more };
}

/** Checks that the view shows the hostile text `times` times or more, and only as text. */
async function assertInert(times = 1) {
  const text = await browser.sees(SHOWN);
  assert.ok(text.split(SHOWN).length > times, text);
  assert.doesNotMatch(text, /[\u202E\u200B]/);
  assert.deepEqual(await texts("main img, main script"), []);
}

/** Drops a file on the page with the mouse, and returns the page's text about it. */
async function drop(path, pattern, ...others) {
  await visit("about", /What is checked/);
  await browser.drop(path, ...others);
  return browser.sees(pattern);
}

test("the overview says that all members are up, and how many may fail", async () => {
  const text = await visit("", /(\sup\s.*){4}/s);
  assert.match(text, /as alice reports it, not proved/);
  assert.match(text, /can survive 1 more failure.*4 of 4.*More may fail\s+1/s);
  const { version } = await json(`${ledger.apis[0]}/v1/status`);
  await browser.sees(
    new RegExp(`bob[^\\n]*\\s+up\\s+\\d+\\s+none\\s+${version}\\s+[+−][\\d.,]+ m?s`),
  );
});

test("the charts follow throughput, latency and height", async () => {
  await visit("", /Throughput/);
  const writer = await ledger.client({ members: [ledger.apis[0]] });
  const ranges = () =>
    browser.run(() => [...document.querySelectorAll(".chart svg")].map((it) => it.ariaLabel));
  const isMoving = (label) => /from .* to (?!0\/s)/.test(label) && !/from (\d+) to \1$/.test(label);
  await until("a line in each chart", async () => {
    await writer.put("tick", "tock");
    await settle();
    const { sequence } = await json(`${ledger.apis[0]}/v1/status`);
    await browser.sees(new RegExp(`\\s${sequence} transactions? in total`));
    // Advance the page's clock to the charts' next step, instead of waiting for it.
    await browser.run(() => {
      const now = Date.now;
      Date.now = () => now() + 5000;
    });
    return (await ranges()).filter(isMoving).length === 3;
  });
  await browser.sees(/median.*99%: /s);
  await browser.picture("console-overview");
  // After a reload, the recent past comes from block headers. These are made ten seconds apart.
  const { height: top } = await json(`${ledger.apis[0]}/v1/status`);
  front.meddle = changing((body, path) => {
    const [, height] = /^\/v1\/blocks\/(\d+)/.exec(path) ?? [];
    const us = 1000 * (Date.now() - 10_000 * (top + 1 - height));
    return height ? body.replace(/"timestamp_us":\d+/, `"timestamp_us":${us}`) : body;
  });
  await browser.send("/refresh");
  await until("the past", async () => isMoving((await ranges())[2] ?? ""));
});

test("a shared table has columns, pages and a search by name and key", async () => {
  await Promise.all([
    alice.createSpace("_tables/alice/", { writers: ["alice"] }),
    bob.createSpace("_tables/bob/", { writers: ["bob"] }),
  ]);
  const customers = ["Baltic Freight", "Nordwind AG", "Tern & Sons"];
  const rows = Array.from({ length: 60 }, (_, i) => {
    const row = { id: `${100 + i}`, customer: customers[i % 3], cents: `${(i + 3) * 4150}` };
    return [`table/invoice/${row.id}`, { ...row, status: "due" }];
  });
  await share(alice, "alice", {
    position: { lsn: 1 },
    "schema/invoice": schema(INVOICE, ["id"]),
    "schema/rate": schema({ pair: "text", rate: "numeric" }, ["pair"], { copied: null }),
    "table/rate/EUR%2FUSD": { pair: "EUR/USD", rate: "1.08" },
    ...Object.fromEntries(rows),
  });
  await share(bob, "bob", { "schema/inventory": schema({ item: "text" }, ["item"]) });
  await settle();
  const list = await visit("tables", CHECKED);
  assert.match(list, new RegExp(`invoice\\s+alice\\s+id, customer, .*\\s+shared\\s+${TIME}`));
  assert.match(list, /rate\s+alice.*being compared.*inventory\s+bob/s);
  await type("table", "inve");
  assert.match(await browser.sees(/^(?!.*invoice).*inventory/s), CHECKED);
  await type("table", "inv/159");
  assert.doesNotMatch(await browser.sees(/invoice\s+alice\s+159/), /inventory/);
  await type("search", "invoice/117");
  await browser.sees(/Shared tables.*invoice\s+alice\s+117/s);

  assert.doesNotMatch(await visit("table/alice/invoice", /Checked.*\s149\s/s), /\s150\s/);
  const headings = Object.entries(INVOICE).map(([name, it]) => `${name}\n${it}`);
  assert.deepEqual(await texts(".grid th"), [`${headings[0]}, key`, ...headings.slice(1)]);
  const first = ["100", "Baltic Freight", "12450", "due", "null"];
  assert.deepEqual(await texts(".grid tr:first-child td"), first);
  await browser.click("Next page");
  await browser.sees(/\s150\s.*\s159\s/s);
  await type("row", "11");
  assert.doesNotMatch(await browser.sees(/\s110\s.*\s119\s/s), /\s120\s/);
  await browser.picture("console-table");
  await visit("table/alice/rate?key=EUR/U", /may be incomplete.*EUR\/USD\s+1\.08/s);
  await visit("table/alice/nothing", /no such table/);
});

test("the replication lag is shown and updates itself", async (t) => {
  const folder = join(pathOf(ledger.members[0].dir), "databases");
  const file = join(folder, "share-erp.json");
  mkdirSync(folder);
  const report = (status) => {
    const gauges = { lag_rows: 1200, lag_bytes: 3 << 20 };
    const lag = { lag_seconds: 90, is_measured: true, gauges };
    const usual = { command: "share", name: "erp", state: "running" };
    writeFileSync(file, JSON.stringify({ job: { ...usual, ...lag, ...status } }));
  };
  // A file that is not rewritten soon would mean that the process has died.
  const heartbeat = setInterval(() => utimesSync(file, new Date(), new Date()), 1000);
  t.after(() => clearInterval(heartbeat));
  report({ name: HOSTILE, problem: "the row (price 120) is invalid", is_measured: false });
  assert.doesNotMatch(await visit("tables", /waiting for the database/), /price/);
  await assertInert();
  assert.doesNotMatch(JSON.stringify(await json(`${ledger.apis[0]}/v1/replication`)), /price/);
  report({});
  await browser.sees(/share to the ledger\s+erp\s+copying\s+9\d s \(1,200 rows, 3 MiB\)/);
  await browser.picture("console-tables");
  await visit("", /Replication.*erp/s);
  await visit("table/alice/rate", /Checked.*Replication\s+as alice reports it, not proved.*erp/s);
  assert.doesNotMatch(await visit("table/bob/inventory", /does not run apply/), /erp|last wrote/);
});

test("a row's history highlights the changed fields, also of renamed and large ones", async () => {
  const [key, row] = ["table/invoice/117", { id: "117", customer: "Tern & Sons", cents: "83000" }];
  await share(alice, "alice", { [key]: { ...row, cents: "79000", status: "due" } });
  const paid = { ...row, cents: "79000", status: "paid", paid: "2026-11-30" };
  const others = Object.fromEntries(Object.entries(INVOICE).filter(([name]) => name !== "status"));
  const renamed = { format: 2, key_columns: ["id"], fields: { state: "status" } };
  await share(alice, "alice", {
    "schema/invoice": schema({ ...others, state: "text" }, "upgrade", renamed),
    [key]: paid,
  });
  await settle();
  await visit(`key/_tables/alice/${key}`, CHECKED);
  await browser.click("Show as a row");
  const text = await browser.sees(/3 updated paid, state.*2 updated cents.*1 inserted/s);
  assert.match(text, new RegExp(`Checked.*state\\s+paid\\s+text.*alice/share\\s+${TIME}`, "s"));
  assert.deepEqual(await texts(".grid mark"), ["2026-11-30", "paid", "79000"]);
  await browser.picture("console-row");

  const fields = Object.entries({ ...paid, customer: "Tern and Daughters" });
  const whole = concat(
    fields.flatMap(([field, value]) => [part(field, 8), [0, 0, 0, 0, value.length], bytes(value)]),
  );
  const head = (id, digest) => ({ "": { id, pieces: 2, digest } });
  const pieces = { "piece/1/0": whole.slice(0, 20), "piece/1/1": whole.slice(20) };
  await share(alice, "alice", { ...pieces, [key]: head(1, hex(blake3(whole))) });
  await share(alice, "alice", { [key]: head(1, "00".repeat(32)) });
  await share(alice, "alice", { [key]: null, "piece/1/0": null, "piece/1/1": null });
  await settle();
  await visit("row/alice/invoice/117", /was deleted.*6 deleted.*5 pieces.*4 updated customer/s);
  assert.equal((await texts(".grid mark"))[0], "Tern and Daughters");
  // This is the digest of no bytes in BLAKE3's specification.
  assert.match(hex(blake3(bytes(""))), /^af1349b9f5f9a1a6a0404dea36dcc949/);

  front.meddle = changing((body) => body.replaceAll(hex(bytes("79000")), hex(bytes("19000"))));
  assert.doesNotMatch(await visit("row/alice/invoice/117", /proof is invalid/), /19000/);
});

test("long values are shown from where they differ, and every version can be opened", async () => {
  const terms = (days) => `${"The usual terms apply. ".repeat(9)}Pay within ${days} days.`;
  for (const days of [30, 90]) {
    await share(alice, "alice", { "table/invoice/118": { id: "118", customer: terms(days) } });
  }
  await settle();
  await visit("row/alice/invoice/118", /3 updated.*Pay within 90 days.*2 updated/s);
  await browser.run(() => document.querySelectorAll(".grid summary")[1].focus());
  await browser.press(ENTER);
  await browser.sees(new RegExp(`2 updated.*${terms(30)}`, "s"));
  await browser.picture("console-long");
});

test("hostile tables stay text, stay small, and do not hide other rows", async () => {
  const wide = Array.from({ length: 1600 }, (_, i) => [`c${i}`, "text"]);
  const ended = { format: 2, key_columns: [HOSTILE], ended: HOSTILE };
  await share(bob, "bob", {
    position: "[",
    "schema/broken": '{"columns": [null], "key": [1]}',
    "schema/wide": schema(Object.fromEntries(wide), ["c0"]),
    [`schema/${HOSTILE}`]: schema({ [HOSTILE]: HOSTILE, constructor: "text" }, "upgrade", ended),
    [`table/${HOSTILE}/${HOSTILE}`]: { [HOSTILE]: HOSTILE, constructor: "\x7f".repeat(50_000) },
    [`table/${HOSTILE}/deep`]: "[".repeat(10_000),
    [`table/${HOSTILE}/huge`]: { "": { id: 1, pieces: 4096, digest: "0" } },
    [`table/${HOSTILE}/number`]: { constructor: 1 },
    [`table/${HOSTILE}/short`]: '{"__proto__": "x", "": ["constructor"]}',
  });
  const values = Object.fromEntries(wide.map(([name]) => [name, "\x7f".repeat(60)]));
  await share(bob, "bob", { "table/wide/1": values });
  await bob.put("controls", "\x01\x02".repeat(50_000));
  await settle();
  await visit("tables", /broken\s+bob\s+unreadable/);
  await assertInert(2);
  const table = `bob/${encodeURIComponent(HOSTILE)}`;
  const rows = await visit(`table/${table}`, /no longer shared/);
  assert.match(rows, /deep malformed.*huge large row.*number malformed.*short\s+left out/s);
  await assertInert(5);
  await browser.picture("console-hostile");
  await visit(`row/${table}/${encodeURIComponent(HOSTILE)}`, /50,000 characters/);
  await assertInert(4);
  await visit(`row/${table}/huge`, /too large for this page/);
  await visit("table/bob/broken", /definition cannot be read/);
  for (const [place, pattern] of [
    ["key/controls", /hex(0102){500}/],
    ["table/bob/wide", /1,579 more columns/],
    ["row/bob/wide/1", /More columns.*leaves out 1,579 columns/s],
  ]) {
    await visit(place, pattern);
    assert.ok((await browser.run(() => document.querySelectorAll("*").length)) < 10_000, place);
  }
});

test("damaged schemas and rows are read or rejected, but never cause an error", async () => {
  const [random, cases] = [chance(37), []];
  const samples = [
    bytes(
      JSON.stringify(schema(INVOICE, "", { format: 2, key_columns: ["id"], fields: { id: "a" } })),
    ),
    bytes('{"id": "1", "paid": null, "": ["cents"]}'),
    bytes('{"": {"id": 1, "pieces": 2, "digest": "00"}}'),
    concat([part("id", 8), [0, 0, 0, 0, 1, 0x31], part("paid", 8), [2, 0, 0, 0, 0]]),
  ];
  const pieces = ["null", "[]", "{}", "1", '""', "\0", "\x01", ""].map(bytes);
  for (let i = 0; i < 2000; i++) {
    const sample = samples[i % samples.length];
    const at = random(sample.length);
    const piece = pieces[random(pieces.length)];
    cases.push([...sample.slice(0, at), ...piece, ...sample.slice(at + random(12))]);
  }
  const read = async (stored, all) => {
    const format = await import("/page/table-format.js");
    const readRow = format.readRow.bind(null, format.readSchema(Uint8Array.from(stored)));
    return [format.readSchema, readRow, format.readHead, format.readLargeRow].map(
      (reader) => all.filter((it) => reader(Uint8Array.from(it)) !== null).length,
    );
  };
  for (const accepted of await browser.run(read, [...samples[0]], cases)) {
    assert.ok(accepted > 0 && accepted < cases.length, `${accepted} cases were accepted`);
  }
});

test("a thousand tables come in pages, which continue with the next owner", async () => {
  const names = Array.from({ length: 1000 }, (_, i) => `schema/t${1000 + i}`);
  const small = schema({ a: "text" }, ["a"]);
  for (const some of [names.slice(0, 500), names.slice(500)]) {
    await share(alice, "alice", Object.fromEntries(some.map((name) => [name, small])));
  }
  await share(bob, "bob", { "schema/t1999": small });
  await settle();
  assert.doesNotMatch(await visit("tables/t19", /t1900.*t1949/s), /t1950/);
  await browser.click("Next page");
  assert.doesNotMatch(await browser.sees(/t1950.*t1999\s+alice/s), /t1949|t1999\s+bob/);
  await browser.click("Next page");
  assert.doesNotMatch(await browser.sees(/t1999\s+bob/), /t1999\s+alice|Next page/);
  await visit("tables", /t1000/);
  await browser.click("Next owner");
  assert.doesNotMatch(await browser.sees(/inventory\s+bob/), /t1000/);
});

test("a space shows its rules, also earlier ones, and its usage", async () => {
  const rules = [
    `"the amount never changes" = 'old == null || new.cents == old.cents'`,
    // The ledger itself rejects invisible characters in rules.
    `"${MARKUP}" = 'key != "${MARKUP}"'`,
  ];
  writeFileSync(pathOf("first.toml"), rules[0]);
  writeFileSync(pathOf("second.toml"), rules.join("\n"));
  const writers = ["--writers", "alice,bob"];
  await run("alice", "space", "create", "orders/", ...writers, "--rules", "first.toml");
  await run("alice", "submit", "put", "orders/1", '{"cents": 5}');
  await settle();
  await run("alice", "space", "change", "orders/", "--rules", "second.toml");
  await run("alice", "submit", "put", "tick", "tock");
  await settle();
  await visit("spaces", /Usage.*Whole ledger\s+[\d.,]+ \w+ of 80 GiB.*alice/s);
  await browser.picture("console-spaces");
  await browser.click("orders/");
  await browser.click("Writers, rules and usage");
  const text = await browser.sees(/Rules.*Checked.*never changes\s+old == null.*Rule set 2/s);
  assert.match(text, /not encrypted.*holds 1 key, with 20 B.*alice\s+[\d.,]+ \w+ of/s);
  assert.ok(text.includes(MARKUP) && text.includes(`key != "${MARKUP}"`), text);
  assert.deepEqual(await texts("main img"), []);
  await browser.picture("console-space");
  await browser.click("Earlier rules");
  assert.doesNotMatch(await browser.sees(/never changes.*Rule set 1/s), /<img/);
});

test("a confidential space shows its readers, and only what is public of its values", async () => {
  // With a confidential space, the ledger is no scratch pad any more.
  await run("bob", "space", "create", "deals/", "--writers", "everybody");
  const readers = ["--readers", "alice,bob", "--writers", "alice"];
  await run("alice", "space", "create", "_private/alice/deals/", ...readers);
  await run("alice", "space", "create", "_private/alice/_tables/bob/", ...readers, "--hide-keys");
  await settle();
  await run("alice", "submit", "put", "_private/alice/deals/17", `price 120 ${HOSTILE}`);
  await settle();
  await visit("spaces", /_private\/alice\/deals\/[^\n]*confidential/);
  const text = await visit("space/_private/alice/deals/", /Confidential space.*Readers.*Checked/s);
  for (const name of ["alice", "bob"])
    assert.match(text, new RegExp(`${name}\\s+\\S+\\s+everything`));
  await browser.picture("console-readers");
  for (const place of ["keys/_private/", "key/_private/alice/deals/17"]) {
    const shown = await visit(place, /encrypted \d+ bytes with padding, key epoch 1\s+alice/);
    assert.doesNotMatch(shown, /price/);
    assert.deepEqual(await texts("input[type=password], input[type=file]"), []);
  }
  await browser.picture("console-encrypted");
  await visit("tables", /some partners only.*bob\s+alice\s+(alice, bob|bob, alice)\s+encrypted/s);
});

test("an agreement shows who has accepted it, and its version names all signers", async () => {
  const put = ["put", `deals/${HOSTILE}`, HOSTILE];
  const options = ["--with", "alice,carol", "--for", "7days"];
  const said = await run("bob", "agreement", "propose", ...options, ...put);
  [agreement] = /[0-9a-f]{64}/.exec(said);
  await settle();
  await run("carol", "agreement", "accept", agreement);
  await settle();
  await visit("", /1 agreement waits for this member/);
  await visit("agreements", new RegExp(`Checked.*deals/.*bob\\s+alice\\s+${TIME}`, "s"));
  await assertInert();
  await browser.picture("console-agreements");
  await type("party", "dave");
  await browser.sees(/dave.*No agreement of this member is open/s);
  await type("party", agreement);
  await browser.sees(/alice\s+has not accepted.*carol\s+accepted.*open waits for alice/s);
  await assertInert(2);
  await browser.picture("console-agreement");
  await visit("blocks", /accept deals/);
  await browser.click("accept");
  await browser.sees(/Checked.*did not execute the agreement.*waiting for alice/s);
  await browser.picture("console-acceptance");
  await run("alice", "agreement", "accept", agreement);
  await settle();
  await visit("blocks", /accept deals.*accept deals/s);
  await browser.click("accept");
  assert.doesNotMatch(await browser.sees(/Checked.*Result\s+executed/s), /did not execute/);
  await visit(`agreement/${agreement}`, /State\s+executed/);
  await browser.click("deals/");
  await browser.sees(/History.*bob, (alice, carol|carol, alice)/s);
  await visit(`agreement/${"0".repeat(64)}`, /Checked.*no such agreement/s);
});

test("a ballot shows what is decided, who has voted, and for whom it waits", async () => {
  const vote = ["--keep-versions", "5", "--vote", "--dir", ledger.members[1].dir];
  await bob.createSpace(HOSTILE, { writers: ["bob"] });
  await settle();
  await ledger.run("space", "change", HOSTILE, ...vote);
  await settle();
  await visit("", /1 ballot waits for this member/);
  await browser.click("See the ballots");
  const text = await browser.sees(/1 of 3 approvals waits for this member/);
  assert.match(text, /not proved.*Approved by\s+bob\s+Not voted yet\s+alice, carol, dave/s);
  assert.match(
    text,
    new RegExp(`ballot approve [0-9a-f]{64}.*Audit trail.*${TIME}\\s+bob`, "s"),
  );
  assert.match(text, /<img src=x/);
  await browser.picture("console-ballots");
  front.meddle = changing((body) =>
    body.replace(/"(name|description)":"(bob|carol|[^"]*img[^"]*?)(?=")/g, `"$1":"${HOSTILE}`),
  );
  await visit("ballots", /Approved by/);
  await assertInert(3);
});

test("a dropped file is checked, and the page says in words what it proves", async () => {
  await run("bob", "submit", "--proof", "put.proof", "put", HOSTILE, "paid");
  const put = await drop(pathOf("put.proof"), CHECKED);
  assert.match(put, /proves that the key \w+… signed the operation put of .* executed in block/);
  assert.match(put, /lists that key for the founder bob\./);
  await assertInert(2);
  await ledger.run("get", "--proof", "value.proof", "orders/1", "--dir", "ledger");
  await drop(pathOf("value.proof"), /Checked.*proves that .*orders\/1.*"cents": 5/s);

  for (const [place, name, pattern] of [
    [
      `agreement/${agreement}`,
      "agreement",
      /bob proposed .* to alice, carol\. All parties accepted/,
    ],
    ["key/orders/1", "history", /orders\/1 had these retained versions at block/],
    ["keys/orders/", "list", /had exactly 1 key under orders\/ at block/],
  ]) {
    await visit(place, CHECKED);
    await browser.click("Save proof");
    const isSaved = (file) => file.startsWith(name) && file.endsWith(".proof.json");
    const file = await until("the file", () => readdirSync(browser.downloads).find(isSaved));
    await drop(join(browser.downloads, file), pattern);
    rmSync(join(browser.downloads, file));
  }
  const { proof } = await json(`${ledger.apis[0]}/v1/list?prefix=_tables/&limit=50&certified=true`);
  writeFileSync(pathOf("part.proof"), new Verifier(ledger.genesis).check(proof).proof);
  await drop(pathOf("part.proof"), /had at least 50 keys under _tables\/ .* only one page/);

  writeFileSync(pathOf(HOSTILE), ledger.read("put.proof").replace(hex(bytes("paid")), "766f6964"));
  assert.doesNotMatch(await drop(pathOf(HOSTILE), /proves nothing/), /Checked|void/);
  await assertInert();
  const other = await drop(pathOf("first.toml"), /not a proof or disclosure/, pathOf("put.proof"));
  assert.match(other, /Only the first of 2 files was checked/);
  await browser.picture("console-other-file");
  writeFileSync(pathOf("huge.proof"), ledger.read("put.proof").slice(0, 100));
  await drop(pathOf("huge.proof"), /proves nothing: the proof is malformed/);
  truncateSync(pathOf("huge.proof"), 65 << 20);
  await drop(pathOf("huge.proof"), /proves nothing: a proof has at most 64 MiB/);
  await drop(resolve("tests/golden/state.proof.json"), /proves nothing: .*another ledger/);
  assert.deepEqual(
    front.seen.filter(({ method }) => method !== "GET"),
    [],
  );
});

test("a dropped history of a prefix shows every version, unless a page is missing", async () => {
  await ledger.run("history", "--prefix", "orders/", "--proof", "all.proof", "--dir", "ledger");
  const proved = /Checked.*keys under orders\/ had exactly \d+ retained/s;
  const text = await drop(pathOf("all.proof"), proved);
  assert.match(text, /removed entirely would not appear.*orders\/1\s+1\s/s);

  const { proof: state } = await json(`${ledger.apis[0]}/v1/histories?limit=1&certified=true`);
  const file = { proof: "consortium pages 1", state, pages: [] };
  writeFileSync(pathOf("first-page.proof"), `${JSON.stringify(file, null, 2)}\n`);
  await drop(pathOf("first-page.proof"), /proves nothing: the last page of an answer is missing/);
});

test("a disclosure that is chosen with the keyboard shows its value, writer and time", async () => {
  await run("bob", "disclose", "_private/alice/deals/17", "--proof", "deal.proof");
  await visit("about", /What is checked/);
  await visit("verify", /Drop a document, proof or disclosure file/);
  await browser.press(TAB);
  assert.equal(await browser.run(() => document.activeElement.type), "file");
  const [field] = Object.values(await browser.run(() => document.activeElement));
  await browser.send(`/element/${field}/value`, { text: pathOf("deal.proof") });
  const proved = `proves that alice wrote version 1 of _private/alice/deals/17 at ${TIME}`;
  await browser.sees(new RegExp(`Checked.*${proved}.*price 120`, "s"));
  await assertInert();
  await browser.picture("console-disclosure");
  const forged = ledger
    .read("deal.proof")
    .replace(hex(bytes("price 120")), hex(bytes("price 999")));
  writeFileSync(pathOf("forged.proof"), forged);
  assert.doesNotMatch(await drop(pathOf("forged.proof"), /proves nothing/), /999|Checked/);
  writeFileSync(pathOf("marked.proof"), `\uFEFF${ledger.read("deal.proof")}`);
  await drop(pathOf("marked.proof"), /proves nothing: the proof is malformed/);

  const [bids, hiding] = ["_private/alice/claimed/", ["--readers", "alice", "--hide-keys"]];
  await run("alice", "space", "create", bids, "--writers", "alice", ...hiding);
  await run("alice", "submit", "put", `${bids}17`, "margin 4");
  await run("alice", "disclose", `${bids}17`, "--proof", "claimed.proof");
  await drop(pathOf("claimed.proof"), /only the signer's claim/);

  await browser.click("Change");
  assert.doesNotMatch(await drop(pathOf("deal.proof"), /Not checked.*claims that/s), /proves/);
  await type("chain", ledger.chain);
  await browser.sees(CHECKED);
});

test("among a hundred members, those that need attention come first", async () => {
  // The report does not change, so that the link is not replaced just before the click.
  const health = await json(`${ledger.apis[0]}/v1/health`);
  front.meddle = changing((body, path) => {
    if (path !== "/v1/health") return body;
    const usual = { ...health.members[1], state: "up", leader: false };
    const members = Array.from({ length: 100 }, (_, i) => ({ ...usual, name: `member-${i}` }));
    Object.assign(members[70], { state: "behind", lag: 250, name: HOSTILE, version: HOSTILE });
    Object.assign(members[90], { state: "unreachable", unreachable_since: health.time });
    Object.assign(members[90], { since_is_exact: false, height: null, lag: null });
    const committee = { ...health.committee, seats: 100, failed: 2, failures_survivable: 31 };
    const findings = [{ kind: "job", level: "warning", summary: HOSTILE, next_step: HOSTILE }];
    return JSON.stringify({ ...health, members, committee, findings });
  });
  const text = await visit("", /member-90 is down.*can survive 31 more failures.*98 of 100/s);
  assert.match(text, /member-90\s+down since [^\n]* or earlier.*behind\s+\d+\s+250 blocks/s);
  assert.doesNotMatch(text, /member-50/);
  assert.equal((await texts(".squares span")).length, 100);
  await assertInert(3);
  await browser.picture("console-hundred");
  await browser.click("All 100 members");
  await browser.sees(/member-90.*member-50.*member-99.*Membership list/s);
});

test("with one of six members down, the page says what one more failure would cost", async () => {
  const committee = { seats: 6, failed: 1, unobserved: 0, failures_survivable: 0 };
  front.meddle = changing((body, path) => {
    if (path === "/v1/status") return JSON.stringify({ ...JSON.parse(body), quorum: 4 });
    if (path !== "/v1/health") return body;
    return JSON.stringify({ ...JSON.parse(body), committee: { ...committee, has_quorum: true } });
  });
  await visit("", /keeps a quorum after one more failure.*leader, which needs 5 members.*5 of 6/s);
});

test("one member's page tells which partner is down, and since when", async () => {
  await visit("", /can survive 1 more failure/);
  await ledger.kill(2);
  await browser.sees(/carol is down\..*cannot survive another failure.*More may fail\s+0/s);
  const { members } = await json(`${ledger.apis[0]}/v1/health`);
  const since = members.find(({ name }) => name === "carol").unreachable_since;
  await browser.sees(
    new RegExp(`carol[^\\n]*\\s+down since ${since.slice(0, 19).replace("T", " ")} UTC`),
  );
  await browser.picture("console-down");
});

test("no view is wider than a phone", async (t) => {
  t.after(() => browser.screen(1100, 760));
  await browser.screen(360, 740);
  await browser.colours("dark");
  const hostile = `bob/${encodeURIComponent(HOSTILE)}`;
  const places = {
    "": /carol is down/,
    members: /Membership list/,
    tables: /Replication/,
    "table/alice/invoice?key=11": CHECKED,
    [`table/${hostile}`]: CHECKED,
    "row/alice/invoice/117": CHECKED,
    spaces: /Whole ledger/,
    "space/orders/": /Rule set/,
    [`agreement/${agreement}`]: CHECKED,
    ballots: /Audit trail/,
    verify: /Drop a document/,
  };
  for (const [i, [place, pattern]] of Object.entries(places).entries()) {
    await visit(place, pattern);
    assert.equal(await browser.run(() => document.documentElement.scrollWidth), 360, place);
    await browser.picture(`console-phone-${i}`);
  }
  await browser.colours("light");
});

test("the page says when its member has lost the quorum", async () => {
  await ledger.kill(3);
  await visit("", /cannot reach a quorum.*carol.*down since.*dave.*down since/s);
  await browser.picture("console-stalled");
  const log = await browser.send("/se/log", { type: "browser" });
  assert.deepEqual(
    log.filter(({ source }) => source !== "network"),
    [],
  );
});

test("a ledger of format 2 has tables and spaces, and no rules or agreements", async (t) => {
  const old = await Ledger.start("--names", "alice", "--members", "1", "--format", "2");
  t.after(() => old.stop());
  const run = (line) => old.run("--dir", old.members[0].dir, ...line.split(" "));
  await run("client add share");
  const token = (await run("token add share --may sign-as:share --may read")).trim();
  const post = (operation) => old.post(operation, token);
  for (const prefix of ["_tables/alice/", "_private/alice/_tables/plain/"]) {
    await post({ create_space: { prefix, writers: ["alice"] } });
  }
  const signer = {
    transact: (steps) => post({ transact: { do: steps.do.map((put) => ({ put })) } }),
  };
  await share(signer, "alice", { "schema/t": schema(INVOICE, ["id"]), "table/t/1": { id: "1" } });

  await browser.open(old.apis[0]);
  await browser.sees(/This member requires a token/);
  await browser.run(() => document.getElementById("secret").select());
  await browser.enter(token);
  await browser.sees(/Throughput/);
  for (const [place, pattern] of Object.entries({
    tables: /^(?!.*encrypted).*t\s+alice\s+id, customer/s,
    "row/alice/t/1": /1 inserted/,
    "space/_private/alice/_tables/plain/": /No rules.*not encrypted.*only from format 3/s,
    agreements: /No agreement/,
    ballots: /No ballot is open/,
    "": /cannot survive another failure.*Throughput/s,
  })) {
    await browser.open(`${old.apis[0]}/#/${place}`);
    await browser.sees(pattern);
  }
});
