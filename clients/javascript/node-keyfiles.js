// @ts-check
// Reads certificates, keys and tokens as common tools save them, and again when they are renewed.
//
// No message in this module quotes a file, because any of them may contain a secret.

import { execFileSync } from "node:child_process";
import { X509Certificate } from "node:crypto";
import { readFileSync, statSync } from "node:fs";

import { checkNoSurplus } from "./arguments.js";
import { savedText } from "./bytes.js";
import { Key } from "./key.js";

const COMMAND_VARIABLE = "CONSORTIUM_KEY_COMMAND";
const COMMAND_MS = 30000;

/**
 * Decodes UTF-8 or UTF-16, and removes byte order marks and the white space around lines. A
 * certificate in DER is converted to PEM.
 * @param {string | Uint8Array} contents
 */
export function decode(contents) {
  const bytes = Buffer.from(contents);
  const [first, second] = bytes;
  if (first === 0x30 && second === 0x82) return new X509Certificate(bytes).toString();
  const lines = savedText(bytes).split(/\r\n?|[\n\uFEFF]/);
  return `${lines.map((line) => line.trim()).join("\n")}\n`;
}

/** @param {string} path */
export const readText = (path) => decode(readFileSync(path)).trim();

/**
 * Calls `load` now, and returns a function that gives its result for the latest usable `files`.
 * @template T @param {string[]} files @param {() => T} load
 */
export function renewed(files, load) {
  const stampsNow = () =>
    files
      .map((file) => statSync(file))
      .map(({ ino, size, ctimeMs }) => [ino, size, ctimeMs])
      .join();
  let [stamps, value] = [stampsNow(), load()];
  return () => {
    try {
      if (stampsNow() !== stamps) [stamps, value] = [stampsNow(), load()];
    } catch {
      // A certificate and its key are replaced one after the other, so a failure may be temporary.
    }
    return value;
  };
}

/**
 * Reads a client's key file or a member's `identity.key`, and decrypts it if `consortium key
 * protect` has encrypted it.
 * @param {string} path @param {never[]} surplus
 */
export async function loadKey(path, ...surplus) {
  checkNoSurplus("loadKey(path)", surplus);
  // `Key.fromText` refuses an identity key, because that must not be pasted into a web page.
  const text = readText(path).replace(/^consortium identity key 1\n/, "consortium client key 1\n");
  const [, head, publicKey, encrypted] = /^(.*)\npublic (\w+)\nprotected (\w+)$/.exec(text) ?? [];
  if (!encrypted) return Key.fromText(text);
  const program = process.env[COMMAND_VARIABLE];
  if (!program) throw new TypeError(`cannot decrypt ${path}: ${COMMAND_VARIABLE} is not set`);
  try {
    const options = { input: Buffer.from(encrypted, "hex"), timeout: COMMAND_MS };
    const digits = execFileSync(program, ["decrypt"], options).toString().trim();
    const key = await Key.fromText(`${head}\nsecret ${digits}`);
    if (key.public === publicKey) return key;
  } catch {
    // The original error keeps the program's output. Its messages have gone to standard error.
  }
  throw new TypeError(`cannot decrypt ${path}: ${COMMAND_VARIABLE} failed or returned another key`);
}
