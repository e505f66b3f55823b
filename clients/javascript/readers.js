// @ts-check
// `client.confidential`: reading keys, the readers of confidential spaces, and disclosures.
//
// Invariant: no secret of an existing space is encrypted to a key before the ledger has certified
// that key as a reader. A member can lie about a name's key, and a rejected grant stays in its
// block.

import { checkCall, checkNoSurplus, checkOptions } from "./arguments.js";
import { bytes, hex, part, same, startsWith, unhex } from "./bytes.js";
import { EpochKeys } from "./confidential.js";
import { ConfidentialError, isPrivate, shown } from "./disclosure.js";
import { NotHeld } from "./erasable.js";
import { hasNeighboursError, LedgerError } from "./errors.js";
import { findFirst } from "./first-attempt.js";
import * as format3 from "./format3.js";
import { idInUse } from "./ids.js";
import { createSpace, keyPart } from "./operations.js";
import { disclosureFile } from "./proofs.js";

/** @import { Data } from "./bytes.js" */
/** @import { Connection } from "./connection.js" */
/** @import { Grant, NamedKey } from "./format3.js" */
/** @import { Keyring } from "./keyring.js" */
/** @import { Opener } from "./opening.js" */
/** @import { Recipient } from "./signatures.js" */
/** @import { Rules } from "./operations.js" */
/** @typedef {{add?: string[], remove?: string[], fromNow?: boolean, newEpoch?: boolean}} Change */

/**
 * Creates a space that has readers, of which the signer is always one.
 * @param {Connection} ledger @param {Keyring} keyring @param {Uint8Array} prefix
 * @param {{settings: Rules, rules: Uint8Array | null, readers: string[], hideKeys: boolean}} space
 * @param {string} [id]
 */
export async function createConfidential(ledger, keyring, prefix, space, id) {
  const { settings, rules, hideKeys: hidesNames } = space;
  // Both reject bad arguments before anything is sent.
  createSpace(prefix, settings);
  const origin = ledger.verifier.genesis.chain;
  const [{ signatures }, isErasable] = [keyring, Boolean(settings.forgettable)];
  const keys = await EpochKeys.create({ origin: unhex(origin), prefix, hidesNames }, isErasable);
  const readers = await resolve(keyring, checkNames(space.readers), [], ledger.ownKey().public);
  const facts = { id: hex(keys.space.id), check: hex(keys.epoch.check), readers };
  const list = { prefix, revision: 0, epoch: 1, ...facts };
  /** @type {Uint8Array | null} */
  let signature = await signatures.signList(list);
  const grants = await grantAll(keys, await signatures.recipients(prefix, readers, []));
  // The secrets are random, so a repeated call must reuse what the first one made of them.
  const earlier = await ledger.lookUp(id);
  const made = earlier && format3.describeOperation(earlier.operation)?.confidential;
  const secrets = made ? { id: made.id, check: made.check, grants: made.grants } : {};
  if (made) signature = made.signature ? unhex(made.signature) : null;
  const first = { origin, hidesNames, ...facts, grants, ...secrets };
  const operation = format3.createSpace(prefix, settings, rules, first);
  const submitted = ledger.submit(format3.signed(operation, signature), { id });
  const proved = await submitted.catch(async (error) => {
    if (id === undefined || earlier || error.code !== "conflict") throw error;
    // The id may have created this space with another key, or on another chain.
    const other = await findFirst(ledger, id, []);
    throw !other || startsWith(other.operation.subarray(1), part(prefix)) ? idInUse() : error;
  });
  if (!made) await keyring.pins.update(list, true, ledger.ownKey().public, true);
  return proved;
}

export class Confidential {
  #ledger;
  #keyring;
  #opener;

  /** @param {Connection} ledger @param {Keyring} keyring @param {Opener} opener */
  constructor(ledger, keyring, opener) {
    this.#ledger = ledger;
    this.#keyring = keyring;
    this.#opener = opener;
  }

  /** Announces and signs this key's reading key, once. @param {unknown[]} surplus */
  async announce(...surplus) {
    checkNoSurplus("confidential.announce()", surplus);
    return this.#keyring.signatures.announce(false);
  }

  /** Announces the next generation of this key's reading key. @param {unknown[]} surplus */
  async replaceReadingKey(...surplus) {
    checkNoSurplus("confidential.replaceReadingKey()", surplus);
    return this.#keyring.signatures.announce(true);
  }

  /** Returns the space that contains `key`. @param {Data} key @param {unknown[]} surplus */
  async space(key, ...surplus) {
    checkNoSurplus("confidential.space(key)", surplus);
    const { space, page } = await this.#keyring.existing(privateKey(key));
    const { certified, proof } = page;
    return { space, certified, proof };
  }

  /** Accepts the space as it is now. @param {Data} prefix @param {unknown[]} surplus */
  async trust(prefix, ...surplus) {
    checkNoSurplus("confidential.trust(prefix)", surplus);
    return (await this.#keyring.current(privateKey(prefix), true)).space;
  }

  /**
   * Adds and removes readers (owner only). Repeating the call completes an interrupted one.
   * @param {Data} prefix @param {Change} change @param {unknown[]} surplus
   */
  async changeReaders(prefix, change, ...surplus) {
    checkNoSurplus("confidential.changeReaders(prefix, change)", surplus);
    checkOptions("the change of readers", change, ["add", "remove", "fromNow", "newEpoch"]);
    const [adding, removing] = [checkNames(change.add ?? []), checkNames(change.remove ?? [])];
    if (adding.some((name) => removing.includes(name))) {
      throw new RangeError("a reader cannot be both added and removed");
    }
    if (adding.length + removing.length === 0 && !change.newEpoch) {
      throw new RangeError("the change of readers needs add, remove or newEpoch");
    }
    const [ledger, keyring] = [this.#ledger, this.#keyring];
    const view = await keyring.current(privateKey(prefix));
    const { space } = view;
    if (!same(space.prefix, bytes(prefix))) {
      throw new RangeError(`the prefix of this space is ${shown(space.prefix)}`);
    }
    const unknown = removing.find((name) => !space.readers.some((it) => it.name === name));
    if (unknown) {
      const message = `${unknown} is not a reader of ${shown(space.prefix)}: check the name`;
      throw new ConfidentialError("unknown_name", message);
    }
    const add = await resolve(keyring, adding, space.readers);
    const recipients = (/** @type {NamedKey[]} */ readers) =>
      keyring.signatures.recipients(space.prefix, readers, space.readers);
    await recipients(add);
    const isLeaving = (/** @type {NamedKey} */ { name, key }) =>
      removing.includes(name) || add.some((it) => it.name === name && it.key !== key);
    const remove = space.readers.filter(isLeaving).map(({ key }) => key);
    const staying = space.readers.filter(({ key }) => !remove.includes(key));
    const own = await keyring.nameKeys(view);
    const isNewEpoch = remove.length > 0 || change.fromNow || change.newEpoch;
    const next = isNewEpoch ? await own.nextEpoch(space.epoch) : null;
    if (next) await keyring.checkNamed(space.prefix, staying);
    const grants = next ? await grantAll(next, await recipients(staying)) : [];
    const check = next && hex(next.epoch.check);
    const { revision } = space;
    // Joint owners must agree on this list, so every client leaves out the present readers.
    const joining = add.filter(({ key }) => !staying.some((it) => it.key === key));
    const epoch = next?.epoch.number ?? space.epoch;
    const after = {
      ...space,
      epoch,
      check: check ?? space.check,
      readers: [...staying, ...joining],
    };
    if (next || joining.length > 0) after.revision = (revision + 1) % 2 ** 32;
    await keyring.pins.checkApproved(after, [ledger.ownKey().public, ...add.map(({ key }) => key)]);
    const signature = await keyring.signatures.signList(after);
    const step = { revision, check, remove, add: joining, grants };
    const proved = await ledger.submit(
      format3.signed(format3.changeReaders(space.prefix, step), signature),
    );
    // The result names the joint owners that have yet to make the same call.
    if (startsWith(proved.result, bytes("waiting for"))) {
      await keyring.pins.approve(after);
      return proved;
    }
    await keyring.pins.update(after, true, ledger.ownKey().public);
    if (add.length > 0) await this.#grant(space.prefix, add, change.fromNow ? epoch : 0);
    return proved;
  }

  /**
   * Gives readers that the ledger has accepted all of this client's epochs from `first` on.
   * @param {Uint8Array} prefix @param {NamedKey[]} added @param {number} first
   */
  async #grant(prefix, added, first) {
    const [ledger, keyring] = [this.#ledger, this.#keyring];
    const { space } = await keyring.current(prefix);
    const certified = added.filter(({ key }) => space.readers.some((it) => it.key === key));
    const readers = await keyring.signatures.recipients(prefix, certified, certified);
    const own = [];
    for await (const grant of keyring.grants(space, first)) own.push(grant);
    /** @type {Grant[]} */
    const grants = [];
    for (const grant of own.reverse()) {
      // One bad grant from another owner must not withhold the other epochs.
      const keys = await keyring.open(space, grant).catch((error) => {
        if (!(error instanceof ConfidentialError) || grant.epoch === space.epoch) throw error;
      });
      if (keys) grants.push(...(await grantAll(keys, readers)));
    }
    const change = { revision: space.revision, check: null, remove: [], add: [] };
    while (grants.length > 0) {
      const some = grants.splice(0, format3.GRANTS_MAX);
      await ledger.submit(format3.changeReaders(prefix, { ...change, grants: some }));
    }
  }

  /**
   * Returns a file that proves one version of one value to an outsider.
   * @param {Data} key @param {{version?: number, withNeighbours?: boolean}} [options]
   * @param {unknown[]} surplus
   */
  async disclose(key, options = {}, ...surplus) {
    checkCall("confidential.disclose(key", ["version", "withNeighbours"], options, surplus);
    const storedKey = await this.#opener.storedKey(privateKey(key));
    const read = (/** @type {number | null} */ version) =>
      this.#ledger.page({ name: "provenance", key: storedKey, version });
    const page = await read(options.version ?? (await read(null)).entries[0]?.version ?? 0);
    const [entry] = page.entries;
    if (!entry?.value || !(await this.#opener.isSealed(storedKey, entry.value))) {
      const message = `${shown(bytes(key))} has no confidential value in that version`;
      throw new LedgerError("absent", message, "Look up its versions with history(key).");
    }
    if (entry.state === "forgotten") throw new NotHeld(bytes(key), "forgotten");
    if (page.hasNeighbours && !options.withNeighbours) throw hasNeighboursError();
    const { height } = page.certified;
    const envelope = await this.#opener.behind(storedKey, entry.value, height);
    const content = await this.#opener.disclose(storedKey, envelope, entry, height);
    const file = disclosureFile(page.proof, content, envelope === entry.value ? null : envelope);
    return this.#ledger.verifier.disclosure(file);
  }
}

/** @param {Data} key */
function privateKey(key) {
  keyPart(key);
  if (!isPrivate(bytes(key))) throw new RangeError("a confidential key begins with _private/");
  return bytes(key);
}

/** @param {string[]} names */
function checkNames(names) {
  if (!Array.isArray(names) || names.some((name) => typeof name !== "string")) {
    throw new TypeError('readers must be an array of names, such as ["alice", "bob/shop"]');
  }
  if (names.length > format3.READERS_MAX) {
    throw new RangeError(`a space can have at most ${format3.READERS_MAX} readers`);
  }
  return [...new Set(names)];
}

/**
 * Returns the `wanted` names or keys, and the key `own`, as pairs of both. A name must have the key
 * that the client remembers, unless it replaces a `present` reader.
 * @param {Keyring} keyring @param {string[]} wanted @param {NamedKey[]} present
 * @param {string} [own]
 */
async function resolve(keyring, wanted, present, own) {
  if (wanted.length === 0 && !own) return [];
  /** @type {(it: string, signer: NamedKey) => boolean} */
  const means = (it, { name, key }) => it === (/^[0-9a-f]{64}$/.test(it) ? key : name);
  const found = await keyring.names((signers) =>
    signers
      .filter((signer) => wanted.some((it) => means(it, signer)) || signer.key === own)
      .map(({ name, key }) => ({ name, key })),
  );
  for (const { name, key } of found.filter(({ key }) => key !== own && !wanted.includes(key))) {
    if (((await keyring.pins.keyOf(name)) ?? key) === key) continue;
    const what = `the members show the key ${key} for ${name}, but this client knows another one`;
    if (!present.some((it) => it.name === name)) {
      const advice = `if ${name} confirms that key, give the key in place of the name`;
      throw new ConfidentialError("changed", `${what}: ${advice}`);
    }
    keyring.warn(`${what}, which it replaces`);
  }
  const missing = wanted.find((it) => !found.some((signer) => means(it, signer)));
  if (missing !== undefined || (own && !found.some(({ key }) => key === own))) {
    const message = `${missing ?? `the key ${own}`} is neither a member nor a named client`;
    throw new ConfidentialError("unknown_name", `${message}: see consortium client add`);
  }
  if (found.length > format3.READERS_MAX) {
    throw new RangeError(`a space can have at most ${format3.READERS_MAX} readers`);
  }
  return found;
}

/** @param {EpochKeys} keys @param {Recipient[]} readers @returns {Promise<Grant[]>} */
function grantAll(keys, readers) {
  const grant = async (/** @type {Recipient} */ { key, readingKey, generation }) => {
    const granted = await keys.grant(unhex(key), unhex(readingKey));
    return { reader: key, generation, epoch: keys.epoch.number, grant: hex(granted) };
  };
  return Promise.all(readers.map(grant));
}
