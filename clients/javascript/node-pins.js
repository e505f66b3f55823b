// @ts-check
// Stores the pins of confidential spaces in the same files as the command line.

import { randomUUID } from "node:crypto";
import { mkdir, open, readdir, readFile, rename, rm, stat } from "node:fs/promises";
import { homedir } from "node:os";
import { basename, dirname, join } from "node:path";

import { PENDING } from "./erasable.js";

/** How long the nonce of an interrupted write is kept, which is as long as its id lasts. */
const PENDING_MS = 24 * 3600 * 1000;

/** @param {string} folder */
async function expirePending(folder) {
  for (const name of (await readdir(folder)).filter((it) => it.startsWith(PENDING))) {
    const written = await stat(join(folder, name)).catch(() => null);
    if (written && written.mtimeMs < Date.now() - PENDING_MS)
      await rm(join(folder, name), { force: true });
  }
}

/**
 * Returns a store for the option `pins`, in `home`, `CONSORTIUM_HOME` or `~/.consortium`.
 * @param {string} [home] @returns {import("./pins.js").PinStore}
 */
export function pinFiles(home) {
  const root = home ?? (process.env.CONSORTIUM_HOME || join(homedir(), ".consortium"));
  const pathOf = (/** @type {string} */ name) => join(root, "confidential", name);
  return {
    async get(name) {
      return readFile(pathOf(name), "utf8").catch((error) => {
        if (error.code !== "ENOENT") throw error;
        return null;
      });
    },
    async set(name, text) {
      const draft = `${pathOf(name)}.${randomUUID()}.draft`;
      await mkdir(dirname(draft), { recursive: true, mode: 0o700 });
      const file = await open(draft, "wx", 0o600);
      try {
        await file.writeFile(text);
        await file.sync();
      } finally {
        await file.close();
      }
      await rename(draft, pathOf(name));
      if (basename(name).startsWith(PENDING)) await expirePending(dirname(draft));
    },
    delete: (name) => rm(pathOf(name), { force: true }),
  };
}
