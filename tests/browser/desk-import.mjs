// A person corrects the layout of a bill, saves it, and proposes the next bill with it.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";

import { end, Ledger, until } from "../../clients/javascript/test/support.js";
import { assertAccessible } from "./accessibility.mjs";
import { DeskUser } from "./desk-user.mjs";

const RULEBOOK = `
edition = 2

[spaces.orders]
owner = "alice"
writers = ["alice", "bob"]
key = "{number}"
rules = { "the payee signs" = "signed(payee)" }

[spaces.orders.fields]
number = "text"
payee = "member"
items = { lines = { description = "text", rate = "decimal" }, readers = ["alice", "payee"] }
`;
const SETTINGS = `
listen = "127.0.0.1:0"
groups.managers = { write = ["*"], approve = ["*"] }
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
  write("rulebook.toml", RULEBOOK);
  for (const company of ["alice", "bob"])
    await runAs(company, "rulebook", "propose", "rulebook.toml");
  await runAs("alice", "client", "add", "desk");
  await runAs("alice", "client", "readers", "--add", "desk");

  mkdirSync(join(ledger.folder, "desk"));
  write("desk/desk.toml", SETTINGS);
  const env = { ...process.env, CONSORTIUM_HOME: join(ledger.folder, "home") };
  const words = ["desk", "start", "--key", "desk", "--dir", "ledger"];
  desk = spawn(process.env.PROGRAM ?? "consortium", words, {
    cwd: ledger.folder,
    env,
    stdio: "ignore",
  });
  await until("the desk", async () => {
    try {
      return (await fetch(`${ledger.read("desk/address").trim()}/health`)).ok;
    } catch {
      return false;
    }
  });
  await user.screen(1280, 800);
});

after(async () => {
  await Promise.all([user.stop(), desk && end(desk)]);
  await ledger?.stop();
});

async function signIn(person, group) {
  const [link] = /http\S+/.exec(await ledger.run("desk", "link", person, "--group", group));
  await user.open("about:blank");
  await user.open(link);
  await user.click("Sign in with this link");
  await user.sees(/Inbox/);
}

async function dropBill(rows) {
  write("bill.csv", `Bill of quantities\n\nWork;Price;Remark\n${rows}`);
  await user.visit("space/orders", /Import/);
  await user.drop(join(ledger.folder, "bill.csv"));
  await user.seesInDialog(/cannot be imported yet/);
}

/** Sets each control in one step, and waits for the preview that follows. */
async function correct(values) {
  const set = (control, value) => {
    control.value = value;
    control.dispatchEvent(new Event("change"));
  };
  for (const [label, value] of Object.entries(values)) {
    await user.run(set, await user.control(label), value);
    await user.seesInDialog(/cannot be imported yet|Unchanged/);
  }
}

test("a layout is corrected from its preview, and saved for the next bill", async () => {
  await signIn("Surveyor", "managers");
  await dropBill("Cable tray;£1,250;a\nSockets;£80;b\nTotal;£1,330;\n");
  await correct({
    "The rows are": "items",
    "Field of column 1": "description",
    "Field of column 2": "rate",
    "Field of column 3": "",
    Number: "E1",
    Payee: "bob",
  });
  await user.seesInDialog(/cell B4.*different numbers.*Line 6.*subtotal/s);
  await assertAccessible(user, "import-layout");

  await correct({ "The file writes": "en-GB" });
  await user.click("Skip rows like line 6");
  await user.seesInDialog(/Skipped\s+2.*an agreement.*line 6 is skipped.*Cable tray\s+1,?250/s);
  await user.fill({ "Layout's name": "Monthly bill" });
  await user.click("Save layout");
  await user.seesInDialog(/Monthly bill/);
  await user.click("Cancel");

  await dropBill("Lamps;£2,000;\nSwitches;£5;\nTesting;£7.50;\nTotal;£2,012.50;\n");
  await user.seesInDialog(/Monthly bill/);
  await correct({ "Saved layout": "Monthly bill" });
  await user.seesInDialog(/no column has the field number/);
  await correct({ Number: "E2" });
  await user.click("Layout");
  await assertAccessible(user, "import-lines");
  await user.click("Review");
  await user.click("Sign and propose");

  const readId = () => /agreement\/(\w+)/.exec(location.hash)?.[1];
  await runAs("bob", "agreement", "accept", await until("its id", () => user.run(readId)));
  assert.deepEqual(JSON.parse(await runAs("bob", "get", "orders/E2")).items, [
    { description: "Lamps", rate: 2000 },
    { description: "Switches", rate: 5 },
    { description: "Testing", rate: 7.5 },
  ]);
});
