// One company's desk with every type of field, different rights, and 100,000 rows.
//
// It prints how long the first rows took. Set `PICTURES` to a directory to get screenshots.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";

import { end, Ledger, until } from "../../clients/javascript/test/support.js";
import { assertAccessible } from "./accessibility.mjs";
import { DeskUser, startDesk } from "./desk-user.mjs";

const [ROWS, WRITTEN_AT_ONCE] = [100_000, 1000];
const RULEBOOK = `
edition = 2

[spaces.orders]
owner = "alice"
writers = ["alice", "bob"]

[spaces.orders.fields]
constructor = { type = "text", optional = true }
amount = "decimal"
urgent = "boolean"
due = "date"
packed = { type = "time", optional = true }
status = { one_of = ["open", "shipped"] }
items = { lines = { sku = "text", quantity = "integer" } }

[spaces.trips]
owner = "alice"
key = "{name}"

[spaces.trips.fields]
name = "text"
toll = { type = "decimal", places = 3, optional = true }
stops = { lines = { place = "text", at = "time", load = "decimal" } }

[spaces.notes]
owner = "alice"
forgettable = true
writers = ["alice", "bob"]
readers = ["alice/desk", "bob"]

[spaces.guests]
owner = "alice/desk"
writers = ["alice"]
forgettable = true
fields.name = "text"

[spaces.bills]
owner = "alice"
writers = ["alice", "bob"]
sums = ["total"]
fields.status = { one_of = ["new", "approved"] }
fields.total = { type = "integer", readers = ["alice"] }
rules."only small bills are approved" = 'new.status != "approved" || new.total <= 1000'

[spaces.accounts]
owner = "alice"
sums = ["balance"]
fields.opening = { type = "integer", fixed = true }
totals.sent = { sum = "moves.quantity", per = ["kind", "month(day)"] }
totals.balance = "opening - sent"

[spaces.moves]
owner = "alice"
fields.account.refers_to = "accounts"
fields.day = "date"
fields.kind.one_of = ["eur", "crate"]
fields.quantity = "integer"

[spaces.stock]
owner = "alice"
fields = { quantity = "integer" }

[spaces.parts]
owner = "alice"
writers = ["alice", "bob"]
key = "{serial}"
deletable = false

[spaces.parts.fields]
serial = "text"
holder = "member"
cycles = "integer"
made = { type = "date", optional = true }
certificate = { type = "document", optional = true, readers = ["holder"] }
book_value = { type = "decimal", places = 2, optional = true, readers = ["holder"] }

[spaces.parts.rules]
"both sides sign a hand-over" = "old == null || (signed(old.holder) && signed(new.holder))"
`;
const SETTINGS = `
listen = "127.0.0.1:0"
two_people = ["guests", "notes", "parts"]
two_people_for.stock = { field = "quantity", above = 1000 }
groups.site = { write = ["orders"], hide = ["orders.amount"] }
groups.readers = { read = ["orders"] }
groups.managers = { write = ["*"], approve = ["*"], administer = true }
`;

const user = new DeskUser();
let ledger, desk;

const runAs = (company, ...words) => ledger.run(...words, "--dir", "ledger", "--as", company);
const write = (name, text) => writeFileSync(join(ledger.folder, name), text);

before(async () => {
  [ledger] = await Promise.all([
    Ledger.start("--names", "alice,bob", "--members", "2"),
    user.start(),
  ]);
  // The owner of the notes needs the reading keys of the desk and of Bob.
  desk = await startDesk(ledger, "alice", "desk", SETTINGS);
  write("rulebook.toml", RULEBOOK);
  for (const company of ["bob", "alice"])
    await runAs(company, "rulebook", "propose", "rulebook.toml");
  await user.screen(1280, 800);
});

after(async () => {
  await Promise.all([user.stop(), desk && end(desk)]);
  await ledger?.stop();
});

async function signIn(person, group) {
  const [link] = /http\S+/.exec(await ledger.run("desk", "link", person, "--group", group));
  await user.signIn(link);
}

test("a form has a control for each type, and numbers keep every digit", async () => {
  await signIn("Dispatcher", "managers");
  await assertAccessible(user, "empty-inbox");
  await user.visit("space/orders", /No records yet/);
  await assertAccessible(user, "empty-table");

  await user.click("New record");
  await user.fill({ Key: "1", Amount: "12 kg", Urgent: "Yes", Due: "01312027", Status: "open" });
  await user.click("Add a line");
  await user.fill({ Sku: "gear", Quantity: "9007199254740993" });
  await user.click("Review");
  assert.match(await user.problemBeside("Amount"), /Type a number/);
  await assertAccessible(user, "types");
  await user.fill({ Amount: "0.10000000000000000001", Packed: "0130" });
  await user.click("Review");
  assert.match(await user.problemBeside("Packed"), /incomplete/);
  await user.run((input) => (input.value = "2027-01-30T08:30"), await user.control("Packed"));
  await user.signAndSave();

  const shown =
    /0\.10000000000000000001.*Yes.*Jan 31, 2027.*Jan 30, 2027, 8:30:00.*gear\s+9007199254740993/s;
  assert.doesNotMatch(await user.visit("record/orders/1", shown), /function|native/);
  await assertAccessible(user, "lines");
  assert.match(await runAs("alice", "get", "orders/1"), /"quantity":9007199254740993/);
});

test("an edit changes only what was typed, and a record can be deleted", async () => {
  await user.click("Edit");
  await user.fill({ Status: "shipped" });
  await user.signAndSave();
  await user.sees(
    /Version 2.*Dispatcher[^]*?\d:\d\d [AP]M\s+Status\s+open\s+→\s+shipped\s+Version 1/s,
  );

  await runAs("alice", "submit", "put", "_private/alice/notes/old", "obsolete");
  await user.visit("record/notes/old", /obsolete/);
  await user.click("Edit");
  await user.fill({ Value: "still obsolete" });
  await user.signAndSave();
  await user.sees(/Version 2/);
  await user.click("Delete");
  await user.click("Sign and save");
  await user.sees(/This record does not exist.*Deleted/s);

  await user.visit("space/notes?search=old", /No record matches/);
  await user.click("Open a deleted record");
  await user.sees(/still obsolete.*only the owner alice can erase this, with .consortium forget/is);

  await runAs("alice", "submit", "put", "guests/1", JSON.stringify({ name: "Grace" }));
  await runAs("alice", "submit", "del", "guests/1");
  await user.visit("record/guests/1", /This record does not exist/);
  await user.click("Erase…");
  await user.click("Erase for good");
  await user.seesInDialog(/Nothing is erased yet.*Two people must approve/s);
  await user.picture("erase-second");
  await user.click("OK");
  await user.sees(/Version 1.*All fields/s);
});

test("a filter refuses a number in the notation of another country", async () => {
  await user.visit("space/orders", /1 record/);
  await user.click("Filter");
  await user.fill({ Field: "Amount", Value: "12,50" });
  await user.click("Apply");
  await user.seesInDialog(/Type a number such as 12,345\.6/);
  await user.click("Cancel");
});

test("a short year and a skipped hour are refused", async () => {
  await user.devtools("Emulation.setTimezoneOverride", { timezoneId: "Europe/Berlin" });
  await user.click("New record");
  await user.fill({ Due: "030426" });
  await user.run((input) => (input.value = "2026-03-29T02:30"), await user.control("Packed"));
  await user.click("Review");
  assert.match(await user.problemBeside("Due"), /year with four digits/);
  assert.match(await user.problemBeside("Packed"), /clocks go forward/);
  await user.click("Cancel");
});

test("an edited time stays in its occurrence of a repeated hour", async () => {
  const edit = async (value, typed) => {
    const { inputFor } = await import("/page/desk/inputs.js");
    const input = inputFor({ type: "time" }, value);
    input.control.value = typed;
    return input.read();
  };
  for (const [value, typed, want] of [
    ["2026-10-25T00:30:00Z", "2026-10-25T02:45", "2026-10-25T00:45:00.000Z"],
    ["2026-10-25T01:30:00Z", "2026-10-25T02:45", "2026-10-25T01:45:00.000Z"],
    ["2026-10-25T01:30:00Z", "2026-10-25T01:45", "2026-10-24T23:45:00.000Z"],
  ]) {
    assert.equal(await user.run(edit, value, typed), want);
  }
});

test("an edit of one cell keeps the other cells and the key exactly", async () => {
  const name = "Jose\u0301 ";
  // Berlin's clocks show 02:30 twice on this day, and this is the second time.
  const first = { place: "A\r\nB", at: "2026-10-25T02:30:00.123456+01:00", load: 1.234 };
  const last = { place: "", at: "2026-07-01T09:00:00.750+09:00", load: 2 };
  const trip = { name, stops: [first, last] };
  await runAs("alice", "submit", "put", `trips/${name}`, JSON.stringify(trip));

  await user.visit(`record/trips/${encodeURIComponent(name)}`, /1\.234\s.*Version 1/s);
  assert.deepEqual(await user.texts("h1 .sign"), ["space", "other Unicode form"]);
  await user.click("Edit");
  await user.fill({ Load: "2,5", Toll: "1.234" });
  await user.click("Review");
  await user.seesInDialog(/Load in line 2: Type a number/);
  await user.fill({ Load: "2.5" });
  await user.signAndSave();
  assert.deepEqual(JSON.parse(await runAs("alice", "get", `trips/${name}`)), {
    name,
    toll: 1.234,
    stops: [first, { ...last, load: 2.5 }],
  });
});

test("a new key is trimmed and its accents are composed", async () => {
  for (const [space, label] of Object.entries({ trips: "Name", notes: "Key" })) {
    await user.visit(`space/${space}`, /record/);
    await user.click("New record");
    await user.fill({ [label]: " Mu\u0308ller " });
    await user.signAndSave();
    await user.visit(`record/${space}/M%C3%BCller`, /Version 1/);
  }
});

test("a change of many records notices that an empty field was filled meanwhile", async () => {
  for (const name of ["T-1", "T-2"]) {
    await runAs("alice", "submit", "put", `trips/${name}`, JSON.stringify({ name, stops: [] }));
  }
  await user.visit("space/trips?search=T-", /2 records/);
  await user.click("Select all rows");
  await user.click("Change");
  await user.fill({ Toll: "6" });
  await user.click("Review");
  await user.seesInDialog(/Review and sign/);
  await runAs("alice", "submit", "set", "trips/T-1", "toll:=99");
  await user.click("Sign and save");
  await user.seesInDialog(/Somebody else has changed this meanwhile/);
  await user.click("Cancel");
  assert.match(await runAs("alice", "get", "trips/T-1"), /"toll":99/);
});

test("an unknown outcome stays unknown, and its replay is not called a new write", async () => {
  const reviewToll = async () => {
    await user.visit("space/trips?search=T-", /2 records/);
    await user.click("Select all rows");
    await user.click("Change");
    await user.fill({ Toll: "7" });
    await user.click("Review");
    await user.click("Sign and save");
  };
  const resetTolls = async (toll) => {
    for (const key of ["trips/T-1", "trips/T-2"]) {
      await runAs("alice", "submit", "set", key, `toll:=${toll}`);
    }
    await user.visit("inbox", /Inbox/);
    await user.visit("space/trips?search=T-", new RegExp(`T-1.*${toll}.*T-2.*${toll}`, "s"));
  };
  await resetTolls(345);

  // The first response is lost, and the desk does not accept the session for the repetition.
  await user.run(() => {
    const { fetch } = globalThis;
    let isSent = false;
    globalThis.fetch = async (url, options) => {
      if (!String(url).endsWith("/v1/writes")) return fetch(url, options);
      if (isSent) {
        globalThis.fetch = fetch;
        return Response.json({ code: "forgery", message: "wrong token" }, { status: 403 });
      }
      isSent = true;
      await fetch(url, options);
      throw new TypeError("the connection was lost");
    };
  });
  await reviewToll();
  await user.seesInDialog(/not known yet.*wrong token/s);
  await user.click("Close");

  await resetTolls(345);
  await reviewToll();
  await user.seesInDialog(/already signed this earlier/);
  assert.match(await runAs("alice", "get", "trips/T-1"), /"toll":345/);
  await user.click("Sign and save");
  await until("the dialog to close", async () => (await user.texts("dialog")).length === 0);
  assert.match(await runAs("alice", "get", "trips/T-1"), /"toll":7/);
});

test("a record in breach says who wrote it, counts in no sum, and can be corrected", async () => {
  await runAs("alice", "submit", "put", "bills/1", '{"status":"new","total":7}');
  await runAs("alice", "submit", "put", "bills/2", '{"status":"new","total":5000}');
  // Bob cannot read the total, so he does not notice that this breaks the rule.
  await runAs("bob", "submit", "set", "bills/2", "status=approved");

  await user.visit("space/bills", /Breach.*Total\s+incomplete\s+7/s);
  await assertAccessible(user, "breach-row");
  await user.click("Export");
  await user.seesInDialog(/Export an incomplete list/);
  await user.download("Export", /^bills-partial\.xlsx$/);

  await user.visit("record/bills/2", /breaks a rule.*only small bills.*bob.*Disputed.*5000/s);
  await assertAccessible(user, "breach");
  await user.click("Correct");
  await user.fill({ Total: "900" });
  await user.signAndSave();
  await user.visit("space/bills", /Total\s+907/);
});

test("two different people approve, and an administrator sees a rulebook's command", async () => {
  await runAs(
    "bob",
    "agreement",
    "propose",
    "--with",
    "alice",
    "--title",
    "Terms",
    "put",
    "_private/alice/notes/1",
    "net 30",
  );
  const returns = '[spaces.returns]\nowner = "bob"\nfields.reason = "text"';
  write("rulebook.toml", `${RULEBOOK}\n${returns}\n`);
  await runAs("bob", "rulebook", "propose", "rulebook.toml");

  await signIn("Dispatcher", "managers");
  await user.sees(/Waiting for you.*Terms.*For administrators.*consortium /s);
  await assertAccessible(user, "tasks");
  await user.click("Terms");
  await user.click("Approve");
  await user.sees(/net 30.*1 of 2 Dispatcher/s);
  await user.visit("inbox", /Waiting for a colleague.*needs a second approval/s);

  await signIn("Pharmacist", "managers");
  await user.click("Terms");
  await user.click("Accept and sign");
  await user.sees(/the changes took effect/);
});

async function dropFile(name, text, mode) {
  write(name, text);
  await user.visit("space/parts", /records?/);
  await user.drop(join(ledger.folder, name));
  if (mode) await user.fill({ "If a record differs": mode });
}

async function changeParts(search, count) {
  await user.visit(`space/parts?search=${search}`, new RegExp(`${count} records`));
  await user.click("Select all rows");
  if (count > 100) await user.click(`Select all ${count}`);
  await user.sees(new RegExp(`${count} selected`));
  await user.click("Change");
}

test("private fields can be edited in one record and in several", async () => {
  await signIn("Dispatcher", "managers");
  const rows = "serial,holder,cycles,book_value\nP-1,alice,1,10\nP-2,alice,2,20\nP-3,alice,3,\n";
  await dropFile("parts.csv", rows);
  await user.click("Sign and import");
  await user.sees(/imported 3 records/);

  const text = await user.visit("record/parts/P-1", /The proof can include the private values/);
  assert.doesNotMatch(text, /Delete/);
  write("release.txt", "airworthy");
  await user.click("Edit");
  await user.fill({ Certificate: join(ledger.folder, "release.txt"), Cycles: "1 200" });
  await user.fill({ "Book value": "1.200" });
  await user.click("Review");
  assert.match(await user.problemBeside("Book value"), /at most 2 decimal places/);
  await user.fill({ "Book value": "1,200.50" });
  await user.signAndSave();
  await user.sees(/Cycles\s+1200.*release\.txt.*1,200\.50.*Version 2/s);

  await dropFile("more.csv", "serial,holder,cycles\nQ-1,alice,1\nQ-2,alice,2\n");
  await user.click("Sign and import");
  await user.sees(/imported 2 records/);
  await changeParts("Q-", 2);
  await user.fill({ "Book value": "77" });
  await user.signAndSave();
  await user.sees(/Q-1.*77\.00.*Q-2.*77\.00/s);
});

test("an import keeps the fields that its file lacks, or shows what it removes", async () => {
  await dropFile("dates.csv", "serial,holder,cycles,made\nP-9,alice,1,01/02/2020\n");
  await user.seesInDialog(/The file writes.*cell D2.*the day or the month/s);
  await user.click("Cancel");

  const rows = "serial,holder,cycles,book_value\nP-1,alice,1300,\nP-2,alice,2,\nP-4,alice,4,40\n";
  await dropFile("cycles.csv", rows, "Replace");
  await user.seesInDialog(
    /This removes values.*Book value\s+of 2 records.*Certificate\s+of 1 record/s,
  );
  await user.seesInDialog(/release\.txt\s+→\s+removed/);
  await assertAccessible(user, "replacement");
  await user.run(
    (select) => {
      select.value = "update";
      select.dispatchEvent(new Event("change", { bubbles: true }));
    },
    await user.control("If a record differs"),
  );
  await user.seesInDialog(/New\s+1\s+Updated\s+1\s+Unchanged\s+1.*1200\s+→\s+1300/s);
  await user.click("Sign and import");
  await user.sees(/imported 2 records/);
  await user.visit("record/parts/P-1", /Cycles\s+1300.*release\.txt.*1,200\.50.*History/s);
});

test("a hand-over passes on private values, and its draft shows no secret", async () => {
  await changeParts("P-", 4);
  await user.fill({ Holder: "bob" });
  await user.click("Review");
  assert.equal(await user.problemBeside("Present certificate"), "Enter a value.");
  await user.fill({ "Present certificate": "Pass", "Present book value": "Pass" });
  await user.seesInDialog(/This needs the signature of bob/);
  await assertAccessible(user, "hand-over");
  await user.click("Review");
  await user.fill({ Title: "Lot 1" });
  await user.click("Sign and propose");

  const draft = await user.sees(/Lot 1.*Draft.*release\.txt.*not sent yet/s);
  assert.doesNotMatch(draft, /secret|sha256|proposed on|certificate: /);
  assert.deepEqual(await user.texts(".signatures .done"), []);
  assert.doesNotMatch(await user.visit("inbox", /Lot 1/), /secret|sha256|\{/);

  await signIn("Pharmacist", "managers");
  await user.click("Lot 1");
  await user.click("Approve and send");
  await user.sees(/when bob accepts/);
  const id = await user.run(() => location.hash.split("/").at(-1));
  await runAs("bob", "agreement", "accept", id);
  assert.match(await runAs("bob", "get", "parts/P-1"), /"bob".*release\.txt.*1200\.5/s);
  assert.match(await runAs("bob", "get", "parts/P-2"), /"book_value":20/);
});

test("a company that cannot read a private value can only clear or set it", async () => {
  for (const serial of ["B-1", "B-2"]) {
    const part = JSON.stringify({ serial, holder: "bob", cycles: 0, book_value: 9 });
    await runAs("bob", "submit", "put", `parts/${serial}`, part);
  }
  await changeParts("B-", 2);
  await user.fill({ Holder: "alice" });
  assert.doesNotMatch(await user.seesInDialog(/you cannot pass it on/), /Pass /);
  await user.fill({ "Present certificate": "Clear", "Present book value": "Set" });
  await user.fill({ "Book value": "5" });
  await user.click("Review");
  await user.seesInDialog(/2 records in Parts.*bob\s+→\s+alice.*5\.00.*accepted by\s+bob/s);
  await user.click("Close");
});

test("a view says that it is loading", async () => {
  const open = () => {
    history.pushState(null, "", "#/agreement/00");
    dispatchEvent(new Event("hashchange"));
    return getComputedStyle(document.querySelector("main"), "::before").content;
  };
  assert.match(await user.run(open), /Loading/);
});

test("a lot that does not fit into an agreement is called too large", async () => {
  const lot = (name, value) =>
    Array.from({ length: 130 }, (_, i) => `${name}-${i},alice,0,${value}\n`).join("");
  await dropFile("lot.csv", `serial,holder,cycles,book_value\n${lot("BARE", "")}${lot("LOT", 5)}`);
  await user.click("Sign and import");
  await user.sees(/imported 260 records/);

  // Records without private values take little room.
  await changeParts("BARE-", 130);
  await user.fill({ Holder: "bob" });
  await user.seesInDialog(/This needs the signature of bob/);
  await user.click("Cancel");

  await changeParts("LOT-", 130);
  await user.fill({ Holder: "bob" });
  await user.fill({ "Present book value": "Pass" });
  await user.seesInDialog(/The selection is too large.*Select fewer/s);
  await user.click("Cancel");
});

test("a write above the limit and its deletion each wait for a second person", async () => {
  const approveAs = async (person) => {
    await user.click("Ask for approval");
    await user.sees(/once two people have approved/);
    const place = await user.run(() => location.hash.slice(2));
    await signIn(person, "managers");
    await user.visit(place, /Draft/);
    await user.click("Approve and send");
    await user.sees(/You have signed it/);
  };
  await signIn("Dispatcher", "managers");
  await user.visit("space/stock", /No records yet/);
  await user.click("New record");
  await user.fill({ Key: "large", Quantity: "1001" });
  await user.seesInDialog(/Two people must approve this/);
  await user.click("Review");
  await approveAs("Pharmacist");

  await user.visit("record/stock/large", /Dispatcher and Pharmacist/);
  await user.click("Delete");
  await approveAs("Dispatcher");
  await user.visit("space/stock", /No records yet/);
});

test("an open draft follows its records and a colleague's approval", async () => {
  const origin = ledger.read("desk/address").trim();
  const [, code] = (await ledger.run("desk", "link", "Deputy", "--group", "managers")).split("=");
  const post = (path, body, headers) =>
    fetch(`${origin}/v1/${path}`, {
      method: "POST",
      headers: { ...headers, "content-type": "application/json", "idempotency-key": "follow" },
      body: JSON.stringify(body),
    });
  const session = await post("session", { code: code.trim() });
  const deputy = {
    cookie: session.headers.get("set-cookie").split(";")[0],
    "x-csrf-token": (await session.json()).csrf_token,
  };

  const part = '{"serial":"F-1","holder":"alice","cycles":1}';
  await runAs("alice", "submit", "put", "parts/F-1", part);
  const change = { action: "set", space: "parts", key: "F-1", fields: { cycles: 9 } };
  const changes = [{ ...change, expected: { holder: "alice" } }];
  const { id } = await (await post("proposals", { changes, parties: ["bob"] }, deputy)).json();

  await signIn("Dispatcher", "managers");
  await user.click("Parts F-1");
  await user.sees(/1 of 2 Deputy/);
  await runAs("alice", "submit", "set", "parts/F-1", "cycles:=2");
  assert.doesNotMatch(await user.sees(/records have changed since you opened/), /Approve and send/);
  await user.click("Show the present terms");
  await user.click("Approve");
  await user.sees(/1 of 2 Dispatcher/);

  const shown = await (await fetch(`${origin}/v1/agreements/${id}`, { headers: deputy })).json();
  await post(`agreements/${id}/accept`, { digest: shown.digest }, deputy);
  await user.sees(/when bob accepts.*2 of 2 Dispatcher.*Deputy/s);
  await user.click("Withdraw");
  await user.click("Withdraw it");
  await user.sees(/Withdrawn.*It was withdrawn by alice/s);
  await user.visit("inbox", /Recently ended.*Parts F-1.*withdrawn by alice.*Dispatcher/s);
  await assertAccessible(user, "ended");
});

test("a person edits a record without seeing its hidden field", async () => {
  await signIn("Site manager", "site");
  assert.doesNotMatch(await user.visit("space/orders", /1 record/), /Amount|Import/);
  assert.doesNotMatch(await user.visit("record/orders/1", /History/), /Amount|Delete|proof/);
  await user.click("Edit");
  await user.fill({ Urgent: "No" });
  await user.signAndSave();
  assert.match(await runAs("alice", "get", "orders/1"), /"amount"/);
});

test("a reader sees only their spaces, and nothing that would change them", async () => {
  await signIn("Auditor", "readers");
  assert.deepEqual(await user.texts("nav a"), ["Inbox", "Orders"]);
  assert.doesNotMatch(await user.visit("space/orders", /1 record/), /New record|Import/);
  const text = await user.visit("record/orders/1", /Your proof shows only the public fields/);
  assert.doesNotMatch(text, /Edit|Delete/);
  await user.visit("space/notes", /you may not read it/);
});

test("a person ends a session that they have left elsewhere", async () => {
  await user.devtools("Network.clearBrowserCookies");
  await signIn("Auditor", "readers");
  await user.visit("about", /This session/);
  await user.click("End session");
  await user.sees(/Ended/);
});

test("a review closes when another person signs in from another tab", async () => {
  await signIn("Dispatcher", "managers");
  await user.visit("record/orders/1", /History/);
  await user.click("Edit");
  await user.fill({ Status: "open" });
  await user.click("Review");
  await user.seesInDialog(/Dispatcher/);

  const link = await ledger.run("desk", "link", "Pharmacist", "--group", "managers");
  const replaceCookie = async (code) => {
    const { request } = await import("/page/desk/api.js");
    await request("POST", "v1/session", { body: { code } });
  };
  await user.run(replaceCookie, /sign-in=(\S+)/.exec(link)[1]);
  await runAs("alice", "submit", "put", "_private/alice/notes/wake", "the feed");

  // A script fails if it runs while the page reloads.
  const person = () => user.texts(".person").catch(() => []);
  await until("the other person", async () => /Pharmacist/.test(await person()));
  assert.deepEqual(await user.texts("dialog"), []);
});

test("a balance is a column that can be sorted, and shown for a month", async () => {
  const put = (key, value) => runAs("alice", "submit", "put", key, JSON.stringify(value));
  await put("accounts/A", { opening: 50 });
  await put("accounts/B", { opening: 40 });
  await put("moves/1", { account: "A", day: "2026-12-31", kind: "eur", quantity: 3 });
  await put("moves/2", { account: "A", day: "2027-01-01", kind: "eur", quantity: 20 });

  await signIn("Dispatcher", "managers");
  await user.visit("space/accounts", /A\s+50\s+27\s+50.*Total\s+67\s+90/s);
  await assertAccessible(user, "balances");
  await user.visit("space/accounts?sort=-balance.eur", /B\s+40\s+40.*A\s+50\s+27/s);
  await user.visit("space/accounts?month=2026-12", /A\s+50\s+47\s+50/);
  await put("moves/3", { account: "A", day: "2026-12-01", kind: "crate", quantity: 1 });
  await user.sees(/A\s+50\s+47\s+49/);
  await user.visit("record/accounts/A", /Balance: eur\s+27/);
  await assertAccessible(user, "account-with-cells");
});

test("a table of 100,000 rows has its first rows and its total", async (t) => {
  const client = await ledger.named(0, "erp");
  for (let first = 0; first < ROWS; first += WRITTEN_AT_ONCE) {
    const row = (_, i) => ({ key: `stock/${ROWS + first + i}`, value: '{"quantity":3}' });
    await client.transact({ do: Array.from({ length: WRITTEN_AT_ONCE }, row) });
  }

  await signIn("Dispatcher", "managers");
  await user.visit("space/stock?sums=quantity", /Total\s+300000.*1 to 100 of 100,000 records/s);
  await user.visit("about", /Proofs/);
  const start = performance.now();
  await user.visit("space/stock", /100000\s+3/);
  t.diagnostic(`the first rows took ${Math.round(performance.now() - start)} ms`);
  await user.click("Next page");
  await user.sees(/100100\s+3.*101 to 200 of 100,000/s);
});
