// @ts-check
// `client.confidential`: reading keys, the readers of confidential spaces, and disclosures.
//
// Invariant: no secret of an existing space is encrypted to a key before the ledger has certified
// that key as a reader. A member can lie about a name's key, and a rejected grant stays in its
// block.

import { checkCall, checkNoSurplus, checkOptions } from "./arguments.js";
import { bytes, hex, same, startsWith, unhex } from "./bytes.js";
import { EpochKeys } from "./confidential.js";
import { ConfidentialError, isEnvelope, isPrivate, shown } from "./disclosure.js";
import { LedgerError } from "./errors.js";
import * as format3 from "./format3.js";
import { createSpace, keyPart } from "./operations.js";
import { disclosureFile } from "./proofs.js";

/** @import { Data } from "./bytes.js" */
/** @import { Connection } from "./connection.js" */
/** @import { Grant, NamedKey } from "./format3.js" */
/** @import { Keyring } from "./keyring.js" */
/** @import { Opener } from "./opening.js" */
/** @import { Rules } from "./operations.js" */
/** @typedef {{add?: string[], remove?: string[], fromNow?: boolean, newEpoch?: boolean}} Change */
/** @typedef {NamedKey & {readingKey: string, generation: number}} Recipient */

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
  const keys = await EpochKeys.create({ origin: unhex(origin), prefix, hidesNames });
  const readers = await resolve(keyring, checkNames(space.readers), ledger.ownKey().public);
  await announce(ledger, keyring, false);
  const grants = await grantAll(keys, await recipients(ledger, readers));
  const [spaceId, check] = [hex(keys.space.id), hex(keys.epoch.check)];
  // The secrets are random, so a repeated call must reuse what the first one made of them.
  const earlier = await ledger.lookUp(id);
  const made = earlier && format3.describeOperation(earlier.operation)?.confidential;
  const secrets = made ? { id: made.id, check: made.check, grants: made.grants } : {};
  const first = { origin, hidesNames, readers, id: spaceId, check, grants, ...secrets };
  const proved = await ledger.submit(format3.createSpace(prefix, settings, rules, first), { id });
  if (!made) await keyring.pins.replace({ prefix, id: spaceId, epoch: 1, readers });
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

  /** Announces this key's reading key unless it has one. @param {unknown[]} surplus */
  async announce(...surplus) {
    checkNoSurplus("confidential.announce()", surplus);
    return announce(this.#ledger, this.#keyring, false);
  }

  /** Announces the next generation of this key's reading key. @param {unknown[]} surplus */
  async replaceReadingKey(...surplus) {
    checkNoSurplus("confidential.replaceReadingKey()", surplus);
    return announce(this.#ledger, this.#keyring, true);
  }

  /** Returns the space that contains `key`. @param {Data} key @param {unknown[]} surplus */
  async space(key, ...surplus) {
    checkNoSurplus("confidential.space(key)", surplus);
    const { space, page } = await this.#keyring.existing(privateKey(key));
    const { certified, proof, stale } = page;
    return { space, certified, proof, ...(stale && { stale }) };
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
    const add = await resolve(keyring, adding);
    await recipients(ledger, add);
    const isLeaving = (/** @type {NamedKey} */ { name, key }) =>
      removing.includes(name) || add.some((it) => it.name === name && it.key !== key);
    const remove = space.readers.filter(isLeaving).map(({ key }) => key);
    const staying = space.readers.filter(({ key }) => !remove.includes(key));
    const own = await keyring.nameKeys(view);
    const isNewEpoch = remove.length > 0 || change.fromNow || change.newEpoch;
    const next = isNewEpoch ? await own.nextEpoch(space.epoch) : null;
    if (next) await keyring.checkNamed(space.prefix, staying);
    const grants = next ? await grantAll(next, await recipients(ledger, staying)) : [];
    const check = next && hex(next.epoch.check);
    const { revision } = space;
    // Joint owners must agree on this list, so every client leaves out the present readers.
    const joining = add.filter(({ key }) => !staying.some((it) => it.key === key));
    const proved = await ledger.submit(
      format3.changeReaders(space.prefix, { revision, check, remove, add: joining, grants }),
    );
    // The result names the joint owners that have yet to make the same call.
    if (startsWith(proved.result, bytes("waiting for"))) return proved;
    const epoch = next?.epoch.number ?? space.epoch;
    await keyring.pins.update({ ...space, epoch, readers: [...staying, ...add] });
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
    const readers = await recipients(ledger, certified);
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
   * @param {Data} key @param {{version?: number}} [options] @param {unknown[]} surplus
   */
  async disclose(key, options = {}, ...surplus) {
    checkCall("confidential.disclose(key", ["version"], options, surplus);
    const storedKey = await this.#opener.storedKey(privateKey(key));
    const read = (/** @type {number | null} */ version) =>
      this.#ledger.page({ name: "provenance", key: storedKey, version });
    const page = await read(options.version ?? (await read(null)).entries[0]?.version ?? 0);
    const [entry] = page.entries;
    if (!entry?.value || !isEnvelope(entry.value)) {
      const message = `${shown(bytes(key))} has no confidential value in that version`;
      throw new LedgerError("absent", message, "Look up its versions with history(key).");
    }
    const content = await this.#opener.disclose(
      storedKey,
      entry.value,
      entry,
      page.certified.height,
    );
    return this.#ledger.verifier.disclosure(disclosureFile(page.proof, content));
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
 * Returns the keys that have these names, and the key `own` with its name.
 * @param {Keyring} keyring @param {string[]} names @param {string} [own]
 */
async function resolve(keyring, names, own) {
  if (names.length === 0 && !own) return [];
  const found = await keyring.names((signers) =>
    signers
      .filter(({ name, key }) => names.includes(name) || key === own)
      .map(({ name, key }) => ({ name, key })),
  );
  const missing = names.find((name) => !found.some((it) => it.name === name));
  if (missing !== undefined || (own && !found.some(({ key }) => key === own))) {
    const message = `${missing ?? `the key ${own}`} is neither a member nor a named client`;
    throw new ConfidentialError("unknown_name", `${message}: see consortium client add`);
  }
  if (found.length > format3.READERS_MAX) {
    throw new RangeError(`a space can have at most ${format3.READERS_MAX} readers`);
  }
  return found;
}

/** @param {Connection} ledger @param {NamedKey[]} readers @returns {Promise<Recipient[]>} */
async function recipients(ledger, readers) {
  if (readers.length === 0) return [];
  const page = await ledger.page({ name: "reading-keys", keys: readers.map(({ key }) => key) });
  return readers.map(({ name, key }) => {
    const found = page.readingKeys?.find(({ client }) => client === key);
    if (found) return { name, key, readingKey: found.readingKey, generation: found.generation };
    const advice = "it must call confidential.announce(), or run consortium reading-key announce";
    throw new ConfidentialError("no_reading_key", `${name} has no reading key: ${advice}`);
  });
}

/** @param {EpochKeys} keys @param {Recipient[]} readers @returns {Promise<Grant[]>} */
function grantAll(keys, readers) {
  const grant = async (/** @type {Recipient} */ { key, readingKey, generation }) => {
    const granted = await keys.grant(unhex(key), unhex(readingKey));
    return { reader: key, generation, epoch: keys.epoch.number, grant: hex(granted) };
  };
  return Promise.all(readers.map(grant));
}

/**
 * Returns the generation of the reading key that is announced afterwards.
 * @param {Connection} ledger @param {Keyring} keyring @param {boolean} isReplaced
 */
async function announce(ledger, keyring, isReplaced) {
  const read = async () => {
    const page = await ledger.page({ name: "reading-keys", keys: [ledger.ownKey().public] });
    return page.readingKeys?.[0];
  };
  const known = await read();
  if (known && !isReplaced) return known.generation;
  const generation = known ? known.generation + 1 : 0;
  const secret = await keyring.readingSecret(generation);
  await ledger.submit(format3.announce(secret.public)).catch(async (error) => {
    // Another call may have announced the same key in the meantime.
    if (!error.proved || (await read())?.readingKey !== hex(secret.public)) throw error;
  });
  return generation;
}
