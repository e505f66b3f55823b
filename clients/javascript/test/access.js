// TLS, tokens and custom transports, against one ledger that requires credentials.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import * as http from "node:http";
import * as https from "node:https";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import { after, before, test } from "node:test";
import { inspect } from "node:util";

import { Denials } from "../access.js";
import { bytes, hex } from "../bytes.js";
import { AccessError, Client, Credentials, Key, text } from "../index.js";
import { loadCredentials, pinFiles, tlsFetch } from "../node-tls.js";
import { all, exec, Ledger, PATIENCE_MS, until } from "./support.js";

const SECRET = "consortium_5ec2e7";
const NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

let ledger, owner, fetches;
const [tokens, servers] = [{}, []];

const write = (name, content) => writeFileSync(join(ledger.folder, name), content);
const openssl = (words) => exec("openssl", words.split(" "), { cwd: ledger.folder });

async function issue(name, subject, days) {
  write("extensions", `subjectAltName=${subject}\n`);
  await openssl(`req ${NEW_KEY} -subj /CN=${name} -keyout ${name}.key -out request`);
  const signer = "-CA ca.crt -CAkey ca.key -extfile extensions";
  await openssl(`x509 -req -in request ${signer} -days ${days} -out ${name}.crt`);
}

before(async () => {
  ledger = await Ledger.start("--names", "alice,bob,carol,dave");
  const key = await Key.generate();
  const consent = await (await ledger.client({ key })).consent("alice", "owner");
  const { dir } = ledger.members[0];
  await ledger.run("--dir", dir, "client", "add", "owner", consent);
  for (const name of ["ca", "foreign"]) {
    await openssl(`req -x509 ${NEW_KEY} -subj /CN=${name} -keyout ${name}.key -out ${name}.crt`);
  }
  await issue("erp", "DNS:erp", 1);
  await issue("proxy", "IP:127.0.0.1", 1);
  await issue("expired", "IP:127.0.0.1", 0);
  await ledger.restartWithTls(async () => {
    const file = join(dir, "member.toml");
    writeFileSync(file, `api_client_ca = "${ledger.folder}/ca.crt"\n${readFileSync(file)}`);
    // The members that serve closed keys are the last ones that a client asks.
    for (const member of ledger.members.slice(2)) {
      const file = join(member.dir, "member.toml");
      writeFileSync(file, `closed_books = "${ledger.folder}/books"\n${readFileSync(file)}`);
    }
    const erp = ["erp", "--may", "read,submit", "--client-certificate", "erp"];
    await ledger.run("token", "add", ...erp, "--dir", dir);
    tokens.full = await ledger.addTokens("full", "read,submit");
    tokens.narrow = await ledger.addTokens("narrow", "read:mine/,submit");
    tokens.revoked = await ledger.addTokens("revoked", "read");
    tokens.slow = await ledger.addTokens("slow", "read,submit", "--rate", "3");
  });
  fetches = ledger.certificates.map((ca) => tlsFetch({ ca }));
  owner = await connect(credentials(), { key });
});

after(async () => {
  for (const server of servers) server.close().closeAllConnections();
  await ledger?.stop();
});

/** Returns each member's credentials with the token `name`, or with `name` as the secret. */
const credentials = (name = "full") =>
  ledger.apis.map((url, i) => ({ url, token: tokens[name]?.[i] ?? name, fetch: fetches[i] }));

const connect = (entries, options) =>
  ledger.client({ members: undefined, credentials: entries, ...options });

const problem = (status, code, message = "no") => ({
  status,
  body: JSON.stringify({ status, code, message, help: "" }),
});

/** Starts a proxy for the first member. `meddle(request, forward)` returns each response. */
async function front(meddle, certificate, tls) {
  const seen = [];
  const serve = async (request, response) => {
    const { method, url, headers } = request;
    seen.push({ url, headers });
    const body = await buffer(request);
    const forward = async () => {
      const got = await fetches[0](ledger.apis[0] + url, { method, headers, body });
      return { status: got.status, body: await got.text() };
    };
    const told = await Promise.resolve(meddle(request, forward)).catch(() => null);
    if (told) response.writeHead(told.status, told.headers).end(told.body);
    else response.destroy();
  };
  const pem = (ending) => ledger.read(`${certificate}.${ending}`);
  const server = certificate
    ? https.createServer({ cert: pem("crt"), key: pem("key"), ...tls }, serve)
    : http.createServer(serve);
  servers.push(server);
  await once(server.listen(0, "127.0.0.1"), "listening");
  return { url: `${certificate ? "https" : "http"}://127.0.0.1:${server.address().port}`, seen };
}

const forwarding = (_, forward) => forward();

/** Returns credentials for all members, with a proxy in the place of the first. */
const through = ({ url }, name = "full") => [
  { url, token: tokens[name][0] },
  ...credentials(name).slice(1),
];

const shown = (value) => inspect(value, { depth: null, showHidden: true });

async function checkEveryPathFails(entries, code, message) {
  const [client, signed] = [await connect(entries), await owner.sign(bytes("any"))];
  const calls = [
    () => connect(entries, { genesis: undefined, chain: ledger.chain }),
    () => client.get("any"),
    () => client.list("").next(),
    () => client.send(signed),
    () => client.events().next(),
  ];
  for (const call of calls) {
    await assert.rejects(call, { name: "AccessError", code, message });
    const error = await call().catch((error) => error);
    assert.deepEqual(Object.keys(error.causes).sort(), entries.map(({ url }) => url).sort());
    assert.ok(error instanceof AccessError && !shown(error).includes(SECRET));
  }
  await assert.rejects(client.put("any", "1"), { name: "AccessError", code, message });
}

test("a credentials file lists the members, and the manual's example runs with it", async () => {
  write("alice.token", `${tokens.full[0]}\n`);
  const members = ledger.members.map(({ name }, i) => ({
    url: ledger.apis[i],
    ca: `ledger/${name}/api.crt`,
    ...(i === 0 ? { token_file: "alice.token" } : { token: tokens.full[i] }),
  }));
  write("credentials.json", JSON.stringify({ members }));
  const loaded = loadCredentials(join(ledger.folder, "credentials.json"));
  const client = await connect(loaded, { genesis: undefined, chain: ledger.chain });
  await client.put("file", "1");
  assert.equal(text((await client.get("file")).value), "1");
  assert.doesNotMatch(shown([loaded, client]) + JSON.stringify(loaded), /consortium_[0-9a-f]/);

  const page = readFileSync(new URL("../../../docs/use/javascript.md", import.meta.url), "utf8");
  const example = page.split("```js\n")[2].split("```")[0];
  const located = example
    .replace("consortium-client/node", new URL("../node-tls.js", import.meta.url))
    .replace("consortium-client", new URL("../index.js", import.meta.url));
  write("example.mjs", located);
  assert.match((await exec("node", ["example.mjs"], { cwd: ledger.folder })).stdout, /paid/);
});

test("a mistake in the credentials is named and shows no secret", async () => {
  const url = "https://alice.example";
  write("words", `${SECRET} and more`);
  const entries = [
    [{ url, tokn: SECRET }, /unknown property "tokn"/],
    [{ token: SECRET }, /entry 1: list at least one member/],
    [{ url, token: 7 }, /token must be a string/],
    [{ url, token: SECRET, token_file: "words" }, /not both/],
    [{ url, token_file: "words" }, /must be the secret/],
    [{ url, token_file: "missing" }, /no such file.*missing/],
    [{ url, ca: "words" }, /ca must contain a certificate/],
    [{ url, certificate: "erp.crt" }, /both certificate and key/],
    [{ url, certificate: "erp.crt", key: "ca.key" }, /key values mismatch/],
    [{ url: "http://127.0.0.1.example", token: SECRET }, /unencrypted/],
    [{ url: "http://127.0.0.1", ca: "ca.crt" }, /need an https/],
    [{ url: `https://erp:${SECRET}/@alice.example` }, /each as http/],
  ];
  const files = entries.map(([entry, why]) => [JSON.stringify({ members: [entry] }), why]);
  files.push([`{"members": [${SECRET}`, /not valid JSON/], ['{"members": [], "x": 1}', /"x"/]);
  const calls = files.map(([file, why]) => [
    async () => {
      write("wrong.json", file);
      loadCredentials(join(ledger.folder, "wrong.json"));
    },
    why,
  ]);
  const headers = { Authorization: `Bearer ${SECRET}` };
  calls.push(
    [() => connect([{ url }, { url: "HTTPS://Alice.example:443/" }]), /twice/],
    [() => connect([{ url: "https://a:b@alice.example", token: SECRET }]), /only one of/],
    [() => connect([{ url, headers: { "x-key": `${SECRET}\nx` } }]), /single lines/],
    [() => connect([{ url, ca: "ca.crt" }]), /tlsFetch/],
    [() => connect("credentials.json"), /loadCredentials/],
    [() => ledger.client({ headers }), /would reach every member/],
    [() => ledger.client({ members: "http://alice.example", headers }), /unencrypted/],
  );
  for (const [call, message] of calls) {
    await assert.rejects(call, { name: "TypeError", message });
    assert.ok(!shown(await call().catch((error) => error)).includes(SECRET), String(message));
  }
});

test("an unusable home directory is named", async () => {
  const pins = pinFiles(join(process.execPath, "home"));
  const expected = { name: "LedgerError", code: "unusable_home", message: /home \(ENOTDIR\)/ };
  await assert.rejects(pins.get("pin"), expected);
  await assert.rejects(pins.set("pin", ""), expected);
});

test("TLS 1.2 and 1.3 both work, and a missing client certificate is reported", async () => {
  const ca = ledger.read("ca.crt");
  const mine = { certificate: ledger.read("erp.crt"), key: ledger.read("erp.key") };
  for (const version of ["TLSv1.2", "TLSv1.3"]) {
    const tls = { minVersion: version, maxVersion: version, requestCert: true, ca };
    const { url } = await front(forwarding, "proxy", tls);
    const entry = (more) => [{ url, token: tokens.full[0], fetch: tlsFetch({ ca, ...more }) }];
    await (await connect(entry(mine))).put("tls", version);
    const error = { code: "tls", message: /rejected the TLS handshake/ };
    await assert.rejects((await connect(entry())).get("tls"), error);
  }
});

test("a client certificate replaces a token", async () => {
  const presenting = (name) => {
    const [certificate, key] = [ledger.read(`${name}.crt`), ledger.read(`${name}.key`)];
    const fetch = tlsFetch({ ca: ledger.certificates[0], certificate, key });
    return connect([new Credentials({ url: ledger.apis[0], fetch })]);
  };
  await (await presenting("erp")).put("certified", "1");
  await assert.rejects((await presenting("foreign")).get("any"), AccessError);
});

test("files are read as PowerShell saves them, and again after a renewal", async () => {
  const save = (name, content) => write(name, Buffer.from(`\uFEFF${content}\r\n`, "utf16le"));
  const present = (name) => save("saved.pem", ledger.read(`${name}.crt`) + ledger.read(`${name}.key`));
  const load = (fields) => {
    const members = [{ url: ledger.apis[0], ca: "saved.ca", ...fields }];
    save("saved.json", JSON.stringify({ members }));
    return connect(loadCredentials(join(ledger.folder, "saved.json")));
  };
  save("saved.ca", ledger.certificates[0]);
  save("saved.token", tokens.full[0]);
  await (await load({ token_file: "saved.token" })).put("saved", "1");
  present("foreign");
  const client = await load({ certificate: "saved.pem", key: "saved.pem" });
  await assert.rejects(client.get("saved"), AccessError);
  present("erp");
  assert.equal(text((await client.get("saved")).value), "1");
});

test("a rejected token fails every call", async () => {
  await checkEveryPathFails(credentials(SECRET), "unauthenticated", /token/);
});

test("a proxy's rejection is final and does not echo the token", async () => {
  for (const [reply, code, message] of [
    [{ status: 401, body: "<h1>No</h1>" }, "unauthenticated", /HTTP 401/],
    [{ status: 403, body: '{"code": "Denied"}' }, "forbidden", /HTTP 403/],
    [{ status: 413, body: "<h1>No</h1>" }, "proxy_too_large", /HTTP 413/],
    [problem(401, "unauthenticated", `bad ${SECRET}`), "unauthenticated", /bad \[secret]/],
  ]) {
    const { url, seen } = await front(() => reply);
    await checkEveryPathFails([{ url, token: SECRET }], code, message);
    // Five calls were made twice. After a 403, `put` also tries a key and the status.
    const declarations = Buffer.from("_tables/rulebook,terms").toString("hex");
    const others = seen.filter((request) => !request.url.includes(declarations));
    assert.equal(others.length, code === "forbidden" ? 13 : 11);
    // Each put reads the declarations beside the spaces, unless it has done so within a second.
    assert.ok(seen.length - others.length <= 2);
  }
});

test("an invalid certificate fails every call", async () => {
  const fetch = tlsFetch({ ca: ledger.read("ca.crt") });
  const fronts = await Promise.all(["expired", "erp", null].map((it) => front(forwarding, it)));
  for (const [entry, message] of [
    [{ url: ledger.apis[0] }, /self.signed/],
    [{ url: ledger.apis[0], fetch }, /self.signed/],
    [{ url: fronts[0].url, fetch }, /expired/],
    [{ url: fronts[1].url, fetch }, /does not match/],
    [{ url: fronts[2].url.replace("http:", "https:"), fetch }, /does not use TLS/],
  ]) {
    await checkEveryPathFails([{ ...entry, token: SECRET }], "tls", message);
  }
  assert.deepEqual(fronts.flatMap(({ seen }) => seen), []);
});

test("one member that rejects everything, or responds oddly, fails nothing", async () => {
  const replies = [problem(401, "unauthenticated"), problem(403, "proof_withheld")];
  const fetch = tlsFetch({ ca: ledger.read("ca.crt") });
  for (const [i, reply] of [...replies, ...replies, { status: 999 }, { status: 204 }].entries()) {
    const entries = through(await front(() => reply, "proxy"), i < 2 ? "full" : "narrow");
    const client = (options) => connect(entries, { fetch, ...options });
    await client({ genesis: undefined, chain: ledger.chain });
    const { sequence } = await (await client()).put("mine/hostile", "1");
    assert.equal((await (await client()).get("mine/never")).value, null);
    const events = (await client()).events({ from: sequence, prefix: "mine/" });
    assert.equal((await events.next()).value.sequence, sequence);
    await events.return();
  }
});

test("a call does not wait for the only member that has not rejected it", async () => {
  const { url } = await front(() => null);
  const client = await connect([{ url }, ...credentials(SECRET).slice(1)]);
  await assert.rejects(client.get("any"), AccessError);
  await assert.rejects(client.events().next(), AccessError);
});

test("a token, a password and headers go only to their member", async () => {
  const other = await front(() => problem(400, "malformed"));
  const redirect = () => ({ status: 307, headers: { location: other.url } });
  const [plain, secure] = [await front(redirect), await front(redirect, "proxy")];
  const secureFetch = tlsFetch({ ca: ledger.read("ca.crt") });
  for (const [own, transport] of [
    [plain, fetch],
    [secure, secureFetch],
  ]) {
    let fetched = 0;
    const client = await ledger.client({
      members: [
        ...["alice", "alice//", "Alice"].map((path) => `${own.url}/${path}`),
        own.url.replace("//", "//z%C3%BC:p%40ss@") + "/alice/bob",
      ],
      credentials: [{ url: `${own.url.toUpperCase()}/alice/`, token: SECRET, headers: { a: "1" } }],
      headers: new Headers({ b: "2" }),
      fetch: (url, init) => ++fetched && transport(url, init),
      timeoutMs: 300,
    });
    const requests = () =>
      new Set(
        own.seen.map(({ url, headers: { authorization, a, b } }) =>
          [url.split("/v1/")[0], authorization, a, b].join("|"),
        ),
      );
    await until("a request to each member", async () => {
      const error = await client.get("any").catch((error) => error);
      assert.doesNotMatch(shown(error), /5ec2e7|p%40ss|p@ss/);
      return requests().size >= 3;
    });
    const basic = `Basic ${Buffer.from("zü:p@ss").toString("base64")}`;
    const expected = [`/alice|Bearer ${SECRET}|1|2`, "/Alice|||2", `/alice/bob|${basic}||2`];
    assert.deepEqual(requests(), new Set(expected));
    assert.ok(fetched >= own.seen.length);
  }
  assert.deepEqual(other.seen, []);
});

test("a write that may have been accepted is not reported as rejected", async () => {
  const proxy = await front(async ({ url }, forward) => {
    if (url.startsWith("/v1/transactions/")) return problem(401, "unauthenticated");
    const told = await forward();
    // Without this proof, the client has to ask for the result.
    const isSubmission = url.startsWith("/v1/transactions?");
    return isSubmission ? { ...told, body: told.body.replace('"proof"', '"other"') } : told;
  });
  const client = await connect(through(proxy).slice(0, 1));
  for (const id of [undefined, "uncertain"]) {
    const error = await client.put("uncertain", "1", { id }).catch((error) => error);
    assert.deepEqual([error.code, error.cause.name], ["timed_out", "AccessError"]);
    assert.match(error.message, /may have executed.*unauthenticated/);
  }
  await until("the write", async () => (await owner.get("uncertain")).value);
});

test("a prefix token can follow puts that were made together with others", async () => {
  const narrow = await connect(credentials("narrow"));
  const keys = ["mine/together 1", "theirs/together 1", "mine/together 2", "theirs/together 2"];
  for (const entries of [credentials("narrow"), credentials()]) {
    const writer = await connect(entries, { grouping: "directory" });
    const results = await Promise.all(keys.map((key) => writer.put(key, "1")));
    assert.ok(results.every(({ neighbours }) => neighbours === 1));
    const events = narrow.events({ from: results[0].sequence, prefix: "mine/" });
    for (const i of [0, 2]) assert.equal((await events.next()).value.sequence, results[i].sequence);
    await events.return();
  }
});

test("a rate limit delays a call, and nothing is sent before Retry-After has passed", async () => {
  const slow = await connect(credentials("slow").slice(0, 1));
  for (const value of "ab") assert.equal((await slow.put("slow", value)).code, 0);
  const proxy = await front(() => ({ status: 429, headers: { "retry-after": "200" } }));
  const alone = await ledger.client({ members: proxy.url, timeoutMs: 500 });
  await until("a request", () => alone.get("any").catch(() => proxy.seen.length));
  await assert.rejects(alone.put("any", "1"), { code: "timed_out", message: /rate limit/ });
  assert.equal(proxy.seen.length, 1);
});

test("a prefix token writes, reads and follows its keys", async () => {
  const client = await connect(credentials("narrow"));
  const { value, proof, certified } = await client.get("mine/a");
  assert.deepEqual([value, proof, certified], [null, null, null]);
  const first = await client.put("mine/a", "1");
  await owner.put("theirs/a", "secret");
  const second = await client.compareAndSet("mine/a", "1", "2");
  const present = await client.get("mine/a");
  assert.equal(text(client.verifier.value(present.proof, "mine/a").value), "2");
  const events = client.events({ from: first.sequence, prefix: "mine/" });
  for (const { sequence } of [first, second]) {
    assert.equal((await events.next()).value.sequence, sequence);
  }
  await events.return();
  const forbidden = { name: "AccessError", code: "forbidden", message: /read/ };
  await assert.rejects(client.get("theirs/a"), forbidden);
  await assert.rejects(client.compareAndSet("theirs/a", "guess", "x"), forbidden);
  await assert.rejects(all(client.events({ from: first.sequence })), forbidden);
  await assert.rejects(client.history("mine/a").next(), { code: "proof_withheld" });
});

test("a prefix token reads the closed keys that enough members serve", async () => {
  await owner.createSpace("mine/old/", { writers: ["everybody"] });
  await owner.put("mine/old/1", "paid");
  const close = ["space", "close", "mine/old/", "--archive", join(ledger.folder, "books")];
  await ledger.run(...close, "--vote", "--dir", join(ledger.members[0].dir, ".."));
  const entries = credentials("narrow");

  const { value, proof } = await (await connect(entries)).get("mine/old/1");
  assert.deepEqual([text(value), proof], ["paid", null]);
  assert.equal((await (await connect(entries)).get("mine/old/2")).value, null);
  for (const tooFew of [entries.slice(0, 3), entries.slice(3)]) {
    await assert.rejects((await connect(tooFew)).get("mine/old/1"), { code: "closed" });
    assert.equal((await (await connect(tooFew)).entries().read("mine/old/1")).content, "closed");
  }
});

test("a prefix token writes and reads entries, also closed ones", async () => {
  // The forgettable space ends the scratch pad, so every later value needs a space.
  await owner.createSpace("mine/open/", { writers: ["everybody"] });
  await owner.createSpace("mine/staff/", { writers: ["everybody"], forgettable: true });
  const entries = (await connect(credentials("narrow"))).entries();
  for (const key of ["mine/open/entry", "mine/staff/1"]) {
    assert.equal((await entries.read(key)).content, "absent");
    await entries.write(key, "1");
    const change = { if: [{ key, value: "1" }], do: [{ key, value: "2" }] };
    const { height } = await entries.transact(change, { id: key });
    assert.equal((await entries.transact(change, { id: key })).height, height);
    const { entry, revealsSecret } = await entries.prove(key);
    assert.deepEqual([entry.text(), entry.version], ["2", null]);
    assert.equal(revealsSecret, key === "mine/staff/1");
  }
  assert.equal((await entries.read("mine/old/1")).text(), "paid");
  assert.equal((await entries.read("mine/old/2")).content, "absent");
  await assert.rejects(entries.read("theirs/a"), { code: "forbidden" });
});

test("one member cannot mislead a prefix token", async () => {
  let old;
  const proxy = await front(async ({ url }, forward) => {
    const [isProof, isKey] = [url.includes("certified"), (key) => url.includes(hex(bytes(key)))];
    if (url.startsWith("/v1/spaces") && !isProof) {
      return { status: 200, body: '{"height": 999999, "spaces": [], "next": null}' };
    }
    if (isKey("mine/open/kept") && isProof) return problem(403, "proof_withheld");
    if (isKey("mine/open/kept")) return problem(404, "absent");
    return isKey("mine/open/gone") && isProof ? (old ??= await forward()) : forward();
  });
  const entries = through(proxy, "narrow");
  const writer = await connect(entries.slice(0, 1));
  await writer.put("mine/open/gone", "old");
  await writer.get("mine/open/gone");
  const rules = { writers: ["everybody"], mode: "once", forgettable: true };
  await owner.createSpace("mine/people/", rules);
  const changes = [
    { key: "mine/open/gone", value: null },
    { key: "mine/open/kept", value: "1" },
  ];
  const { height } = await owner.transact({ do: changes });
  for (const entry of credentials()) {
    const there = await connect([entry]);
    await until("each member", async () => (await there.get("any")).certified.height >= height);
  }
  assert.equal((await (await connect(entries)).get("mine/open/gone")).value, null);
  assert.equal(text((await (await connect(entries)).get("mine/open/kept")).value), "1");
  const client = await connect(entries);
  await assert.rejects(client.put("mine/people/1", "Ann"), { code: "forgettable" });
  await client.putForgettable("mine/people/1", "Ann");
  await assert.rejects(client.putForgettable("mine/people/1", "Bea"), { code: "fixed" });
  assert.equal(text(await client.reveal(await client.get("mine/people/1"))), "Ann");
});

test("a lone member cannot talk a client out of proofs, or raise its floor", async () => {
  const absent = { status: 404, code: "absent", height: 2 ** 50 };
  const proxy = await front(({ url }, forward) => {
    if (!url.includes(hex(bytes("denied")))) return forward();
    if (url.includes("certified")) return problem(403, "proof_withheld");
    return { status: 404, body: JSON.stringify(absent) };
  });
  const bare = await ledger.client({ members: proxy.url });
  await assert.rejects(bare.get("denied"), { name: "ProofError" });
  const client = await connect(through(proxy).slice(0, 1));
  assert.equal((await client.get("denied")).proof, null);
  assert.ok((await client.get("any")).proof);
  await (await connect(credentials("narrow").slice(0, 2))).put("mine/open/two", "1");
});

test("a stream ends when its last token is revoked", async () => {
  const revoke = ({ dir }) => ledger.run("token", "revoke", "revoked", "--dir", dir);
  const { sequence } = await owner.put("mine/open/r", "0");
  const options = { chain: ledger.chain, credentials: credentials("revoked") };
  const reader = await Client.connect({ ...options, timeoutMs: PATIENCE_MS });
  const events = reader.events({ from: sequence });
  await events.next();
  await Promise.all(ledger.members.slice(0, 3).map(revoke));
  const next = await owner.put("mine/open/r", "1");
  assert.equal((await events.next()).value.sequence, next.sequence);
  const ending = assert.rejects(events.next(), { code: "unauthenticated", message: /revoked/ });
  await Promise.all([revoke(ledger.members[3]), ending]);
});

test("a member's denial is forgotten after ten minutes", () => {
  const denied = new Denials().set(new URL("https://a.invalid"), new AccessError("forbidden", {}));
  denied.expire(performance.now() + 590_000);
  assert.equal(denied.size, 1);
  denied.expire(performance.now() + 600_000);
  assert.equal(denied.size, 0);
});
