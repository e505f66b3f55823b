// The types of `consortium-client/node`, which works only in Node.js.

import type { Client, Key, Setting } from "./index.js";

export interface KeyAccessOptions {
  /** The https:// addresses of one or more members. */
  members: string | string[];
  /** The content of `genesis.json`. */
  genesis: string | Uint8Array;
  /** A key that has scopes from `consortium client add --reads`. */
  key: Key;
  /** Whether to find the other members. The default is true. */
  discover?: boolean;
  timeoutMs?: number;
  pins?: Setting<"pins">;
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

/** Returns these certificates as the option `fetch`, of a client or of one member's credentials. */
export function tlsFetch(options: TlsOptions): Setting<"fetch">;

/** Names the directory in which a client remembers confidential spaces and writes with an id. */
export function pinFiles(home?: string): Setting<"pins">;

/** Reads a client's or a member's key file. `CONSORTIUM_KEY_COMMAND` decrypts a protected one. */
export function loadKey(path: string): Promise<Key>;

/** Names a credentials file, by default the one that `CONSORTIUM_CREDENTIALS` names. */
export function loadCredentials(path?: string): Setting<"credentials">;
