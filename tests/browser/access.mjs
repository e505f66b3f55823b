// The page in Chromium, over TLS, at a member that requires a token.

import assert from "node:assert/strict";
import { createHash, X509Certificate } from "node:crypto";
import { after, before, test } from "node:test";

import { tlsFetch } from "../../clients/javascript/node.js";
import { Ledger } from "../../clients/javascript/test/support.js";
import { Browser } from "./driver.mjs";

const browser = new Browser();
let ledger, writer, url, full, narrow, reader, monitor;

before(async () => {
  ledger = await Ledger.start("--names", "alice", "--members", "1");
  await ledger.restartWithTls(async () => {
    [full] = await ledger.addTokens("full", "read,submit");
    [narrow] = await ledger.addTokens("narrow", "read:mine/");
    [monitor] = await ledger.addTokens("monitor", "monitor");
    [reader] = await ledger.addTokens("reader", "read");
  });
  const [ca] = ledger.certificates;
  [url] = ledger.apis;
  writer = await ledger.client({ credentials: [{ url, token: full, fetch: tlsFetch({ ca }) }] });
  await writer.put("mine/17", "paid");
  const key = new X509Certificate(ca).publicKey.export({ type: "spki", format: "der" });
  const digest = createHash("sha256").update(key).digest("base64");
  await browser.start(`ignore-certificate-errors-spki-list=${digest}`);
});

after(() => Promise.all([browser.stop(), ledger?.stop()]));

async function enter(field, typed) {
  await browser.run((id) => document.getElementById(id).select(), field);
  await browser.enter(typed);
}

const stored = () => browser.run(() => [sessionStorage, localStorage].map(JSON.stringify));

test("the page asks for a token, and says why it rejects one", async () => {
  await browser.open(url);
  await browser.sees(/This member requires a token/);
  await browser.picture("token-asked");
  await enter("secret", "two words");
  await browser.sees(/A token is one word/);
  await enter("secret", "consortium_wrong");
  await browser.sees(/Your token was rejected/);
  assert.deepEqual(await stored(), ["{}", "{}"]);
});

test("with a token the overview follows the ledger, and only this tab has the token", async () => {
  await enter("secret", ` ${reader} `);
  await browser.sees(/kept for this tab only.*Newest blocks/s);
  await writer.put("live/1", "new");
  await browser.sees(/live\/1/);
  await browser.send("/refresh");
  await browser.sees(/Newest blocks/);
  await browser.picture("token-used");
  assert.deepEqual((await stored()).map((it) => it.includes(reader)), [true, false]);
  const visible = await browser.run(() => [
    location.href,
    document.cookie,
    document.documentElement.outerHTML,
    ...performance.getEntries().map(({ name }) => name),
  ]);
  assert.ok(!visible.join().includes(reader));
});

test("an open page says that its token was revoked", async () => {
  await ledger.run("token", "revoke", "reader", "--dir", ledger.members[0].dir);
  await browser.sees(/Your token was rejected.*revoked/s);
  await browser.picture("token-revoked");
});

test("a prefix token checks its keys, and is told which scope it lacks", async () => {
  await enter("secret", narrow);
  await browser.sees(/1 of 1.*Throughput.*needs the scope monitor.*needs the scope read/s);
  await browser.picture("token-overview");
  await browser.open(`${url}/#/tables`);
  await browser.sees(/lack a scope.*read/s);
  await browser.picture("token-scope");
  await enter("chain", ledger.chain);
  // The reloaded view takes the focus, so wait for it before typing.
  await browser.sees(/You trust the chain id.*lack a scope/s);
  await enter("search", "mine/17");
  await browser.sees(/paid.*Your credentials are limited/s);
  await browser.click("mine/17");
  await browser.sees(/Checked in your browser.*paid.*History\s+Not checked.*need the scope read/s);
  await browser.picture("token-prefix");
  await browser.open(`${url}/#/key/mine/18`);
  assert.doesNotMatch(await browser.sees(/reports that the key has no value/), /Checked in/);
  await browser.open(`${url}/#/key/live/1`);
  assert.doesNotMatch(await browser.sees(/lack a scope/), /\bnew\b/);
});

test("a prefix token has a table and a search of its keys, which are not checked", async () => {
  for (const prefix of ["mine/claims/", "theirs/"]) {
    const as = ["--dir", ledger.members[0].dir];
    await ledger.run("space", "create", prefix, "--writers", "everybody", ...as);
    await writer.put(`${prefix}1`, '{"city": "Bergen"}');
  }
  assert.doesNotMatch(await browser.visit("spaces", /Not checked.*mine\/claims/s), /theirs/);
  await browser.click("mine/claims/");
  assert.doesNotMatch(await browser.sees(/Not checked.*city.*Bergen/s), /Checked in/);
  await browser.picture("token-table");
  await browser.visit("keys", /do not cover all of these keys/);
  await enter("prefix", "mine/");
  await browser.sees(/Read all 2 records/);
  await enter("search", "berg");
  const found = await browser.sees(/Searched 1 record.*mine\/claims\/1.*credentials are limited/s);
  assert.doesNotMatch(found, /theirs/);
  await browser.visit("key/live/1", /lack a scope/);
});

test("a monitoring token shows the members' health, and is told what it lacks", async () => {
  await enter("secret", monitor);
  await browser.sees(/lack a scope/);
  await browser.open(`${url}/#/`);
  await browser.sees(/Commit latency.*alice.*\sup\s.*blocks needs the scope read/s);
  await browser.open(`${url}/#/members`);
  await browser.sees(/alice.*\sup\s.*membership list needs the scope read/s);
  await browser.open(`${url}/#/ballots`);
  await browser.sees(/lack a scope/);
  await enter("secret", narrow);
  await browser.sees(/lack a scope/);
});

test("forgetting the token removes it and what it showed", async () => {
  await browser.open(`${url}/#/key/mine/17`);
  await browser.sees(/paid/);
  await browser.click("Forget token");
  assert.doesNotMatch(await browser.sees(/requires a token/), /paid|Forget token/);
  assert.ok(!(await stored()).join().includes(narrow));
});

test("a link supplies the token, and the address does not keep it", async () => {
  for (const previous of [`${url}/#/`, "about:blank"]) {
    await browser.open(previous);
    await browser.open(`${url}/#token=${monitor}`);
    await browser.sees(/Commit latency/);
    assert.equal(await browser.run(() => location.href), `${url}/`);
    await browser.click("Forget token");
    await browser.sees(/requires a token/);
  }
});
