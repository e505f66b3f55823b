// One month of `examples/construction`, from the order's bill to the paid certificate.
//
// After the set-up, the people of Mason and Sparks use only their desks. The expected figures are
// those of the example's README. Set `PICTURES` to a directory to get screenshots and prints.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { fileURLToPath } from "node:url";

import { end, exec, Ledger, until } from "../../clients/javascript/test/support.js";
import { assertAccessible } from "./accessibility.mjs";
import { DeskUser, startDesk } from "./desk-user.mjs";
import { ENTER } from "./driver.mjs";

const RULEBOOK = new URL("../../examples/construction/rulebook.toml", import.meta.url);
const COMPANIES = ["harbour", "mason", "sparks", "volt"];
const PEOPLE = { mason: "Quantity surveyor", sparks: "Contracts manager" };
/** Only answers the desk's health check. `tests/system/desk/mail.rs` tests a real delivery. */
const mailServer = createServer((socket) => {
  socket.on("error", () => {}).on("data", () => socket.write("250 OK\r\n"));
  socket.write("220 localhost\r\n");
}).unref();
await once(mailServer.listen(0, "127.0.0.1"), "listening");
const SETTINGS = `
listen = "127.0.0.1:0"
groups.staff = { write = ["*"], approve = ["*"] }
groups.auditors = { read = ["*"] }

[mail]
server = "127.0.0.1:${mailServer.address().port}"
tls = "none"
from = "desk@mason.example"
`;
const BILL = [
  "Ref\tDescription\tQuantity\tUnit\tRate",
  "3.1\tCable tray 150 mm galvanised, including brackets and fixings\t420.125\tm\t£18.75",
  '3.2\t"Boards, 19"" wide\nwith surge protection"\t2\teach\t£1,061.33',
  "",
].join("\r\n");

const user = new DeskUser();
const desks = {};
let ledger;

async function signIn(company, person, group) {
  const output = await ledger.run(
    "desk",
    "link",
    person,
    "--group",
    group,
    "--desk-dir",
    `${company}-desk`,
  );
  await user.signIn(/http\S+/.exec(output)[0]);
}

before(async () => {
  [ledger] = await Promise.all([
    Ledger.start("--names", COMPANIES.join(), "--members", "4"),
    user.start(),
  ]);
  for (const company of COMPANIES) {
    await ledger.run(
      "rulebook",
      "propose",
      fileURLToPath(RULEBOOK),
      "--dir",
      "ledger",
      "--as",
      company,
    );
  }

  await user.devtools("Emulation.setLocaleOverride", { locale: "en-GB" });
  await user.devtools("Emulation.setTimezoneOverride", { timezoneId: "Europe/London" });
  await user.screen(1366, 800);
  for (const [company, person] of Object.entries(PEOPLE)) {
    desks[company] = await startDesk(ledger, company, `${company}-desk`, SETTINGS);
    await signIn(company, person, "staff");
  }
});

after(async () => {
  await Promise.all([user.stop(), ...Object.values(desks).map(end)]);
  await ledger?.stop();
});

async function visit(company, place, pattern) {
  await user.open(`${ledger.read(`${company}-desk/address`).trim()}/#/${place}`);
  return user.sees(pattern);
}

/** Asserts that no box cuts off or scrolls away any text of the terms, and no figure wraps. */
async function assertWholeTerms() {
  const findCut = () => {
    const isCut = (box) =>
      box.scrollWidth > box.clientWidth + 1 || box.scrollHeight > box.clientHeight + 1;
    const cut = [...document.querySelectorAll(".term, .term *")].filter(isCut);
    const wrapped = [...document.querySelectorAll(".term .figure")].filter(
      (figure) => figure.offsetHeight > 1.5 * parseFloat(getComputedStyle(figure).lineHeight),
    );
    return [...cut, ...wrapped].map((box) => box.textContent);
  };
  for (const width of [320, 390, 600, 720, 900, 1030, 1180, 1366]) {
    await user.screen(width, 800);
    assert.deepEqual(await user.run(findCut), [], `at ${width} pixels`);
  }
}

/** Returns the text of the page as it is printed. */
async function printed(name) {
  if (process.env.PICTURES) {
    const { data } = await user.devtools("Page.printToPDF", {
      paperWidth: 8.27,
      paperHeight: 11.7,
    });
    writeFileSync(join(process.env.PICTURES, `${name}.pdf`), data, "base64");
  }
  await user.devtools("Emulation.setEmulatedMedia", { media: "print" });
  const [text] = await user.texts("body");
  await user.devtools("Emulation.setEmulatedMedia", { media: "" });
  return text;
}

test("the payer pastes the bill from a spreadsheet, and proposes the order", async () => {
  await visit("mason", "space/orders", /No records yet/);
  await user.click("New record");
  await user.fill({
    Number: "E1",
    Title: "Wiring",
    Payer: "Mason",
    Payee: "Sparks",
    Retention: "3%",
  });
  await user.paste("Description", BILL);
  await user.seesInDialog(/Nothing was pasted.*too many columns/);
  await user.paste("Ref", BILL);
  await user.click("Review");
  await user.seesInDialog(/pasted 2 lines.*Unit in line 2: “each” does not fit/s);

  await user.fill({ Unit: "nr" });
  await user.paste("Quantity", "\n");
  await user.seesInDialog(/Line 2: Quantity in Items must be a number/);
  await user.fill({ Quantity: "2" });
  await user.seesInDialog(/Sum\s+£10,000\.00.*signature of Sparks Electrical/s);
  await assertAccessible(user, "bill");
  await user.click("Review");
  await user.seesInDialog(/3\.0%.*420\.125\s+m\s+£18\.75.*19" wide\nwith surge.*£1,061\.33/s);
  await assertWholeTerms();
  await user.click("Sign and propose");
  await user.sees(/when Sparks Electrical accepts/);
});

test("the payee reads the whole order at any width, signs it and applies for payment", async () => {
  await visit("sparks", "inbox", /Waiting for you.*Mason Build Ltd.*£10,000\.00/s);
  await user.click("Orders E1");
  assert.doesNotMatch(await user.sees(/£18\.75.*Signatures/s), /p-[0-9a-f]{12}/);
  await assertWholeTerms();
  await assertAccessible(user, "order");
  await user.click("Accept and sign");
  await user.sees(/the changes took effect/);

  assert.doesNotMatch(await user.visit("record/orders/E1", /Apply for payment/), /Raise a defect/);
  await user.click("Apply for payment");
  await user.fill({ Gross: "£8,000" });
  await user.signAndSave();
  await user.sees(/Applications with this order.*E1\/1.*£8,000\.00/s);
});

test("an action that needs both parties becomes an agreement", async () => {
  await user.click("Propose a variation");
  await user.fill({ Description: "Outside lights\nat  both doors ", Amount: "1500" });
  await user.click("Review");
  await user.seesInDialog(/Outside lights\nat .*£1,500\.00/s);
  assert.deepEqual(await user.texts("dialog .sign"), ["space", "space"]);
  await user.click("Sign and propose");
  await user.sees(/when Mason Build Ltd accepts/);
});

test("a defect takes several photos at once, and only real images get a thumbnail", async () => {
  const { data } = await user.devtools("Page.captureScreenshot", { format: "jpeg" });
  const files = {
    "socket.jpg": Buffer.from(data, "base64"),
    "board.jpg": Buffer.from(data, "base64"),
    "drawing.png":
      '<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9" onload="alert(1)"/>',
  };
  for (const [name, content] of Object.entries(files))
    writeFileSync(join(ledger.folder, name), content);
  const hasThumbnails = async () =>
    /^socket\.jpg[^,]*,board\.jpg[^,]*$/.test(await user.texts(".attachment:has(canvas)")) &&
    (await user.texts('canvas[width="0"]')).length === 0;

  await visit("mason", "record/orders/E1", /Raise a defect/);
  await user.click("Raise a defect");
  const paths = Object.keys(files).map((name) => join(ledger.folder, name));
  await user.fill({
    Location: "Flat 3",
    Description: "No earth\nin the kitchen",
    "Fix by": "06062099",
    Photos: paths.join("\n"),
  });
  await until("the thumbnails in the form", hasThumbnails);
  await assertAccessible(user, "photos");
  await user.signAndSave();

  await visit("sparks", "inbox", /Mark fixed.*6 Jun 2099/s);
  await user.click("Mark fixed");
  await user.sees(/No earth\nin the kitchen.*drawing\.png/s);
  await until("the thumbnails on the record", hasThumbnails);
  await assertAccessible(user, "defect");
  await user.click("Mark fixed");
  await user.fill({ Operative: "Ada Lovelace" });
  await user.signAndSave();
  assert.doesNotMatch(await user.sees(/Version 2/), /Mark fixed/);
});

test("an edit keeps a name, and an erasure takes it from the history and the views", async () => {
  const place = (await user.run(() => location.hash)).slice(2);
  await user.visit("space/defects?search=Lovelace", /1 record/);
  await user.click("Save view");
  await user.enter("Her work");
  await user.sees(/Her work/);

  await user.visit(place, /Personal data\s+Erasable on the record's page: Operative/);
  await user.click("Edit");
  await user.fill({ Operative: "Nobody" });
  await user.click("Review");
  await user.seesInDialog(/Editing or deleting erases nothing/);
  await user.click("Sign and save");
  await user.sees(/Version 3.*Ada Lovelace/s);

  await user.click("Erase…");
  await user.seesInDialog(/cannot be undone.*Operative in all versions/s);
  await assertAccessible(user, "erase");
  await user.click("Erase for good");
  assert.doesNotMatch(await user.sees(/Operative\s+erased/), /Lovelace|Nobody/);
  await user.picture("erased");
  assert.doesNotMatch(await user.visit("space/defects", /1 record/), /Her work/);
});

test("the payer certifies from the inbox with one input, using only the keyboard", async () => {
  await visit(
    "mason",
    "inbox",
    /Certify E1\/1\s+Sparks Electrical.*£8,000\.00\s+Due in [4-6] days.*£1,500\.00.*Close/s,
  );
  await assertAccessible(user, "work");
  await user.choose("Certify");
  await user.sees(/History/);
  await user.choose("Certify");
  assert.equal((await user.texts("dialog :is(input, select, textarea)")).length, 1);

  await user.press("10,000.01");
  await user.seesInDialog(/no more is certified than was ordered/);
  await user.fill({ Gross: "7,777.77" });
  await user.seesInDialog(/Retention\s+£233\.33\s+Net due\s+£7,544\.44/);
  await assertAccessible(user, "certify");
  await user.press(ENTER);
  await user.seesInDialog(/Review and sign.*E1\/1 in Certificates.*£7,544\.44/s);
  await user.choose("Sign and save");
  await user.sees(/^(?!.*Certify).*Certificates with this application.*£7,544\.44/s);
});

test("the order's page is its account", async () => {
  await user.visit("inbox", /£1,500\.00/);
  await user.click("Variations E1/1");
  await user.click("Accept and sign");
  await user.sees(/the changes took effect/);

  const text = await user.visit("record/orders/E1", /^(?=.*Varied\s+£1,500\.00).*Outside lights/s);
  for (const figure of [
    /Certified\s+£7,777\.77/,
    /Retained\s+£233\.33/,
    /Owed\s+£7,544\.44/,
    /Flat 3/,
  ]) {
    assert.match(text, figure);
  }
  await assertAccessible(user, "account");
  assert.match(await printed("account"), /£18\.75.*Flat 3.*How to verify/s);
});

test("a taken number is refused beside its field, before any rule about its totals", async () => {
  await user.visit("space/orders", /1 record/);
  await user.click("New record");
  await user.fill({ Number: "E1", Title: "Alarms", Payer: "Mason", Payee: "Sparks" });
  await user.click("Review");
  assert.match(await user.problemBeside("Number"), /This record exists already/);
  await user.picture("exists");
  await user.click("Cancel");
});

test("a list adds up only what is asked for, and is saved and exported", async () => {
  // A page past the end of the list shows its last one.
  await user.visit("space/certificates?page=9", /E1\/1.*1 record/s);
  await user.click("Columns");
  await user.click("Gross");
  await user.click("Total of Retention");
  await assertAccessible(user, "columns");
  await user.click("Apply");
  await user.sees(/£7,777\.77/);
  assert.deepEqual(await user.texts("tfoot .figure"), ["£7,544.44"]);

  await user.click("Save view");
  await user.enter("To pay");
  await user.sees(/To pay/);
  assert.doesNotMatch(await user.visit("space/certificates", /To pay/), /£7,777\.77/);
  await user.click("To pay");
  await user.sees(/£7,777\.77/);
  await user.screen(390, 844);
  await user.click("E1/1");
  await user.sees(/History/);
  await user.send("/back");
  await user.sees(/1 record/);
  const overflow = () => {
    const { scrollWidth, clientWidth } = document.querySelector(".records");
    return innerWidth < 500 ? scrollWidth - clientWidth : 0;
  };
  await assertAccessible(user, "list", async () => assert.equal(await user.run(overflow), 0));

  const workbook = await user.download("Export", /^certificates\.xlsx$/);
  await exec("python3", ["-m", "zipfile", "-e", workbook, join(ledger.folder, "workbook")]);
  assert.match(ledger.read("workbook/xl/worksheets/sheet1.xml"), /<v>7544\.44<.*<v>7777\.77</);
  const cells = ledger.read("workbook/xl/sharedStrings.xml");
  const headings = cells.slice(0, cells.indexOf("Stamp")).match(/<\/si>/g);
  assert.equal(headings.length, (await user.texts("thead th:not(.select)")).length);
  await user.click("Delete the saved view");
  assert.doesNotMatch(await user.sees(/is deleted/), /To pay/);
});

test("the paid certificate prints with the digest of a proof that verifies", async () => {
  await user.visit("inbox", /Mark paid.*£7,544\.44/s);
  await user.click("Mark paid");
  await user.sees(/History/);
  await user.click("Mark paid");
  await user.seesInDialog(/due\s+→\s+paid/);
  await user.click("Sign and save");
  await user.sees(/Status\s+paid.*Version 2/s);

  // The browser's own dialog would wait for a person.
  await user.run(() => void (globalThis.print = () => (globalThis.hasPrinted = true)));
  const proof = await user.download("Print", /^certificates-E1-1\.proof$/);
  await until("the print", () => user.run(() => globalThis.hasPrinted));
  const paper = await printed("certificate");
  const digest = createHash("sha256").update(readFileSync(proof)).digest("hex");
  for (const fact of ["£7,544.44", "certificates/E1/1", ledger.chain, digest])
    assert.ok(paper.includes(fact), fact);
  assert.doesNotMatch(paper, /Inbox|Download proof/);

  const verdict = await ledger.run("verify", "--genesis", "ledger/genesis.json", "--proof", proof);
  assert.match(verdict, /7544\.44/);
  await visit("sparks", "record/orders/E1", /Owed\s+£0\.00/);
});

test("a reader learns which right is missing, and sets up email", async () => {
  await signIn("mason", "Auditor", "auditors");
  assert.doesNotMatch(await user.visit("space/orders", /1 record/), /New record/);
  assert.match(String(await user.texts(".read-only")), /write/);
  await user.visit("inbox", /Close/);
  await user.click("Email settings");
  await user.fill({ Address: "audit@elsewhere.example", "How often": "At most once a day" });
  await user.click("Save");
  await user.seesInDialog(/That failed/);
  await user.fill({ Address: "audit@mason.example" });
  await user.click("Save");
  await user.sees(/You will get email/);

  await user.click("Email settings");
  assert.equal(await user.run((select) => select.value, await user.control("How often")), "1440");
  await assertAccessible(user, "email");
  const log = await user.send("/se/log", { type: "browser" });
  assert.deepEqual(
    log.filter(({ source }) => source !== "network"),
    [],
  );
});

test("numbers and dates are read and shown exactly in each locale", async () => {
  // A case has the locale, the typed text, the unit, and what is shown, or null if it is refused.
  const cases = [
    ["en-GB", "420.125", "m", "420.125 m"],
    ["en-GB", "-£23,040.38", "GBP", "-£23,040.38"],
    ["en-GB", "−.5 GBP", "GBP", "-£0.5"],
    [
      "en-GB",
      "9007199254740993.10000000000000000001",
      "",
      "9,007,199,254,740,993.10000000000000000001",
    ],
    ...["12,50", "0,125", "1.2.3", "€5", "5%", "1£5", "£", "1e3", "--1"].map((typed) => [
      "en-GB",
      typed,
      "GBP",
      null,
    ]),
    ["de-DE", "1.250", "EUR", "1.250 €"],
    ["de-DE", "1250,125 €", "EUR", "1.250,125 €"],
    ["de-DE", "12.50", "", null],
    ["de-DE", "5%", "%", "5 %"],
    ["fr-FR", "1\u202f250,5", "EUR", "1 250,5 €"],
    ["fr-FR", "1.250", "EUR", null],
    ["en-IN", "12,34,567.5", "INR", "₹12,34,567.5"],
    ["en-GB", "03/04/2027", "date", "3 Apr 2027"],
    ["en-GB", "3 Oct 2026", "date", "3 Oct 2026"],
    ["en-GB", "31 Feb 2026", "date", null],
    ["en-US", "3/4/2027", "date", "Mar 4, 2027"],
    ["de-DE", "2027-05-03", "date", "03.05.2027"],
    ["de-DE", "30.02.2027", "date", null],
    ["de-DE", "03.04.27", "date", null],
  ];
  const show = async (locale, typed, unit) => {
    const { amount, dayInWords, readAmount, readDay } = await import(
      `/page/desk/locale.js#${locale}`
    );
    if (unit === "date") return readDay(typed) && dayInWords(readDay(typed));
    const digits = readAmount(typed, { unit });
    return digits && amount(digits, { unit });
  };
  for (const [locale, typed, unit, shown] of cases) {
    await user.devtools("Emulation.setLocaleOverride", { locale });
    assert.equal(await user.run(show, locale, typed, unit), shown, `${typed} in ${locale}`);
  }
});

test("a paste keeps the quotes that belong to the text", async () => {
  const rows = [
    ['"Heroes"', "1"],
    ['"Weird', "2"],
    ["Plain", ""],
    ['Mix 12"', "4"],
  ];
  const parse = async (text) => (await import("/page/desk/lines.js")).pastedRows(text);
  assert.deepEqual(await user.run(parse, rows.map((cells) => cells.join("\t")).join("\n")), rows);
});
