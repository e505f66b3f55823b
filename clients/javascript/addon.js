// @ts-check
// Finds and loads the native part. It imports nothing, so that a browser can load the package.

/** Returns the exports of `src/business/bindings/node`. @returns {unknown} */
export function loadAddon() {
  if (!globalThis.process?.dlopen) {
    throw new Error("a Client needs Node.js, so use a Verifier or a desk in a browser");
  }

  const addon = { exports: {} };
  try {
    process.dlopen(addon, addonPath());
  } catch (cause) {
    const message =
      "cannot load the native part of consortium-client: " +
      "install a package that was built for this system, as its README.md describes";
    throw new Error(message, { cause });
  }
  return addon.exports;
}

/** Returns the path of the packaged library, or in a checkout of the one that Cargo built last. */
export function addonPath() {
  const { existsSync, statSync } = process.getBuiltinModule("node:fs");
  const { resolve } = process.getBuiltinModule("node:path");
  const root = resolve(import.meta.dirname, "../..");
  const packaged = resolve(import.meta.dirname, "native.node");
  if (!existsSync(resolve(root, "src/business/bindings/node"))) return packaged;

  const target = resolve(root, process.env.CARGO_TARGET_DIR ?? "target");
  const name = `libconsortium_nodejs.${process.platform === "darwin" ? "dylib" : "so"}`;
  const built = ["release", "debug"].map((profile) => resolve(target, profile, name));
  const byAge = built.filter(existsSync).sort((a, b) => statSync(b).mtimeMs - statSync(a).mtimeMs);
  return byAge[0] ?? packaged;
}
