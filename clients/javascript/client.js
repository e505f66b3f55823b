// Writes to a ledger and reads it; what it gives out came out of a proof.
//
// Source: docs/use/write-a-client.md. Holds: one write is one signed group, whoever is asked and
// however often; no read is of an older state than one that this client has seen.

import { AccessError, isWithheld } from "./access.js";
import { agreed, closedValue, isAbsent } from "./agreement.js";
import { checkCall, checkNoSurplus, checkOptions } from "./arguments.js";
import { AttachedRecords } from "./attached-records.js";
import { Tally } from "./attestations.js";
import { bytes, hex, littleEndian, part, Reader, same, timeOf, unhex } from "./bytes.js";
import { startsWith } from "./bytes.js";
import { followChanges } from "./changes.js";
import { closingOf, endOf, isClosed } from "./closed.js";
import { isBare } from "./credentials.js";
import { isEnvelope } from "./disclosure.js";
import { entriesOf } from "./entry-calls.js";
import { NotHeld } from "./erasable.js";
import { LedgerError, need, printable } from "./errors.js";
import { follow } from "./events.js";
import { throwWithKey } from "./failed-key.js";
import { feed } from "./feed.js";
import { hasSucceeded, outcomeOf, recall, settle } from "./first-attempt.js";
import { deriveSalt, download, fetchValue, handOver } from "./forgettable.js";
import * as format3 from "./format3.js";
import { FormerKeys } from "./former-keys.js";
import { readNewest } from "./freshness.js";
import { statement } from "./genesis.js";
import { Deliveries, signGroup, unlessRejected } from "./groups.js";
import { Guard } from "./guard.js";
import { adjustExpiry, conflict, sequenceOf, submitUntilRemembered } from "./ids.js";
import { randomBytes } from "./key.js";
import { Keyring, remember } from "./keyring.js";
import { backoffMs, isRefusal, Members, pause } from "./members.js";
import { Opener } from "./opening.js";
import * as operations from "./operations.js";
import { Pins } from "./pins.js";
import { valueIn, Verifier } from "./proofs.js";
import { Agreements } from "./proposals.js";
import { PutQueue } from "./put-queue.js";
import { momentOf, pathOf, rangeOf, writeQuery } from "./queries.js";
import { Confidential, createConfidential } from "./readers.js";
import { EventVerifier } from "./receipts.js";
import { BusinessRules } from "./rules.js";
import { recogniseSalted } from "./salted-retry.js";
import { Sealer } from "./sealing.js";
import { fetchProof, verifyingOnce } from "./view-chain.js";
import { faultsOf } from "./views.js";

/** @import { Data } from "./bytes.js" */
/** @import { Access } from "./credentials.js" */
/** @import { Key } from "./key.js" */
/** @import { Connection } from "./connection.js" */
/** @import { Ask } from "./members.js" */
/** @import { Proved, ProvedPage } from "./proofs.js" */
/** @import { Query, When } from "./queries.js" */
/** @typedef {{id?: string}} Once With an id a write executes once, however often it is made. */
/** @typedef {{from?: Data, limit?: number}} Paging The lowest key, and the items of one page. */

const EXPIRY_BLOCKS = 5000;

export class Client {
  #members;
  #key;
  /** The newest certified block that was seen. */
  #seen;
  /** Whether the members have said that the credentials may not read every key. */
  #isScoped = false;
  #connection;
  #keyring;
  #opener;
  #sealer;
  #puts;
  #entries;

  /** Take `connect`. @param {Members} members @param {Verifier} verifier @param {Key} [key] */
  constructor(members, verifier, key, pins = new Map(), grouping) {
    const [settings, warned] = [{ creations: new Map() }, new Map()];
    this.#members = members;
    this.#key = key;
    this.#seen = { height: 0, seats: verifier.genesis.founders.length };
    /** Checks proofs of this ledger. */
    this.verifier = verifier;
    /** @type {Connection} */
    const ledger = (this.#connection = {
      members,
      verifier,
      key,
      ownKey: () => this.#ownKey(),
      page: (query) => this.#page(query),
      pages: (query, skipsClosed) => this.#pages(query, skipsClosed),
      storedValue: (key) => this.#storedValue(key),
      isWanted: (key, digest) => this.#isWanted(key, digest),
      agreed: (question) => this.#agreed(question),
      newestBlock: async () => (await this.get("\0")).certified,
      events: (following) => this.#events(following),
      guard: (id) => {
        // A failure is reported by the step that needs the list.
        if (id !== undefined) formerKeys.listed().catch(() => {});
        return new Guard(ledger, this.#keyring, settings);
      },
      warn: (warning) => {
        if (warned.has(warning)) return;
        remember(warned, warning, true);
        (globalThis.process?.emitWarning ?? console.warn)(printable(warning), "SigningWarning");
      },
      present: () => this.#present(),
      presentPage: (query) => this.#presentPage(query),
      expiryAfter: (height) => this.#expiryAfter(height, false),
      checkSize: (operation) => this.#checkSize(operation),
      convincing: () => this.#convincing(),
      saw: (proved) => this.#saw(proved),
      transaction: (ask, client, sequence) => this.#transaction(ask, client, sequence),
      isScoped: () => this.#isScoped,
      reached: (height) => this.#saw({ certified: { ...this.#seen, height } }),
      lookUp: (id) => this.#lookUp(id),
      formerAttempt: (id) => formerKeys.attempt(id),
      formerKeys: () => formerKeys.listed(),
      refreshFormerKeys: () => formerKeys.refresh(),
      send: (signed) => this.#send(signed),
      submit: (operation, once, guard) =>
        guard ? this.#submit(operation, once?.id, guard) : this.submit(operation, once),
    });
    const formerKeys = new FormerKeys(ledger);
    this.#keyring = new Keyring(
      ledger,
      new Pins(pins, verifier.genesis.chain, verifier.predecessor),
    );
    this.#opener = new Opener(ledger, this.#keyring);
    this.#sealer = new Sealer(ledger, this.#keyring, this.#opener);
    this.#puts = new PutQueue(ledger, grouping, (operation) => this.#sealer.submit(operation));
    this.rules = new BusinessRules(ledger, this.#sealer, this.#opener);
    this.agreements = new Agreements(ledger, this.#sealer, this.#opener, this.#keyring);
    this.confidential = new Confidential(ledger, this.#keyring, this.#opener);
    this.#entries = entriesOf(
      ledger,
      this.#keyring,
      this.#opener,
      this.#sealer,
      this.#puts,
      this.confidential,
    );
  }

  /**
   * Give `genesis` or `chain`: it is all that the client trusts.
   * @param {object} options
   * @param {string | string[]} [options.members] Their HTTP addresses.
   * @param {string | Uint8Array} [options.genesis] The content of `genesis.json`.
   * @param {string} [options.chain] Its digest; the document then comes from a member.
   * @param {Key} [options.key] Signs; reading needs none.
   * @param {number} [options.timeoutMs] How long members are asked for one thing.
   * @param {Access["credentials"]} [options.credentials] Without `members`, they list the members.
   * @param {Access["headers"]} [options.headers] Sent to every member.
   * @param {Access["fetch"]} [options.fetch] Replaces the global `fetch`.
   * @param {import("./pins.js").PinStore} [options.pins] Remembers confidential spaces.
   * @param {import("./put-queue.js").Grouping} [options.grouping] Lets puts share a proof.
   */
  static async connect(options, ...surplus) {
    const known = ["members", "genesis", "chain", "key", "timeoutMs", "grouping"];
    checkCall("connect(", [...known, "credentials", "headers", "fetch", "pins"], options, surplus);
    const { members: addresses, genesis, chain, key, pins, timeoutMs = 30000 } = options ?? {};
    if (key && typeof key.sign !== "function") {
      throw new TypeError(
        "key must be a Key: use await Key.generate() or await Key.fromText(text)",
      );
    }
    if (!(timeoutMs > 0)) throw new RangeError("timeoutMs must be a positive number");
    const members = new Members(addresses, timeoutMs, options);
    const create = (verifier) => new Client(members, verifier, key, pins, options.grouping);
    if (genesis !== undefined) return create(new Verifier(genesis, chain));
    if (!/^[0-9a-f]{64}$/.test(chain ?? "")) {
      throw new TypeError("pass the content of genesis.json as genesis, or the chain id as chain");
    }
    const verifier = await members.any(async (ask) => {
      return new Verifier((await ask("v1/genesis")).text, chain);
    });
    return create(verifier);
  }

  /**
   * This key's consent to sign as `member`/`name`. It holds no secret; the member types it in
   * `consortium client add NAME CONSENT`.
   * @param {string} member @param {string} name
   */
  async consent(member, name, ...surplus) {
    checkNoSurplus("consent(member, name)", surplus);
    const key = this.#ownKey();
    const said = statement("client", this.verifier.genesis.chain, [part(member), part(name)]);
    return `${key.public}:${hex(await key.sign(said))}`;
  }

  /** Returns the calls that write and read entries in every kind of space. */
  entries(...surplus) {
    checkNoSurplus("entries()", surplus);
    return this.#entries;
  }

  /** @param {Data} key @param {Data} value @param {Once} [once] */
  async put(key, value, once, ...surplus) {
    checkCall("put(key, value", ["id"], once, surplus);
    if (once?.id === undefined) return this.#puts.put(key, value);
    return this.#sealer.submit(operations.put(key, value), once);
  }

  /**
   * Sets many keys with few signatures. Each put succeeds or fails by itself, in any order.
   * @param {Iterable<[Data, Data]>} entries
   */
  async putMany(entries, ...surplus) {
    checkNoSurplus("putMany(entries)", surplus);
    return this.#puts.putMany(entries);
  }

  /** Throws `absent` where nothing is there. @param {Data} key @param {Once} [once] */
  async delete(key, once, ...surplus) {
    checkCall("delete(key", ["id"], once, surplus);
    return this.#sealer.submit(operations.del(key), once);
  }

  /**
   * Sets `key` where it holds `old`, or is absent for null; else throws `mismatch`.
   * @param {Data} key
   * @param {Data | null} old
   * @param {Data} value
   * @param {Once} [once]
   */
  async compareAndSet(key, old, value, once, ...surplus) {
    checkCall("compareAndSet(key, old, value", ["id"], once, surplus);
    return this.#sealer.submit(operations.cas(key, old, value), once);
  }

  /**
   * Makes all changes or none; throws `unmet` where a condition does not hold.
   * @param {operations.Transaction} transaction
   * @param {Once} [once]
   */
  async transact(transaction, once, ...surplus) {
    checkCall("transact(transaction", ["id"], once, surplus);
    const plain = operations.transact(transaction);
    return this.#sealer.submit(plain, once).catch((it) => throwWithKey(this.#members, plain, it));
  }

  /**
   * The key must be a member's, or one that a member lists; it then owns the space.
   * @param {Data} prefix
   * @param {operations.Rules & {rules?: format3.RuleList, readers?: string[], hideKeys?: boolean}}
   *   rules
   * @param {Once} [once]
   */
  async createSpace(prefix, rules, once, ...surplus) {
    checkCall("createSpace(prefix, rules", ["id"], once, surplus);
    const known = ["writers", "mode", "keepVersions", "keepSeconds", "forgettable"];
    checkOptions("the rules of a space", rules, [...known, "rules", "readers", "hideKeys"]);
    const { rules: list, readers, hideKeys = false, ...settings } = rules;
    const ruleSet = list === undefined ? null : format3.ruleSet(list);
    if (readers !== undefined) {
      const space = { settings, rules: ruleSet, readers, hideKeys: Boolean(hideKeys) };
      return createConfidential(this.#connection, this.#keyring, bytes(prefix), space, once?.id);
    }
    if (hideKeys) throw new TypeError("hideKeys needs the option readers");
    if (ruleSet) return this.submit(format3.createSpace(prefix, settings, ruleSet, null), once);
    return this.submit(operations.createSpace(prefix, settings), once);
  }

  /** @param {Data} prefix @param {operations.SpaceChange} change @param {Once} [once] */
  async changeSpace(prefix, change, once, ...surplus) {
    checkCall("changeSpace(prefix, change", ["id"], once, surplus);
    return this.submit(operations.changeSpace(prefix, change), once);
  }

  /**
   * Puts a salted digest into a forgettable space, and gives the value to the members.
   * @param {Data} key @param {Data} value
   * @param {Once & {salt?: Uint8Array}} [options] Without a salt, the client chooses one.
   */
  async putForgettable(key, value, options = {}, ...surplus) {
    checkCall("putForgettable(key, value", ["id", "salt"], options, surplus);
    const { id } = options;
    // Before the digest is in the ledger, where it would stand for nothing.
    operations.checkForgettable(key, value);
    const signer = this.#ownKey();
    const guard = this.#connection.guard(id);
    const [space] = await guard.inspect([{ key: bytes(key), value: bytes("{}") }]);
    if (!space) {
      throw new LedgerError("no_space", "this key is not in a forgettable space", "Use put.");
    }
    await guard.needDeclared(bytes(key), bytes(value));
    // A repeated call must arrive at the same digest if the ledger will not accept a second one.
    const isOnce = space.mode === "once";
    const { chain } = this.verifier.genesis;
    const salt =
      options.salt ??
      (isOnce || id !== undefined
        ? await deriveSalt(signer, chain, isOnce ? "" : id, key, value)
        : await randomBytes(32));
    const digest = operations.standIn(key, salt, value);
    const given = { key: bytes(key), salt, value: bytes(value) };
    const operation = operations.sizedPut(key, digest, given.value.length);
    // `put` would seal the digest if the key is confidential after all, and succeed.
    let first = { outcome: await outcomeOf(this.#submit(operation, id, guard)), salt };
    if (id !== undefined && first.outcome.code === "conflict") {
      first = await recogniseSalted(this.#connection, id, isOnce ? "" : id, given);
    }
    const { outcome } = first;
    if (!first.salt) return { ...settle(outcome), holders: 0 };

    const held = operations.standIn(key, first.salt, value);
    const deliver = () =>
      handOver(this.#members, this.#convincing(), { ...given, salt: first.salt }).catch(
        async (error) => {
          if (await this.#isWanted(key, held)) throw error;
          return 0;
        },
      );
    // In a `once` space, an earlier put may have stored the digest and stopped there.
    const mayBeFixed = outcome.codeName === "fixed" || outcome.code === "already_rejected";
    const isNeeded =
      hasSucceeded(outcome) || (isOnce && mayBeFixed && (await this.#isWanted(key, held)));
    const holders = isNeeded ? await deliver() : 0;
    return { ...settle(outcome), holders };
  }

  /** Has every value erased that `key` has held so far. @param {Data} key @param {Once} [once] */
  async forget(key, once, ...surplus) {
    checkCall("forget(key", ["id"], once, surplus);
    operations.keyPart(key);
    const view =
      (await this.#opener.isConfidential(bytes(key))) && (await this.#keyring.find(bytes(key)));
    if (!view) return this.submit(operations.forget(key), once);
    await this.#keyring.pins.checkKey(view.space, bytes(key));
    await this.#connection.guard().needForgettable(bytes(key));
    return this.submit(operations.forget(await this.#keyring.storedKey(view, bytes(key))), once);
  }

  /**
   * Signs and sends an operation of any application.
   * @param {Uint8Array} operation
   * @param {Once} [once]
   */
  async submit(operation, once, ...surplus) {
    checkCall("submit(operation", ["id"], once, surplus);
    return this.#submit(operation, once?.id);
  }

  async #submit(operation, id, guard) {
    const signed = await this.#signUnlessExecuted(operation, id, guard);
    if (!(signed instanceof Uint8Array)) return unlessRejected(signed);

    try {
      return await this.#send(signed);
    } catch (error) {
      const isPossibleRetry = error instanceof LedgerError && error.code === "id_in_use";
      if (id === undefined || !isPossibleRetry) throw error;
      return this.#confirm(signed, id, error);
    }
  }

  /**
   * Settles a write whose operation a former key has executed with an unknown id.
   * @param {Uint8Array<ArrayBuffer>} signed @param {string} id @param {LedgerError} refusal
   */
  async #confirm(signed, id, refusal) {
    const { sequence, expiry, operation } = readSigned(signed);
    const isComplete = await this.#connection.refreshFormerKeys();
    const first = await this.#resultOfFormerKey(id, operation);
    if (first) return unlessRejected(first);
    if (!isComplete) throw refusal;

    // This expiry confirms that the id is new.
    const confirmed = { sequence, expiry: Number(expiry) - 1, operation };
    const { encoded } = await signGroup(this.#ownKey(), this.verifier.genesis.chain, [confirmed]);
    return this.#send(encoded);
  }

  /**
   * The bytes that `send` takes. Kept, they can be sent again for ever and execute once; an id
   * alone holds for 24 hours, or before format 4 for 5,000 blocks. Throws `already_executed` or
   * `already_rejected` if a former key has sent the operation with this id.
   * @param {Uint8Array} operation @param {Once} [once]
   */
  async sign(operation, once = {}, ...surplus) {
    checkCall("sign(operation", ["id"], once, surplus);
    const signed = await this.#signUnlessExecuted(operation, once.id);
    if (signed instanceof Uint8Array) return signed;
    const code = signed.code === 0 ? "already_executed" : "already_rejected";
    const message = `the write with this id has executed in block ${signed.height}`;
    const help = "Call submit with the same id to get its result.";
    throw Object.assign(new LedgerError(code, message, help), { status: 410 });
  }

  /**
   * Returns the signed transaction, or its result if it must not be signed again.
   * @param {Uint8Array} operation @param {string} [id]
   */
  async #signUnlessExecuted(operation, id, guard) {
    if (!(operation instanceof Uint8Array)) throw new TypeError("an operation is a Uint8Array");
    const key = this.#ownKey();
    this.#checkSize(operation);
    const sequence = id === undefined ? undefined : sequenceOf(unhex(key.public), id);
    guard ??= this.#connection.guard(id);
    await guard.check(operation);
    const height = await guard.height();
    if (id === undefined) return this.#sign(key, operation, height, sequence);

    const first = await this.#resultOfFormerKey(id, operation);
    return first ?? this.#sign(key, operation, height, sequence);
  }

  /**
   * Returns the answer to a write whose id a former key has used.
   * @param {string} id @param {Uint8Array} operation
   */
  async #resultOfFormerKey(id, operation) {
    let former;
    try {
      former = await this.#connection.formerAttempt(id);
    } catch (error) {
      if (!(error instanceof LedgerError) || error.code !== "id_in_use") throw error;
      return this.#recalledOr(error, id, operation);
    }
    if (!former || same(former.operation, operation)) return former;

    // The id also has another operation, but this key may have executed it with this one.
    return this.#recalledOr(conflict(), id, operation);
  }

  /**
   * Returns the result of `operation` with `id`, and throws `error` if no member tells it.
   * @param {LedgerError} error @param {string} id @param {Uint8Array} operation
   */
  async #recalledOr(error, id, operation) {
    const outcome = (await recall(this.#connection, id, operation)) ?? error;
    if (outcome instanceof LedgerError) throw outcome;
    return outcome;
  }

  /**
   * @param {Key} key @param {Uint8Array} operation @param {number} height
   * @param {bigint} [sequence]
   */
  async #sign(key, operation, height, sequence) {
    const { chain } = this.verifier.genesis;
    const expiry = this.#expiryAfter(height, sequence !== undefined);
    sequence ??= littleEndian(await randomBytes(8));
    return (await signGroup(key, chain, [{ sequence, expiry, operation }])).encoded;
  }

  /** @param {number} height @param {boolean} hasId */
  #expiryAfter(height, hasId) {
    const { expiryBlocksMax } = this.verifier.genesis;
    const usual = height + Math.min(EXPIRY_BLOCKS, Math.ceil(0.9 * expiryBlocksMax));
    return adjustExpiry(usual, expiryBlocksMax, hasId);
  }

  /** @param {Uint8Array} operation */
  #checkSize(operation) {
    const { transactionBytesMax } = this.verifier.genesis;
    if (operation.length > transactionBytesMax) {
      const message =
        `the operation has ${operation.length} bytes, but this ledger accepts at most ` +
        `${transactionBytesMax}; nothing was sent`;
      const room = transactionBytesMax - operations.PUT_OVERHEAD_BYTES;
      const help = `The key and the value of a put can have ${room} bytes together.`;
      throw Object.assign(new LedgerError("too_large", message, help), { status: 413 });
    }
  }

  /**
   * Sends what `sign` gave until a member proves what became of it. Where it changed nothing, a
   * `LedgerError` has the outcome's word as `code`, and the proof as `proved`.
   * @param {Uint8Array<ArrayBuffer>} signed
   */
  async send(signed, ...surplus) {
    checkNoSurplus("send(signed)", surplus);
    const { operation } = readSigned(signed);
    // A space may have been created since these bytes were signed.
    await this.#connection.guard().check(operation);
    return this.#send(signed);
  }

  /** @param {Uint8Array<ArrayBuffer>} signed */
  async #send(signed) {
    const { client, sequence, expiry, operation } = readSigned(signed);
    const deliveries = new Deliveries();
    const submit = async (/** @type {Ask} */ ask) => {
      await deliveries.post(ask, signed);
      return this.#transaction(ask, client, sequence);
    };
    const submitted = submitUntilRemembered(this.#members, this.#convincing(), expiry, submit);
    const proved = await submitted.catch((cause) => Promise.reject(deliveries.explain(cause)));
    if (!same(proved.operation, operation)) throw conflict();
    return unlessRejected(proved);
  }

  /**
   * What became of a transaction, such as that of an event.
   * @param {{client: string, clientSequence: bigint}} name
   */
  async transaction({ client, clientSequence }, ...surplus) {
    checkNoSurplus("transaction({client, clientSequence})", surplus);
    return this.#members.any((ask) =>
      this.#transaction(ask, hex(unhex(client, 32)), BigInt(clientSequence)),
    );
  }

  /**
   * The value of `key`, null where it is absent; also where the ledger runs `kv`.
   * @param {Data} key
   */
  async get(key, ...surplus) {
    checkNoSurplus("get(key); to read the past, use record(key, {at})", surplus);
    operations.keyPart(key);
    if (!(await this.#opener.isConfidential(bytes(key)))) {
      const stored = await this.#storedValue(key);
      // The key's space may have been created since it was looked up.
      const isSealed = stored.value && isEnvelope(stored.value);
      if (!(isSealed && this.#opener.isNeeded(bytes(key)))) return stored;
    }
    const { entry, ...proved } = await this.record(key);
    if (entry?.error) throw entry.error;
    if (entry?.state === "forgotten") throw new NotHeld(bytes(key), "forgotten");
    const kind = /** @type {const} */ ("value");
    return { kind, key: bytes(key), value: entry?.value ?? null, ...proved };
  }

  /** @param {Data} key */
  async #storedValue(key) {
    const path = `v1/kv?certified=true&encoding=hex&key=${hex(bytes(key))}`;
    const verify = verifyingOnce((proof) => this.verifier.__unconfirmedValue(proof, key));
    const records = new AttachedRecords(this.verifier);
    const prove = async (/** @type {Ask} */ ask) => verify(await records.fetchProof(ask, path));
    const query = { name: "record", key: bytes(key), at: null };
    const inTree = async (absence) =>
      valueIn((absence && records.confirming(absence, query)) ?? (await this.#page(query)));
    const hasTree = this.verifier.genesis.application === "records";
    const deadline = performance.now() + this.#members.timeoutMs;
    // If the members say that the key is present after all, it will have a proof in a moment.
    for (; ; await pause(backoffMs(0))) {
      try {
        const found = await this.#newest(prove, true);
        // The map also proves a closed key absent, but the ordered tree cannot.
        if (!found.isAbsentFromMap || !hasTree) return found;
        // Before format 4, a proof file shows an absence with the map.
        const isOlder = this.verifier.format < 4;
        return inTree(found).then((it) => (it.value === null && isOlder ? found : it));
      } catch (error) {
        if (isClosed(error)) {
          return inTree().catch((other) => {
            if (!isWithheld(other)) throw other;
            return this.#closedValue(bytes(key), error);
          });
        }
        if (!isWithheld(error) || performance.now() > deadline) throw error;
      }
      const { answer, height } = await this.#agreed(isAbsent(bytes(key)));
      this.#reached(height, 1);
      const kind = /** @type {const} */ ("value");
      if (answer) return { kind, key: bytes(key), value: null, certified: null, proof: null };
    }
  }

  /** @param {Uint8Array} key @param {unknown} closed */
  async #closedValue(key, closed) {
    const needed = faultsOf(Math.max(this.#seen.seats, this.#members.urls.length)) + 1;
    const value = await closedValue(this.#members, needed, this.#seen.height, key, closed);
    return { kind: /** @type {const} */ ("value"), key, value, certified: null, proof: null };
  }

  /**
   * What `key` holds or held, with version, time and signer; `entry` is null where it had none.
   * @param {Data} key
   * @param {{at?: When}} [options]
   */
  async record(key, options = {}, ...surplus) {
    checkCall("record(key", ["at"], options, surplus);
    const { at } = options;
    const query = { name: "record", key: bytes(key), at: momentOf(at) };
    const { value: page } = await this.#opener.pages(query).next();
    const { entries, certified, proof } = page;
    return { entry: entries.at(0) ?? null, certified, proof };
  }

  /**
   * The bytes behind an entry of a forgettable space; throws `forgotten` where they are erased.
   * @param {{key: Uint8Array, value: Uint8Array | null, state?: string}} entry
   */
  async reveal({ key, value, state }, ...surplus) {
    checkNoSurplus("reveal(entry)", surplus);
    if (!value || !operations.digestIn(value))
      throw new TypeError("this entry does not have a forgettable value");
    if (state === "forgotten") {
      throw new LedgerError(
        "forgotten",
        "the owner of the space has erased this value",
        "Only its digest remains.",
      );
    }
    return download(this.#connection, (ask) => fetchValue(ask, key, value));
  }

  /**
   * The entries under `prefix` by ascending key, in pages of one state.
   * @param {Data} prefix
   * @param {Paging & {at?: When, skipClosed?: boolean}} [options]
   */
  list(prefix, options = {}, ...surplus) {
    checkCall("list(prefix", ["from", "limit", "at", "skipClosed"], options, surplus);
    const range = rangeOf(prefix, options);
    const query = { name: "list", ...range, at: momentOf(options.at) };
    return this.#opener.pages(query, options.skipClosed);
  }

  /**
   * The versions of `key` from the newest, or the version `from`, down.
   * @param {Data} key
   * @param {{from?: number, limit?: number}} [options]
   */
  history(key, options = {}, ...surplus) {
    checkCall("history(key", ["from", "limit"], options, surplus);
    const { from, limit = 100 } = options;
    return this.#opener.pages({ name: "history", key: bytes(key), from: from ?? null, limit });
  }

  /**
   * The keys under `prefix` whose versions at two moments differ.
   * @param {Data} prefix
   * @param {Paging & {since: When, until?: When, skipClosed?: boolean}} options
   */
  diff(prefix, options, ...surplus) {
    checkCall("diff(prefix", ["since", "until", "from", "limit", "skipClosed"], options, surplus);
    const [since, until] = [momentOf(options?.since), momentOf(options?.until)];
    if (!since) throw new TypeError("diff needs the option since, which is a height or a time");
    const query = { name: "diff", ...rangeOf(prefix, options), since, until };
    return this.#opener.pages(query, options.skipClosed);
  }

  /** The spaces that have keys of `prefix`. @param {Data} [prefix] @param {Paging} [options] */
  spaces(prefix = "", options = {}, ...surplus) {
    checkCall("spaces(prefix", ["from", "limit"], options, surplus);
    return this.#pages({ name: "spaces", ...rangeOf(prefix, options) });
  }

  /** The closed prefixes that overlap `prefix`. @param {Data} [prefix] @param {Paging} [options] */
  closings(prefix = "", options = {}, ...surplus) {
    checkCall("closings(prefix", ["from", "limit"], options, surplus);
    return this.#pages({ name: "closings", ...rangeOf(prefix, options) });
  }

  /** Follows what has really changed. @param {import("./index.js").FeedOptions} [options] */
  changes(options = {}, ...surplus) {
    checkCall("changes(", ["from", "prefix", "signal"], options, surplus);
    return feed(this.#connection, this.#opener, options);
  }

  /**
   * Executed transactions in order, through restarts of members. Each one is verified.
   * @param {import("./events.js").Following} [following]
   */
  events(following = {}, ...surplus) {
    checkCall("events(", ["from", "prefix", "signer", "party", "signal"], following, surplus);
    const { from = 0, prefix, signer = "" } = following;
    if (!Number.isSafeInteger(from) || from < 0) {
      throw new RangeError("from must be the sequence of an event, as a number");
    }
    bytes(prefix ?? "");
    bytes(signer);
    bytes(following.party ?? "");
    return followChanges(this.#connection, this.#opener, { ...following });
  }

  /** @param {import("./events.js").Following} following */
  #events(following) {
    const { urls, timeoutMs } = this.#members;
    const verifier = new EventVerifier(urls, this.verifier, this.#seen.seats, { ...following });
    return follow(urls, verifier, following, timeoutMs);
  }

  /** Returns this key's transaction with that id, if a member proves one. @param {string} [id] */
  async #lookUp(id) {
    if (id === undefined) return undefined;
    const { public: client } = this.#ownKey();
    const clientSequence = sequenceOf(unhex(client), id);
    const lookUp = (ask) =>
      this.#transaction(ask, client, clientSequence).catch((error) => {
        if (!isRefusal(error)) throw error;
      });
    // The id is normally new, and any member may lag, so all of them are asked at once.
    const found = await this.#members.several(this.#members.urls.length, lookUp, undefined, 1);
    return found.find(Boolean);
  }

  /** @param {Ask} ask @param {string} client @param {bigint} sequence */
  async #transaction(ask, client, sequence) {
    const path = `v1/transactions/${client}/${sequence}?proof=true`;
    const proof = await fetchProof(ask, this.verifier, path);
    return this.#saw(this.verifier.transaction(proof, client, sequence));
  }

  /** @param {Query} query @param {boolean} [skipsClosed] @returns {AsyncGenerator<ProvedPage>} */
  async *#pages(query, skipsClosed) {
    let page = await this.#page(query);
    const first = page.certified;
    const resume = (/** @type {Query} */ next) =>
      this.#page(next, page.certified.height).catch((error) => {
        // The member that has the archive of a closed prefix may not have that state.
        const canLookBack = !["spaces", "closings", "agreements"].includes(next.name);
        if (!canLookBack || (error.code !== "pruned" && !isClosed(error))) throw error;
        return this.#page(lookingBack(next, first));
      });
    // One closed prefix can begin exactly where another one ends.
    const skipping = (/** @type {Query} */ next) =>
      resume(next).catch(async (error) => {
        if (!skipsClosed) throw error;
        const { closing } = await closingOf((it) => this.#page(it), next, error);
        const from = endOf(closing);
        if (!from) throw error;
        const after = await skipping({ ...next, from });
        return { ...after, closed: [closing, ...(after.closed ?? [])] };
      });
    yield page;
    while (page.next !== null) {
      page = await skipping(/** @type {Query} */ ({ ...page.query, from: page.next }));
      const entries = [...page.entries, ...page.differences.map(({ after }) => after)];
      if (page.certified.height > first.height && entries.some((it) => it?.state === "not_kept")) {
        const message = `the state at height ${first.height} is no longer retained`;
        throw new LedgerError("pruned", message, "Start again from the first page.");
      }
      yield page;
    }
  }

  /** @param {Query} query @param {number} [state] */
  async #page(query, state) {
    // Refuses what is out of bounds before anybody is asked.
    writeQuery(query);
    const prove = this.#prover(query, state);
    // If the height is fixed, one valid proof is enough.
    if (state !== undefined) return this.#members.any(prove);
    return this.#newest(prove).catch(async (error) => {
      const { closing, time } = await closingOf((it) => this.#page(it), query, error);
      // A wider listing goes on to keys that are still open.
      const isInside = startsWith(query.key ?? query.prefix, closing.prefix);
      const since = isInside ? closing.closedBy.time : time;
      // Few members may have the archive. Closed keys never change, so one proof is enough.
      return this.#members.any(async (ask) => {
        const page = await prove(ask);
        need(page.certified.time >= since, "the proof is from an old state");
        return page;
      });
    });
  }

  /** @param {Query} query @param {number} [state] */
  #prover(query, state) {
    const verify = verifyingOnce((proof) => this.verifier.page(proof, query));
    return async (/** @type {Ask} */ ask) => {
      const page = verify(await fetchProof(ask, this.verifier, pathOf(query, state)));
      need(
        state === undefined || page.certified.height === state,
        "the page is from another state",
      );
      return page;
    };
  }

  /** Returns a page whose height may stand for `#present`, or null. @param {Query} query */
  async #presentPage(query) {
    if (this.#isScoped) return null;
    this.#members.nearest.measure(this.#members.urls, this.verifier.genesis.chain);
    try {
      return await this.#newest(this.#prover(query), false, this.#convincing());
    } catch (error) {
      if (isWithheld(error) || (error instanceof AccessError && error.code === "forbidden")) {
        return null;
      }
      throw error;
    }
  }

  /**
   * Returns the newest verified response, or throws `NotCurrent`.
   * @template {Proved} T @param {(ask: Ask) => Promise<T>} prove
   * @param {boolean} [mayBeAbsent] @param {number} [signingLeast] See `readNewest`.
   */
  async #newest(prove, mayBeAbsent, signingLeast, seen = this.#seen) {
    const newTally = async () => new Tally(this.verifier, await randomBytes(32));
    const members = this.#members;
    const proved = await readNewest(members, seen, newTally, prove, mayBeAbsent, signingLeast);
    return this.#saw(proved);
  }

  /** Records that the ledger has reached this block. @template {Proved} T @param {T} proved */
  #saw(proved) {
    if (proved.certified.height > this.#seen.height) this.#seen = proved.certified;
    return proved;
  }

  /**
   * Records an unproved height, unless so few members are listed that a faulty one could have
   * chosen it, and so have raised the floor of all later reads.
   * @param {number} height @param {number} votesPerFault 1 for a minimum, and 2 for a median.
   */
  #reached(height, votesPerFault) {
    const { seats } = this.#seen;
    const listed = this.#members.urls.length;
    const faults = faultsOf(Math.max(seats, listed));
    const isSafe = faults > 0 && listed > votesPerFault * faults;
    if (isSafe && height > this.#seen.height) this.#seen = { height, seats };
  }

  /** @template T @param {import("./agreement.js").Question<T>} question */
  #agreed(question) {
    return agreed(this.#members, this.#convincing(), this.#seen.height, question);
  }

  /**
   * A height that faulty members can neither raise nor lower. Where the application proves its
   * state, no later read is of an older one.
   */
  async #present() {
    const { chain, application } = this.verifier.genesis;
    const convincing = this.#convincing();
    this.#members.nearest.measure(this.#members.urls, chain);
    if (operations.hasKeys(application) && !this.#isScoped) {
      const path = "v1/kv?certified=true&encoding=hex&key=00";
      const key = Uint8Array.of(0);
      const verify = verifyingOnce((proof) => this.verifier.__unconfirmedValue(proof, key));
      const prove = async (/** @type {Ask} */ ask) =>
        verify(await fetchProof(ask, this.verifier, path));
      // Only the height is used, and the result is never below the one that was seen.
      const read = (least) => this.#newest(prove, false, least, { ...this.#seen, height: 0 });
      try {
        await read(convincing);
        return this.#seen.height;
      } catch (error) {
        if (!(error instanceof AccessError && error.code === "forbidden")) throw error;
        if (this.#members.urls.every(isBare)) throw error;
        // Those may all be faulty, so give up on proofs only if nobody has one.
        if (Object.keys(error.causes).length < convincing) {
          const failure = await read(1).catch((error) => error);
          if (!(failure instanceof Error)) return this.#seen.height;
          if (!(failure instanceof AccessError)) throw failure;
        }
      }
    }
    const tell = async (/** @type {Ask} */ ask) => {
      const { json } = await ask("v1/status");
      need(json.chain === chain, "the member serves another ledger");
      if (!Number.isSafeInteger(json.height)) throw behind();
      return json.height;
    };
    // The middle one of 2f + 1 is between the words of two correct members.
    const wanted = Math.min(2 * convincing - 1, this.#members.urls.length);
    const heights = await this.#members.several(wanted, tell, convincing);
    const height = heights.sort((a, b) => a - b)[(wanted - 1) >> 1];
    this.#isScoped = operations.hasKeys(application);
    if (this.#isScoped) this.#reached(height, 2);
    return Math.max(height, this.#seen.height);
  }

  /**
   * Returns whether members still need the value behind `digest`, which they do not after it has
   * been forgotten or has dropped out of the history.
   * @param {Data} key @param {Uint8Array} digest
   */
  async #isWanted(key, digest) {
    let page;
    try {
      page = await this.#page({ name: "history", key: bytes(key), from: null, limit: 1000 });
    } catch (error) {
      if (!(error instanceof AccessError)) throw error;
      // A narrow scope shows at most the current value.
      return !isWithheld(error) || same((await this.get(key)).value ?? bytes(""), digest);
    }
    const found = page.entries.find(({ value }) => value && same(value, digest));
    return found ? found.state === "present" : page.next !== null;
  }

  #ownKey() {
    if (!this.#key) throw new TypeError("this client cannot sign: pass a key to Client.connect");
    return this.#key;
  }

  /** So many members have a correct one among them, or are all that this client knows. */
  #convincing() {
    // The seats that it has seen may be those of a smaller, earlier view.
    const named = this.#members.urls.length;
    return Math.min(faultsOf(Math.max(this.#seen.seats, named)) + 1, named);
  }
}

/**
 * What a later state is asked so that it answers as `state` would have.
 * @param {Query} query
 * @param {import("./proofs.js").Certified} state
 * @returns {Query}
 */
function lookingBack(query, { height, time }) {
  const then = (/** @type {import("./queries.js").Moment} */ moment) =>
    moment && ("height" in moment || timeOf(moment.microseconds) < time) ? moment : { height };
  if (query.name === "list") return { ...query, at: then(query.at) };
  if (query.name === "diff")
    return { ...query, since: then(query.since), until: then(query.until) };
  // Versions do not move.
  return query;
}

/** Decodes the result of `sign`. @param {Uint8Array} signed */
function readSigned(signed) {
  if (!(signed instanceof Uint8Array))
    throw new TypeError("send takes the bytes that sign returns");
  const reader = new Reader(signed);
  const [client, group] = [reader.digest(), new Reader(reader.part(64))];
  const [count, sequence, expiry] = [group.uint(64), group.big(), group.big()];
  if (count !== 1) throw new RangeError("send takes one transaction, as sign returns it");
  return { client, sequence, expiry, operation: group.part(64) };
}

function behind() {
  return new LedgerError("behind", "the member is behind the others", "Ask another member.");
}
