// The package as others get it: packed, installed, and used as the pages show.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import { exec, Ledger } from "./support.js";

const source = fileURLToPath(new URL("..", import.meta.url));

test("the packed package installs, and the programs of its pages run", async (t) => {
  // With the parameters that are under the chain id only where they are not the usual ones.
  const unusual = ["--everyone-below", "50", "--checkpoint-blocks", "5000"];
  const ledger = await Ledger.start("--members", "1", ...unusual);
  t.after(() => ledger.stop());
  const cwd = ledger.folder;
  const npm = (...words) =>
    exec("npm", [...words, "--offline", "--cache", join(cwd, "cache")], { cwd });
  const [{ filename, files }] = JSON.parse((await npm("pack", "--json", source)).stdout);
  const others = files.map(({ path }) => path).filter((path) => !/^[\w-]+\.(js|d\.ts)$/.test(path));
  assert.deepEqual(others.sort(), ["LICENSE", "README.md", "package.json"]);
  writeFileSync(join(cwd, "package.json"), "{}");
  await npm("install", "--no-audit", `./${filename}`);
  for (const page of ["README.md", "../../docs/use/javascript.md"]) {
    const [, program] = /```js[^\n]*\n(.*?)```/s.exec(readFileSync(join(source, page), "utf8"));
    writeFileSync(join(cwd, "shown.mjs"), program);
    const { stdout } = await exec("node", ["shown.mjs", ledger.apis[0]], { cwd });
    assert.match(stdout, /paid/, page);
  }

  const entriesPage = readFileSync(join(source, "../../docs/use/entries.md"), "utf8");
  const [, hire] = /```js\n(.*?)```/s.exec(entriesPage);
  const caller = `
    import { readFileSync } from "node:fs";
    import { Client, Key } from "consortium-client";
    const genesis = readFileSync("ledger/genesis.json");
    const key = await Key.generate();
    await hire(await Client.connect({ members: [process.argv[2]], genesis, key }), "people/");`;
  writeFileSync(join(cwd, "hire.mjs"), hire + caller);
  const { stdout } = await exec("node", ["hire.mjs", ledger.apis[0]], { cwd });
  assert.match(stdout, /^Ada\n.*\nvalue\n$/s);
});
