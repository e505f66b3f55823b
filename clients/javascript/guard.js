// @ts-check
// The check that every operation passes before it is signed or sent.
//
// A signed operation stays in its block even if the ledger rejects it, so only the client can keep
// a secret out of the chain. docs/use/safeguards.md explains the rules, which all clients share.
//
// Invariants:
// - No space is cached between calls, because it can be removed and created again.
// - A value is signed only if the ledger's format and rulebook can protect it.

import { bytes, hex, join, same, startsWith, text } from "./bytes.js";
import { Declarations, undeclared } from "./declarations.js";
import { ConfidentialError, isPrivate, sealedEpoch, shown, standInOf } from "./disclosure.js";
import { LedgerError, need } from "./errors.js";
import { describeOperation, hasPlainPrivateValue, stepsOf } from "./format3.js";
import { isStored } from "./key-search.js";
import { remember } from "./keyring.js";
import { digestIn, readOperation } from "./operations.js";
import {
  hasPrivateFields,
  needPublic,
  PARTS_FIELD,
  TOTALS_MARK,
  unsupported,
} from "./private-fields.js";
import { ruleWarnings } from "./rule-warnings.js";
import { pageQuery, Spaces } from "./space-search.js";
import { describeUpdate, expectations, hasPlainPrivateField, outline } from "./updates.js";

/** @import { Connection } from "./connection.js" */
/** @import { Step, Steps } from "./format3.js" */
/** @import { Keyring } from "./keyring.js" */
/** @import { Found } from "./space-search.js" */
/**
 * @typedef {object} Settings What all calls of a client share.
 * @property {Map<string, number>} creations Until when the client expects each forgettable space
 *   that it has asked for, by its prefix in hex.
 * @property {Declarations} [declarations] The declarations as they were last read.
 * @property {number} [knownFormat] The format that the members have last reported.
 */

/** The tags of `create_space` without and with `evict`, which have the same fields. */
const [CREATE_SPACE, CLAIM_SPACE] = [0x11, 0x15];
/** Evicting the keys under a prefix can take many blocks, and no query shows that. */
const CREATION_MS = 600000;
/** What the ledger stores in place of a hidden name. */
const TAG = /^[0-9a-f]{64}$/;
/** The prefixes of the keys that tell the ledger something, such as a title or a size class. */
const MARKERS = ["_by/", "_size/", "_tables/", "_title/", "_update/"].map(bytes);
/** The tag of the ledger's own operations, such as ballots, which work in every format. */
const LEDGER_OPERATION = 0;
/** The first format whose rulebook can declare spaces and fields. */
const WRITABLE_FORMAT = 6;
/** The first format in which an erasure is final even without a rulebook. */
const FINAL_ERASURES_FORMAT = 7;
const UPGRADE_HELP = "Have the members run `consortium upgrade consent`.";

/** @param {string} why @param {string} help */
const needsUpgrade = (why, help) =>
  new LedgerError("needs_upgrade", `${why}, so nothing was sent`, help);

/** @param {Step} step */
const isErasable = ({ key, value }) =>
  Boolean(value && (digestIn(value) || (isPrivate(key) && standInOf(value))));

/** The guard has found a plain value for a forgettable space, so nothing was signed. */
export class NeedsSalt extends LedgerError {
  constructor() {
    const message = "a forgettable space does not accept plain values; nothing was sent";
    super("forgettable", message, "Use putForgettable.");
  }
}

/** Checks the operation of one call, or of several calls that were all made before it. */
export class Guard {
  #ledger;
  #keyring;
  #settings;
  /** @type {Promise<number> | undefined} */
  #height;
  /** @type {Spaces | undefined} */
  #found;
  /** @type {Promise<number> | undefined} */
  #format;
  /** @type {Promise<boolean> | undefined} */
  #hasProtectedSpace;
  #beganAt = performance.now();
  /** Reading the spaces brings them up to date. */
  #declarations = new Declarations();

  /** @param {Connection} ledger @param {Keyring} keyring @param {Settings} settings */
  constructor(ledger, keyring, settings) {
    this.#ledger = ledger;
    this.#keyring = keyring;
    this.#settings = settings;
  }

  /** Returns the current height. Later reads are at least this new, so they show every space. */
  height() {
    return (this.#height ??= this.#ledger.present());
  }

  /** Reads what the check of any put needs. */
  async prepare() {
    if (this.#ledger.verifier.genesis.application === "records") await this.#spaces();
    await this.height();
  }

  /** Throws if the encoded operation would publish a secret. @param {Uint8Array} data */
  async check(data) {
    if (this.#ledger.verifier.genesis.application !== "records") return;
    if (data[0] === LEDGER_OPERATION) return;
    if (hasPlainPrivateValue(data) || hasPlainPrivateField(data)) {
      const message = "a value under _private/ must be encrypted, so nothing was sent";
      throw new ConfidentialError("plain_value", `${message}: write it with put or transact`);
    }

    if (data[0] === CLAIM_SPACE) data = join([Uint8Array.of(CREATE_SPACE), data.subarray(1)]);
    /** @type {Record<string, any>} */
    const operation = readOperation(data) ?? describeOperation(data) ?? describeUpdate(data) ?? {};
    const { name, key, prefix, update } = operation;
    // What only reads, deletes or erases works in every format.
    if (!["get", "del", "transact", "forget"].includes(name)) await this.#needFormat();

    const steps = update ? outline(update) : stepsOf(data);
    if (steps) {
      const expected = update ? expectations(update) : [];
      await this.#transaction({ if: [...steps.if, ...expected], do: steps.do }, name);
    } else if (name === "get") {
      await this.#namedKey(key);
    } else if (name === "forget") {
      if (isPrivate(key)) await this.needForgettable(key);
      await this.#namedKey(key);
    } else if (prefix) {
      const space = isPrivate(prefix) ? await this.#covering(prefix) : null;
      if (space && !same(space.prefix, prefix)) await this.#privateKey(prefix, space);
      if (operation.rules) {
        await this.height();
        for (const it of await ruleWarnings(this.#ledger, operation)) this.#ledger.warn(it);
      }
      const { creations } = this.#settings;
      if (operation.forgettable) remember(creations, hex(prefix), performance.now() + CREATION_MS);
      if (name === "remove_space") creations.delete(hex(prefix));
    }
  }

  /** @param {Steps} steps @param {string} name */
  async #transaction(steps, name) {
    // The ledger would reject these operations, but their values would stay in the block.
    for (const { key } of ["put", "cas", "update"].includes(name) ? steps.do : []) {
      if (startsWith(key, bytes("_tables/"))) {
        throw undeclared(key, "it is reserved for shared tables", "Choose another prefix.");
      }
    }

    const all = [...steps.if, ...steps.do];
    if (all.some(({ value }) => value)) {
      await this.#needWritable();
      await this.#spaces();
    }

    // An acceptance repeats keys that its proposal has already published.
    const forgettable = await this.inspect(all, { isPublished: name === "accept" });
    if (forgettable.length > 0) throw new NeedsSalt();
    await this.keepOutPrivateFields(all);
    this.#refusePrivateTotals(steps.do);
    if (all.some(isErasable)) await this.#needFinalErasures();
  }

  /**
   * Throws if the ledger needs an upgrade for these values. Sealing can send a transaction of its
   * own, or fail with an error that hides this cause.
   * @param {Step[]} steps
   */
  async beforeSealing(steps) {
    for (const { key, value } of steps) {
      if (!value) continue;
      await this.#needWritable();
      const space = this.#declarations.lacksRulebook ? await this.#covering(key) : null;
      if (space?.forgettable) await this.#needFinalErasures();
    }
  }

  /** Throws if the ledger's format is too old for anything but deletions and erasures. */
  async #needFormat() {
    if (await this.#hasFormat(WRITABLE_FORMAT)) return;
    const why = `the ledger has format ${await this.#format}, in which clients no longer write`;
    throw needsUpgrade(why, UPGRADE_HELP);
  }

  /** Throws if the format or the rulebook is too old to protect a value. */
  async #needWritable() {
    await this.#needFormat();
    if (!this.#mayHaveEdition1()) return;

    await this.#spaces();
    if (this.#declarations.hasEdition1 && (await this.#refreshDeclarations()).hasEdition1) {
      const help =
        "Run `consortium rulebook export`, and have the members approve that file, with " +
        "`edition = 2`, through `consortium rulebook propose`.";
      throw needsUpgrade("the rulebook in effect has edition 1", help);
    }
  }

  async #needFinalErasures() {
    if (!this.#declarations.lacksRulebook || (await this.#hasFormat(FINAL_ERASURES_FORMAT))) return;
    if ((await this.#refreshDeclarations()).lacksRulebook) {
      const why = "an erasure would not be final in format 6 without a rulebook";
      throw needsUpgrade(why, UPGRADE_HELP);
    }
  }

  /** @param {number} wanted */
  async #hasFormat(wanted) {
    // The format never decreases, so the members are asked only if it seems too old.
    const known = Math.max(this.#ledger.verifier.format, this.#settings.knownFormat ?? 0);
    if (known >= wanted) return true;

    this.#format ??= this.#askForFormat();
    const format = await this.#format;
    this.#settings.knownFormat = format;
    return format >= wanted;
  }

  /** Returns the ledger's present format, on which f + 1 members must agree. */
  async #askForFormat() {
    const { answer } = await this.#ledger.agreed(async (ask) => {
      const { json } = await ask("v1/upgrade");
      need(Number.isSafeInteger(json.rules.format), "the ledger's format is not a number");
      return { answer: Number(json.rules.format), height: json.height };
    });
    return answer;
  }

  /**
   * Checks the keys, and returns the forgettable spaces for which there are plain values.
   * @param {Step[]} steps
   */
  async inspect(steps, { isPublished = false } = {}) {
    if (this.#ledger.verifier.genesis.application !== "records") return [];
    const forgettable = [];
    for (const { key, value } of steps) {
      if (!value || digestIn(value) || (isPrivate(key) && sealedEpoch(value) !== null)) continue;

      const space = await this.#covering(key);
      this.#expectedSpace(key, space);
      if (!isPublished) await this.needDeclared(key, value);
      if (space?.forgettable) forgettable.push(space);
    }

    // The refusal of a value comes first, because it explains more.
    for (const { key, value } of isPublished ? [] : steps) {
      if (!value) await this.#namedKey(key);
    }
    return forgettable;
  }

  /** Throws if a key without a value may contain a hidden name. @param {Uint8Array} key */
  async #namedKey(key) {
    if (MARKERS.some((prefix) => startsWith(key, prefix))) return;
    const spaces = await this.#spaces();
    const space = await spaces.covering(key);
    if (isPrivate(key)) return this.#privateKey(key, space);

    // A key that exists nowhere may be a hidden name whose `_private/` is mistyped.
    if (space || spaces.isScoped || !(await spaces.hasConfidentialSpace())) return;
    if (!(await isStored(this.#ledger, key))) {
      const what = `${shown(key)} lies in no space and has no entry, so nothing was sent`;
      throw new ConfidentialError("hidden_name", `${what}: correct the key`);
    }
  }

  /**
   * Throws if a value for a space with private fields has more than its public fields.
   * @param {Step[]} steps
   */
  async keepOutPrivateFields(steps) {
    if (this.#ledger.verifier.genesis.application !== "records") return;
    for (const { key, value } of steps) {
      if (!value || digestIn(value) || isPrivate(key)) continue;
      const space = await this.#covering(key);
      if (!space || !hasPrivateFields(space)) continue;

      // The declarations can be a second older than the space, or hidden from this token.
      if (this.#declarations.fieldsOf(key)?.includes(PARTS_FIELD)) continue;
      needPublic(key, value, await (await this.#spaces()).rules(space.prefix));
    }
  }

  /**
   * Throws if a change could pass the limit of a private total, as even a public field can.
   * @param {Step[]} changes
   */
  #refusePrivateTotals(changes) {
    for (const { key, value } of changes) {
      if (value && this.#declarations.fieldsOf(key)?.includes(TOTALS_MARK)) {
        throw unsupported(`this client cannot check the private totals of ${shown(key)}`);
      }
    }
  }

  /**
   * Throws unless the spaces and the rulebook allow the plain `value` for `key`.
   * @param {Uint8Array} key @param {Uint8Array} value
   */
  async needDeclared(key, value) {
    await this.#needWritable();
    if (!(await this.#refusal(key, value))) return;

    await this.#refreshDeclarations();
    const refusal = await this.#refusal(key, value);
    if (refusal) throw refusal;
  }

  /** @param {Uint8Array} key @param {Uint8Array} value */
  async #refusal(key, value) {
    const spaces = await this.#spaces();
    const space = await spaces.covering(key);
    // A narrow token does not find ordinary spaces, so only the members can check.
    if (!space && spaces.isScoped) return null;

    const refusal = this.#declarations.refusal(key, value, space);
    if (refusal || space || this.#declarations.inEffect) return refusal;
    if (await this.#isScratchPad(spaces)) return null;
    return undeclared(key, "it lies in no space", "Correct the key, or create its space.");
  }

  /**
   * Returns whether a ledger without a rulebook takes keys outside every space.
   * @param {Spaces} spaces
   */
  async #isScratchPad(spaces) {
    if (!this.#ledger.verifier.genesis.admitsAnyKey) return false;
    this.#hasProtectedSpace ??= spaces.hasProtectedSpace();
    return !(await this.#hasProtectedSpace);
  }

  /** Returns declarations from after the call began, on which a refusal may rest. */
  async #refreshDeclarations() {
    if (this.#declarations.askedAt < this.#beganAt) await this.#readDeclarations();
    return this.#declarations;
  }

  async #spaces() {
    if (this.#found) return this.#found;

    const known = this.#settings.declarations;
    if (known?.isRecent()) {
      this.#declarations = known;
      this.#found = await this.#readSpaces();
    } else {
      [this.#found] = await Promise.all([this.#readSpaces(), this.#readDeclarations()]);
    }
    return this.#found;
  }

  async #readDeclarations() {
    this.#declarations = await Declarations.read(this.#ledger, this.#mayHaveEdition1());
    this.#settings.declarations = this.#declarations;
  }

  #mayHaveEdition1() {
    // Declarations never go away once they are in effect.
    if (this.#settings.declarations?.inEffect) return false;
    // Format 7 accepts no such rulebook, but a successor can have inherited one.
    const { format, predecessor } = this.#ledger.verifier;
    return format < FINAL_ERASURES_FORMAT || predecessor !== null;
  }

  async #readSpaces() {
    // The proof of the first page also gives the height, if enough members have answered.
    const page = this.#height ? null : await this.#ledger.presentPage(pageQuery(bytes("")));
    if (page) this.#height = Promise.resolve(page.certified.height);
    await this.height();
    return new Spaces(this.#ledger, page);
  }

  /** @param {Uint8Array} key */
  async #covering(key) {
    return (await this.#spaces()).covering(key);
  }

  /** Returns undefined if the space is not confidential. @param {Found} space */
  async #hidesNames({ prefix }) {
    if (!isPrivate(prefix)) return undefined;
    const view = this.#keyring.cached(prefix);
    const isCurrent = view && view.page.certified.height >= (await this.height());
    return (isCurrent ? view : await this.#keyring.load(prefix, 0))?.space.hidesNames;
  }

  /**
   * Throws if a key under `_private/` may end with a hidden name.
   * @param {Uint8Array} key @param {Found | null} space
   */
  async #privateKey(key, space) {
    if (TAG.test(text(key.subarray(space?.prefix.length ?? -64)) ?? "")) return;
    const mayBeHidden = space
      ? await this.#hidesNames(space)
      : (this.#keyring.cached(key)?.space.hidesNames ?? !this.#ledger.verifier.hasOlderData);
    const what = `${shown(key)} may contain a hidden name, so nothing was sent`;
    if (mayBeHidden) throw new ConfidentialError("hidden_name", `${what}: use delete or transact`);
  }

  /**
   * Returns the space of a key under `_private/`, or throws if it is not forgettable.
   * @param {Uint8Array} key
   */
  async needForgettable(key) {
    const space = await this.#covering(key);
    if (!space?.forgettable) {
      const what = `${shown(key)} is not in a forgettable space, so nothing was sent`;
      throw new LedgerError("no_space", what, "Its values can only be deleted.");
    }
    return space;
  }

  /**
   * Throws if this client has asked for a forgettable space for `key` that is not there.
   * @param {Uint8Array} key @param {Found | null} space
   */
  #expectedSpace(key, space) {
    const [{ creations }, digits] = [this.#settings, hex(key)];
    for (const [prefix, deadline] of creations) {
      if (performance.now() > deadline || (space && digits.startsWith(prefix))) {
        creations.delete(prefix);
      } else if (digits.startsWith(prefix)) {
        const what = `the forgettable space for ${shown(key)} does not exist yet`;
        const help = "If its creation failed, write with a new client.";
        throw new LedgerError("no_space", `${what}, so nothing was sent`, help);
      }
    }
  }
}
