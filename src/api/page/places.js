// The addresses of the page's views: `#/VIEW/SUBJECT?NAME=VALUE`.
//
// Holds: a subject is any bytes, and reads back the same; nothing of it reaches a server.

import { bytes, hex, join, text, unhex } from "./bytes.js";
import { INVISIBLE } from "./invisible.js";

/** @typedef {{view: string, subject: Uint8Array, options: URLSearchParams}} Place */

/**
 * @param {string} view @param {import("./bytes.js").Data | number} [subject]
 * @param {Record<string, string | number | Uint8Array>} [options] Bytes are written in hex.
 */
export function to(view, subject = "", options = {}) {
  const written = Array.from(
    bytes(typeof subject === "number" ? String(subject) : subject),
    (byte) => {
      const character = String.fromCharCode(byte);
      return /[\w/.:~-]/.test(character) ? character : `%${hex(Uint8Array.of(byte))}`;
    },
  );
  const pairs = Object.entries(options).map(([name, value]) => {
    return [name, value instanceof Uint8Array ? hex(value) : String(value)];
  });
  return `#/${view}/${written.join("")}${pairs.length ? "?" : ""}${new URLSearchParams(pairs)}`;
}

/** Where the reader is. @returns {Place} */
export function here() {
  const [, view, subject, options] = /^#?\/?([^/?]*)\/?([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  const pieces = subject.split(/%([0-9a-f]{2})/i);
  const read = pieces.map((piece, i) => (i % 2 ? unhex(piece.toLowerCase()) : bytes(piece)));
  return { view, subject: join(read), options: new URLSearchParams(options) };
}

/** The bytes that the reader means: text, or `hex:` and digits. @param {string} typed */
export function meant(typed) {
  const [, digits] = /^hex:((?:[0-9a-f]{2})+)$/i.exec(typed.trim()) ?? [];
  return digits ? unhex(digits.toLowerCase()) : bytes(typed.replace(/\p{Surrogate}/gu, "\uFFFD"));
}

/** What the reader would type for `data`. @param {Uint8Array} data */
export function typed(data) {
  const written = text(data);
  const isVisible = written !== null && written.search(INVISIBLE) < 0;
  return isVisible && !/^\s*hex:|\p{C}/iu.test(written) ? written : `hex:${hex(data)}`;
}

/** The whole number that `written` is; none for everything else. @param {string | null} written */
export const numberIn = (written) =>
  /^\d{1,15}$/.test(written ?? "") ? Number(written) : undefined;
