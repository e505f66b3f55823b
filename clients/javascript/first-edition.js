// @ts-check
// The guesses with which a client protects secrets if the rulebook does not have edition 2.
//
// Such a ledger takes a value for any key, lists public fields only in a rule, and does not count
// erasures. Edition 2 needs the search for near misses only for a key without a value, which may be
// a hidden name with a mistyped prefix. docs/use/older-ledgers.md explains the limits.

import { AccessError } from "./access.js";
import { bytes, hex, same, text } from "./bytes.js";
import { ConfidentialError, isPrivate, PRIVATE, shown, standInOf } from "./disclosure.js";
import { countKey } from "./erasure-counts.js";
import { asPrivate, looksPrivate, matches, search } from "./near-miss.js";
import { fieldsIn, hasOnly, hasPrivateFields, unsupported } from "./private-fields.js";
import { firstSegment, hasSecrets, pathOf } from "./space-search.js";

/** @import { Connection } from "./connection.js" */
/** @import { Steps } from "./format3.js" */
/** @import { Match } from "./near-miss.js" */
/** @import { Found, Spaces } from "./space-search.js" */
/**
 * @typedef {object} Written The value that a key is set to or compared with.
 * @property {Uint8Array} value
 * @property {boolean} isUpdate Whether it may have only the fields that change.
 */

const PUBLIC_MESSAGE = "private and unknown fields must not be sent as plain text";
const PUBLIC_EXPRESSION = /^new == null \|\| new\.all\(f, f in (\["\w+"(?:, "\w+")*\])\)$/;

/** Checks the keys and values of one call against the spaces that it has read. */
export class FirstEdition {
  #ledger;
  #spaces;
  #hidesNames;
  /** @type {Map<string, string[] | null>} */
  #publicFields = new Map();

  /**
   * @param {Connection} ledger @param {Spaces} spaces
   * @param {(space: Found) => Promise<boolean | undefined>} hidesNames
   */
  constructor(ledger, spaces, hidesNames) {
    this.#ledger = ledger;
    this.#spaces = spaces;
    this.#hidesNames = hidesNames;
  }

  /**
   * Throws if `value` has more than the fields that the rules of `space` list as public.
   * @param {Found} space @param {Uint8Array} key @param {Uint8Array} value
   */
  async keepOutPrivateFields(space, key, value) {
    const names = await this.#publicFieldsOf(space);
    const marked = `the space ${shown(space.prefix)} has private fields`;
    if (!names) throw unsupported(`${marked}, but no rule lists its public ones`);
    if (!hasOnly(value, names)) {
      throw unsupported(
        `${marked}, and the value for ${shown(key)} is not a JSON object with only the public ` +
          `ones (${names.join(", ")})`,
      );
    }
  }

  /** @param {Found} space */
  async #publicFieldsOf({ prefix }) {
    let names = this.#publicFields.get(hex(prefix));
    if (names === undefined) {
      names = publicFields(await this.#spaces.rules(prefix));
      this.#publicFields.set(hex(prefix), names);
    }
    return names;
  }

  /**
   * Describes the space with secrets that `key` nearly matches, if any.
   * @param {Uint8Array} key @param {Written} [written]
   */
  async nearMiss(key, written) {
    const spaces = this.#spaces;
    const own = await spaces.covering(key);
    // Any member could create the space `/_private/` to collect mistyped secrets. Other keys
    // that have a space get at most a warning, which is not worth further requests.
    const isAtHome = own && !looksPrivate(key);
    if (own && (isPrivate(key) || (isAtHome && own.forgettable))) return null;
    for await (const found of isAtHome ? search(spaces, key, 0) : matches(spaces, key)) {
      // The names of two spaces can begin alike, as `orders/` and `orders_eu/` do.
      if (found.lacksSlash && own) continue;

      const { prefix } = found.space;
      const isPublic = (await this.#hidesNames(found.space)) === undefined;
      if (isPublic && !hasSecrets(found.space)) continue;

      let kind = isPublic ? "forgettable space" : "confidential space";
      let risk = "cannot be erased";
      if (isPublic && hasPrivateFields(found.space)) {
        kind = "space with private fields";
        risk = "are public";
      }
      const near = `nearly matches the ${kind} ${shown(prefix)}`;
      if (!(isPublic && (own || (await this.#isInUse(key, found))))) {
        return mistyped(key, near, found.meant);
      }
      // Any member can put an entry under the mistyped prefix, so that excuses no record.
      if (!own && written && (await this.#isRecordOf(found.space, written))) {
        return mistyped(key, near, found.meant);
      }
      const typed = shown(found.typed);
      this.#ledger.warn(`${typed} ${near}, but values under ${typed} ${risk}`);
    }
    // The rest of the key may be mistyped too, and a narrow token sees no confidential space.
    const meant = (spaces.isScoped || spaces.continues(PRIVATE)) && asPrivate(key);
    return meant ? mistyped(key, "nearly matches '_private/'", meant) : null;
  }

  /**
   * Returns whether `written` looks like a record of `space` with a field that is not public.
   * @param {Found} space @param {Written} written
   */
  async #isRecordOf(space, { value, isUpdate }) {
    if (!hasPrivateFields(space) || !fieldsIn(value)) return false;

    // If the public fields are unknown or hidden from this token, any object may be a record.
    const names = await this.#publicFieldsOf(space).catch((error) => {
      if (error instanceof AccessError) return null;
      throw error;
    });
    return !names || looksLikeRecord(value, names, isUpdate);
  }

  /**
   * Returns whether the owner of the space could not have taken the prefix as typed. It must not be
   * able to block that prefix with a look-alike either.
   * @param {Uint8Array} key @param {Match} found
   */
  async #isInUse(key, { space, typed, lacksSlash }) {
    // One stray key, such as `invoices13`, must not excuse others.
    if (lacksSlash && !same(typed.subarray(-1), bytes("/"))) return false;

    const isForeign = !same(firstSegment(key), firstSegment(space.prefix));
    const name = text(firstSegment(key))?.replace("/", "") ?? "";
    return (
      (await this.#spaces.isListed(pathOf("list", typed), "entries")) ||
      (await this.#spaces.isListed(pathOf("spaces", typed), "spaces")) ||
      (isForeign && this.#spaces.isListed("v1/signers", "signers", name))
    );
  }
}

/**
 * Throws if the terms require a version that has been erased, and write its key again. An erasure
 * keeps the version, so the ledger would execute them.
 * @param {Connection} ledger @param {Steps} sealed
 */
export async function refuseRestorations(ledger, sealed) {
  const erasable = sealed.do.filter(({ value }) => value && standInOf(value));
  for (const condition of sealed.if) {
    const { key } = condition;
    const from = "version" in condition ? Number(condition.version) : 0;
    if (!from || !erasable.some((change) => same(change.key, key))) continue;
    // Terms that state a count of erasures write the key again on purpose.
    if (sealed.if.some((other) => same(other.key, countKey(key)))) continue;

    const { entries } = await ledger.page({ name: "history", key, from, limit: 1 });
    if (entries.some(({ state }) => state === "forgotten")) {
      const what = `the terms require a version of ${shown(key)} that has been erased`;
      const advice = "To write the record again on purpose, delete it first";
      throw new ConfidentialError("forgotten", `${what}, and could restore it. ${advice}`);
    }
  }
}

/**
 * Returns the fields that may be sent as plain text, or null if the rules do not list them.
 * @param {{message: string, expression: string}[]} rules @returns {string[] | null}
 */
function publicFields(rules) {
  const rule = rules.find(({ message }) => message === PUBLIC_MESSAGE);
  const found = PUBLIC_EXPRESSION.exec(rule?.expression ?? "");
  return found && JSON.parse(found[1]);
}

/**
 * Returns whether `value` looks like a record that has more than its public fields `names`.
 * @param {Uint8Array} value @param {string[]} names @param {boolean} isUpdate
 */
export function looksLikeRecord(value, names, isUpdate) {
  const fields = fieldsIn(value);
  if (!fields) return false;

  // An update often names nothing but the private field.
  const hasPublic = names.some((name) => fields.has(name));
  return (hasPublic || isUpdate) && !hasOnly(value, names);
}

/** @param {Uint8Array} key @param {string} near @param {Uint8Array} meant */
const mistyped = (key, near, meant) =>
  `the key ${shown(key)} ${near} (did you mean ${shown(meant)}?), so nothing was sent`;
