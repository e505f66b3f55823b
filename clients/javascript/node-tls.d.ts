// The types of `consortium-client/node`, which works only in Node.js.

import type { Client, Credentials, Fetch, Key, PinStore } from "./index.js";

export interface KeyAccessOptions {
  /** The https:// addresses of one or more members. */
  members: string | string[];
  /** The content of `genesis.json`. */
  genesis: string | Uint8Array;
  /** A key that has scopes from `consortium client add --reads`. */
  key: Key;
  /** Whether to find the other members. The default is true. */
  discover?: boolean;
  /** Replaces the global `fetch` for members with `api_proxy_certificate = "ca"`. */
  fetch?: Fetch;
  timeoutMs?: number;
  pins?: PinStore;
  grouping?: "directory" | "any";
}

/** Returns a client that authenticates with its key, and needs no token or certificate. */
export function connect(options: KeyAccessOptions): Promise<Client>;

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

/** Reads a client's or a member's key file. `CONSORTIUM_KEY_COMMAND` decrypts a protected one. */
export function loadKey(path: string): Promise<Key>;

/** Reads a credentials file, by default the one that `CONSORTIUM_CREDENTIALS` names. */
export function loadCredentials(path?: string): Credentials[];
