// The view of one transaction. Holds: what stands below the verdict is read out of the proof.

import { text } from "./bytes.js";
import { el, facts, heading, link, note, remark, soft, table } from "./dom.js";
import { describeOperation } from "./format3.js";
import { hasKeys, readOperation } from "./operations.js";
import { to } from "./places.js";
import * as show from "./shown.js";
import { fieldSet } from "./terms.js";
import { hearsay, verdict } from "./trust.js";
import { titleOf } from "./updates.js";

/** @import { View } from "./app.js" */

/** The client and the sequence in `CLIENT/SEQUENCE`. @param {string | null} written */
export function transactionIn(written) {
  const [, client, sequence] = /^([0-9a-f]{64})\/(\d{1,20})$/.exec(written ?? "") ?? [];
  return client && BigInt(sequence) < 2n ** 64n ? { client, sequence: BigInt(sequence) } : null;
}

/** @type {View} */
export async function transaction(member, { subject }) {
  const name = transactionIn(text(subject));
  if (!name)
    return [
      heading("", "No such transaction"),
      remark("A transaction is identified by CLIENT/SEQUENCE."),
    ];
  const { client, sequence } = name;
  const proof = await member
    .proof(`v1/transactions/${client}/${sequence}?proof=true`)
    .catch((error) => {
      if (error.code !== "not_found") throw error;
    });
  if (!proof) {
    const why =
      "It is not certified yet, was never executed, or has expired. Members prove a " +
      "transaction for a few thousand blocks. After that, use the history of its key.";
    return [
      heading("", "Transaction"),
      note("plain", "This member has no proof of this transaction.", why),
    ];
  }
  const proved = member.verifier.transaction(proof, client, sequence);
  const operation = operationOf(proved, member.genesis.application);
  const other = proved.operation[0] === 0 ? "ledger operation" : "operation";
  const isOwnBlock = proved.height === proved.certified.height;
  const { time, signer } = await besides(member, proved);
  const besidesFacts = {
    Signer: signer && show.words(signer),
    Time: !isOwnBlock && time && show.time(time),
  };
  return [
    heading("Transaction", operation ? operation.name.replaceAll("_", " ") : other),
    verdict(member, proved, "transaction"),
    provedFacts(proved, operation),
    Object.values(besidesFacts).some(Boolean) && [
      el("h2", {}, "Not covered by the proof"),
      facts(besidesFacts),
      hearsay("These details"),
    ],
  ].flat();
}

/**
 * @param {import("./proofs.js").ProvedTransaction} proved @param {string} application
 * @returns {{name: string, [field: string]: any} | null}
 */
export function operationOf({ operation }, application) {
  const newer = application === "records" ? describeOperation(operation) : null;
  return newer ?? (hasKeys(application) ? readOperation(operation) : null);
}

/**
 * What the proof says about a transaction.
 * @param {import("./proofs.js").ProvedTransaction} proved
 * @param {ReturnType<typeof readOperation>} operation
 */
export function provedFacts(proved, operation) {
  const { client, clientSequence: sequence } = proved;
  const isOwnBlock = proved.height === proved.certified.height;
  // A put says in one byte whether it replaced something.
  const result = operation?.name === "put" && proved.code === 0 ? null : proved.result;
  const { transaction, sets } = operation?.update ?? operation ?? {};
  const isStep = operation?.name === "propose" || operation?.name === "accept";
  const isPending = proved.code === 0 && isStep && !text(proved.result)?.startsWith("executed ");
  const title = isStep ? titleOf(transaction) : null;
  const pending = "The changes below take effect only if all parties accept the agreement.";
  return [
    isPending && note("open", "This operation did not execute the agreement.", pending),
    facts({
      Outcome: [
        show.outcome(proved.code, proved.codeName),
        proved.code > 0 && " (nothing changed)",
      ],
      [proved.code > 0 ? "Reason" : "Result"]: Boolean(result?.length) && show.whole(proved.result),
      ...(operation ? fields(operation) : { Bytes: show.whole(proved.operation) }),
      Title: title !== null && show.words(title),
      Block: show.blockLink(proved.height),
      Time: isOwnBlock && show.time(proved.certified.time),
      "Signing key": link(to("client", client), show.digest(client)),
      "Client sequence": String(sequence),
      "Position in the ledger": show.number(proved.sequence),
    }),
    operation?.name === "transact" && steps(operation),
    transaction && transaction.if.length + transaction.do.length > 0 && steps(transaction),
    sets && el("ol", { class: "terms" }, sets.map(fieldSet)),
  ];
}

/**
 * What its block says of name and time.
 * @param {import("./member.js").Member} member
 * @param {import("./proofs.js").ProvedTransaction} proved
 */
async function besides(member, { height, client }) {
  const block = await member.said(`v1/blocks/${height}?limit=1000`).catch(() => null);
  const signed = block?.transactions.find((/** @type {any} */ it) => it.client === client);
  return { time: block?.timestamp_us, signer: signed?.signer };
}

/** @param {Record<string, any>} operation */
function fields(operation) {
  const { name, key, prefix, value, old, owner, mode, keepVersions, keepSeconds } = operation;
  const names = (/** @type {string[] | undefined} */ all) =>
    Boolean(all?.length) && show.listed(all ?? []);
  const readers = operation.confidential?.readers ?? operation.add;
  const bound = (/** @type {number | null} */ most) =>
    typeof most === "number" && (most ? show.number(most) : "no limit");
  return {
    Key: key instanceof Uint8Array && show.keyLink(key, Infinity),
    Prefix: prefix && link(to("keys", prefix), show.prefix(prefix)),
    "Expected value": name === "cas" && (old ? show.whole(old) : soft("nothing")),
    Value: value && ((key && show.sealed(key, value)) || show.whole(value)),
    "New owner": owner && show.words(owner),
    Writers: names(operation.writers),
    "Writers added": names(operation.addWriters),
    "Writers removed": names(operation.removeWriters),
    Records: mode && show.rulesOf(operation).entries,
    "Versions kept": bound(keepVersions),
    "Seconds kept": bound(keepSeconds),
    Values: operation.forgettable && "forgettable",
    "Entries of unnamed keys": operation.evict && "are removed",
    Account: name === "remove_account" && show.words(operation.account || "keys without a name"),
    "Digest of the records": operation.content && show.digest(operation.content),
    Archive: operation.location && show.words(operation.location),
    Rulebook: operation.rulebook && show.whole(operation.rulebook),
    Proposal: operation.proposal && show.digest(operation.proposal),
    Proposer: operation.proposer && show.words(operation.proposer),
    Answer: operation.proposal && (operation.approves ? "approves" : "rejects"),
    Agreement: operation.id && link(to("agreement", operation.id), show.digest(operation.id)),
    Parties: names(operation.parties),
    Readers: names(readers?.map((/** @type {any} */ it) => it.name)),
    "Readers removed": names(operation.remove),
    Rules: operation.rules?.map((/** @type {any} */ it) =>
      el("div", {}, show.words(it.message), ": ", el("code", {}, show.words(it.expression))),
    ),
  };
}

/**
 * The conditions and changes of a transaction of several.
 * @param {Record<string, any>} operation
 */
export function steps(operation) {
  const conditions = operation.if.map((/** @type {any} */ { key, value, version }) => {
    const held = value
      ? (show.sealed(key, value) ?? show.brief(value))
      : soft(version === undefined ? "nothing" : `version ${version}`);
    return ["only if", show.keyLink(key), held];
  });
  const changes = operation.do.map((/** @type {any} */ { key, value }) => {
    const shown = value ? (show.sealed(key, value) ?? show.brief(value)) : soft("–");
    return [value ? "put" : "del", show.keyLink(key), shown];
  });
  return table(["Step", "Key", "Value"], [...conditions, ...changes]);
}
