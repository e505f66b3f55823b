// The package as others get it: packed, installed outside the checkout, and used as the pages show.

import assert from "node:assert/strict";
import { copyFileSync, cpSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";

import { addonPath } from "../addon.js";
import { blocksOf, exec, Ledger } from "./support.js";

let ledger, cwd;

before(async () => {
  // With the parameters that are under the chain id only where they are not the usual ones.
  const unusual = ["--everyone-below", "50", "--checkpoint-blocks", "5000"];
  ledger = await Ledger.start("--members", "1", ...unusual);
  cwd = ledger.folder;
  cpSync(join(import.meta.dirname, ".."), join(cwd, "source"), { recursive: true });
  writeFileSync(join(cwd, "package.json"), "{}");
});

after(() => ledger?.stop());

/** Packs and installs the copy of the package, and returns its files apart from the modules. */
async function install(version) {
  const manifest = join(cwd, "source/package.json");
  writeFileSync(manifest, JSON.stringify({ ...JSON.parse(readFileSync(manifest)), version }));

  const npm = (...words) =>
    exec("npm", [...words, "--offline", "--cache", join(cwd, "cache")], { cwd });
  const [{ filename, files }] = JSON.parse((await npm("pack", "--json", "./source")).stdout);
  const libraries = Object.keys(JSON.parse(readFileSync(manifest)).dependencies);
  const installed = libraries.map((name) => `./source/node_modules/${name}`);
  await npm("install", "--no-audit", "--install-links", `./${filename}`, ...installed);
  const paths = files.map(({ path }) => path);
  return paths.filter((path) => !/^[\w-]+\.(js|d\.ts)$/.test(path)).sort();
}

async function run(program, ...words) {
  writeFileSync(join(cwd, "shown.mjs"), program);
  const env = { ...process.env, CONSORTIUM_HOME: join(cwd, "home") };
  return (await exec("node", ["shown.mjs", ...words], { cwd, env })).stdout;
}

test("without the native part, the package installs and verifies", async () => {
  assert.deepEqual(await install("0.0.1"), ["LICENSE", "README.md", "package.json"]);
  await ledger.run("submit", "--dir", "ledger", "--proof", "put.proof", "put", "a", "1");

  const shown = await run(
    `import { readFileSync } from "node:fs";
    import { Client, Verifier } from "consortium-client";
    const genesis = readFileSync("ledger/genesis.json");
    console.log(new Verifier(genesis).check(readFileSync("put.proof", "utf8")).codeName);
    const connecting = Client.connect({ members: process.argv[2], genesis });
    await connecting.catch(({ message }) => console.log(message));`,
    ledger.apis[0],
  );
  assert.match(shown, /^done\ncannot load the native part/);
});

test("with the native part, the programs of its pages run", async () => {
  copyFileSync(addonPath(), join(cwd, "source/native.node"));
  assert.ok((await install("0.0.2")).includes("native.node"));
  for (const page of ["clients/javascript/README.md", "docs/use/javascript.md"]) {
    assert.match(await run(blocksOf(page, "js")[0], ledger.apis[0]), /paid/, page);
  }

  const [hire] = blocksOf("docs/use/entries.md", "js");
  const caller = `
    import { readFileSync } from "node:fs";
    import { Client, Key } from "consortium-client";
    const genesis = readFileSync("ledger/genesis.json");
    const key = await Key.generate();
    await hire(await Client.connect({ members: [process.argv[2]], genesis, key }), "people/");`;
  assert.match(await run(hire + caller, ledger.apis[0]), /^Ada\n.*\nvalue\n$/s);
});
