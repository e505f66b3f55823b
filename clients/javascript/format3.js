// @ts-check
// Decodes the operations that a ledger has from format 3, which members show only in hex.
//
// `docs/reference/records.md` specifies their bytes.

import { hex, join, Reader, unhex } from "./bytes.js";
import { HIDDEN, VISIBLE } from "./disclosure.js";
import { need } from "./errors.js";
import * as operations from "./operations.js";
import { readUpdate } from "./updates.js";

/** @typedef {{message: string, expression: string}} Rule */
/** @typedef {{name: string, key: string}} NamedKey */
/** @typedef {{reader: string, generation: number, epoch: number, grant: string}} Grant */
/** @typedef {{key: Uint8Array, value?: Uint8Array | null, version?: bigint}} Step */
/** @typedef {{if: Step[], do: Step[]}} Steps */

const [CLAIM_SPACE, CLEAR_SPACE, REMOVE_ACCOUNT] = [0x15, 0x16, 0x17];
const [CREATE_SPACE, SET_RULES, ANNOUNCE, CHANGE_READERS] = [0x18, 0x19, 0x1a, 0x1b];
const [PROPOSE, ACCEPT, REJECT] = [0x1c, 0x1d, 0x1e];
const [CLOSE, CONFIRM_CLOSING, AGREE_TO_CLOSING, CANCEL_CLOSING] = [0x30, 0x31, 0x32, 0x33];
const [UPDATE, PROPOSE_UPDATE, ACCEPT_UPDATE] = [0x34, 0x35, 0x39];
const [PROPOSE_RULEBOOK, ANSWER_RULEBOOK, PROPOSE_WITH_DECLARATIONS] = [0x3a, 0x3b, 0x3c];
const ADVANCE_CLOSING = 0x3f;
/** The tags of the operations that end with a signature, from format 4. */
const SIGNED = new Map([
  [ANNOUNCE, 0x36],
  [CREATE_SPACE, 0x37],
  [CHANGE_READERS, 0x38],
]);
export const SIGNATURE_BYTES = 64;
const LANGUAGE = 1;
export const READERS_MAX = 32;
export const GRANT_BYTES = 112;
export const READING_KEY_BYTES = 37;

/** Decodes an id or a public key that the caller gave. @param {string} id @param {string} what */
export function digestBytes(id, what) {
  if (typeof id === "string" && /^[0-9a-f]{64}$/.test(id)) return unhex(id);
  throw new TypeError(`${what} must be 64 lower-case hex digits`);
}

/** @param {Uint8Array} data @returns {Rule[]} */
export function readRuleSet(data) {
  const reader = new Reader(data);
  need(reader.uint(8) === LANGUAGE, "the rules are in an unknown language");
  const rules = reader.list(8, () => ({ message: reader.text(8), expression: reader.text(16) }));
  reader.end();
  return rules;
}

/** Decodes a whole `transact` operation. @param {Uint8Array} data @returns {Steps} */
export function readTransaction(data) {
  const operation = operations.readOperation(data);
  need(operation?.name === "transact", "the transaction of an agreement is malformed");
  return { if: operation.if, do: operation.do };
}

/** Reads the byte `names`, and returns whether names are hidden. @param {Reader} reader */
export function readHidesNames(reader) {
  const names = reader.uint(8);
  need(names === VISIBLE || names === HIDDEN, "a space neither shows nor hides its names");
  return names === HIDDEN;
}

/**
 * Decodes an operation of this module. Returns null for any other bytes.
 * @param {Uint8Array} data @returns {{name: string, [field: string]: any} | null}
 */
export function describeOperation(data) {
  for (const [tag, signedTag] of SIGNED) {
    if (data[0] !== signedTag) continue;
    const inner = describeOperation(join([[tag], data.subarray(1, -SIGNATURE_BYTES)]));
    if (inner) (inner.confidential ?? inner).signature = hex(data.subarray(-SIGNATURE_BYTES));
    return inner;
  }
  const reader = new Reader(data);
  /** @type {<T>(read: () => T) => T | null} */
  const optional = (read) => (reader.flag() ? read() : null);
  const readers = () => reader.list(8, () => ({ name: reader.text(), key: reader.digest() }));
  const grants = () =>
    reader.list(16, () => ({
      reader: reader.digest(),
      generation: reader.uint(32),
      epoch: reader.uint(32),
      grant: hex(reader.take(GRANT_BYTES)),
    }));
  const agreed = () => {
    const operation = reader.part();
    return { operation, transaction: readTransaction(operation) };
  };
  const update = () => readUpdate(reader.part());
  const proposal = () => ({
    name: "propose",
    parties: reader.list(8, () => reader.text()),
    seconds: reader.uint(32),
  });
  const aboutPrefix = (/** @type {string} */ name) => ({ name, prefix: reader.part() });
  const rulebook = () => ({
    name: "propose_rulebook",
    basis: reader.digest(),
    rulebook: reader.part(),
    compiled: reader.take(reader.rest.length),
  });

  /** @type {Record<number, () => {name: string}>} */
  const forms = {
    [CLAIM_SPACE]: () => ({
      ...aboutPrefix("create_space"),
      ...operations.readRules(reader),
      evict: true,
    }),
    [CLEAR_SPACE]: () => aboutPrefix("clear_space"),
    [REMOVE_ACCOUNT]: () => ({ name: "remove_account", account: reader.text() }),
    [CREATE_SPACE]: () => ({
      name: "create_space",
      prefix: reader.part(),
      ...operations.readRules(reader),
      rules: optional(() => readRuleSet(reader.part())),
      confidential: optional(() => ({
        origin: reader.digest(),
        names: readHidesNames(reader) ? "hidden" : "visible",
        id: reader.digest(),
        check: reader.digest(),
        readers: readers(),
        grants: grants(),
      })),
    }),
    [SET_RULES]: () => ({
      name: "set_rules",
      prefix: reader.part(),
      replaces: reader.uint(32),
      rules: readRuleSet(reader.part()),
    }),
    [ANNOUNCE]: () => ({ name: "announce_reading_key", key: hex(reader.take(READING_KEY_BYTES)) }),
    [CHANGE_READERS]: () => ({
      name: "change_readers",
      prefix: reader.part(),
      revision: reader.uint(32),
      check: optional(() => reader.digest()),
      remove: reader.list(8, () => reader.digest()),
      add: readers(),
      grants: grants(),
    }),
    [PROPOSE]: () => ({ ...proposal(), ...agreed() }),
    [ACCEPT]: () => ({ name: "accept", id: reader.digest(), ...agreed() }),
    [REJECT]: () => ({ name: "reject", id: reader.digest() }),
    [CLOSE]: () => aboutPrefix("close"),
    [CONFIRM_CLOSING]: () => ({
      ...aboutPrefix("confirm_closing"),
      content: reader.digest(),
      location: reader.text(8),
    }),
    [AGREE_TO_CLOSING]: () => aboutPrefix("agree_to_closing"),
    [CANCEL_CLOSING]: () => aboutPrefix("cancel_closing"),
    [ADVANCE_CLOSING]: () => ({
      ...aboutPrefix("advance_closing"),
      content: optional(() => reader.digest()),
    }),
    [UPDATE]: () => ({ name: "update", update: update() }),
    [PROPOSE_UPDATE]: () => ({ ...proposal(), update: update() }),
    [ACCEPT_UPDATE]: () => ({ name: "accept", id: reader.digest(), update: update() }),
    [PROPOSE_RULEBOOK]: rulebook,
    [PROPOSE_WITH_DECLARATIONS]: rulebook,
    [ANSWER_RULEBOOK]: () => ({
      name: "answer_rulebook",
      proposer: reader.text(8),
      proposal: reader.digest(),
      approves: reader.flag(),
      secrets: reader.take(reader.rest.length),
    }),
  };
  return operations.readForm(reader, forms);
}
