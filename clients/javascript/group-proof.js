// @ts-check
// Verifies the results of a transaction group against the one proof in a member's response.
//
// The client rebuilds each receipt from what it has signed and from the result that the member
// reports, so a receipt is in the log only if both are true. The same data yields an ordinary proof
// file for each transaction. See "Proving a whole group" in docs/reference/formats.md.

import { bytes, hex, join, uint, unhex } from "./bytes.js";
import { need } from "./errors.js";
import { hash } from "./hashes.js";
import { codeName } from "./operations.js";
import { transactionFiles } from "./proofs.js";
import { checkReceipts, linkedHeaders } from "./receipt-log.js";

/** @import { Group } from "./groups.js" */
/** @import { ProvedTransaction, Verifier } from "./proofs.js" */

/**
 * Returns the results that the response to `group` proves.
 * @param {Verifier} verifier @param {Group} group @param {any} response
 * @param {import("./views.js").KnownSteps} views The steps to the view of its certificate.
 * @returns {ProvedTransaction[]}
 */
export function checkGroup(verifier, group, { certificate, transactions, proof }, views) {
  const { headers, last: header } = linkedHeaders(proof.headers);
  const certified = verifier.certified(header, certificate, views);
  const sizes = new Map(headers.map(({ height, receipts }) => [height, receipts.size]));
  const [client, others] = [unhex(group.client), new Set(proof.others)];
  const found = [];
  for (const [index, { sequence, expiry, operation }] of group.transactions.entries()) {
    const { error, height, index: offset, result: told } = transactions[index];
    if (error || others.has(index)) continue;
    const place = (sizes.get(height - 1) ?? NaN) + offset;
    need(offset >= 0 && place < (sizes.get(height) ?? NaN), "a result is not in its block");
    const [code, result] = [told.code, (told.encoding === "hex" ? unhex : bytes)(told.value)];
    const who = [client, uint(64, sequence), group.digest, uint(32, index)];
    const outcome = hash("outcome", uint(16, code), result);
    const receipt = join([[1], uint(64, place), uint(64, height), ...who, outcome]);
    found.push({ place, receipt, sequence, expiry, height, operation, code, result });
  }
  found.sort((a, b) => a.place - b.place);
  const paths = checkReceipts(header.receipts, found, proof.path);

  const signed = { client: group.client, bytes: hex(group.bytes), signature: hex(group.signature) };
  const fileOf = transactionFiles({ header, certificate, views }, signed);
  return found.map(({ place, receipt, sequence, expiry, height, operation, code, result }, i) => ({
    kind: "transaction",
    client: group.client,
    clientSequence: sequence,
    sequence: place,
    height,
    operation,
    code,
    codeName: codeName(verifier.genesis.application, code),
    result,
    expiry: BigInt(expiry),
    neighbours: group.transactions.length - 1,
    certified,
    proof: fileOf(hex(receipt), paths[i], { code, bytes: hex(result) }),
  }));
}
