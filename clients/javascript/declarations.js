// @ts-check
// Refuses a value that the rulebook does not declare (docs/reference/records.md).
//
// A client keeps the declarations for a second. That cannot publish a secret, because they list
// only what was public a moment ago, and members repeat the check with their own.

import { bytes, Reader, same, startsWith } from "./bytes.js";
import { isPrivate, shown } from "./disclosure.js";
import { LedgerError } from "./errors.js";
import { ADVICE, hasOnly, isPart, PARTS_FIELD } from "./private-fields.js";

/** @import { Connection } from "./connection.js" */
/** @import { Version } from "./records.js" */
/** @typedef {{name: string, inner: Field[]}} Field A simple value has no inner fields. */
/** @typedef {{prefix: Uint8Array, fields: Field[]}} Declaration */

const DECLARATIONS = bytes("_tables/rulebook,terms");
/** A short entry that exists if a rulebook of any edition is in effect. */
const RULEBOOK_PARTIES = bytes("_tables/rulebook,agreed");
const AGE_MS_MAX = 1000;
const PAGE_ENTRIES = 100;
const SHARED_TABLES = /^(_private\/[^/]+\/)?_tables\//;
/** The spaces that hold the encrypted pieces of documents, and so have no fields. */
const DOCUMENTS = /^[^/]*\/_documents\//;

/** What the ledger allows a writer to send. */
export class Declarations {
  askedAt = performance.now();
  #answeredAt = 0;
  /** The spaces, if a rulebook declares them. @type {Declaration[] | null} */
  inEffect = null;
  /** Whether a rulebook is in effect that declares nothing. */
  hasEdition1 = false;
  /** Whether it is proved that no rulebook is in effect. */
  lacksRulebook = false;
  /** @type {{proposer: Uint8Array, deadlineUs: bigint, spaces: Declaration[]}[]} */
  #reservations = [];

  /**
   * Returns what the rulebook allows. If the token may not read that, only the members can check.
   * @param {Connection} ledger @param {boolean} mayHaveEdition1
   */
  static async read(ledger, mayHaveEdition1) {
    const first = await Declarations.#list(ledger);
    if (!first.lacksRulebook || !mayHaveEdition1) return first;

    const parties = await ledger.presentPage({ name: "record", key: RULEBOOK_PARTIES, at: null });
    if (!parties?.entries.length) return first;

    // The first rulebook may have taken effect between the two reads.
    const found = await Declarations.#list(ledger);
    found.hasEdition1 = found.lacksRulebook;
    found.lacksRulebook = false;
    return found;
  }

  /** @param {Connection} ledger */
  static async #list(ledger) {
    const found = new Declarations();
    /** @type {unknown} */
    let from = bytes("");
    while (from instanceof Uint8Array && !found.inEffect) {
      const range = { prefix: DECLARATIONS, from, limit: PAGE_ENTRIES };
      const page = await ledger.presentPage({ name: "list", ...range, at: null });
      for (const { key, value } of /** @type {Version[]} */ (page?.entries ?? [])) {
        found.#add(key, value ?? bytes(""));
      }
      from = page?.next;
    }

    found.lacksRulebook = from === null && !found.inEffect;
    found.#answeredAt = performance.now();
    return found;
  }

  isRecent() {
    return performance.now() - this.#answeredAt < AGE_MS_MAX;
  }

  /** Returns the public fields of the space of `key`, if it is declared. @param {Uint8Array} key */
  fieldsOf(key) {
    return this.#declaredFor(key)?.map(({ name }) => name);
  }

  /** @param {Uint8Array} key */
  #declaredFor(key) {
    return this.inEffect?.find(({ prefix }) => startsWith(key, prefix))?.fields;
  }

  /**
   * Returns why the plain `value` must not be written to `key` or compared with it, or null.
   * @param {Uint8Array} key @param {Uint8Array} value @param {object | null} space
   */
  refusal(key, value, space) {
    // A proposal must not block a space that has been created since.
    if (!this.inEffect) return space ? null : this.#reserved(key);

    if (isPart(key) || (space && SHARED_TABLES.test(new TextDecoder().decode(key)))) return null;
    const fields = this.fieldsOf(key);
    if (!fields || !space) {
      const help = "Correct the key, or add its space to the rulebook.";
      return undeclared(key, "it lies in no space of the rulebook in effect", help);
    }
    if (isPrivate(key)) return null;

    if (fields.length === 0) {
      // Such a space would publish a private record that gets this key by mistake.
      const declared = this.inEffect.flatMap((other) => other.fields);
      const isForDocuments = DOCUMENTS.test(new TextDecoder().decode(key));
      if (isForDocuments || declared.every(({ name }) => name !== PARTS_FIELD)) return null;
      const why = "its space declares no fields, although the rulebook has private ones";
      return undeclared(key, why, "Correct the key, or declare the fields of its space.");
    }

    if (hasOnly(value, fields)) {
      const record = JSON.parse(new TextDecoder().decode(value));
      delete record[PARTS_FIELD];
      if (fits(this.#declaredFor(key) ?? [], record)) return null;
    }

    let help = `Correct the key, or use only the fields ${fields.join(", ")}`;
    if (fields.includes(PARTS_FIELD)) help += `; ${ADVICE}`;
    const why = "its value is not a JSON object with only the public fields of its space";
    return undeclared(key, why, `${help}.`);
  }

  /** @param {Uint8Array} key */
  #reserved(key) {
    for (const { proposer, deadlineUs, spaces } of this.#reservations) {
      if (Date.now() * 1000 < deadlineUs && spaces.some(({ prefix }) => startsWith(key, prefix))) {
        const why = `its space is in a rulebook that ${shown(proposer)} has proposed`;
        return undeclared(key, why, "Wait for the last approval.");
      }
    }
    return null;
  }

  /** @param {Uint8Array} key @param {Uint8Array} value */
  #add(key, value) {
    const reader = new Reader(value);
    const deadlineUs = reader.big();
    const spaces = reader.list(8, () => ({
      prefix: reader.part(),
      fields: readFields(reader),
    }));
    // The definitions of totals can follow, which only members need.

    if (same(key, DECLARATIONS)) {
      this.inEffect = spaces;
    } else {
      const proposer = key.subarray(DECLARATIONS.length + 1);
      this.#reservations.push({ proposer, deadlineUs, spaces });
    }
  }
}

/** @param {Reader} reader @returns {Field[]} */
function readFields(reader) {
  return reader.list(8, () => ({ name: reader.text(8), inner: readFields(reader) }));
}

/**
 * Checks the `value` of a field that has these `fields` inside it.
 * @param {Field[]} fields @param {unknown} value @returns {boolean}
 */
function fits(fields, value) {
  if (value === null) return true;
  if (fields.length === 0) return typeof value !== "object";

  for (const line of Array.isArray(value) ? value : [value]) {
    if (typeof line !== "object" || line === null || Array.isArray(line)) return false;
    for (const [name, inside] of Object.entries(line)) {
      const declared = fields.find((field) => field.name === name);
      if (!declared || !fits(declared.inner, inside)) return false;
    }
  }
  return true;
}

/** @param {Uint8Array} key @param {string} why @param {string} help */
export function undeclared(key, why, help) {
  const message = `the key ${shown(key)} was refused because ${why}, so nothing was sent`;
  return new LedgerError("undeclared", message, help);
}
