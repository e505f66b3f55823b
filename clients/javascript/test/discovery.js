// Finds and follows a committee whose sessions are mocks.

import assert from "node:assert/strict";
import { test } from "node:test";

import { memberUrls } from "../credentials.js";
import { Key } from "../index.js";
import { Members } from "../members.js";
import { Slots } from "../node-discovery.js";
import { Surveyor } from "../node-survey.js";

const URLS = [..."abcd"].map((name) => `https://${name}.invalid`);
const [A, B, C, D] = URLS;
const keys = new Map(await Promise.all(URLS.map(async (url) => [url, await Key.generate()])));
const founders = URLS.map((name) => ({ name, identity: keys.get(name).public }));
const genesis = { chain: "11".repeat(32), founders };

async function address(url, changed) {
  const [key, encode] = [keys.get(url), (data) => Buffer.from(data).toString("base64url")];
  const claims = { iss: key.public, chain: genesis.chain, url, serial: 1, ...changed };
  const parts = [{ alg: "EdDSA", typ: "consortium-address+jwt" }, claims];
  const signed = parts.map((it) => encode(JSON.stringify(it))).join(".");
  const signature = encode(await key.sign(Buffer.from(signed)));
  return { identity: key.public, statement: `${signed}.${signature}` };
}

/** All members list the same addresses, except the `failing` one. */
function surveyorOf(members, failing, listed = [A]) {
  const surveyor = new Surveyor(listed, genesis, { discover: true });
  surveyor.open = async (url) => {
    const fetch = async () => Response.json({ members }, { status: url === failing ? 500 : 200 });
    return { identity: keys.get(url).public, view: 0, url, member: memberUrls(url, { fetch })[0] };
  };
  return surveyor;
}

test("an unusable address excludes only its own member", async () => {
  for (const url of [`${D}:99999`, `${D}/a+b`, "http://d.invalid"]) {
    const surveyor = surveyorOf([await address(D, { url }), await address(B), await address(C)]);
    await surveyor.confirm(60000);
    assert.deepEqual([...surveyor.reachable().values()], [A, B, C]);
  }
});

test("a member that lists no addresses confirms nothing", async () => {
  const surveyor = surveyorOf([await address(B)], B);
  assert.match(surveyor.failure(await surveyor.survey(60000)).message, /but 1 did/);
});

test("a survey waits for a listed member that is slower than the others", async () => {
  const surveyor = surveyorOf([], undefined, [A, B, C]);
  const { open, failure } = surveyor;
  const confirmed = new Promise((resolve) => {
    surveyor.failure = (visits) => failure.call(surveyor, visits) ?? resolve();
  });
  surveyor.open = async (url) => (url === C ? confirmed.then(() => open(url)) : open(url));
  assert.equal((await surveyor.survey(60000)).at(-1).url, C);
});

test("the list grows and shrinks with the committee", async () => {
  const [listed, urls] = [[], []];
  const surveyor = surveyorOf(listed);
  const slots = new Slots(surveyor, urls);
  const follow = async (...seated) => {
    surveyor.isSeated = (identity) => seated.some((url) => keys.get(url).public === identity);
    listed.push(await address(seated.at(-1)));
    await surveyor.confirm(60000);
    slots.assign();
    const origins = urls.map(({ origin }) => origin);
    assert.deepEqual(origins, seated);
    return urls.at(-1);
  };
  await follow(A, B);
  // D takes the slot of C, because it may be the same company under a new identity.
  assert.equal(await follow(A, B, C), await follow(A, B, D));
  await follow(A, B);
});

test("a member counts once in a call during which the list shrinks", async () => {
  const fetch = async (href) => Response.json({ from: new URL(href).origin });
  const members = new Members(URLS, 60000, { fetch });
  members.prefer(members.urls[1]);
  const attempt = async (ask) => {
    const { json } = await ask("v1/status");
    if (json.from === B) members.urls.shift();
    return json.from;
  };
  assert.deepEqual(await members.several(3, attempt), [B, C, D]);
});
