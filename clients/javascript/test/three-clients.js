// The command line, Python and JavaScript read each other's confidential values and disclosures.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import { Key, text } from "../index.js";
import { pinFiles } from "../node-tls.js";
import { exec, Ledger } from "./support.js";

const path = (relative) => fileURLToPath(new URL(relative, import.meta.url));
const PYTHON = process.env.TEST_PYTHON ?? path("../../../target/servers/python/bin/python");
const NAMES = ["rust", "python", "javascript"];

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
  const env = { PYTHONPATH: path("../../python"), PYTHONDONTWRITEBYTECODE: "1" };
  const call = async (...words) => {
    const all = [path("../../python/tests/peer.py"), ledger.apis[0], home, ...words];
    return (await exec(PYTHON, all, { cwd: ledger.folder, env })).stdout.trimEnd();
  };
  const python = Object.fromEntries(
    Object.keys(rust).map((name) => [name, (...words) => call(name, ...words)]),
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
