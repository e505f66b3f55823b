// The types of `consortium-client/node`, which works only in Node.js.

import type { Credentials, Fetch, PinStore } from "./index.js";

/** The contents of PEM files. */
export interface TlsOptions {
  /** The certificates to trust in place of the system's: the member's own, or that of its CA. */
  ca?: string | Uint8Array;
  /** A client certificate to present. It needs `key`. */
  certificate?: string | Uint8Array;
  /** The unencrypted private key of `certificate`. */
  key?: string | Uint8Array;
}

/** Returns a `fetch` for `Client.connect` or `Credentials` that uses these certificates. */
export function tlsFetch(options: TlsOptions): Fetch;

/** Stores pins in the command line's files, in `home`, `CONSORTIUM_HOME` or `~/.consortium`. */
export function pinFiles(home?: string): PinStore;

/** Reads a credentials file, by default the one that `CONSORTIUM_CREDENTIALS` names. */
export function loadCredentials(path?: string): Credentials[];
