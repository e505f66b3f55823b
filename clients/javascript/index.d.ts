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

declare const option: unique symbol;
/** What a function of `consortium-client/node` returns for the option with this name. */
export interface Setting<Option extends string> {
  readonly [option]: Option;
}

export type HeaderList = Headers | Record<string, string> | [string, string][];

export interface CredentialsOptions {
  /** The member's address. It may contain `NAME:PASSWORD@` for a proxy. */
  url: string;
  /** A secret from `consortium token add`. It needs `https://`, or a loopback address. */
  token?: string;
  /** Headers for this member only. */
  headers?: HeaderList;
  /** The certificates for this member, from `tlsFetch`. */
  fetch?: Setting<"fetch">;
}

interface ConnectBase {
  /** The members' addresses. By default, those in `credentials`. */
  members?: string | string[];
  /** The credentials for each member, or a file from `loadCredentials`. */
  credentials?: CredentialsOptions[] | Setting<"credentials">;
  /** Headers for every member. Secrets belong in `credentials`. */
  headers?: HeaderList;
  /** The certificates for every member that has none of its own, from `tlsFetch`. */
  fetch?: Setting<"fetch">;
  /** The key that signs writes. A client without one can only read. */
  key?: Key;
  /** How long the members are asked for one thing. The default is 30,000. */
  timeoutMs?: number;
  /** Another home directory than `CONSORTIUM_HOME` or `~/.consortium`, from `pinFiles`. */
  pins?: Setting<"pins"> | Map<string, string>;
  /**
   * With `any`, concurrent writes form groups, so that the proof of each shows the others. With
   * `directory`, as by default, they share only requests and signatures.
   */
  grouping?: "directory" | "any";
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

export interface NewSpace extends Rules {
  /** The business rules that every write must meet. */
  rules?: RuleList;
  /** Makes the space confidential. The signer is always a reader too. */
  readers?: string[];
  /** Hides the names of the keys from everyone but the readers. */
  hideKeys?: boolean;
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
  /** The verified content that the file carried, which `proof` omits. A large row is JSON. */
  attachment?: { kind: "forgettable value" | "large row"; key: Uint8Array; value: Uint8Array };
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
  /** The last height at which it could have executed. The ledger remembers it until then. */
  expiry: bigint;
  /** The number of other transactions that were signed with it, and that its proof shows too. */
  neighbours: number;
}

export interface ProvedValue extends Proved {
  kind: "value";
  key: Uint8Array;
  /** Null if the key is proved absent. */
  value: Uint8Array | null;
}

/** One version of a key. */
export interface Version {
  key: Uint8Array;
  state: "present" | "deleted" | "forgotten";
  /** In a forgettable space, the value's salted digest. */
  value: Uint8Array | null;
  /** Counts the changes of the key, from 1. */
  version: number;
  height: number;
  time: string;
  client: string;
  /** The name that `client` had at the time, or an agreement's signers separated by commas. */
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

/** The query that a page answers. A time or a version above 2^53 is given as a bigint. */
export type Query =
  | { name: "record"; key: Uint8Array; at: Moment }
  | { name: "history"; key: Uint8Array; from: number | null; limit: number }
  | ({ name: "list"; at: Moment } & Range)
  | ({ name: "histories"; version: number | null; at: Moment } & Range)
  | ({ name: "diff"; since: Moment; until: Moment } & Range)
  | ({ name: "spaces" } & Range)
  | ({ name: "closings" } & Range)
  | ({ name: "closing-requests" } & Range)
  | ({ name: "erasures" } & Range)
  | { name: "rules"; prefix: Uint8Array; at: Moment }
  | { name: "confidential"; key: Uint8Array; reader: string | null; from: number; limit: number }
  | { name: "reading-keys"; keys: string[] }
  | { name: "signatures"; keys: string[] }
  | { name: "agreement"; id: string }
  | { name: "agreement-terms"; id: string }
  | { name: "agreements"; member: string; from: Uint8Array; limit: number }
  | { name: "provenance"; key: Uint8Array; version: number | null };

/** One page of results. Only the list that belongs to the query has items. */
export interface ProvedPage extends Proved {
  kind: "page";
  query: Query;
  entries: Entry[];
  differences: Difference[];
  spaces: Space[];
  /** The `from` of the next page, or null on the last page. */
  next: Uint8Array | number | null;
  /** Whether `proof` also shows values that were not asked for, as it does before format 7. */
  hasNeighbours: boolean;
  /** This and the following fields exist only for the query that asks for them. */
  nextVersion?: number | null;
  ruleSet?: RuleSet | null;
  areRulesDropped?: boolean;
  provenance?: Provenance | null;
  agreements?: Agreement[];
  confidential?: ConfidentialSpace | null;
  /** With `confidential`: the time of this ledger's first block, if it succeeds another ledger. */
  succeeded?: string | null;
  grants?: Grant[];
  readingKeys?: AnnouncedKey[];
  /** Members have not verified them. A subject is a signing key or the id of a space. */
  signatures?: { subject: string; signer: string; signature: Uint8Array }[];
  closings?: Closing[];
  closingRequests?: ClosingRequest[];
  erasures?: Erasure[];
}

/** The whole answer to one query. It lacks only the keys under the prefixes in `closed`. */
export type WholeAnswer = Omit<ProvedPage, keyof Proved | "kind"> & {
  closed: Closing[];
};

/** What a file with several pages proves. All its answers are from one state. */
export interface ProvedPages extends Proved {
  kind: "pages";
  answers: WholeAnswer[];
}

/** A prefix that can no longer be written, and whose entries move to archives. */
export interface Closing {
  prefix: Uint8Array;
  closedBy: Stamp;
  /** Members have all entries in the first two phases. */
  phase: "sealing" | "copying" | "dropping" | "closed";
  forgettable: boolean;
  /** The members that have agreed, each with the location of its copy if it has one. */
  copies: { member: string; location: string | null }[];
}

/** A request to close a prefix, which waits for the consents of the companies in `awaited`. */
export interface ClosingRequest {
  prefix: Uint8Array;
  requestedBy: Stamp;
  expires: string;
  agreed: string[];
  awaited: string[];
  /** The digest of the records, once the members have examined them all. */
  contents: string | null;
}

/** The erasure of a key's values after a closing had frozen it. */
export interface Erasure {
  key: Uint8Array;
  /** The last erased version, or null for all. In that case, the key may never have existed. */
  version: number | null;
  erasedBy: Stamp;
}

export interface EventOptions {
  /** The sequence of the first event. The default is 0. */
  from?: number;
  /** Selects operations on keys with this prefix. */
  prefix?: Data;
  /** Selects the transactions of a member, of `member/client`, or of a key in hex. */
  signer?: string;
  /** Selects the proposals of or for this name, and every acceptance and rejection. */
  party?: string;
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
  /**
   * The operation as members show it, for example `{put: {key, value}}`. Some are only in hex, such
   * as the steps of an agreement, so use `changes` to follow every write.
   */
  operation: any;
  result: { code: number; code_name: string; value: string; encoding: string };
  /** What it did to an agreement. */
  agreement?: {
    id: string;
    step: "proposed" | "accepted" | "executed" | "rejected";
    title: string | null;
    /** For `executed`, the proposer followed by those who accepted. */
    signers: string[];
    waitingFor: string[];
  };
  /** Why confidential changes did not open. `operation` has those as they are stored. */
  unreadable: Error[];
}

// --- The feed of changes ---

export interface FeedOptions {
  /** A sequence number, such as a page's `certified.sequence`, or a `position`. The default is 0. */
  from?: number | string;
  prefix?: Data;
  /** Ends the feed after the current transaction. */
  signal?: AbortSignal;
}

/** One thing that has happened to a key, to a prefix or to an agreement. */
export interface FeedChange {
  kind:
    | ("put" | "delete" | "forget" | "unreadable" | "reload")
    | ("proposed" | "accepted" | "executed" | "rejected");
  /** The key, or the prefix to reload. It is empty for an agreement, or an unknown hidden name. */
  key: Uint8Array;
  /** The key as the ledger stores it, which differs in a space that hides names. */
  storedKey: Uint8Array;
  /** The value of a `put`. In a forgettable space, it is the value's salted digest. */
  value: Uint8Array | null;
  /** Why the change is `unreadable`. */
  problem: string | null;
  /** The reason for a `reload`. */
  cause: "vote" | "eviction" | "removal" | "grant" | "pruned" | "rulebook" | "unknown" | null;
  /** The id of the agreement that took this step or made this write. */
  agreement: string | null;
  /** The title of the agreement that took this step, unless the step is a rejection. */
  title?: string;
  waitingFor: string[];
  /** The key that signed, which is the proposer's if an agreement executed. */
  client: string | null;
  /** The names of all who signed. A key without a name is not listed. */
  signers: string[];
  sequence: number;
  /** After a `reload`, list a state of at least this height. */
  height: number;
  time: string;
  /** Whether this is the last change that the feed delivers of its transaction. */
  isLast: boolean;
  /** Pass this as `from` to resume after this change. */
  position: string;
}

export interface Feed extends AsyncGenerator<FeedChange> {
  /** Where to resume. It also advances over transactions that change nothing under the prefix. */
  readonly position: string;
}

// --- Business rules ---

/** Who signed an operation, and when it executed. */
export interface Stamp {
  height: number;
  time: string;
  client: string;
  signer: string | null;
}

export interface Rule {
  /** The text of a rejection by this rule. */
  message: string;
  /** What must be true, in the language of docs/reference/rules.md. */
  expression: string;
}

/** A list of rules, or their expressions by message as in a rule file. */
export type RuleList = Rule[] | Record<string, string>;

/** The rules that a space had from one block on. */
export interface RuleSet extends Stamp {
  prefix: Uint8Array;
  /** Counts the rule sets of the prefix, from 1. */
  number: number;
  /** The owners who can weaken the rules together, or null if only a vote can. */
  jointOwners: string | null;
  rules: Rule[];
}

export interface FoundRules {
  ruleSet: RuleSet | null;
  /** Whether `ruleSet` is null because it is no longer retained. */
  areRulesDropped: boolean;
}

/** One version of a key, with its signers and the rules that it had to meet. */
export interface Provenance extends FoundRules {
  entry: Entry;
  signers: string[];
}

/** The verdict of f + 1 members, or of all if fewer are listed. It has no proof. */
export interface DryRun {
  wouldPass: boolean;
  code: number;
  codeName: string;
  /** The text of the result. It comes from the member, so print it with `printable`. */
  message: string;
  /** The message of the rule that would reject the transaction. */
  rule: string | null;
  /** The key at which the transaction would be rejected, if one key is at fault. */
  key: Uint8Array | null;
  height: number;
}

export interface BusinessRules {
  /** Returns the rules that the space with exactly this prefix has, or had at a moment. */
  get(prefix: Data, options?: { at?: When }): Promise<Proved & FoundRules>;
  /** Replaces all rules, if the rule set still has the number `replaces` (0 for none). */
  set(
    prefix: Data,
    rules: RuleList,
    options?: WriteOptions & { replaces?: number },
  ): Promise<Written>;
  /** `provenance` is null if the key has no such version. The default is the newest. */
  provenance(
    key: Data,
    options?: { version?: number },
  ): Promise<Proved & { provenance: Provenance | null }>;
  /** Asks whether a transaction would succeed now. */
  dryRun(transaction: Transaction): Promise<DryRun>;
}

// --- Agreements ---

export interface Agreement {
  id: string;
  state: "open" | "executed" | "rejected" | "expired";
  proposer: Stamp;
  deadline: string;
  /** Who rejected it, or whose acceptance executed it. */
  closedBy: Stamp | null;
  parties: { name: string; acceptance: Stamp | null }[];
  /** The transaction as the ledger stores it. */
  operation: Uint8Array;
  transaction: {
    if: { key: Uint8Array; value?: Uint8Array | null; version?: bigint }[];
    do: { key: Uint8Array; value: Uint8Array | null }[];
  };
  /** The proposer's title, which need not be true and can contain control characters. */
  title?: string;
  /**
   * The update that executes instead of `transaction`, which is then only a placeholder. If it is
   * there, `operation` is the stored update.
   */
  update?: { transaction: Agreement["transaction"]; sets: FieldSet[] };
}

/** New values for some fields of the records at `keys`. Both objects are given as JSON text. */
export interface FieldSet {
  keys: Uint8Array[];
  fields: string;
  /** The values that fields must have before. */
  expected: string;
}

/** An agreement whose terms have been decrypted. */
export interface OpenedAgreement extends Omit<Agreement, "operation"> {
  /** Why the terms did not decrypt. They are then as the ledger stores them. */
  error?: Error;
}

export interface Accepted extends Written {
  isExecuted: boolean;
  waitingFor: string[];
}

export interface Agreements {
  /** Records a transaction for `parties` to accept within `seconds`, by default 7 days. */
  propose(
    parties: string[],
    transaction: Transaction,
    options?: WriteOptions & { seconds?: number; title?: string },
  ): Promise<Receipt & { agreement: string }>;
  /** Accepts the agreement with this id. It is safe to repeat, and throws if the terms do not decrypt. */
  accept(agreement: string, options?: WriteOptions): Promise<Accepted>;
  /** Like `accept`, but also accepts an agreement that has an `update`. */
  acceptUpdate(agreement: string, options?: WriteOptions): Promise<Accepted>;
  /** Closes an open agreement, as one of its parties or as its proposer. */
  reject(agreement: string, options?: WriteOptions): Promise<Written>;
  get(agreement: string): Promise<{ agreement: OpenedAgreement | null }>;
  /** Yields the open agreements in which a member or one of its clients takes part. */
  list(member: string): AsyncGenerator<{ agreements: OpenedAgreement[] }>;
}

// --- Confidential spaces ---

export interface ConfidentialSpace {
  prefix: Uint8Array;
  /** The chain id of the ledger on which it was created. */
  origin: string;
  hidesNames: boolean;
  id: string;
  created: string;
  isRemoved: boolean;
  /** Rises with each change of the readers. */
  revision: number;
  epoch: number;
  check: string;
  /** `firstEpoch` is the lowest epoch that the reader was granted, or 0 if it has none yet. */
  readers: { name: string; key: string; firstEpoch: number }[];
}

export interface Grant {
  reader: string;
  epoch: number;
  generation: number;
  check: string;
  grant: string;
  granter: string;
}

export interface AnnouncedKey extends Stamp {
  readingKey: string;
  generation: number;
}

export interface ReaderChange {
  add?: string[];
  /** Removing a reader starts a new epoch. */
  remove?: string[];
  /** Starts a new epoch, and gives the added readers no earlier one. */
  fromNow?: boolean;
  newEpoch?: boolean;
}

/** One confidential version that a reader has revealed. */
export interface ProvedDisclosure extends Proved {
  kind: "disclosure";
  key: Uint8Array;
  /** Whether the name in `key` is hidden from the ledger, and so only the signer's claim. */
  isNameClaimed?: boolean;
  storedKey: Uint8Array;
  value: Uint8Array;
  /** Who wrote it and when. Its `entry` has the stored key and the envelope. */
  provenance: Provenance;
}

export interface Confidential {
  /** Announces this key's reading key, unless it has one. */
  announce(): Promise<void>;
  /** Returns the confidential space that contains `key`. */
  space(key: Data): Promise<Proved & { space: ConfidentialSpace }>;
  /** Adds and removes readers (owner only). Repeating the call completes an interrupted one. */
  changeReaders(prefix: Data, change: ReaderChange): Promise<Written>;
  /** Accepts the space as it is now, after an error with the code `changed`. */
  trust(prefix: Data): Promise<void>;
  /** Reveals one version, by default the newest. The result's `proof` is the file's content. */
  disclose(
    key: Data,
    options?: { version?: number; withNeighbours?: boolean },
  ): Promise<ProvedDisclosure>;
}

// --- Entries ---

/** What a key holds. A `value` is never ciphertext or a salted digest. */
export type Content = "value" | "absent" | "forgotten" | "unreadable" | "closed" | "withheld";

/**
 * A key with its content. The facts about its write are null if no write is known, and also with
 * the application `kv` or a token that may read only a prefix.
 */
export interface PlainEntry {
  /** The key as its writer gave it, or the stored key if that is a name that does not open. */
  readonly key: Uint8Array;
  /** The key as the ledger stores it, which differs in a space that hides names. */
  readonly storedKey: Uint8Array;
  /** In a listing, one `closed` entry stands for all keys that begin with its key. */
  readonly content: Content;
  /** Why the content is `unreadable`. */
  readonly problem: string | null;
  /** The number for a condition, or 0 if the key was never written. A follower gets null. */
  readonly version: number | null;
  readonly height: number | null;
  /** The time of the write's block, in microseconds since the Unix epoch. */
  readonly timeUs: number | null;
  /** The key that signed the write, which is the proposer's if an agreement made it. */
  readonly client: string | null;
  /** The names of all who signed the write. A key without a name is not listed. */
  readonly signers: string[];
  /** The private fields that the value lacks, because this client cannot read them. */
  readonly hiddenFields: { name: string; reason: string }[];
  /** Set if a dishonest writer has broken a private rule of the record. */
  readonly breach: Breach | null;
  /** Returns null if the key is absent. Other content without a value is thrown as the `code`. */
  value(): Uint8Array | null;
  /** Like `value`, and throws the code `not_text` unless the value is UTF-8. */
  text(): string | null;
  /**
   * Like `text`, and throws `not_json` unless it is JSON in which no number would be rounded. With
   * `exact`, every number is a `JsonNumber`, which keeps its digits, including trailing zeros.
   */
  json(options?: { exact?: boolean }): any;
}

export interface Breach {
  version: number | null;
  message: string;
  /** Whether this client could not check the rule. */
  isUnchecked: boolean;
  signers: string[];
}

/** A number of any size and precision, which `writeJson` and `set` write exactly as `text`. */
export class JsonNumber {
  /** Throws `TypeError` unless `text` is a JSON number, such as "120.50". */
  constructor(text: string);
  readonly text: string;
  toString(): string;
  /** Throws `TypeError`, so that arithmetic cannot round the number. */
  valueOf(): never;
  /** Makes `JSON.stringify` write exactly `text`. */
  readonly toJSON: () => unknown;
}

/** Tells a follower to drop the keys under `prefix` from its copy, and to list them again. */
export class Reload {
  constructor(prefix: Uint8Array);
  readonly prefix: Uint8Array;
}

/** A write that has succeeded and is durable. */
export interface Written {
  /** It is null if an earlier attempt with the same id succeeded, and its result is pruned. */
  height: number | null;
  /** The keys that were written, with the parts that the rulebook has filled in. */
  keys: Uint8Array[];
  /** Whether `forget` could not check that a closed key exists, because no member serves it. */
  isKeyUnchecked: boolean;
  /** After `forget`, the companies that must repeat it, because some versions are only theirs. */
  unerasedBy: string[];
  /** The result that the application has returned. */
  result: Uint8Array;
  /** Fetches and verifies the transaction's proof. Returns null if `height` is null. */
  prove(): Promise<ProvedTransaction | null>;
}

/** A write with its proof. Both fields are null if no member has sent the proof. */
export interface Receipt extends Written {
  /** The sequence of the write's event. */
  sequence: number | null;
  /** The content of a proof file. */
  proof: string | null;
}

/** Entries from one state of the ledger, which are fetched while you iterate. */
export interface Listing extends AsyncGenerator<PlainEntry> {
  /** Where `follow` continues. It throws until the iteration has begun. */
  readonly position: string;
}

export interface Follower extends AsyncGenerator<PlainEntry | Reload> {
  /** The position after the last change that was returned. Save it with your copy. */
  readonly position: string;
}

export interface FollowOptions {
  /**
   * Fetches forgettable values too. `forget` cannot reach your copy, so you must erase every value
   * that you have kept of a key that becomes `forgotten`, or is under the prefix of a `Reload`.
   */
  reveal?: boolean;
  /** Ends the iteration after the current transaction. */
  signal?: AbortSignal;
}

export interface EntryProof {
  entry: PlainEntry;
  /** The text of a file for `consortium verify --proof`. It contains the plain value. */
  file: string;
  /** Whether that value is confidential or forgettable, so that the file must be protected. */
  revealsSecret: boolean;
}

/** Takes and returns plain keys and values, and encrypts, salts and uploads as each space needs. */
export interface Entries {
  write(key: Data, value: Data, options?: WriteOptions): Promise<Written>;
  /** Throws `TypeError` for what JSON would drop or change, such as `undefined` or a `Date`. */
  writeJson(key: Data, value: unknown, options?: WriteOptions): Promise<Written>;
  /**
   * Replaces or adds top-level fields of the JSON object at `key`. Throws the code `unmet` unless
   * it exists and has the `expected` values, whose numbers are compared digit by digit, so take
   * them from `json({ exact: true })`. Either object can also be JSON text.
   */
  set(
    key: Data,
    fields: object | string,
    options?: WriteOptions & { expected?: object | string },
  ): Promise<Written>;
  /** Removes the value, and keeps the history. Throws the code `absent` if there is no value. */
  delete(key: Data, options?: WriteOptions): Promise<Written>;
  /** Erases all past and current values of a key in a forgettable space (owner only). */
  forget(key: Data, options?: WriteOptions): Promise<Written>;
  /** Makes all changes, in any kinds of space, or throws `unmet` if a condition is false. */
  transact(transaction: Transaction, options?: WriteOptions): Promise<Written>;
  read(key: Data): Promise<PlainEntry>;
  /**
   * Returns a record's totals by name, with numbers as `json` returns them. A total is null if this
   * client cannot read all of its records, one is in breach, or members are still counting them.
   * The totals include formulas, and cells such as `balance.eur`. With a `month` such as `2027-12`,
   * they are those that are kept per month, at the end of that month.
   */
  totals(key: Data, options?: { exact?: boolean; month?: string }): Promise<Record<string, any>>;
  /** Returns the `totals` of each record under `prefix`, which must lie within one space. */
  listTotals(
    prefix: Data,
    options?: { exact?: boolean; month?: string },
  ): Promise<{ key: Uint8Array; totals: Record<string, any> }[]>;
  /**
   * Returns the text of a file that proves a record's public `totals`. For a past time, the file
   * contains all records of the spaces that the totals add up.
   */
  proveTotals(key: Data, options?: { month?: string }): Promise<string>;
  /** Yields the entries under `prefix` that are not absent. Only hidden names are not sorted. */
  list(prefix: Data): Listing;
  /** Yields the retained versions of `key`, newest first. A deletion is `absent`. */
  history(key: Data): Listing;
  /** Yields the changes under `prefix`. A forgettable value is `withheld` without `reveal`. */
  follow(prefix: Data, position: string | number, options?: FollowOptions): Follower;
  /** Proves the value of `key`, or that it is absent or forgotten. */
  prove(key: Data): Promise<EntryProof>;
  /** Returns entries whose `read`, `list`, `history` and `prove` show a past height or time. */
  at(moment: When): Entries;
  /** Returns entries whose reads give `withheld` instead of fetching a forgettable value. */
  withholding(): Entries;
  /**
   * Returns entries whose `prove` accepts a file that also shows other records, instead of failing
   * with `proof_has_neighbours`. A proof has them before format 7, and under older closings.
   */
  withNeighbours(): Entries;
  /**
   * Returns entries whose writes may give values to keys that have been forgotten. Never use them
   * for a value from a queue, a file or an earlier read, which may be older than the erasure.
   */
  rewritingErased(): Entries;
}

// --- The client ---

/** An entry in the form of the calls `record`, `list` and `history` of a `Client`. */
export interface StoredVersion extends Pick<PlainEntry, "key" | "version" | "height" | "client"> {
  state: "present" | "deleted" | Exclude<Content, "value" | "absent">;
  /** It is null unless the state is `present`. */
  value: Uint8Array | null;
  time: string | null;
  /** The names of all who signed the write, separated by commas. */
  signer: string | null;
}

export interface Page {
  entries: StoredVersion[];
  /** The state that all pages show, and the sequence of the first event after it. */
  certified: { height: number; sequence: number };
  proof: string;
}

/** Writes, reads and follows a ledger, and verifies every response. It needs the native part. */
export class Client {
  #private;
  private constructor();
  static connect(options: ConnectOptions): Promise<Client>;
  /** Verifies proofs of this ledger. */
  readonly verifier: Verifier;
  readonly rules: BusinessRules;
  readonly agreements: Agreements;
  readonly confidential: Confidential;

  /** Returns the calls that write and read entries in every kind of space. */
  entries(): Entries;
  /** Returns the text that `member` needs for `consortium client add NAME TEXT`. */
  consent(member: string, name: string): Promise<string>;
  /** The same as `entries().write`. */
  put(key: Data, value: Data, options?: WriteOptions): Promise<Written>;
  /** Makes concurrent puts. If any of them fails, it throws the code `incomplete`. */
  putMany(entries: Iterable<readonly [Data, Data]>): Promise<Written[]>;
  /** Like `entries().transact`, and also fetches the proof. */
  transact(transaction: Transaction, options?: WriteOptions): Promise<Receipt>;
  /** Signs and sends an operation in the binary encoding of the ledger's application. */
  submit(operation: Uint8Array, options?: WriteOptions): Promise<Written>;
  createSpace(prefix: Data, space: NewSpace, options?: WriteOptions): Promise<Written>;

  /** Returns a value as the ledger stores it. A confidential one is decrypted, and has no proof. */
  get(key: Data): Promise<{
    key: Uint8Array;
    value: Uint8Array | null;
    height: number | null;
    proof: string | null;
  }>;
  /** Returns the version of `key` at a moment, or null if the key had never been written. */
  record(key: Data, options?: { at?: When }): Promise<{ entry: StoredVersion | null }>;
  /** Yields proved pages. A forgettable value is its salted digest, and a closed key throws. */
  list(prefix: Data, options?: { at?: When }): AsyncGenerator<Page>;
  /** Like `list`, for the retained versions of `key`, newest first. */
  history(key: Data): AsyncGenerator<Page>;
  /** Yields what has really changed, for programs that keep a copy of the data. */
  changes(options?: FeedOptions): Feed;
  /** Yields executed transactions in order, also rejected ones, through restarts of members. */
  events(options?: EventOptions): AsyncGenerator<LedgerEvent>;
}

// --- Verifying offline ---

/** The content of a proof file, or the field `proof` of a member's response. */
export type Proof = string | object;

/** A reference to a block. */
export interface BlockRef {
  height: number;
  digest: string;
}

export interface Genesis {
  /** The chain id, which is the digest of the genesis document. */
  chain: string;
  name: string;
  application: string;
  /** Whether keys without a name may submit. */
  admitsAnyKey: boolean;
  expiryBlocksMax: number;
  transactionBytesMax: number;
  batchBytesMax: number;
  founders: { name: string; identity: string; key: string | null }[];
  /** The block at height 0. */
  block: BlockRef;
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
  checkpoint: BlockRef;
  reconfiguration: BlockRef;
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
  opened: BlockRef;
}

/** Verifies the proofs of one ledger. Every method throws `ProofError` if its input is invalid. */
export class Verifier {
  #private;
  /** `genesis` is the content of `genesis.json`. If `chain` is given, it must be its digest. */
  constructor(genesis: Data, chain?: string);
  readonly genesis: Genesis;
  /** The format with which the ledger was founded. */
  readonly format: number;
  /** The chain id of the ledger that this one succeeds. */
  readonly predecessor: string | null;
  /** Returns what `proof` proves. Check that it is about the key or query that you expect. */
  check(proof: Proof): ProvedTransaction | ProvedValue | ProvedPage | ProvedDisclosure;
  transaction(proof: Proof, client: string, clientSequence: bigint): ProvedTransaction;
  value(proof: Proof, key: Data): ProvedValue;
  page(proof: Proof, query: Query): ProvedPage;
  disclosure(proof: Proof): ProvedDisclosure;
  /** Verifies a file from `history --prefix`, or another one with several pages. */
  pages(proof: Proof): ProvedPages;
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
  /** The block in which a transaction executed and changed nothing. */
  height: number | null;
  /** Fetches and verifies the proof of that. */
  prove: (() => Promise<ProvedTransaction>) | undefined;
  /** The field of a record that is at fault, if it is known. */
  field: string | undefined;
  /** The message of the business rule that rejected the transaction, if `code` is `rule`. */
  rule: string | undefined;
  /** The key at which a transaction or an agreement failed, if it could be found out. */
  key?: Uint8Array;
  /** The result or the error of each put, if `code` is `incomplete`. */
  results?: (Written | Error)[];
  /** The HTTP status, if a member rejected the request. */
  status: number | undefined;
  /** How long that member asked the client to wait. */
  retryAfterMs: number;
}

/** No quorum has confirmed that a read has the newest state. Its `code` is `not_current`. */
export class NotCurrent extends LedgerError {
  constructor(message: string, height: number | null);
  /** The height of the newest proved state, if it is known. */
  height: number | null;
  status: 503;
}

/** Too few members are left, because the others rejected the credentials or failed TLS. */
export class AccessError extends LedgerError {
  /** `code` is `unauthenticated`, `forbidden`, `proof_withheld`, `proxy_too_large` or `tls`. */
  constructor(code: string, message: string, help: string);
}

/** A confidential value cannot be sealed or opened. The manual lists the codes. */
export class ConfidentialError extends Error {
  constructor(code: string, message: string);
  code: string;
}

// Without this, declarations that lack `export` would be exported too.
export {};
