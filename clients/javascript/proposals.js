// @ts-check
// `client.agreements`: transactions that execute only when all their parties have accepted them.
//
// Invariant: an acceptance repeats a transaction that this client has read from a proof, and all of
// whose envelopes it has opened. A writer can commit to a value that only an auditor can see, so an
// envelope that does not open must never be accepted.

import { checkCall, checkNoSurplus } from "./arguments.js";
import { bytes, text } from "./bytes.js";
import { standInOf } from "./disclosure.js";
import { upload } from "./erasable.js";
import { LedgerError } from "./errors.js";
import { throwWithKey } from "./failed-key.js";
import * as format3 from "./format3.js";
import { transact } from "./operations.js";
import { isPart, unsupported } from "./private-fields.js";
import { acceptUpdate, placeholderChanges, readUpdate, withTitle } from "./updates.js";

/** @import { Agreement } from "./answers.js" */
/** @import { Data } from "./bytes.js" */
/** @import { Connection } from "./connection.js" */
/** @import { Keyring } from "./keyring.js" */
/** @import { Opener } from "./opening.js" */
/** @import { Transaction } from "./operations.js" */
/** @import { Sealer } from "./sealing.js" */

/** How long the parties have by default, which is 7 days. */
const SECONDS = 7 * 86400;

export class Agreements {
  #ledger;
  #sealer;
  #opener;
  #keyring;

  /**
   * @param {Connection} ledger @param {Sealer} sealer @param {Opener} opener
   * @param {Keyring} keyring
   */
  constructor(ledger, sealer, opener, keyring) {
    this.#keyring = keyring;
    this.#ledger = ledger;
    this.#sealer = sealer;
    this.#opener = opener;
  }

  /**
   * Records a transaction for `parties` to accept. The proposer counts as having accepted.
   * @param {string[]} parties @param {Transaction} transaction
   * @param {{seconds?: number, title?: string, id?: string}} [options] @param {unknown[]} surplus
   */
  async propose(parties, transaction, options = {}, ...surplus) {
    const known = ["seconds", "id", "title"];
    checkCall("agreements.propose(parties, transaction", known, options, surplus);
    const { seconds = SECONDS, title, id } = options;
    const plain = transact(title === undefined ? transaction : withTitle(transaction, title));
    const operation = format3.propose(parties, seconds, plain);
    const proved = await this.#sealer
      .submit(operation, { id })
      .catch((error) => throwWithKey(this.#ledger.members, plain, error));
    return { ...proved, agreement: text(proved.result) ?? "" };
  }

  /** @param {string} agreement @param {{id?: string}} [once] @param {unknown[]} surplus */
  async accept(agreement, once, ...surplus) {
    checkCall("agreements.accept(agreement", ["id"], once, surplus);
    return this.#accept(agreement, once, false);
  }

  /**
   * This is a separate method so that a program which checks only `transaction` accepts no update.
   * @param {string} agreement @param {{id?: string}} [once] @param {unknown[]} surplus
   */
  async acceptUpdate(agreement, once, ...surplus) {
    checkCall("agreements.acceptUpdate(agreement", ["id"], once, surplus);
    return this.#accept(agreement, once, true);
  }

  /**
   * @param {string} agreement @param {{id?: string} | undefined} once
   * @param {boolean} allowsUpdate
   */
  async #accept(agreement, once, allowsUpdate) {
    const { agreement: found } = await this.get(agreement);
    if (!found) {
      const help = "Check the id. An agreement is dropped 30 days after it was closed.";
      throw new LedgerError("not_found", `no agreement has the id ${agreement}`, help);
    }

    const plain = found.update?.transaction ?? found.transaction;
    const sealed = found.update
      ? readUpdate(found.operation).transaction
      : format3.readTransaction(found.operation);

    if (sealed.do.some(({ key }) => isPart(key))) {
      const what = "the agreement writes private fields, whose rules this client cannot check";
      throw unsupported(what);
    }
    if (found.unreadable.length > 0) throw found.unreadable[0].error;
    if (found.update && !allowsUpdate) {
      const message = "the agreement sets fields of records, so nothing was sent";
      throw new LedgerError("invalid", message, "Check its update, and use acceptUpdate.");
    }

    for (const { key } of [...plain.if, ...plain.do]) {
      const view = this.#keyring.cached(key);
      if (view) await this.#keyring.pins.checkKey(view.space, key);
    }

    // The proposer may have given forgettable values only to a member that will drop them.
    for (const { key, value } of sealed.do) {
      if (!value || !this.#opener.isNeeded(key) || !standInOf(value)) continue;
      await upload(this.#ledger, key, await this.#opener.behind(key, value, 0), true);
    }

    // The rejection of an update names its key itself.
    const proved = found.update
      ? await this.#ledger.submit(acceptUpdate(agreement, found.operation), once)
      : await this.#ledger
          .submit(format3.accept(agreement, found.operation), once)
          .catch((error) => throwWithKey(this.#ledger.members, found.transaction, error));
    const [, missing] = /^waiting for (.*)/.exec(text(proved.result) ?? "") ?? [];
    return { ...proved, isExecuted: !missing, waitingFor: missing?.split(",") ?? [] };
  }

  /**
   * Closes an open agreement, as one of its parties or as its proposer.
   * @param {string} agreement @param {{id?: string}} [once] @param {unknown[]} surplus
   */
  async reject(agreement, once, ...surplus) {
    checkCall("agreements.reject(agreement", ["id"], once, surplus);
    return this.#ledger.submit(format3.reject(agreement), once);
  }

  /** @param {string} id @param {unknown[]} surplus */
  async get(id, ...surplus) {
    checkNoSurplus("agreements.get(agreement)", surplus);
    let page = await this.#ledger.page({ name: "agreement", id });
    if (page.agreements?.some(({ transaction }) => placeholderChanges(transaction) !== null)) {
      page = await this.#ledger.page({ name: "agreement-terms", id });
    }

    const { agreements, certified, proof } = page;
    const agreement = agreements?.length ? await this.#open(agreements[0], certified.height) : null;
    return { agreement, certified, proof };
  }

  /**
   * Yields the open agreements in which a member or one of its clients takes part.
   * @param {string} member @param {{from?: Data, limit?: number}} [options]
   * @param {unknown[]} surplus
   */
  list(member, options = {}, ...surplus) {
    checkCall("agreements.list(member", ["from", "limit"], options, surplus);
    const { from = "", limit = 100 } = options;
    return this.#pages({ name: "agreements", member, from: bytes(from), limit });
  }

  /** @param {import("./queries.js").Query} query */
  async *#pages(query) {
    for await (const page of this.#ledger.pages(query)) {
      const agreements = [];
      for (const agreement of page.agreements ?? []) {
        agreements.push(await this.#open(agreement, page.certified.height));
      }
      yield { ...page, agreements };
    }
  }

  /** @param {Agreement} agreement @param {number} height */
  async #open(agreement, height) {
    const { proposer, update } = agreement;
    const sealed = (update ?? agreement).transaction;
    const opened = await this.#opener.transaction(sealed, proposer, height, true);
    if (!update) return { ...agreement, ...opened };

    const { transaction, unreadable } = opened;
    return { ...agreement, update: { ...update, transaction }, unreadable };
  }
}
