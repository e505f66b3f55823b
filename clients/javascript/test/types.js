// Compiles a program against the declarations, and compares them with the code.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import { exec } from "./support.js";

const path = (relative) => fileURLToPath(new URL(relative, import.meta.url));
const TOOLS = path("../../../target/servers/lint/node_modules");
// TypeScript 7 has no stable programming interface, so its makers publish that of version 6.
const ts = createRequire(import.meta.url)(`${TOOLS}/@typescript/typescript6`);
const { exports: entryPoints } = JSON.parse(readFileSync(path("../package.json"), "utf8"));

test("a typical program compiles with tsc --strict", async () => {
  const flags = "--noEmit --strict --target es2022 --module nodenext --types node".split(" ");
  const words = [...flags, "--typeRoots", `${TOOLS}/@types`, path("typical.ts")];
  const { stdout, code } = await exec(`${TOOLS}/typescript/bin/tsc`, words).catch((error) => error);
  assert.equal(stdout, "");
  assert.equal(code, undefined);
});

/** Returns the values that a file exports, and the own public members of its classes. */
function describe(file) {
  const program = ts.createProgram([file], { allowJs: true, noLib: true, types: [], module: 199 });
  const checker = program.getTypeChecker();
  const module = checker.getSymbolAtLocation(program.getSourceFile(file));
  const names = [];
  for (const exported of checker.getExportsOfModule(module)) {
    const isAlias = exported.flags & ts.SymbolFlags.Alias;
    const symbol = isAlias ? checker.getAliasedSymbol(exported) : exported;
    if (!(symbol.flags & ts.SymbolFlags.Value)) continue;
    names.push(exported.name);
    for (const { name, valueDeclaration } of [symbol.members, symbol.exports].flatMap((table) => [
      ...(table?.values() ?? []),
    ])) {
      if (/^(#|__|prototype$|name$)/.test(name)) continue;
      const parameters = valueDeclaration?.parameters?.filter((it) => !it.dotDotDotToken);
      names.push(`${exported.name}.${name}${parameters ? `(${parameters.length})` : ""}`);
    }
  }
  return names.sort();
}

for (const [name, { types, default: code }] of Object.entries(entryPoints)) {
  test(`the declarations of ${name} have exactly the exports and members of the code`, async () => {
    const declared = describe(path(`../${types}`));
    const loaded = await import(`../${code}`);
    assert.deepEqual(
      declared.filter((it) => !it.includes(".")),
      Object.keys(loaded),
    );
    // `AccessError` only sets the `status` that it inherits.
    const written = describe(path(`../${code}`)).filter((it) => it !== "AccessError.status");
    assert.deepEqual(declared, written);
  });
}

test("the main entry point imports nothing from Node.js", () => {
  const pending = new Set(["./index.js"]);
  for (const file of pending) {
    const source = readFileSync(path(`../${file}`), "utf8");
    for (const { fileName } of ts.preProcessFile(source).importedFiles) {
      // The libraries for cryptography run in a browser too.
      if (fileName.startsWith("@noble/")) continue;
      assert.match(fileName, /^\.\//, file);
      pending.add(fileName);
    }
  }
  assert.ok(pending.has("./addon.js"));
});
