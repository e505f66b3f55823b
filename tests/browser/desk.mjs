// People at the desks of `dev --example`, from sign-in through a hand-over to a proof.
//
// The tests continue one story. The maker imports packs and hands them over to the wholesaler
// north, with a price and a document that its competitor south must not see.
//
// Set `PICTURES` to a directory to get screenshots.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";

import { end, exec, says } from "../../clients/javascript/test/support.js";
import { assertAccessible } from "./accessibility.mjs";
import { DeskUser, ESCAPE } from "./desk-user.mjs";
import { DOWN, ENTER } from "./driver.mjs";

const PROGRAM = process.env.PROGRAM ?? "consortium";
const PACKS = 600;
const LOG = "time,celsius\n08:00,4.1\n09:00,4.3\n";
const HOSTILE = "<img src=x onerror=alert(1)>\u202E";

const folder = mkdtempSync(join(tmpdir(), "consortium-desk-"));
const options = { cwd: folder, env: { ...process.env, CONSORTIUM_HOME: join(folder, "home") } };
const user = new DeskUser();
/** The sign-in link of each company. */
const links = {};
let dev;

before(async () => {
  dev = spawn(PROGRAM, ["dev", "--example", "--dir", "ledger", "--seconds", "900"], options);
  const [[output]] = await Promise.all([says(dev, /^.*CONSORTIUM_READY=1/s), user.start()]);
  for (const link of output.match(/http:\S+#sign-in=\S+/g)) {
    const { company } = await (await fetch(new URL("health", link))).json();
    links[company] = link;
  }
  await user.screen(1280, 800);
});

after(async () => {
  await Promise.all([user.stop(), dev && end(dev)]);
  rmSync(folder, { recursive: true, force: true });
});

function file(name, content) {
  writeFileSync(join(folder, name), content);
  return join(folder, name);
}

/** Opens a view of a company's desk, and returns its text once that matches `pattern`. */
async function visit(company, place, pattern) {
  const { origin } = new URL(links[company]);
  if ((await user.run(() => location.origin)) === origin) return user.visit(place, pattern);
  await user.open(`${origin}/#/${place}`);
  return user.sees(pattern);
}

/** Sends a request with the page's session, as a colleague in another tab would. */
function request(method, path, body) {
  const send = async (method, path, body) => {
    const { request } = await import("/page/desk/api.js");
    return request(method, path, body ? { body, idempotencyKey: crypto.randomUUID() } : {});
  };
  return user.run(send, method, path, body ?? null);
}

test("people sign in with a link, which works only once", async () => {
  const { origin } = new URL(links.maker);
  const { headers } = await fetch(origin);
  assert.match(headers.get("content-security-policy"), /^default-src 'none';(?!.*(unsafe|sha256))/);

  await user.open(origin);
  await user.sees(/Sign in to maker.*sign-in link/s);
  await assertAccessible(user, "sign-in");

  for (const company of ["south", "north", "maker"]) {
    await user.open(links[company]);
    await user.click("Sign in with this link");
    await user.sees(/Inbox/);
    assert.doesNotMatch(await user.run(() => location.href), /sign-in/);
  }
  await user.open(links.maker);
  await user.click("Sign in with this link");
  await user.sees(/This link has been used/);
});

test("a dropped spreadsheet is previewed, and imported only if every row fits", async () => {
  await visit("maker", "space/packs", /\d+ records?/);
  await user.drop(file("wrong.csv", "serial,holder\nT-1,maker\nT-2,nobody\n"));
  await user.seesInDialog(/Nothing is imported.*Line 3.*holder/s);
  await user.click("Cancel");

  const rows = Array.from({ length: PACKS }, (_, i) => `T17-${1000 + i},maker\n`);
  await user.drop(file("pallet.csv", `serial,holder\n${rows.join("")}`));
  await user.seesInDialog(/New\s+600.*T17-1000/s);
  await assertAccessible(user, "import");
  await user.click("Sign and import");
  await user.sees(/You have imported 600 records/);
});

test("the address keeps a table's search and filters, and the keyboard opens a row", async () => {
  await user.press("/T17-");
  await user.click("Filter");
  await user.fill({ Field: "Holder", Value: "maker" });
  await assertAccessible(user, "filter");
  await user.click("Apply");
  await user.sees(/Holder is maker.*1 to 100 of 600 records/s);

  await user.send("/refresh");
  await user.sees(/Holder is maker.*1 to 100 of 600 records/s);
  await user.run((link) => link.focus(), await user.control("T17-1000"));
  await user.press(DOWN + ENTER);
  await user.sees(/T17-1001.*History/s);
  await user.send("/back");
});

test("a form shows a broken rule beside its field, and proposes the hand-over once", async () => {
  await user.click("Select all rows");
  await user.click("Select all 600");
  await user.sees(/600 selected/);
  await assertAccessible(user, "selection");
  await user.click("Change");

  await user.fill({ Holder: "north", Delivery: "T17", "Space of the record": "Deliveries" });
  await user.click("Add");
  await user.fill({ Number: "T17", Sender: "maker", Receiver: "north", Price: "-5" });
  await user.fill({ "Temperature log": file("temperature.csv", LOG) });
  await user.seesInDialog(/temperature\.csv/);
  assert.match(await user.problemBeside("Price"), /the price is positive/);
  await assertAccessible(user, "form");

  await user.press(ESCAPE);
  await user.seesInDialog(/Press Escape again/);
  await user.fill({ Price: "48250.75" });
  await user.seesInDialog(/This needs the signature of north/);
  await user.click("Review");
  await user.seesInDialog(
    /600 records in Packs.*maker\s+→\s+north.*48,250\.75.*accepted by\s+north/s,
  );
  await user.fill({ Title: "Pallet 17" });
  await assertAccessible(user, "review");

  // The first response is lost, and the repetition meets a proxy that finds no desk.
  await user.run(() => {
    const { fetch } = globalThis;
    globalThis.fetch = async (url, options) => {
      const response = await fetch(url, options);
      if (!String(url).endsWith("/v1/proposals")) return response;
      globalThis.fetch = async (url, options) => {
        if (!String(url).endsWith("/v1/proposals")) return fetch(url, options);
        globalThis.fetch = fetch;
        return new Response("404 page not found", { status: 404 });
      };
      throw new TypeError("the connection was lost");
    };
  });
  await user.clickTwice("Sign and propose");
  await user.sees(/Pallet 17.*Open.*when north accepts/s);
  const inbox = await user.visit("inbox", /Waiting for partners.*Pallet 17/s);
  assert.equal(inbox.match(/Pallet 17/g).length, 1);
});

test("the partner reads the terms on one screen, opens the document and accepts", async () => {
  await visit("north", "inbox", /Waiting for you.*Pallet 17/s);
  await assertAccessible(user, "inbox");
  await user.click("Pallet 17");
  await user.sees(/Price\s+48,250\.75.*600 records in Packs.*maker\s+→\s+north/s);
  await assertAccessible(user, "agreement");
  assert.ok(await user.run(() => document.documentElement.scrollHeight <= innerHeight));

  assert.equal(
    readFileSync(await user.download("temperature.csv", /^temperature\.csv$/), "utf8"),
    LOG,
  );
  await user.click("All 600 keys");
  await user.sees(/T17-1000\s+T17-1001.*T17-1598\s+T17-1599/s);
  await user.clickTwice("Accept and sign");
  await user.sees(/In effect.*the changes took effect/s);
});

test("records link to each other, and show who signed them", async () => {
  await user.visit(
    "record/packs/T17-1599",
    /Version 2.*maker\s+north · Warehouse manager.*Version 1/s,
  );
  await user.click("T17");
  await user.sees(/Price\s+48,250\.75.*History/s);
  await assertAccessible(user, "record");
  await user.click("Packs with this delivery");
  await user.sees(/Delivery is T17.*of 600 records/s);

  await user.visit("space/deliveries?search=T17&group=receiver", /north 1\s+48,250\.75/);
  await user.click("north 1");
  await user.sees(/T17\s+maker\s+north\s+48,250\.75.*Total\s+48,250\.75/s);
  await user.colours("dark");
  await assertAccessible(user, "groups");
  await user.colours("light");
});

test("a competitor sees the delivery, but neither its price nor its document", async () => {
  for (const place of ["record/deliveries/T17", "space/deliveries"]) {
    const text = await visit("south", place, /T17.*maker.*north.*private.*private/s);
    assert.doesNotMatch(text, /48,?250|temperature\.csv/);
  }
  await assertAccessible(user, "table");
});

test("a form says so if somebody else has changed the record", async () => {
  await visit("maker", "space/packs", /records/);
  await user.click("New record");
  await user.click("Review");
  assert.equal(await user.problemBeside("Holder"), "Enter a value.");
  await user.fill({ Serial: "T18", Holder: "maker" });
  await user.click("Review");
  await user.click("Sign and save");
  await user.sees(/You have signed and saved it/);

  await user.visit("record/packs/T18", /Version 1/);
  await user.click("Edit");
  await user.fill({ Delivery: "T17" });
  await user.click("Review");
  await user.seesInDialog(/Review and sign/);
  const change = { action: "set", space: "packs", key: "T18", fields: { delivery: "T17" } };
  await request("POST", "v1/writes", { changes: [change] });
  await user.click("Sign and save");
  await user.seesInDialog(/Somebody else has changed this meanwhile/);
  await user.click("Cancel");
  assert.doesNotMatch(await user.sees(/Version 2/), /Version 3/);
});

test("a partner's text stays text, and its terms can be rejected", async () => {
  const upload = async (name) => {
    const { request } = await import("/page/desk/api.js");
    const body = new Blob(["<script>alert(1)</script>"]);
    return request("POST", "v1/spaces/deliveries/documents", { query: { name }, body });
  };
  const page = await user.run(upload, "<b>log.html");
  const fields = {
    number: HOSTILE,
    sender: "maker",
    receiver: "north",
    price: "1",
    temperature_log: page,
  };
  const changes = [{ action: "put", space: "deliveries", version: 0, fields }];
  const title = HOSTILE.slice(0, -1);
  const { id } = await request("POST", "v1/proposals", { changes, parties: ["north"], title });

  await visit("north", "inbox", /<img src=x/);
  assert.deepEqual(await user.texts("main img"), []);
  const text = await user.visit(
    `agreement/${id}`,
    /Number\s+<img src=x onerror=alert\(1\)>U\+202E/,
  );
  assert.doesNotMatch(text, /\u202E/);
  assert.deepEqual(await user.texts("main img, main b"), []);
  await user.download("<b>log.html", /log\.html$/);

  await user.click("Reject");
  await user.click("Reject it");
  await user.sees(/It was rejected by north/);
  await visit("maker", "inbox", /Recently ended.*<img src=x.*Your proposal, rejected by north/s);
  await assertAccessible(user, "ended");
  await visit("north", "inbox", /Recently ended/);
});

test("the delivery's proof verifies after the ledger has stopped", async () => {
  await user.visit("record/deliveries/T17", /History/);
  const proof = await user.download("Download proof", /^deliveries-T17\.proof$/);
  await user.click("Verified up to block");
  const genesis = await user.download("Download genesis.json", /^genesis\.json$/);
  await assertAccessible(user, "verification");

  await user.click("Sign out");
  await user.sees(/Sign in to north/);
  await visit("maker", "inbox", /Inbox/);
  const log = await user.send("/se/log", { type: "browser" });
  assert.deepEqual(
    log.filter(({ source }) => source !== "network"),
    [],
  );

  await end(dev);
  await user.sees(/may be out of date/);
  const verify = ["verify", "--genesis", genesis, "--proof", proof];
  const { stdout } = await exec(PROGRAM, verify, options);
  assert.match(stdout, /deliveries\/T17.*48250\.75/s);
});
