// @ts-check
// Builds the offline verifier as one HTML file: node build.mjs FILE
//
// It needs the tools in .ci/scripts/package.json, which `deploy/steps/verifier` installs first. The
// script is not minified, so that the recipient can read it.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { basename, join } from "node:path";
import { fileURLToPath } from "node:url";

const HERE = fileURLToPath(new URL(".", import.meta.url));
const ROOT = join(HERE, "../../..");
const CLIENT = join(ROOT, "clients/javascript");
const TOOLS = join(ROOT, "target/servers/lint/node_modules");

/** @type {typeof import("esbuild")} */
const esbuild = createRequire(`${TOOLS}/`)("esbuild");

/**
 * A member serves the page's modules and the client's from one directory. Unlike the console, this
 * page can have the client's cryptography, which comes from npm.
 * @type {import("esbuild").Plugin}
 */
const clientModules = {
  name: "client-modules",
  setup(build) {
    build.onResolve({ filter: /^\..*\.js$/ }, ({ path, resolveDir }) => {
      if (basename(path) !== "crypto.js" && existsSync(join(resolveDir, path))) return null;
      return { path: join(CLIENT, basename(path)) };
    });
  },
};

/** Returns the licences of the npm packages among `inputs` as comments. @param {string[]} inputs */
function licences(inputs) {
  const packages = inputs.flatMap((path) => path.match(/.*node_modules\/(?:@[^/]+\/)?[^/]+/) ?? []);
  const notice = (/** @type {string} */ path) =>
    `\n/* ${path}\n\n${readFileSync(join(ROOT, path, "LICENSE"), "utf8")}*/\n`;
  return [...new Set(packages)].map(notice).join("");
}

/** Returns a file with all that it imports. @param {string} entry */
async function bundle(entry) {
  const { outputFiles, metafile } = await esbuild.build({
    entryPoints: [join(HERE, entry)],
    absWorkingDir: ROOT,
    nodePaths: [TOOLS],
    plugins: [clientModules],
    bundle: true,
    // The bundle names its inputs in comments, which must not show where a link leads.
    preserveSymlinks: true,
    format: "esm",
    target: "esnext",
    legalComments: "none",
    metafile: true,
    write: false,
  });
  const text = outputFiles[0].text + licences(Object.keys(metafile.inputs));
  assert.doesNotMatch(text, /<!--|<\/(script|style)/i, "HTML would end this element early");
  return text;
}

/** @param {string} text */
const source = (text) => `'sha256-${createHash("sha256").update(text).digest("base64")}'`;

const [output] = process.argv.slice(2);
assert.ok(output, "usage: node build.mjs FILE");

const script = await bundle("main.js");
const style = await bundle("verifier.css");
const policy = [
  "default-src 'none'",
  `script-src ${source(script)}`,
  `style-src ${source(style)}`,
  "base-uri 'none'",
  "form-action 'none'",
  "require-trusted-types-for 'script'",
  "trusted-types 'none'",
].join("; ");
const { version } = JSON.parse(readFileSync(join(CLIENT, "package.json"), "utf8"));

/** @type {Record<string, string>} */
const parts = { policy, style, script, version };
const template = readFileSync(join(HERE, "template.html"), "utf8");
const page = template.replace(/\{\{(\w+)\}\}/g, (_, name) => parts[name]);
writeFileSync(output, page);
