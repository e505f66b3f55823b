// How the options of `connect` reach the Rust client, against a member that requires credentials.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { inspect } from "node:util";

import { AccessError, text } from "../index.js";
import { connect, loadCredentials, loadKey, pinFiles, tlsFetch } from "../node.js";
import { blocksOf, exec, Ledger } from "./support.js";

const SECRET = "consortium_5ec2e7";
const NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

let ledger, url, ca, token;

const write = (name, content) => writeFileSync(join(ledger.folder, name), content);
const openssl = (words) => exec("openssl", words.split(" "), { cwd: ledger.folder });
const shown = (value) => inspect(value, { depth: null, showHidden: true });
const using = (credentials, options) =>
  ledger.client({ members: undefined, credentials, ...options });

before(async () => {
  ledger = await Ledger.start("--names", "alice", "--members", "1");
  for (const name of ["ca", "foreign"]) {
    await openssl(`req -x509 ${NEW_KEY} -subj /CN=${name} -keyout ${name}.key -out ${name}.crt`);
  }
  write("extensions", "subjectAltName=DNS:erp\n");
  await openssl(`req ${NEW_KEY} -subj /CN=erp -keyout erp.key -out request`);
  await openssl("x509 -req -in request -CA ca.crt -CAkey ca.key -extfile extensions -out erp.crt");

  const [{ dir }] = ledger.members;
  await ledger.restartWithTls(async () => {
    const file = join(dir, "member.toml");
    writeFileSync(file, `api_client_ca = "${ledger.folder}/ca.crt"\n${readFileSync(file)}`);
    const erp = ["erp", "--may", "read,submit", "--client-certificate", "erp"];
    await ledger.run("token", "add", ...erp, "--dir", dir);
    [token] = await ledger.addTokens("full", "read,submit");
  });
  [[url], [ca]] = [ledger.apis, ledger.certificates];
});

after(() => ledger?.stop());

test("a credentials file lists the members, and the manual's example runs with it", async () => {
  write("alice.token", `${token}\n`);
  const members = [{ url, ca: "ledger/alice/api.crt", token_file: "alice.token" }];
  write("credentials.json", JSON.stringify({ members }));
  const loaded = loadCredentials(join(ledger.folder, "credentials.json"));
  const client = await using(loaded, { genesis: undefined, chain: ledger.chain });
  await client.put("file", "1");
  assert.equal(text((await client.get("file")).value), "1");
  assert.ok(!shown([loaded, client]).includes(token));

  const examples = blocksOf("docs/use/javascript.md", "js");
  assert.match(await ledger.node(examples.find((js) => js.includes("loadCredentials"))), /paid/);
});

test("certificates can be given as text, for one member or for all", async () => {
  await (await using([{ url, token, fetch: tlsFetch({ ca }) }])).put("text", "1");

  const presenting = (name) => {
    const [certificate, key] = [ledger.read(`${name}.crt`), ledger.read(`${name}.key`)];
    return ledger.client({ fetch: tlsFetch({ ca, certificate, key }) });
  };
  await (await presenting("erp")).put("certified", "1");
  await assert.rejects((await presenting("foreign")).get("any"), AccessError);
});

test("a rejected token or certificate fails every kind of call, and shows no secret", async () => {
  for (const [member, code] of [
    [{ url, token: SECRET, fetch: tlsFetch({ ca }) }, "unauthenticated"],
    [{ url, token: SECRET, fetch: tlsFetch({ ca: ledger.read("ca.crt") }) }, "tls"],
  ]) {
    const client = await using([member]);
    for (const call of [
      () => using([member], { genesis: undefined, chain: ledger.chain }),
      () => client.put("any", "1"),
      () => client.get("any"),
      () => client.list("").next(),
      () => client.events().next(),
    ]) {
      const error = await call().catch((error) => error);
      assert.ok(error instanceof AccessError, `${call}: ${error}`);
      assert.equal(error.code, code);
      assert.ok(!shown(error).includes(SECRET));
    }
  }
});

test("a mistake in the credentials is named and shows no secret", async () => {
  write("wrong.json", `{"members": [${SECRET}`);
  const otherKey = { certificate: ledger.read("erp.crt"), key: ledger.read("ca.key") };
  for (const [call, message] of [
    [() => using(loadCredentials(join(ledger.folder, "wrong.json"))), /wrong\.json/],
    [() => using("credentials.json"), /loadCredentials/],
    [() => using([{ url, tokn: SECRET }]), /unknown property "tokn"/],
    [() => using([{ url, headers: { "x-key": `${SECRET}\nx` } }]), /single lines/],
    [() => using([{ url, fetch: tlsFetch({ ca: SECRET }) }]), /no certificate/],
    [() => using([{ url, fetch: tlsFetch(otherKey) }]), /does not match/],
    [() => ledger.client({ headers: { Authorization: `Bearer ${SECRET}` } }), /give a token/],
    [() => ledger.client({ headers: { Cookie: SECRET } }), /would reach every member/],
  ]) {
    await assert.rejects(call, { name: "TypeError", message });
    assert.ok(!shown(await call().catch((error) => error)).includes(SECRET), String(message));
  }
});

test("a token, a password and headers go only to their member", async (t) => {
  const seen = new Set();
  const server = createServer(({ url, headers: { authorization, a, b } }, response) => {
    seen.add([url.split("/v1/")[0], authorization, a, b].join("|"));
    response.writeHead(503).end();
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());

  const host = `127.0.0.1:${server.address().port}`;
  const client = await ledger.client({
    members: [`http://${host}/alice`, `http://erp:word@${host}/bob`],
    credentials: [{ url: `http://${host}/alice/`, token: SECRET, headers: { a: "1" } }],
    headers: new Headers({ b: "2" }),
    timeoutMs: 2000,
  });
  await assert.rejects(client.get("any"));
  const expected = [`/alice|Bearer ${SECRET}|1|2`, `/bob|Basic ${btoa("erp:word")}||2`];
  assert.deepEqual([...seen].sort(), expected);
});

test("a key that the ledger knows needs no token and no certificate", async (t) => {
  const keyed = await Ledger.start("--names", "alice", "--members", "1");
  t.after(() => keyed.stop());
  const [{ dir }] = keyed.members;
  await keyed.restartWithTls(() => {
    const file = join(dir, "member.toml");
    const others = readFileSync(file, "utf8").replace(/^api_ledger_keys.*$/m, "");
    writeFileSync(file, `api_ledger_keys = true\n${others}`);
  });

  const key = await loadKey(join(dir, "identity.key"));
  const pins = pinFiles(join(keyed.folder, "home"));
  const client = await connect({ members: keyed.apis, genesis: keyed.genesis, key, pins });
  await client.put("keyed", "1");
  assert.equal(text((await client.get("keyed")).value), "1");
});
