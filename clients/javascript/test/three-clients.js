// The command line, Python and JavaScript read each other's confidential values and disclosures.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import { hex } from "../bytes.js";
import { Key, text } from "../index.js";
import { pinFiles } from "../node-tls.js";
import { exec, Front, Ledger } from "./support.js";

const path = (relative) => fileURLToPath(new URL(relative, import.meta.url));
const PYTHON = process.env.TEST_PYTHON ?? path("../../../target/servers/python/bin/python");
const NAMES = ["rust", "python", "javascript"];

/** Performs one call with the Python client, and returns what it prints. */
async function callPython(ledger, ...words) {
  const env = { PYTHONPATH: path("../../python"), PYTHONDONTWRITEBYTECODE: "1" };
  const all = [path("../../python/tests/peer.py"), ledger.apis[0], join(ledger.folder, "home")];
  return (await exec(PYTHON, [...all, ...words], { cwd: ledger.folder, env })).stdout.trimEnd();
}

/** Returns the same calls for each client. All share one home, and so their pins. */
async function clientsOf(ledger) {
  const home = join(ledger.folder, "home");
  const command = (...words) => ledger.run(...words, "--dir", "ledger", "--key", "rust");
  const rust = {
    announce: () => command("reading-key", "announce"),
    create: (prefix, reader) =>
      command("space", "create", prefix, "--writers", "alice", "--readers", reader, "--hide-keys"),
    add: (prefix, reader) => command("space", "change", prefix, "--add-readers", reader),
    put: (key, value) => command("submit", "put", key, value),
    get: async (key) => (await command("get", key)).trimEnd(),
    disclose: (key, file) => command("disclose", key, "--proof", file),
    verify: (file) => ledger.run("verify", "--genesis", "ledger/genesis.json", "--proof", file),
  };
  const python = Object.fromEntries(
    Object.keys(rust).map((name) => [name, (...words) => callPython(ledger, name, ...words)]),
  );
  const key = await Key.fromText(ledger.read("home/javascript.key"));
  const client = await ledger.client({ key, pins: pinFiles(home) });
  const javascript = {
    announce: () => client.confidential.announce(),
    create: (prefix, reader) =>
      client.createSpace(prefix, { writers: ["alice"], readers: [reader], hideKeys: true }),
    add: (prefix, reader) => client.confidential.changeReaders(prefix, { add: [reader] }),
    put: (key, value) => client.put(key, value),
    get: async (key) => text((await client.get(key)).value),
    disclose: async (key, file) =>
      writeFileSync(join(ledger.folder, file), (await client.confidential.disclose(key)).proof),
    verify(file) {
      const { key, value } = client.verifier.disclosure(ledger.read(file));
      return `${text(key)} ${text(value)}`;
    },
  };
  return [rust, python, javascript];
}

test("each client reads what the other two wrote, and verifies their disclosures", async (t) => {
  const ledger = await Ledger.start("--names", "alice", "--members", "1");
  t.after(() => ledger.stop());
  for (const name of NAMES) await ledger.run("client", "add", name, "--dir", "ledger/alice");
  const clients = await clientsOf(ledger);
  await Promise.all(clients.map((client) => client.announce()));
  // Each client creates a space, so the others open its grants and use its pin.
  const round = async (owner, at) => {
    const [space, [second, third]] = [`_private/alice/${NAMES[at]}/`, [(at + 1) % 3, (at + 2) % 3]];
    await owner.create(space, `alice/${NAMES[second]}`);
    await owner.add(space, `alice/${NAMES[third]}`);
    const [key, value, file] = [`${space}deal`, `price ${at}`, `${at}.proof`];
    await clients[second].put(key, value);
    await clients[third].disclose(key, file);
    for (const reader of [owner, clients[third]]) assert.equal(await reader.get(key), value);
    for (const verifier of [owner, clients[second]]) {
      const shown = await verifier.verify(file);
      assert.ok(shown.includes(key) && shown.includes(value), shown);
    }
  };
  await Promise.all(clients.map(round));
});

test("Python and JavaScript sign the same salted and encrypted transaction", async (t) => {
  const ledger = await Ledger.start("--names", "alice", "--members", "1");
  const front = await Front.before(ledger.apis[0]);
  t.after(() => ledger.stop().finally(() => front.stop()));
  await ledger.run("client", "add", "python", "--dir", "ledger/alice");
  const key = await Key.fromText(ledger.read("home/python.key"));
  const client = await ledger.client({ key, members: front.url });
  await client.createSpace("people/", { writers: ["alice"], forgettable: true });
  await client.createSpace("_private/alice/", { writers: ["alice"], readers: [] });

  const steps = (values) => Object.entries(values).map(([key, value]) => ({ key, value }));
  for (const [id, changes, conditions] of [
    ["written", { "people/1": "Ann", "_private/alice/1": "120" }, {}],
    ["expected", { "_private/alice/2": "130" }, { "people/1": "Ann" }],
  ]) {
    const transact = () =>
      client.entries().transact({ if: steps(conditions), do: steps(changes) }, { id });

    // JavaScript's first attempt never arrives, so neither client can copy from the other.
    const start = front.seen.length;
    const isWrite = ({ body }) => body.includes("_private/alice/");
    const refusal = { status: 400, body: JSON.stringify({ code: "invalid", status: 400 }) };
    front.meddle = (_, forward) => (isWrite(front.seen.at(-1)) ? refusal : forward());
    await assert.rejects(transact(), { code: "invalid" });
    front.meddle = null;
    const { body } = front.seen.slice(start).find(isWrite);

    const words = [id, JSON.stringify(changes), JSON.stringify(conditions)];
    const height = Number(await callPython(ledger, "transact", ...words));
    const retried = await transact();
    assert.equal(retried.height, height);
    assert.ok(hex(body).includes(hex(retried.proved.operation)), id);
  }
});
