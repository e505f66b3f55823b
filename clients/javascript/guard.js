// @ts-check
// The check that every operation passes before it is signed or sent.
//
// A signed operation stays in its block even if the ledger rejects it, so only the client can keep
// a secret out of the chain. docs/use/safeguards.md explains the rules, which all clients share.
//
// Invariant: no space is cached between calls, because it can be removed and created again.

import { AccessError } from "./access.js";
import { bytes, hex, join, same, text } from "./bytes.js";
import { Declarations } from "./declarations.js";
import { ConfidentialError, isPrivate, sealedEpoch, shown } from "./disclosure.js";
import { LedgerError } from "./errors.js";
import { FirstEdition } from "./first-edition.js";
import { describeOperation, stepsOf } from "./format3.js";
import { remember } from "./keyring.js";
import { looksPrivate } from "./near-miss.js";
import { digestIn, readOperation } from "./operations.js";
import { hasPrivateFields, PARTS_FIELD, TOTALS_MARK, unsupported } from "./private-fields.js";
import { keepOutPrivateValues } from "./reservation.js";
import { ruleWarnings } from "./rule-warnings.js";
import { pageQuery, pathOf, Spaces } from "./space-search.js";
import { describeUpdate, expectations, outline } from "./updates.js";

/** @import { Connection } from "./connection.js" */
/** @import { Written } from "./first-edition.js" */
/** @import { Step, Steps } from "./format3.js" */
/** @import { Keyring } from "./keyring.js" */
/** @import { Found } from "./space-search.js" */
/**
 * @typedef {object} Settings What all calls of a client share.
 * @property {boolean} allowNearMiss
 * @property {Map<string, number>} creations Until when the client expects each forgettable space
 *   that it has asked for, by its prefix in hex.
 * @property {Declarations} [declarations] The declarations as they were last read.
 * @property {boolean} [hasFormat4] Whether the ledger is known to have format 4.
 */

/** The tags of `create_space` without and with `evict`, which have the same fields. */
const [CREATE_SPACE, CLAIM_SPACE] = [0x11, 0x15];
/** Evicting the keys under a prefix can take many blocks, and no query shows that. */
const CREATION_MS = 600000;
/** What the ledger stores in place of a hidden name. */
const TAG = /^[0-9a-f]{64}$/;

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
  /** @type {FirstEdition | undefined} */
  #guesses;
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
    await keepOutPrivateValues(this.#ledger, data);
    if (this.#ledger.verifier.genesis.application !== "records") return;
    if (data[0] === CLAIM_SPACE) data = join([Uint8Array.of(CREATE_SPACE), data.subarray(1)]);
    /** @type {Record<string, any>} */
    const operation = readOperation(data) ?? describeOperation(data) ?? describeUpdate(data) ?? {};
    const { name, key, prefix, update } = operation;
    const steps = update ? outline(update) : stepsOf(data);
    if (steps) {
      // An acceptance repeats keys that its proposal has already published.
      const options = { isPublished: name === "accept", isUpdate: Boolean(update) };
      const expected = update ? expectations(update) : [];
      const all = [...steps.if, ...steps.do, ...expected];
      const forgettable = await this.inspect(all, options);
      if (forgettable.length > 0) throw new NeedsSalt();
      await this.keepOutPrivateFields(all);
      this.#refusePrivateTotals(steps.do);
      if (name === "propose" || name === "accept") await this.#agreement(steps, operation.id);
    } else if (name === "get") {
      await this.inspect([{ key, value: null }]);
    } else if (name === "forget") {
      await this.#forget(key);
    } else if (prefix) {
      if (looksPrivate(prefix)) await this.#privatePrefix(prefix, name === "create_space");
      if (operation.rules) {
        await this.height();
        for (const it of await ruleWarnings(this.#ledger, operation)) this.#ledger.warn(it);
      }
      const { creations } = this.#settings;
      if (operation.forgettable) remember(creations, hex(prefix), performance.now() + CREATION_MS);
      if (name === "remove_space") creations.delete(hex(prefix));
    }
  }

  /**
   * Checks the keys, and returns the forgettable spaces for which there are plain values.
   * @param {Step[]} steps
   */
  async inspect(steps, { isPublished = false, isUpdate = false } = {}) {
    if (this.#ledger.verifier.genesis.application !== "records") return [];
    const forgettable = [];
    for (const { key, value } of steps) {
      const isPlain = value && !digestIn(value) && !(isPrivate(key) && sealedEpoch(value) !== null);
      const namesKey = !isPrivate(key) || !value;
      if (!isPlain && !(namesKey && looksPrivate(key))) continue;
      const space = await this.#covering(key);
      if (!isPublished) {
        if (isPlain) await this.needDeclared(key, value);
        if (!this.#declarations.inEffect || !isPlain) {
          await this.#refuseNearMiss(key, value ? { value, isUpdate } : undefined);
        }
        if (namesKey && isPrivate(key)) await this.#privateKey(key, space);
      }
      if (isPlain) this.#expectedSpace(key, space);
      if (isPlain && space?.forgettable) forgettable.push(space);
    }
    return forgettable;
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

      // The declarations can be a second older than the space.
      if (this.#declarations.fieldsOf(key)?.includes(PARTS_FIELD)) continue;
      await (await this.#firstEdition()).keepOutPrivateFields(space, key, value);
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
   * Throws unless the rulebook allows the plain `value` for `key`.
   * @param {Uint8Array} key @param {Uint8Array} value
   */
  async needDeclared(key, value) {
    const hasSpace = Boolean(await this.#covering(key));
    let refusal = this.#declarations.refusal(key, value, hasSpace);
    if (refusal && this.#declarations.askedAt < this.#beganAt) {
      await this.#readDeclarations();
      refusal = this.#declarations.refusal(key, value, hasSpace);
    }
    if (refusal) throw refusal;
  }

  /** Returns whether the genesis file or f + 1 members say that the ledger has format 4. */
  async hasFormat4() {
    if (this.#ledger.verifier.format >= 4 || this.#settings.hasFormat4) return true;
    const { answer } = await this.#ledger.agreed(async (ask) => {
      try {
        const { json } = await ask("v1/upgrade");
        return { answer: json.rules.format >= 4, height: json.height };
      } catch (error) {
        // Members of earlier releases lack the route, or require the scope `monitor`.
        const isUnknown = error instanceof LedgerError && error.code === "unknown_path";
        if (!isUnknown && !(error instanceof AccessError)) throw error;
        return { answer: false, height: await this.height() };
      }
    });
    return (this.#settings.hasFormat4 = answer);
  }

  /** See `FirstEdition.nearMiss`. @param {Uint8Array} key @param {Written} [written] */
  async nearMiss(key, written) {
    return (await this.#firstEdition()).nearMiss(key, written);
  }

  async #firstEdition() {
    const spaces = await this.#spaces();
    this.#guesses ??= new FirstEdition(this.#ledger, spaces, (space) => this.#hidesNames(space));
    return this.#guesses;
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
    this.#declarations = await Declarations.read(this.#ledger);
    this.#settings.declarations = this.#declarations;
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

  /** @param {Uint8Array} key @param {Written} [written] */
  async #refuseNearMiss(key, written) {
    const what = !this.#settings.allowNearMiss && (await this.nearMiss(key, written));
    const help = "Correct the key, or connect with allowNearMiss: true.";
    if (what) throw new LedgerError("near_miss", what, help);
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

  /** @param {Uint8Array} prefix @param {boolean} isNew */
  async #privatePrefix(prefix, isNew) {
    const space = await this.#covering(prefix);
    if (space && same(space.prefix, prefix)) return;
    if (!isNew) await this.#refuseNearMiss(prefix);
    if (space) await this.#privateKey(prefix, space);
  }

  /** @param {Uint8Array} key */
  async #forget(key) {
    if (!looksPrivate(key)) return;
    await this.#refuseNearMiss(key);
    if (isPrivate(key)) await this.#privateKey(key, await this.needForgettable(key));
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

  /**
   * Warns if an agreement can execute on other terms than its parties see.
   * @param {Steps} steps @param {string} [id] The agreement that is being accepted.
   */
  async #agreement(steps, id) {
    const ledger = this.#ledger;
    const isConfidential = [...steps.if, ...steps.do].some(({ key }) => isPrivate(key));
    const hasVersion = steps.if.some(({ version }) => version);
    if (!(isConfidential || hasVersion) || (await this.hasFormat4())) return;
    if (isConfidential) {
      ledger.warn(
        "an agreement can execute even if its confidential space is replaced while it is open, " +
          "and its values are then unreadable. The owner can replace a space that has never had " +
          "an entry, and a vote can replace any",
      );
    }
    let proposed;
    for (const { key, version } of steps.if) {
      if (!version || isPrivate(key)) continue;
      let isSafe = Boolean(await this.#covering(key));
      const spaces = await this.#spaces();
      if (spaces.isScoped) {
        isSafe = await spaces.isListed(pathOf("spaces", key), "spaces");
      } else if (isSafe && id) {
        // Creating the space after the proposal has restarted the key's numbers.
        proposed ??= (await ledger.page({ name: "agreement", id })).agreements?.[0]?.proposer.time;
        const { entries } = await ledger.page({ name: "record", key, at: null });
        const [entry] = /** @type {{time?: string, version?: number}[]} */ (entries);
        const isOlder = Boolean(entry?.time && proposed && entry.time <= proposed);
        isSafe = isOlder || (entry?.version ?? 0) > version;
      }
      if (isSafe) continue;
      ledger.warn(
        `version ${version} of ${shown(key)} may not be the value that the proposer saw, because ` +
          "version numbers can start again outside a space. Use a condition on the value instead",
      );
    }
  }
}
