// @ts-check
// SHA-256 of a file, which is read in pieces because it may not fit into memory.

import { hex } from "./bytes.js";
import { startSha256 } from "./crypto.js";

/** Hashing one piece takes about 10 ms. */
const PIECE_BYTES = 1 << 20;

/**
 * Returns the digest in hex.
 * @param {Blob} file @param {(bytesRead: number) => void} onProgress It may throw to cancel.
 */
export async function sha256Of(file, onProgress) {
  const hasher = startSha256();
  for (let at = 0; at < file.size; at += PIECE_BYTES) {
    onProgress(at);
    hasher.update(new Uint8Array(await file.slice(at, at + PIECE_BYTES).arrayBuffer()));
  }
  return hex(hasher.digest());
}
