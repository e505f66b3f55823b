// The offline verifier, opened from a file, with proofs that the program has made.

import assert from "node:assert/strict";
import { copyFileSync, readFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { fileURLToPath, pathToFileURL } from "node:url";

import { text, Verifier } from "../../clients/javascript/index.js";
import {
  changed,
  exec,
  Front,
  IS_LONG,
  Ledger,
  until,
} from "../../clients/javascript/test/support.js";
import { verifyRecordFile } from "../../src/business/verifier/record-file.js";
import { assertAccessible } from "./accessibility.mjs";
import { writeUnchecked } from "./dishonest.mjs";
import { Browser } from "./driver.mjs";

const ROOT = fileURLToPath(new URL("../..", import.meta.url));
const toml = createRequire(join(ROOT, "target/servers/lint/"))("smol-toml");
const source = (name) => readFileSync(join(ROOT, name), "utf8");
const TOOLS = { parseToml: toml.parse, zones: source("src/business/verifier/rules/unpinned-zones.txt") };

const GENESIS = "ledger/genesis.json";
const CHECKED = /Checked in your browser/;
const HOSTILE = "<img src=x onerror=alert(1)>\u202e";
const RULEBOOK = `
edition = 2

[spaces.invoices]
owner = "alice"
writers = ["seller"]

[spaces.invoices.fields]
seller = { type = "member", fixed = true }
buyer = { type = "member", fixed = true }
status = { one_of = ["due", "paid"] }
total = { type = "decimal", readers = ["seller", "buyer"] }
terms = { type = "text", readers = ["seller", "buyer"] }
scan = { type = "document", readers = ["seller"], erasable = true }

[spaces.invoices.totals]
discounted.sum = "discounts.amount"
rest = "total - discounted"

[spaces.accounts]
owner = "alice"
fields.opening = { type = "integer", fixed = true }
totals.sent = { sum = "moves.lines.quantity", per = ["kind", "month(day)"] }
totals.balance = "opening - sent"
totals.fees = { sum = "moves.fee", where.status = "due" }

[spaces.moves]
owner = "alice"
fields.account.refers_to = "accounts"
fields.day = "date"
fields.status = { one_of = ["due", "paid"], default = "due" }
fields.fee = { type = "decimal", places = 2 }
fields.lines.lines = { kind = { one_of = ["eur", "crate"] }, quantity = "integer" }

[spaces.discounts]
owner = "alice"
key = "{invoice}/{number}"
mode = "once"
fields.number = "integer"
fields.invoice.refers_to = "invoices"
fields.amount = { type = "integer", readers = ["invoice.seller", "invoice.buyer"] }
fields.earlier = { type = "decimal", computed = "invoice.discounted" }
rules.small = 'new.amount < get("invoices/" + new.invoice).total'

[spaces.people]
owner = "alice"
forgettable = true
fields.name = { type = "text", optional = true }
fields.size = { type = "integer", optional = true }
fields.sha256 = { type = "text", optional = true }

[spaces.deals]
owner = "alice"
readers = ["bob"]
`;
/** The field `terms` joins the group of `scan`. */
const LATER_RULEBOOK = RULEBOOK.replace(
  'terms = { type = "text", readers = ["seller", "buyer"] }',
  'terms = { type = "text", readers = ["seller"], erasable = true }',
);

const browser = new Browser();
let ledger, openAgreement;

const path = (name) => join(ledger.folder, name);
const write = (name, content) => writeFileSync(path(name), content);

/** Runs a command of the program. Only the arguments in `more` may contain spaces. */
const run = (line, ...more) => ledger.run("--dir", "ledger", ...line.split(" "), ...more);

async function adopt(rulebook) {
  write("rulebook.toml", rulebook);
  await run("rulebook propose rulebook.toml --as alice");
  await run("rulebook approve rulebook.toml --as bob");
}

/** Returns the program's report on a proof, whether it is valid or not. */
async function report(proof, genesis = GENESIS, ...more) {
  const verified = ledger.run("verify", "-o=json", "--genesis", genesis, "--proof", proof, ...more);
  return JSON.parse(await verified.catch((error) => error.stdout));
}

/** Chooses the file `name` in a step of the page, and returns the text of the result. */
async function choose(step, name) {
  const input = await browser.send("/element", { using: "css selector", value: `#${step} input` });
  await browser.send(`/element/${Object.values(input)[0]}/value`, { text: path(name) });

  const read = (id) => {
    const output = document.querySelector(`#${id} [role=status]`);
    return output.querySelector("progress") ? "" : output.innerText;
  };
  return until(`the result for ${name}`, async () => {
    const shown = await browser.run(read, step);
    return shown.startsWith(`File: ${name.split("/").at(-1)}\n`) && shown;
  });
}

/** Asserts that the page shows `pattern`, and has the same verdicts as the program. */
async function assertProof(name, pattern, genesis) {
  const shown = await choose("proof", name);
  assert.match(shown, pattern, name);
  const { ok, proof } = await report(name, genesis);
  assert.equal(shown.includes("✓ Checked"), ok, name);
  for (const { message, result } of proof?.record?.rules ?? []) {
    const row = `${message} ${result.replace("_", " ")}`;
    assert.ok(shown.replace(/\s+/g, " ").includes(row), `${name} lacks "${row}": ${shown}`);
  }
  return shown;
}

async function assertDocument(proof, name, pattern) {
  await choose("proof", proof);
  const shown = await choose("document", name);
  assert.match(shown, pattern, `${name} in ${proof}`);
  assert.equal(/The file matches/.test(shown), (await report(proof, GENESIS, "--file", name)).ok);
}

before(async () => {
  ledger = await Ledger.start("--names", "alice,bob");
  await exec("node", [join(ROOT, "src/business/verifier/build.mjs"), path("verifier.html")]);
  for (const name of ["record-genesis.json", "record-2.proof.json"]) {
    copyFileSync(join(ROOT, "tests/golden", name), path(name));
  }

  // The first is hashed in several pieces, and the second differs only in its last byte.
  write("contract.pdf", `${"0123456".repeat(400_000)}.`);
  write("forged.pdf", `${"0123456".repeat(400_000)}!`);
  write("scan.pdf", "an invoice");

  // These values have no fields, so the rulebook with its private fields would refuse them.
  await run("file put contracts/1 contract.pdf --as alice");
  openAgreement = (await run("file put contracts/2 contract.pdf --with bob --as alice")).trim();
  await run("submit --as alice put --proof hostile.proof", HOSTILE, HOSTILE);

  await adopt(RULEBOOK);
  const invoice = '{"seller":"alice","buyer":"bob","status":"due","total":120.50,"terms":"net 30"}';
  await run("submit --as alice put invoices/1 --attach scan=scan.pdf", invoice);
  await run("disclose invoices/1 --as alice --proof whole.proof");
  await run("disclose invoices/1 --as bob --proof partial.proof");
  await run("submit --as alice put _private/alice/deals/1", HOSTILE);

  await browser.start();
  await browser.open(pathToFileURL(path("verifier.html")).href);
});

after(() => Promise.all([browser.stop(), ledger?.stop()]));

test("the genesis file gives the chain id, and another file does not", async () => {
  assert.match(await choose("genesis", "whole.proof"), /not a genesis file/);
  assert.deepEqual(await browser.texts("section:not([hidden]) > h2"), ["1. Genesis file"]);
  await browser.picture("verifier-start");
  assert.match(await choose("genesis", GENESIS), new RegExp(ledger.chain));
});

test("a record shows its disclosed fields and documents, and the results of rules", async () => {
  await assertProof("partial.proof", /for its lasting fields.*total\s+120\.50\s.*does not show scan/s);
  await assertDocument("partial.proof", "scan.pdf", /shows no document/);
  await assertProof("whole.proof", /alice wrote version 1 of invoices\/1.*meets the private/s);
  assert.deepEqual(await browser.texts("#document [role=status]"), [""]);
  await assertDocument("whole.proof", "scan.pdf", /matches.*field scan of version 1/);
  await assertAccessible(browser, "verifier");
  await browser.picture("verifier-record");
});

test("a document matches only if it was written, and has all its bytes", async () => {
  await run("file get contracts/1 --proof contract.proof");
  await assertDocument("contract.proof", "contract.pdf", /✓ The file matches/);
  await assertDocument("contract.proof", "forged.pdf", /not a document in the proof/);
  await browser.picture("verifier-forged");

  await run(`agreement show ${openAgreement} --proof open.proof`);
  await assertDocument("open.proof", "contract.pdf", /shows no document/);

  // The agreement may have executed after its proof was made.
  await browser.run(() => void (Date.now = () => Infinity));
  assert.doesNotMatch(await assertProof("open.proof", /was open/), /nothing changes|has passed/);
});

test("each kind of proof is shown, and users' text stays text", async () => {
  await run("file put people/1 scan.pdf --as alice");
  const asText = /<img src=x onerror=alert\(1\)>U\+202E/;
  const assertInert = async (name, pattern) => {
    await assertProof(`${name}.proof`, pattern);
    assert.deepEqual(await browser.texts("main :is(img, a[href])"), []);
    await browser.picture(`verifier-kind-${name}`);
  };
  await assertInert("hostile", asText);

  const cases = [
    ["list contracts/", /exactly 1 key under contracts\//],
    ["history --prefix invoices/", /exactly 1 retained version/],
    ["file get people/1", /this forgettable value:.*scan\.pdf/s],
    ["disclose _private/alice/deals/1 --as bob", asText],
    ["rulebook prove invoices/1", /does not compare rules with a rulebook.*consortium verify/],
  ];
  for (const [index, [line, pattern]] of cases.entries()) {
    await run(`${line} --proof ${index}.proof`);
    await assertInert(index, pattern);
  }

  // No command saves the proofs of these queries.
  for (const [route, pattern] of [
    ["erasures", /0 erasures of closed keys under people\//],
    ["closing-requests", /0 requests to close a prefix/],
  ]) {
    const response = await fetch(`${ledger.apis[0]}/v1/${route}?prefix=people/&certified=true`);
    const { proof } = await response.json();
    write(`${route}.proof`, new Verifier(ledger.genesis).check(proof).proof);
    await assertInert(route, pattern);
  }

  await assert.rejects(run("get nothing --proof absent.proof"), /is proved absent/);
  await assertProof("absent.proof", /nothing had no value/);

  await assert.rejects(run("submit --proof rejected.proof --as bob del people/1"), /denied/);
  await assertProof("rejected.proof", /Rejected: this transaction changed nothing/);
  assert.deepEqual(await browser.texts("#proof .good"), []);
});

test("the page computes the totals in a proof as the program does", async () => {
  await run("submit --as alice put accounts/A", '{"opening":10}');
  for (const [index, day] of ["2026-12-31", "2027-01-31", "2027-02-01"].entries()) {
    const move = { account: "A", day, fee: 0.5, lines: [{ kind: "eur", quantity: 2 ** index }] };
    await run(`submit --as alice put moves/${index}`, JSON.stringify(move));
  }
  const { height } = JSON.parse(await run("get moves/2 -o json"));
  await run("submit --as alice del moves/0");

  const cases = [
    ["accounts/A", /balance\.eur 4\s.*fees 1\.00/s],
    ["accounts/A --month 2027-01", /up to the end of 2027-01.*balance\.eur 8\s/s],
    [`accounts/A --at ${height}`, /balance\.eur 3\s.*fees 1\.50/s],
    [`accounts/A --at ${height} --month 2027-01`, /balance\.eur 7\s/],
    ["invoices/1 --partial", /discounted not proved\s+rest not proved/],
  ];
  for (const [index, [line, pattern]] of cases.entries()) {
    const name = `totals-${index}.proof`;
    const { totals } = JSON.parse(await run(`get ${line} --totals -o json --proof ${name}`));
    const shown = (await choose("proof", name)).replaceAll(/\s+/g, " ");
    assert.match(shown, pattern, line);
    for (const [figure, value] of Object.entries(totals)) {
      assert.ok(shown.includes(`${figure} ${value ?? "not proved"}`), `${line}: ${shown}`);
    }
  }
  await browser.picture("verifier-totals");
});

test("a proof says nothing about a time after its block", async () => {
  const lines = [
    "get contracts/1 --at",
    "list contracts/ --at",
    "history --prefix contracts/ --at",
    "diff --prefix contracts/ 1",
  ];
  for (const [index, line] of lines.entries()) {
    const name = `future-${index}.proof`;
    await run(`${line} 2200-01-01 --proof ${name}`);
    const shown = await assertProof(name, /shows nothing about 2200-01-01/);
    assert.doesNotMatch(shown, /at 2200/, line);
    assert.match((await report(name)).statement, /shows nothing about the requested time/, line);
  }
  assert.doesNotMatch((await report("future-0.proof")).statement, /2200-01-01/);
});

test("a changed or unknown file proves nothing", async () => {
  const whole = ledger.read("whole.proof");
  const total = Buffer.from("120.50").toString("hex");
  const cases = {
    value: [changed(whole, whole.indexOf(total) + 1), /proves nothing.*the disclosed value/],
    layout: [`${whole}\n`, /proves nothing.*formatting/],
    mailed: [whole.replaceAll("\n", "\r\n"), /proves nothing.*line ends/],
    marked: [`\ufeff${whole}`, /proves nothing.*its encoding/],
    wide: [Buffer.from(`\ufeff${whole}`, "utf16le"), /proves nothing.*its encoding/],
    packed: ["PK\x03\x04", /ZIP archive, unpack it/],
    later: [whole.replace("record 1", "record 2"), /cannot check this file.*consortium verify/],
  };
  for (const [name, [content, pattern]] of Object.entries(cases)) {
    write(name, content);
    await assertProof(name, pattern);
  }
  assert.equal(await browser.run(() => document.getElementById("document").hidden), true);

  write("trimmed", whole.trimEnd());
  write("half", whole.slice(0, whole.length / 2));
  const reasons = {
    mailed: /rewrote/,
    marked: /rewrote/,
    layout: /rewrote/,
    trimmed: /rewrote/,
    half: /truncated/,
    packed: /ZIP archive/,
  };
  for (const [name, reason] of Object.entries(reasons)) {
    assert.match((await report(name)).faults[0].what, reason, name);
  }
});

test("another genesis file ends a verdict, and a breach is not called a clean record", async () => {
  await assertProof("whole.proof", CHECKED);
  await choose("genesis", "record-genesis.json");
  assert.deepEqual(await browser.texts("#proof [role=status]"), [""]);
  await assertProof("whole.proof", /proves nothing.*another ledger/, "record-genesis.json");
  await browser.picture("verifier-other-ledger");
  await assertProof("record-2.proof.json", /is in breach/, "record-genesis.json");
});

test("a file with the inputs of rules shows the other records", async () => {
  await run("submit --as alice put discounts/", '{"invoice":"1","number":1,"amount":5}');
  await run("submit --as alice put discounts/", '{"invoice":"1","number":2,"amount":7}');
  await run("disclose discounts/1/2 --as alice --with-inputs --proof inputs.proof");
  await choose("genesis", GENESIS);
  const shown = await assertProof("inputs.proof", /meets the private rules.*earlier\s+5/s);
  assert.match(shown, /Other records.*invoices\/1.*net 30.*discounts\/1\/1/s);
});

test("the page joins a record's parts as the program does", async () => {
  await adopt(LATER_RULEBOOK);
  await run("submit --as alice set invoices/1 status=paid");
  await run("disclose invoices/1 --as bob --proof moved.proof");
  await run("disclose _private/alice/deals/1 --as bob --proof deal.proof");
  const deal = JSON.parse(ledger.read("deal.proof"));

  const names = ["whole.proof", "partial.proof", "moved.proof"];
  const [whole, partial, moved] = names.map((name) => JSON.parse(ledger.read(name)));
  const edited = {
    "without parts": { ...whole, parts: [] },
    "without the rulebook": { ...whole, states: [] },
    "with an earlier rulebook": { ...moved, states: partial.states },
    "with another value": { ...whole, parts: [deal] },
  };
  for (const [name, fields] of Object.entries(edited)) {
    write(name, `${JSON.stringify(fields, null, 2)}\n`);
  }

  const verifier = new Verifier(ledger.genesis);
  for (const name of [...names, ...Object.keys(edited)]) {
    const verify = () => verifyRecordFile(verifier, ledger.read(name), TOOLS);
    const { ok, proof } = await report(name);
    if (!ok) {
      assert.throws(verify, /^ProofError: .*(rulebook|not a part of the proved record)/, name);
      continue;
    }
    const { value, hiddenFields, uncertainFields } = verify().record;
    assert.equal(text(value), proof.record.value, name);
    assert.deepEqual(hiddenFields, proof.record.hidden_fields, name);
    assert.deepEqual(uncertainFields, proof.record.uncertain_fields, name);
  }

  await choose("genesis", GENESIS);
  await assertProof("moved.proof", /may be out of date.*replaced terms.*net 30/s);
  await browser.picture("verifier-moved");
  await assertProof("without parts", /No breach is shown, but some private rules were not/);
});

test("a record with an erased field is not suspected of a breach", async () => {
  const invoice = '{"seller":"alice","buyer":"bob","status":"due","total":7,"terms":"net 60"}';
  await run("submit --as alice put invoices/2 --attach scan=scan.pdf", invoice);
  await run("forget invoices/2 --as alice");
  await run("disclose invoices/2 --as alice --proof erased.proof");
  const shown = await assertProof("erased.proof", /✓ This version meets.*may have been erased/s);
  assert.doesNotMatch(shown, /breach|--with-inputs|net 60/);
});

const SECOND_BUSINESS = { skip: !IS_LONG };

test("a building certificate meets its rules, or is in breach", SECOND_BUSINESS, async () => {
  await ledger.stop();
  ledger = await Ledger.start("--names", "mason,sparks,harbour,volt");
  write("rulebook.toml", source("examples/construction/rulebook.toml"));
  for (const { name } of ledger.members) await run(`rulebook propose rulebook.toml --as ${name}`);

  const items = [{ ref: "1", description: "Cable", quantity: 500, unit: "m", rate: 20 }];
  const order = { number: "E1", title: "Wiring", payer: "mason", payee: "sparks", items };
  const line = "agreement propose --as mason --with sparks put orders/";
  await run(`agreement accept ${(await run(line, JSON.stringify(order))).trim()} --as sparks`);
  for (const [index, gross] of [7777.77, 9000].entries()) {
    await run(`submit --as sparks put applications/ {"order":"E1","gross":${gross}}`);
    const certificate = JSON.stringify({ application: `E1/${index + 1}`, gross });
    await run("submit --as mason put certificates/", certificate);
  }

  await run("submit --as mason set certificates/E1/1 status=paid");
  await run("disclose certificates/E1/1 --as sparks --with-inputs --proof paid.proof");

  // A client without its checks certifies more than the order, and retains a penny too much.
  await run('submit --as sparks put applications/ {"order":"E1","gross":11000}');
  const earlier = JSON.parse(text((await (await ledger.client()).get("certificates/E1/2")).value));
  const id = "0".repeat(32);
  const references = { "payee,payer": `mason/mason,sparks/${id}` };
  const record = { ...earlier, application: "E1/3", number: 3, _private: references };
  const figures = { gross: 11000, increase: 2000, retention: 60.01, net_due: 1939.99 };
  const part = `_private/mason/_fields/lasting/mason,sparks/certificates/E1/3/${id}`;
  await writeUnchecked(ledger, { "certificates/E1/3": record, [part]: figures });

  await run("disclose certificates/E1/2 --as sparks --proof alone.proof");

  await ledger.run("archive", "books", "--dir", "ledger/mason");
  const options = "--as sparks --with-inputs --archive books";
  await run(`disclose certificates/E1/2 ${options} --proof met.proof`);
  await run(`disclose certificates/E1/3 ${options} --proof broken.proof`);
  await choose("genesis", GENESIS);
  await assertProof("alone.proof", /were not checked/);
  await assertProof("met.proof", /meets the private rules.*net_due\s+1185\.56/s);
  await assertProof("paid.proof", /increase - retention, or keep its earlier value/);
  await assertProof("broken.proof", /is in breach.*retention must equal.*no more is certified/);
  await assertAccessible(browser, "verifier with a breach");
  await browser.picture("verifier-breach");

  // Whatever is left out, the file is invalid or leaves a rule open, and breaks none.
  const file = JSON.parse(ledger.read("met.proof"));
  const verifier = new Verifier(ledger.genesis);
  for (const list of ["parts", "states"]) {
    for (const [index, item] of file[list].entries()) {
      // The amount of an application does not matter within its five days.
      const isNeeded =
        list === "states" || !text(verifier.disclosure(item).key).includes("/applications/");
      const less = { ...file, [list]: file[list].filter((other) => other !== item) };
      try {
        const { rules } = verifyRecordFile(verifier, `${JSON.stringify(less, null, 2)}\n`, TOOLS);
        const results = rules.map(({ isMet }) => isMet);
        assert.ok(!results.includes(false), `${list} ${index}`);
        assert.equal(results.includes(null), isNeeded, `${list} ${index}`);
      } catch (error) {
        assert.match(`${error}`, /^ProofError: .*(rulebook|not a part of the proved record)/);
      }
    }
  }
});

test("the page has made no request, and its policy would block one", async (t) => {
  // The browser logs every request that the policy blocks.
  assert.deepEqual(await browser.send("/se/log", { type: "browser" }), []);
  assert.equal(await browser.run(() => performance.getEntriesByType("resource").length), 0);

  const front = await Front.before(ledger.apis[0]);
  t.after(() => front.stop());
  const ask = (url) => fetch(url, { mode: "no-cors" }).then(String, (error) => error.name);
  assert.equal(await browser.run(ask, `${front.url}/livez`), "TypeError");
  assert.deepEqual(front.seen, []);
});
