// The page as a clerk uses it: tables, downloads, search, history, agreements and documents.
//
// Set `PICTURES` to a directory to get screenshots. The manual shows the top of `clerk-table.png`.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, afterEach, before, test } from "node:test";

import { bytes, hex } from "../../clients/javascript/bytes.js";
import * as noble from "../../clients/javascript/crypto.js";
import { chance, changing, Front, Ledger, until } from "../../clients/javascript/test/support.js";
import { assertAccessible } from "./accessibility.mjs";
import { Browser, DOWN, ENTER, TAB, UP } from "./driver.mjs";

const CHECKED = /Checked in your browser/;
const HOSTILE = "<img src=x onerror=alert(1)>\u202Eevil\u200B";
/** More than one page of a list. */
const CLAIMS = 620;
const NAMES = ["Baltic Freight", "Nordwind AG", "Tern & Sons", "Müller Bau", "Harbour Foods"];
const CAUSES = ["water damage", "theft", "collision", "storm", "fire", "lost cargo", "glass"];

const browser = new Browser();
let ledger, front, alice, bob;

before(async () => {
  [ledger] = await Promise.all([
    Ledger.start("--names", "alice,bob", "--members", "2"),
    browser.start(),
  ]);
  await browser.screen(1200, 820);
  front = await Front.before(ledger.apis[0]);
  [alice, bob] = await Promise.all([ledger.named(0, "claims"), ledger.named(1, "audit")]);
  await alice.createSpace("claims/", { writers: ["alice", "bob"] });
  await write(
    alice,
    Array.from({ length: CLAIMS }, (_, i) => [`claims/C-${1000 + i}`, claim(i)]),
  );
  await browser.open(`${front.url}/#/about`);
  await trust();
});

afterEach(() => {
  front.meddle = null;
});

after(async () => {
  front?.stop();
  await Promise.all([browser.stop(), ledger?.stop()]);
});

function claim(i) {
  const amount = `${((i * 7919) % 9000) + 80}.${["00", "50", "25"][i % 3]}`;
  const filed = `2026-0${1 + (i % 9)}-${10 + (i % 19)}`;
  const rest = `"filed":"${filed}","status":"${i % 4 ? "open" : "paid"}"`;
  return `{"customer":"${NAMES[i % 5]}","cause":"${CAUSES[i % 7]}","amount":${amount},${rest}}`;
}

async function trust() {
  await browser.sees(/enter the chain id/);
  await browser.run(() => document.getElementById("chain").select());
  await browser.enter(ledger.chain);
  await browser.sees(/You trust the chain id/);
}

/** Waits until the page's member has certified a write. */
const certified = ({ height }) =>
  until("the first member", async () => {
    return (await (await fetch(`${ledger.apis[0]}/v1/spaces`)).json()).height >= height;
  });

async function write(client, pairs) {
  await certified(await client.transact({ do: pairs.map(([key, value]) => ({ key, value })) }));
}

const run = (...words) => ledger.run(...words, "--dir", "ledger", "--as", "alice");
const focused = () => browser.run(() => document.activeElement.innerText);
const settled = () =>
  until("the table", () => browser.run(() => !document.querySelector('[aria-busy="true"]')));

/** Returns the cells of the table's column at `position`, which counts from 1. */
async function column(position) {
  await settled();
  return browser.texts(`.sheet td:nth-child(${position})`);
}

async function filter(label, typed) {
  await browser.run((it) => document.querySelector(`[aria-label^="${it}"]`).select(), label);
  await browser.devtools("Input.insertText", { text: typed });
}

async function search(typed, pattern) {
  await browser.visit("about", /What is checked/);
  await browser.press("/");
  await browser.enter(typed);
  return browser.sees(pattern);
}

/** Returns the name of the downloaded file, followed by its lines. */
async function download() {
  await settled();
  await browser.click("Download CSV");
  const isSaved = (file) => file.endsWith(".csv");
  const name = await until("the file", () => readdirSync(browser.downloads).find(isSaved));
  const content = readFileSync(join(browser.downloads, name), "utf8");
  rmSync(join(browser.downloads, name));
  return [name, ...content.split("\r\n").slice(0, -1)];
}

async function assertInert() {
  const text = await browser.sees(/<img src=x onerror=alert\(1\)>U\+202EevilU\+200B/);
  assert.doesNotMatch(text, /[\u202E\u200B]/);
  assert.deepEqual(await browser.texts("main img"), []);
}

test("a space is a table that can be filtered, sorted and downloaded", async () => {
  await browser.visit("spaces", CHECKED);
  await browser.click("claims/");
  await browser.sees(/Checked.*Read all 620 records, as of block \d+\..*Rows 1 to 25 of 620/s);
  const fields = ["customer", "cause", "amount", "filed", "status"];
  assert.deepEqual(await browser.texts(".sheet th button"), [
    "Key",
    ...fields,
    "Signed by",
    "Written (UTC)",
  ]);
  const first = [
    "C-1000",
    "Baltic Freight",
    "water damage",
    "80.00",
    "2026-01-10",
    "paid",
    "alice/claims",
  ];
  assert.deepEqual((await browser.texts(".sheet tr:first-child td")).slice(0, -1), first);

  await filter("Filter status", "=Open");
  await filter("Filter amount", ">5000");
  await browser.click("amount");
  await browser.click("amount");
  const all = Array.from({ length: CLAIMS }, (_, i) => ({
    key: `C-${1000 + i}`,
    ...JSON.parse(claim(i)),
  }));
  const large = all
    .filter((it) => it.status === "open" && it.amount > 5000)
    .sort((a, b) => b.amount - a.amount);
  const keys = large.map((it) => it.key);
  assert.deepEqual(await column(1), keys.slice(0, 25));
  await browser.picture("clerk-table");
  const [name, head, ...rows] = await download();
  assert.match(name, /^claims-block-\d+\.csv$/);
  assert.equal(
    head,
    `\uFEFF"key",${fields.map((it) => `"value.${it}"`)},"value","state","version","signer","time"`,
  );
  assert.deepEqual(
    rows.map((it) => /C-\d+/.exec(it)[0]),
    keys,
  );

  // The choice survives a visit to an entry without another read, and also a reload.
  await browser.click("Next");
  await browser.click(keys[25]);
  await browser.sees(/History/);
  front.seen.length = 0;
  await browser.send("/back");
  await browser.sees(/Rows 26 to 50/);
  assert.ok(!front.seen.some(({ url }) => url.startsWith("/v1/list")));
  await browser.send("/refresh");
  await browser.sees(/Read all 620/);
  assert.deepEqual(await column(1), keys.slice(25, 50));

  await filter("Filter amount", ">5,000");
  await browser.sees(/No record matches the filters. Write numbers without commas/);

  await browser.click("Clear filters");
  await filter("Filter filed", "2026-02..2026-03");
  await filter("Find", "MÜLL");
  const { length } = all.filter(
    (it) => /2026-0[23]/.test(it.filed) && it.customer === "Müller Bau",
  );
  await browser.sees(new RegExp(`of ${length} that match`));
  assert.deepEqual(await browser.texts(".sheet mark"), Array(Math.min(length, 25)).fill("Müll"));
});

test("the keyboard filters, sorts, crosses pages and opens an entry", async () => {
  await browser.visit("keys/claims/", /Read all 620/);
  await settled();
  await until("the first heading", async () => {
    await browser.press(TAB);
    return (await focused()) === "Key";
  });
  await browser.press(`${ENTER}${ENTER}${TAB}C-10`);
  assert.equal((await column(1))[0], "C-1099");
  await browser.press(DOWN.repeat(26));
  assert.equal(await focused(), "C-1074");
  await browser.press(UP + ENTER);
  await browser.sees(/claims\/C-1075.*History/s);
});

test("numbers keep all their digits, and the download has no formulas", async () => {
  const numbers = [
    "-12.50",
    "0.1",
    "0.10000000000000000001",
    "9",
    "1e1",
    "9007199254740992",
    "9007199254740993",
  ];
  const texts = ["=1+1", " \u200B@a", "007", "a;=1", 'say "x"', "true", "\u0007"];
  const value = (i) => `{"n":${numbers[i]},"=t":${JSON.stringify(texts[i])}}`;
  await write(
    bob,
    numbers.map((_, i) => [`exact/${9 - i}`, value(i)]),
  );
  await browser.visit("keys/exact/?sort=.n", /Read all 7/);
  assert.deepEqual(await column(2), numbers);
  const cells = async () =>
    (await download()).slice(2).map((it) => /^"exact\/\d".(.*).""."present"/.exec(it)[1]);
  assert.deepEqual(await cells(), [
    `"-12.50","'=1+1"`,
    `"0.1","' \u200B@a"`,
    `"json:0.10000000000000000001","'007"`,
    `"9","a;'=1"`,
    `"json:1e1","say ""x"""`,
    `"json:9007199254740992","'true"`,
    `"json:9007199254740993","json:""\\u0007"""`,
  ]);
  await browser.run(() => (document.querySelector("select").value = ";"));
  assert.equal((await cells())[0], `"-12,50";"'=1+1"`);
  await filter("Filter n", ">9007199254740992");
  assert.deepEqual(await column(2), ["9007199254740993"]);
});

test("fields agree with JSON.parse, also in damaged values", async () => {
  const sample =
    '{"a": [1, {"b": "}"}], "\\u00e4": "x\\",:", "__proto__": {}, "": -1.50e3, "d": null}';
  const [random, pieces] = [chance(57), ["", '"', "{", "}", "[", "]", ",", ":", "\\", " ", "1"]];
  const damaged = () => {
    const at = random(sample.length);
    return sample.slice(0, at) + pieces[random(pieces.length)] + sample.slice(at + random(4));
  };
  const cases = [sample, ...Array.from({ length: 2000 }, damaged)];
  const read = async (all) => {
    const { fieldsOf } = await import("/page/fields.js");
    return all.map((it) => fieldsOf(it)).map((it) => it && [...it]);
  };
  const [repeated, ...found] = await browser.run(read, ['{"a":1,"\\u0061":2}', ...cases]);
  assert.equal(repeated, null);
  for (const [i, fields] of found.entries()) {
    // One change can also repeat the empty name.
    if (!fields) assert.ok(/"":.*"":/.test(cases[i]) || !isJson(cases[i]), cases[i]);
    else {
      const parsed = fields.map(([name, json]) => [name, JSON.parse(json)]);
      assert.deepEqual(Object.fromEntries(parsed), JSON.parse(cases[i]), cases[i]);
    }
  }
});

function isJson(text) {
  try {
    return JSON.parse(text) !== undefined;
  } catch {
    return false;
  }
}

test("a hostile writer cannot add markup or displace the common columns", async () => {
  const junk = (i) =>
    JSON.stringify(Object.fromEntries(Array.from({ length: 250 }, (_, j) => [`${i}-${j}`, 1])));
  const odd = `{"__proto__":"p","constructor":"c","${HOSTILE}":"${HOSTILE}"}`;
  await write(
    bob,
    Array.from({ length: 19 }, (_, i) => [`odd/!${i}`, junk(i)]),
  );
  await write(bob, [
    ["odd/a", odd],
    [`odd/${HOSTILE}`, odd],
    ["odd/b", '{"amount":1,"amount":2}'],
    ["odd/c", "[".repeat(10_000)],
    ["odd/d", Uint8Array.of(0xff, 0)],
    ["odd/e", "שלום 120"],
  ]);
  const text = await browser.visit("keys/odd/", /Read all 25.*Only the 30 most common fields/s);
  const headings = await browser.texts(".sheet th button");
  assert.deepEqual([headings.length, ...headings.slice(1, 3)], [34, "__proto__", "constructor"]);
  assert.match(text, /\{"amount":1,"amount":2\}.*hexff00.*שלום 120/s);
  await assertInert();
  await browser.picture("clerk-hostile");
  const [, head, ...rows] = await download();
  assert.equal(head.split('","').length, 256 + 6);
  assert.ok(
    rows.some((it) => it.includes('""9-249"":1')),
    "a value that does not fit stays whole",
  );
  await filter("Filter __proto__", "p");
  assert.equal((await column(1)).length, 2);
  await browser.visit("key/odd/a", /__proto__\s+p/);
  await assertInert();
  await search("onerror", /Searched all/);
  await assertInert();
});

test("a search finds part of a key or value, and says how much it has covered", async () => {
  await search("-1617", /Searched all 652 records, as of block.*claims\/C-1617.*amount/s);
  assert.deepEqual(await browser.texts(".finder mark"), ["-1617"]);
  await search("no such words", /Nothing was found.*Searched all 652/s);
  await search("cargo", /Found 50 so far.*Searched only the first 349 records/s);
  await browser.picture("clerk-search");
  await browser.click("Continue");
  await browser.sees(/Searched all 652/);
  assert.equal((await browser.texts(".finder tbody tr")).length, 88);
});

test("reading can be stopped, and continues in the same state", async () => {
  let release;
  const held = new Promise((resolve) => (release = resolve));
  const expired = { status: 410, body: '{"code": "pruned", "message": "gone"}' };
  front.meddle = (path, forward) =>
    path.includes("state=") ? held.then(() => expired) : forward();
  await browser.visit("keys/claims/", /Read 500 records so far/);
  await browser.click("Stop");
  await browser.sees(/Read only the first 500 records/);
  assert.match((await download())[0], /-incomplete\.csv$/);
  await write(bob, [["claims/C-9999", claim(0)]]);
  release();
  await browser.click("Continue");
  await browser.sees(/Read all 620 records/);

  const [real, forged] = ["Tern", "Fern"].map((it) => hex(bytes(it)));
  front.meddle = changing((body, path) =>
    path.includes("state=") ? body.replaceAll(real, forged) : body,
  );
  assert.doesNotMatch(await browser.visit("keys/claims/", /The proof is invalid/), /Fern|Checked/);
});

test("a table that is full says so, and continues with the next part", async (t) => {
  t.after(() => browser.send("/refresh"));
  const entriesUntilFull = await browser.run(async () => {
    const { Sheet } = await import("/page/sheet.js");
    const [sheet, large] = [new Sheet(), { key: [], text: "x".repeat(100_000) }];
    while (!sheet.isFull) sheet.add(large);
    // The rest of this test uses a lower limit.
    Object.defineProperty(Sheet.prototype, "isFull", {
      get() {
        return this.items.length >= 400;
      },
    });
    return sheet.items.length;
  });
  assert.ok(entriesUntilFull < 2000);
  await browser.visit("keys/claims/?where:key=C-1", /only a part.*only the first 400 records/s);
  await browser.click("Read the next part");
  await browser.sees(/starts after earlier keys.*Read 221 records.*of 220 that match.*C-1400/s);
});

test("a history highlights what each version changed, and who signed it", async () => {
  const [key, first] = ["claims/C-1001", JSON.parse(claim(1))];
  const note = (days) => `${"The usual terms apply. ".repeat(9)}Pay within ${days} days.`;
  await write(bob, [[key, JSON.stringify({ ...first, amount: 7200.5, note: note(30) })]]);
  await write(alice, [
    [key, JSON.stringify({ ...first, amount: 7200.5, note: note(90), status: "paid" })],
  ]);
  const text = await browser.visit(
    `key/${key}`,
    /3\s+status.*alice\/claims.*2\s+amount.*bob\/audit/s,
  );
  assert.match(text, /customer\s+Nordwind AG.*Pay within 30 days\. → .*Pay within 90 days/s);
  assert.deepEqual(await browser.texts(".history del"), ["open", "30", "7999.50"]);
  assert.deepEqual((await browser.texts(".history mark")).slice(0, 3), ["paid", "90", "7200.5"]);
  await browser.picture("clerk-history");
});

test("an agreement reads as its terms", async () => {
  const settled = claim(2).replace("6918.25", "6500.00").replace("open", "settled");
  const changes = [
    { key: "claims/C-1002", value: settled },
    { key: "claims/C-1003", value: null },
  ];
  const conditions = [
    { key: "claims/C-1002", version: 1 },
    { key: "payments/C-1002\u200D", value: null },
  ];
  const proposed = await bob.agreements.propose(["alice"], { if: conditions, do: changes });
  await certified(proposed);
  await browser.visit("agreements", /Set claims\/C-1002 and 1 more change.*amount 6500\.00/s);
  const place = `agreement/${proposed.agreement}`;
  const text = await browser.visit(
    place,
    /bob\/audit proposed these terms to alice\. .* if alice accepts by/,
  );
  assert.match(
    text,
    /Set claims\/C-1002 to:.*amount\s+6918\.25 → 6500\.00.*Delete claims\/C-1003\./s,
  );
  assert.match(text, /claims\/C-1002 is at version 1\.\s+payments\/C-1002U\+200D does not exist\./);
  await browser.picture("clerk-agreement");
  await certified(await alice.agreements.accept(proposed.agreement));
  assert.doesNotMatch(await browser.visit(place, /the terms took effect at/), /→/);
});

test("an agreement on an update shows its title, its fields and all its records", async () => {
  const title = "<img src=x> close two claims";
  const set = {
    keys: ["claims/C-1004", "claims/C-1005"],
    fields: '{"status":"<b>closed</b>"}',
    expected: '{"status":"open"}',
  };
  const propose = { parties: ["alice"], seconds: 3600, title, update: { set: [set] } };
  await ledger.run("submit", JSON.stringify({ propose }), "--dir", "ledger", "--as", "bob");
  const listed = async () => (await alice.agreements.list("alice").next()).value.agreements;
  const { id } = await until("the proposal", async () => (await listed()).find((it) => it.title));

  await browser.visit("agreements", /<img src=x> close two claims.*Open it to read its 2 changes/s);
  const text = await browser.visit(`agreement/${id}`, /proposer calls them .?<img src=x> close/);
  assert.match(text, /in 2 existing records:.*<b>closed<\/b>.*before:.*"open".*C-1004.*C-1005/s);
  assert.doesNotMatch(text, /_title|_update/);
  await browser.picture("clerk-update");
  await certified(await alice.agreements.reject(id));
});

test("a hand-over by many puts fits on one screen, and unfolds in full", async () => {
  const changes = Array.from({ length: 100 }, (_, i) => ({
    key: `packs/${100 + i}`,
    value: JSON.stringify({ serial: 100 + i, holder: "alice" }),
  }));
  const proposed = await bob.agreements.propose(["alice"], { do: changes });
  await certified(proposed);

  const place = `agreement/${proposed.agreement}`;
  await browser.visit(place, /All 100 records get these values:\s+holder\s+alice.*serial 199/s);
  const isOnScreen = () =>
    document.querySelector("main summary").getBoundingClientRect().bottom < innerHeight;
  assert.ok(await browser.run(isOnScreen));
  await assertAccessible(browser, "clerk-hand-over");

  await browser.run(() => document.querySelector("main summary").click());
  await browser.sees(/Set packs\/100 to:.*Set packs\/199 to:/s);
  await certified(await alice.agreements.reject(proposed.agreement));
});

test("a table's rows are in view at once, also on a phone", async () => {
  await browser.visit("keys/claims/", /Read all/);
  await settled();
  await assertAccessible(browser, "clerk-rows", async () => {
    const isHigh = () =>
      document.querySelector(".sheet td").getBoundingClientRect().top < 0.45 * innerHeight;
    assert.ok(await browser.run(isHigh));
  });
  for (const [place, pattern] of [
    ["", /Newest blocks/],
    ["spaces", /Usage/],
    ["key/claims/C-1001", /History/],
  ]) {
    await browser.visit(place, pattern);
    await assertAccessible(browser, `clerk-view-${place.split("/")[0]}`);
  }
});

test("a dropped document is checked against an entry, or found among the entries", async () => {
  const secret = "5e".repeat(32);
  const record = async (file, content) => {
    writeFileSync(join(ledger.folder, file), content);
    const sha256 = createHash("sha256").update(content).digest("hex");
    const value = {
      name: "contract.pdf",
      size: content.length,
      sha256,
      id: "1d".repeat(16),
      secret,
    };
    await write(bob, [["contracts/7", JSON.stringify(value)]]);
  };
  const drop = (file, pattern) =>
    browser.drop(join(ledger.folder, file)).then(() => browser.sees(pattern));
  const signed = Buffer.alloc((2 << 20) + 57, "terms");
  await record("draft.pdf", "abc");
  await record("signed.pdf", signed);
  writeFileSync(join(ledger.folder, "changed.pdf"), signed.fill("!", 1 << 20, (1 << 20) + 1));

  for (const place of ["keys/contracts/", "key/contracts/7"]) {
    assert.ok(
      !(await browser.visit(place, /contract\.pdf.*hidden/s)).includes(secret.slice(0, 20)),
    );
  }
  await drop("signed.pdf", /✓ The file matches\. signed\.pdf .* version 2, signed by bob\/audit/);
  await browser.picture("clerk-document");
  await drop("draft.pdf", /matches only an earlier version\. draft\.pdf .* version 1/);
  await drop("changed.pdf", /does not match\. changed\.pdf differs from every retained version/);
  await browser.visit("about", /What is checked/);
  await drop("signed.pdf", /✓ The file matches.*Searched all.*contracts\/7/s);
  await browser.picture("clerk-document-search");
  writeFileSync(join(ledger.folder, "row.proof"), '{\n  "attachment": "00",\n  "proof": ""}');
  await drop("row.proof", /This file proves nothing/);
  await browser.visit("keys/contracts/", CHECKED);
  await download();
  await browser.sees(/contains the keys that decrypt the documents/);
  await browser.visit("keys/exact/", CHECKED);
  await drop("signed.pdf", /None of the searched records has.*Only keys under exact\//s);

  await browser.visit("key/contracts/7", CHECKED);
  await browser.click("Change");
  await browser.sees(/Not checked/);
  assert.doesNotMatch(await drop("signed.pdf", /matches, according to this member/), /✓/);
  await trust();
  assert.deepEqual(
    front.seen.filter(({ method }) => method !== "GET"),
    [],
  );

  const digests = async (count) => {
    const { sha256Of } = await import("/page/sha256.js");
    const of = (_, length) => sha256Of(new Blob(["x".repeat(length)]), () => {});
    return Promise.all(Array.from({ length: count }, of));
  };
  for (const [length, digest] of (await browser.run(digests, 130)).entries()) {
    assert.equal(digest, createHash("sha256").update("x".repeat(length)).digest("hex"));
  }
});

test("the console's cryptography agrees with the libraries and with ZIP-215", async () => {
  const lengths = [0, 1, 55, 56, 63, 64, 65, 119, 120, 1023, 1024, 1025, 2048, 3073, 9000];
  const draw = chance(8);
  const inputs = lengths.map((length) => Uint8Array.from({ length }, () => draw(256)));
  const digests = async (all) => {
    const { blake3, hash, sha256, startSha256 } = await import("/page/crypto.js");
    return all.map((digits) => {
      const data = Uint8Array.fromHex(digits);
      const inPieces = startSha256().update(data.subarray(0, 70)).update(data.subarray(70));
      const found = [blake3(data), hash("map", data), sha256(data), inPieces.digest()];
      return found.map((digest) => digest.toHex());
    });
  };
  const { blake3, hash, sha256 } = noble;
  assert.deepEqual(
    await browser.run(digests, inputs.map(hex)),
    inputs.map((data) => [blake3(data), hash("map", data), sha256(data), sha256(data)].map(hex)),
  );

  const lines = readFileSync(new URL("../golden/taming.txt", import.meta.url), "utf8").split("\n");
  const vectors = lines.filter((line) => /^\w/.test(line)).map((line) => line.split(" "));
  const verdicts = async (all) => {
    const { isSigned } = await import("/page/crypto.js");
    return all.map(([message, key, signature]) =>
      isSigned(...[key, signature, message].map((digits) => Uint8Array.fromHex(digits))),
    );
  };
  assert.equal(vectors.length, 12);
  assert.deepEqual(
    await browser.run(verdicts, vectors),
    vectors.map((vector) => vector[3] === "holds"),
  );
});

test("forgettable values are read, and erased, encrypted and closed ones are named", async () => {
  await alice.createSpace("people/", { writers: ["alice"], forgettable: true });
  await alice.put("people/1", '{"city":"Bergen"}');
  await alice.put("people/2", '{"city":"Bergamo"}');
  await alice.entries().forget("people/2");
  await run("space", "create", "_private/alice/deals/", "--readers", "alice", "--writers", "alice");
  await run("submit", "put", "_private/alice/deals/1", '{"city":"Bergen"}');
  await run("space", "create", "books/", "--writers", "everybody");
  await write(
    bob,
    [2024, 2025, 2026].map((year) => [`books/${year}/1`, '{"city":"Bergen"}']),
  );
  await run("space", "close", "books/2025/", "--archive", "books");
  ledger.forgetArchives();
  await write(bob, [["claims/tick", "tock"]]);

  await browser.visit("blocks", /closing books\/2025\//);
  await browser.click("confirm closing books/2025/");
  await browser.sees(/Checked.*Prefix\s+books\/2025\/.*Archive\s+\S*books/s);

  await browser.visit("keys/people/", /1 erased.*1\s+Bergen.*2\s+forgotten/s);
  assert.match((await download())[3], /^"people\/2","","","forgotten"/);
  await browser.visit("keys/books/", /Read 2 records.*left out: books\/2025\/.*2024\/1.*2026\/1/s);
  await browser.picture("clerk-closed");
  await browser.visit("keys/books/2025/", /left out: books\/2025\//);
  const text = await search(
    "berg",
    /Searched \d+ records, as.*1 encrypted, 1 erased.*left out: books\/2025/,
  );
  assert.deepEqual(text.match(/\S+(?=\s+city Berg)/g), [
    "books/2024/1",
    "books/2026/1",
    "people/1",
  ]);
});

test("no view is wider than a phone, and none has logged an error", async () => {
  await browser.screen(360, 740);
  await browser.colours("dark");
  const places = {
    "keys/claims/": /Read all/,
    "key/claims/C-1001": CHECKED,
    "search/-1617": /Searched \d+ records,/,
  };
  for (const [i, [place, pattern]] of Object.entries(places).entries()) {
    await browser.visit(place, pattern);
    assert.equal(await browser.run(() => document.documentElement.scrollWidth), 360, place);
    await browser.picture(`clerk-phone-${i}`);
  }
  const log = await browser.send("/se/log", { type: "browser" });
  assert.deepEqual(
    log.filter(({ source }) => source !== "network"),
    [],
  );
});
