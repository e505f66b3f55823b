// The types of `consortium-client`. A test compares them with what the package exports at run time.

/** Bytes, or a string that is encoded as UTF-8. */
export type Data = string | Uint8Array;
/** A block height, or a time such as `2026-12-25T18:30:00Z`. */
export type When = number | Date | string;

/** Returns `data` as lower-case hex digits. */
export function hex(data: Uint8Array): string;
/** Decodes lower-case hex. Throws `ProofError` if it is invalid, or not `length` bytes long. */
export function unhex(digits: string, length?: number): Uint8Array;
/** Decodes UTF-8. Returns null if `data` is null or not valid UTF-8. */
export function text(data: Uint8Array | null): string | null;
/** Escapes line breaks, terminal escapes and bidirectional controls in other people's text. */
export function printable(text: unknown): string;

// --- Connecting ---

/** The part of the global `fetch` that the client uses. It must honour `redirect` and `signal`. */
export type Fetch = (url: string, init: RequestInit) => Promise<Response>;
export type HeaderList = Headers | Record<string, string> | [string, string][];

export interface CredentialsOptions {
  /** The member's address. It may contain `NAME:PASSWORD@` for a proxy. */
  url: string;
  /** A secret from `consortium token add`. It needs `https://`, or a loopback address. */
  token?: string;
  /** Headers for this member only. */
  headers?: HeaderList;
  /** The `fetch` for this member, for example `tlsFetch` from `consortium-client/node`. */
  fetch?: Fetch;
}

/** One member's credentials. Unlike a plain object, printing it shows no secret. */
export class Credentials {
  #private;
  constructor(options: CredentialsOptions);
  /** The member's address, without any password. */
  readonly url: string;
}

interface ConnectBase {
  /** The members' addresses. By default, those in `credentials`. */
  members?: string | string[];
  credentials?: Iterable<Credentials | CredentialsOptions>;
  /** Headers for every member. Secrets belong in `credentials`. */
  headers?: HeaderList;
  /** The `fetch` for every member that has none of its own. */
  fetch?: Fetch;
  /** The key that signs writes. A client without one can only read. */
  key?: Key;
  /** How long the members are asked for one thing. The default is 30,000. */
  timeoutMs?: number;
}

/** The client trusts only `genesis` (the content of `genesis.json`), or its digest `chain`. */
export type ConnectOptions = ConnectBase &
  ({ genesis: Data; chain?: string } | { genesis?: Data; chain: string });

/** An Ed25519 signing key. */
export class Key {
  #private;
  private constructor();
  static generate(): Promise<Key>;
  /** Loads the content of a key file, such as `~/.consortium/NAME.key`. */
  static fromText(file: string): Promise<Key>;
  /** The public key in hex. */
  readonly public: string;
  /** Returns the content of a key file, which is secret. */
  toText(): Promise<string>;
  sign(message: Uint8Array): Promise<Uint8Array>;
}

// --- Writes ---

export interface WriteOptions {
  /** An idempotency key. A write with an id executes once, however often it is repeated. */
  id?: string;
}

/** A null `value` requires that the key is absent. */
export type Condition =
  | { key: Data; value: Data | null; version?: number | bigint }
  | { key: Data; value?: Data | null; version: number | bigint };

/** A null `value` deletes the key. */
export interface Change {
  key: Data;
  value: Data | null;
}

export interface Transaction {
  if?: Condition[];
  do: Change[];
}

export type Mode = "change" | "grow" | "once";

export interface Rules {
  /** Each is a name such as `alice` or `alice/billing`, a key in hex, or `everybody`. */
  writers: string[];
  mode?: Mode;
  /** The number of versions to retain of each key. 0 means no limit. */
  keepVersions?: number;
  /** How long to retain a version after it has been replaced. 0 means no limit. */
  keepSeconds?: number;
  forgettable?: boolean;
}

export interface SpaceChange {
  owner?: string;
  addWriters?: string[];
  removeWriters?: string[];
  mode?: Mode;
  keepVersions?: number;
  keepSeconds?: number;
}

// --- Results ---

/** The block that a proof refers to. */
export interface Certified {
  height: number;
  time: string;
  digest: string;
  view: number;
  /** The sequence of the first event after this block. */
  sequence: number;
  /** The names of the members that certified the block. */
  signers: string[];
  /** The size of the committee. */
  seats: number;
}

export interface Proved {
  certified: Certified;
  /** The content of a proof file. */
  proof: string;
  /** If a read may be out of date, a message that gives its age. */
  stale?: string;
}

export interface ProvedTransaction extends Proved {
  kind: "transaction";
  /** The public key that signed it. */
  client: string;
  clientSequence: bigint;
  /** Its position among all executed transactions, which is the sequence of its event. */
  sequence: number;
  height: number;
  operation: Uint8Array;
  /** 0 if it succeeded. Otherwise it changed nothing. */
  code: number;
  codeName: string;
  result: Uint8Array;
}

export interface ProvedValue extends Proved {
  kind: "value";
  key: Uint8Array;
  /** Null if the key is proved absent. */
  value: Uint8Array | null;
}

/** A key that f + 1 members report as absent, because the token's scope allows no proof of that. */
export interface ReportedAbsence {
  kind: "value";
  key: Uint8Array;
  value: null;
  certified: null;
  proof: null;
  stale?: undefined;
}

/** One version of a key. */
export interface Version {
  key: Uint8Array;
  state: "present" | "deleted" | "forgotten";
  /** In a forgettable space, the value's salted digest. See `Client.reveal`. */
  value: Uint8Array | null;
  /** Counts the changes of the key, from 1. */
  version: number;
  height: number;
  time: string;
  client: string;
  /** The name that the key `client` had at the time. */
  signer: string | null;
}

/** A version that existed, but is no longer retained. */
export interface DroppedVersion {
  key: Uint8Array;
  state: "not_kept";
  value: null;
  version: null;
  height?: undefined;
  time?: undefined;
  client?: undefined;
  signer?: undefined;
}

export type Entry = Version | DroppedVersion;

export interface ProvedRecord extends Proved {
  /** Null if the key had never been written. */
  entry: Entry | null;
}

export interface Difference {
  key: Uint8Array;
  before: Entry | null;
  after: Entry | null;
}

export interface Space extends Required<Rules> {
  prefix: Uint8Array;
  owner: string;
}

/** Null is the present. */
export type Moment = { height: number } | { microseconds: number } | null;

export interface Range {
  prefix: Uint8Array;
  from: Uint8Array;
  limit: number;
}

/** The query that a page answers. */
export type Query =
  | { name: "record"; key: Uint8Array; at: Moment }
  | { name: "history"; key: Uint8Array; from: number | null; limit: number }
  | ({ name: "list"; at: Moment } & Range)
  | ({ name: "diff"; since: Moment; until: Moment } & Range)
  | ({ name: "spaces" } & Range);

/** One page of results. Only the list that belongs to the query has items. */
export interface ProvedPage extends Proved {
  kind: "page";
  query: Query;
  entries: Entry[];
  differences: Difference[];
  spaces: Space[];
  /** The `from` of the next page, or null on the last page. */
  next: Uint8Array | number | null;
}

export interface Paging {
  /** The lowest key. */
  from?: Data;
  /** The size of one page, from 1 to 1,000. The default is 100. */
  limit?: number;
}

export interface EventOptions {
  /** The sequence of the first event. The default is 0. */
  from?: number;
  /** Selects operations on keys with this prefix. */
  prefix?: Data;
  /** Selects the transactions of a member, of `member/client`, or of a key in hex. */
  signer?: string;
  /** Ends the stream. */
  signal?: AbortSignal;
}

/** An executed transaction that has been verified against the ledger. */
export interface LedgerEvent {
  sequence: number;
  height: number;
  time: string;
  client: string;
  clientSequence: bigint;
  signer: string | null;
  /** The operation in the application's JSON, for example `{put: {key, value}}`. */
  operation: any;
  result: { code: number; code_name?: string; value: string; encoding: string };
}

/** Writes to a ledger, reads from it and follows its events, and verifies every response. */
export class Client {
  #private;
  private constructor();
  static connect(options: ConnectOptions): Promise<Client>;
  /** Verifies proofs of this ledger. */
  readonly verifier: Verifier;

  /** Returns the text that `member` needs for `consortium client add NAME TEXT`. */
  consent(member: string, name: string): Promise<string>;
  put(key: Data, value: Data, options?: WriteOptions): Promise<ProvedTransaction>;
  /** Throws the code `absent` if the key has no value. */
  delete(key: Data, options?: WriteOptions): Promise<ProvedTransaction>;
  /** Sets `key` if its value is `old`, or if it is absent and `old` is null. */
  compareAndSet(
    key: Data,
    old: Data | null,
    value: Data,
    options?: WriteOptions,
  ): Promise<ProvedTransaction>;
  /** Applies all changes if every condition is met, and otherwise throws the code `unmet`. */
  transact(transaction: Transaction, options?: WriteOptions): Promise<ProvedTransaction>;
  createSpace(prefix: Data, rules: Rules, options?: WriteOptions): Promise<ProvedTransaction>;
  changeSpace(
    prefix: Data,
    change: SpaceChange,
    options?: WriteOptions,
  ): Promise<ProvedTransaction>;
  /** Stores a salted digest in the ledger. `holders` members then have the value. */
  putForgettable(
    key: Data,
    value: Data,
    options?: WriteOptions & { salt?: Uint8Array },
  ): Promise<ProvedTransaction & { holders: number }>;
  /** Erases all past and current values of a key in a forgettable space (owner only). */
  forget(key: Data, options?: WriteOptions): Promise<ProvedTransaction>;
  /** Signs and sends an operation in the binary encoding of the ledger's application. */
  submit(operation: Uint8Array, options?: WriteOptions): Promise<ProvedTransaction>;
  /** Returns a signed transaction for `send`. */
  sign(operation: Uint8Array, options?: WriteOptions): Promise<Uint8Array>;
  /** Sends a transaction from `sign` and verifies its result. Sending it again is safe. */
  send(signed: Uint8Array): Promise<ProvedTransaction>;

  /** Returns the result of a transaction, for example of an event. */
  transaction(name: { client: string; clientSequence: bigint }): Promise<ProvedTransaction>;
  get(key: Data): Promise<ProvedValue | ReportedAbsence>;
  /** Returns the version of `key` at a moment, by default the present. */
  record(key: Data, options?: { at?: When }): Promise<ProvedRecord>;
  /** Returns the forgettable value of an entry. Throws the code `forgotten` if it is erased. */
  reveal(entry: { key: Uint8Array; value: Uint8Array | null; state?: string }): Promise<Uint8Array>;
  /** Yields the entries under `prefix` in key order. All pages show the same state. */
  list(prefix: Data, options?: Paging & { at?: When }): AsyncGenerator<ProvedPage>;
  /** Yields the retained versions of `key`, newest first. */
  history(key: Data, options?: { from?: number; limit?: number }): AsyncGenerator<ProvedPage>;
  /** Yields the keys under `prefix` that changed between two moments. */
  diff(prefix: Data, options: Paging & { since: When; until?: When }): AsyncGenerator<ProvedPage>;
  /** Yields the spaces that overlap `prefix`. */
  spaces(prefix?: Data, options?: Paging): AsyncGenerator<ProvedPage>;
  /** Yields executed transactions in order, and survives restarts of members. */
  events(options?: EventOptions): AsyncGenerator<LedgerEvent>;
}

// --- Verifying offline ---

/** The content of a proof file, or the field `proof` of a member's response. */
export type Proof = string | object;

/** A reference to a block. */
export interface Link {
  height: number;
  digest: string;
}

export interface Genesis {
  /** The chain id, which is the digest of the genesis document. */
  chain: string;
  name: string;
  application: string;
  expiryBlocksMax: number;
  transactionBytesMax: number;
  founders: { name: string; identity: string; key: string | null }[];
  /** The block at height 0. */
  block: Link;
}

export interface Header {
  version: number;
  chain: string;
  height: number;
  view: number;
  previous: string;
  body: string;
  receipts: { size: number; root: string };
  state: string | null;
  timestamp_us: number;
  checkpoint: Link;
  reconfiguration: Link;
}

export interface Certificate {
  ballot: { kind: string; view: number; regency: number; height: number; digest: string };
  signers: string;
  signatures: string[];
}

/** The term of one committee, which other systems call an epoch. */
export interface View {
  number: number;
  chain: string;
  seats: { id: string; name: string; key: string | null }[];
  opened: Link;
}

/** Verifies the proofs of one ledger. Every method throws `ProofError` if its input is invalid. */
export class Verifier {
  #private;
  /** `genesis` is the content of `genesis.json`. If `chain` is given, it must be its digest. */
  constructor(genesis: Data, chain?: string);
  readonly genesis: Genesis;
  /** Returns what `proof` proves. Check that it is about the key or query that you expect. */
  check(proof: Proof): ProvedTransaction | ProvedValue | ProvedPage;
  transaction(proof: Proof, client: string, clientSequence: bigint): ProvedTransaction;
  value(proof: Proof, key: Data): ProvedValue;
  page(proof: Proof, query: Query): ProvedPage;
  /** Verifies that a quorum of the view that `views` lead to has certified `header`. */
  certified(header: Header, certificate: Certificate, views: string[]): Certified;
  /** Verifies a view chain that starts at the founders, and returns its last view. */
  walk(steps: string[]): View;
}

// --- Errors ---

/** A proof is invalid or does not answer the request. Its source is at fault. */
export class ProofError extends Error {
  constructor(message?: string, options?: { cause?: unknown });
}

/** The ledger rejected a request, or too few members responded. */
export class LedgerError extends Error {
  constructor(code: string, message: string, help: string, options?: { cause?: unknown });
  /** For example `denied`, `mismatch`, `conflict` or `timed_out`. */
  code: string;
  /** What to do next. */
  help: string;
  /** The proof, if a transaction executed and changed nothing. */
  proved: ProvedTransaction | undefined;
  /** The HTTP status, if a member rejected the request. */
  status: number | undefined;
  /** How long that member asked the client to wait. */
  retryAfterMs: number;
}

/** Too few members are left, because the others rejected the credentials or failed TLS. */
export class AccessError extends LedgerError {
  /** `code` is `unauthenticated`, `forbidden`, `proof_withheld` or `tls`. */
  constructor(code: string, causes: Record<string, string>, help: string);
  /** What went wrong, by the member's URL. */
  causes: Record<string, string>;
}

// Without this, declarations that lack `export` would be exported too.
export {};
