// @ts-check
// Signs and checks reading keys and lists of readers, so that a proof alone is not enough for them.
//
// A quorum of members can certify any state, but cannot sign for a reader. What was stored before
// format 4 has no signature. It is compared with what this client remembers, and is accepted only
// with a warning.

import { hex, part, unhex } from "./bytes.js";
import { ConfidentialError, shown } from "./disclosure.js";
import { isSigned } from "./ed25519.js";
import * as format3 from "./format3.js";
import { statement } from "./genesis.js";
import { listStatement } from "./pins.js";

/** @import { AnnouncedKey, StoredSignature } from "./answers.js" */
/** @import { ReadingSecret } from "./confidential.js" */
/** @import { Connection } from "./connection.js" */
/** @import { NamedKey } from "./format3.js" */
/** @import { KnownKey, List, Pins } from "./pins.js" */
/** @typedef {NamedKey & {readingKey: string, generation: number}} Recipient */

const ANNOUNCE = "it must call confidential.announce(), or run consortium reading-key announce";

/** @param {string} holder @param {string} key */
const keyStatement = (holder, key) => statement("readers", holder, [[0], part(unhex(key))]);

/** @param {StoredSignature[]} stored @param {string} signer @param {Uint8Array} said */
const hasSigned = (stored, signer, said) =>
  stored.some((it) => it.signer === signer && isSigned(unhex(signer), it.signature, said));

export class Signatures {
  #ledger;
  #pins;
  #secretOf;
  /** The members could deny an upgrade, so only the genesis file can rule out unsigned data. */
  #isStrict;

  /**
   * @param {Connection} ledger @param {Pins} pins
   * @param {(generation: number) => Promise<ReadingSecret>} secretOf
   */
  constructor(ledger, pins, secretOf) {
    this.#ledger = ledger;
    this.#pins = pins;
    this.#secretOf = secretOf;
    this.#isStrict = ledger.verifier.format >= 4 && !ledger.verifier.predecessor;
  }

  /** Throws unless `list` follows from what the client remembers. @param {List} list */
  async checkList(list) {
    if (await this.#pins.has(list, this.#ledger.key?.public)) return;
    const signer = await this.#signerOf(list);
    await this.#pins.advance(list, signer, this.#ledger.ownKey().public, this.#isStrict);
    if (!signer) this.#warnOfUnsigned(list);
  }

  /** Accepts `list` and the reading keys of its readers. @param {List} list */
  async trust(list) {
    const signer = await this.#signerOf(list);
    await this.#pins.update(list, Boolean(signer), signer, true);
    if (!signer) this.#warnOfUnsigned(list);
    for (const { reader, known, now } of await this.#unknownKeys(
      await this.#announced(list.readers),
    )) {
      // The user has not seen the reading keys, so this must not undo a signature.
      const isAcceptable = known?.signed
        ? now.signed && now.generation >= known.generation
        : now.signed || !this.#isStrict;
      if (isAcceptable) await this.#remember(reader, now);
    }
  }

  /** Signs `list`, after making sure that our own reading key is signed. @param {List} list */
  async signList(list) {
    await this.announce(false);
    return this.#ledger.ownKey().sign(listStatement(list));
  }

  /**
   * Announces and signs this key's reading key, and returns its generation.
   * @param {boolean} isReplaced
   */
  async announce(isReplaced) {
    const [ledger, own] = [this.#ledger, this.#ledger.ownKey()];
    const read = async () => (await this.#announced([{ key: own.public, name: "" }])).at(0);
    const known = await read();
    const generation = known ? known.generation + Number(isReplaced) : 0;
    // The key is derived again, because we must never sign what the members show.
    const key = (await this.#secretOf(generation)).public;
    const [said, isNew] = [keyStatement(own.public, hex(key)), isReplaced || !known];
    if (!isNew && hasSigned(await this.#stored([own.public]), own.public, said)) {
      return generation;
    }

    const announcement = format3.signed(format3.announce(key), await own.sign(said));
    await ledger.submit(announcement).catch(async (error) => {
      // Another call may have announced the same key in the meantime.
      if (!error.proved || (await read())?.readingKey !== hex(key)) throw error;
    });
    return generation;
  }

  /**
   * Returns `readers` with their checked reading keys. The space has the readers `present`.
   * @param {Uint8Array} prefix @param {NamedKey[]} readers @param {NamedKey[]} present
   */
  async recipients(prefix, readers, present) {
    const found = await this.#announced(readers);
    const lacking = readers.find(({ key }) => !found.some((it) => it.key === key));
    if (lacking) {
      const message = `${lacking.name} has no reading key: ${ANNOUNCE}`;
      throw new ConfidentialError("no_reading_key", message);
    }
    for (const { reader, known, now } of await this.#unknownKeys(found)) {
      const [{ name, key }, other] = [reader, known?.key === now.key ? null : known];
      if (
        !now.signed &&
        (this.#isStrict || key === this.#ledger.ownKey().public || other?.signed)
      ) {
        const what = `the members show a reading key for ${name} that ${name} has not signed`;
        throw new ConfidentialError("no_reading_key", `${what}: ${ANNOUNCE}`);
      }
      if (other?.signed && now.generation < other.generation) {
        const what = `the members show an older reading key of ${name} than this client has seen`;
        const advice = `if the ledger was restored, ${name} must replace its reading key again`;
        throw new ConfidentialError("changed", `${what}: ${advice}`);
      }
      if (other && !now.signed) {
        const what = `${name} now has the unsigned reading key ${now.key}`;
        const space = present.some((it) => it.key === key)
          ? shown(prefix)
          : "a space that it reads";
        const advice = `if it confirms that, trust ${space}, or delete the pin key-${key}.json`;
        throw new ConfidentialError("changed", `${what}: ${advice}`);
      }
      await this.#remember(reader, now);
    }
    return found;
  }

  /** @param {NamedKey[]} readers @returns {Promise<Recipient[]>} */
  async #announced(readers) {
    if (readers.length === 0) return [];
    const keys = readers.map(({ key }) => key);
    const { readingKeys = [] } = await this.#ledger.page({ name: "reading-keys", keys });
    return readers.flatMap(({ name, key }) =>
      readingKeys
        .filter((/** @type {AnnouncedKey} */ it) => it.client === key)
        .map(({ readingKey, generation }) => ({ name, key, readingKey, generation })),
    );
  }

  /** @param {string[]} keys */
  async #stored(keys) {
    const page = await this.#ledger.page({ name: "signatures", keys });
    return page.signatures ?? [];
  }

  /** @param {List} list */
  async #signerOf(list) {
    const [stored, said] = [await this.#stored([list.id]), listStatement(list)];
    return list.readers.find(({ key }) => hasSigned(stored, key, said))?.key;
  }

  /**
   * Returns those of `found` that are neither our own nor remembered exactly as they are.
   * @param {Recipient[]} found
   */
  async #unknownKeys(found) {
    const unsettled = [];
    for (const reader of found) {
      /** @type {KnownKey | null} */
      const known = await this.#pins.read(`key-${reader.key}.json`);
      const isSettled =
        reader.key === this.#ledger.ownKey().public
          ? hex((await this.#secretOf(reader.generation)).public) === reader.readingKey
          : known?.signed && known.key === reader.readingKey;
      if (!isSettled) unsettled.push({ reader, known });
    }
    if (unsettled.length === 0) return [];
    const stored = await this.#stored(unsettled.map(({ reader }) => reader.key));
    return unsettled.flatMap(({ reader, known }) => {
      const { key: holder, readingKey: key, generation } = reader;
      const now = { key, generation, signed: hasSigned(stored, holder, keyStatement(holder, key)) };
      return known?.key === key && known.signed === now.signed ? [] : [{ reader, known, now }];
    });
  }

  /** @param {NamedKey} reader @param {KnownKey} now */
  async #remember({ name, key }, now) {
    if (!now.signed) {
      this.#ledger.warn(
        `${name} has not signed its reading key ${now.key}, so this client relies on the members ` +
          `for it. ${name} can sign it by announcing it again`,
      );
    }
    await this.#pins.write(`key-${key}.json`, now);
  }

  /** @param {List} list */
  #warnOfUnsigned({ prefix }) {
    this.#ledger.warn(
      `the readers of ${shown(prefix)} are not signed, so this client relies on the members for ` +
        "them. The owner can sign them by starting an epoch",
    );
  }
}
