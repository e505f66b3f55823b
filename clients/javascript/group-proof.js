// @ts-check
// Verifies the results of one submission against the one proof in a member's response.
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
 * Returns the results that the response to one group, or to a bundle of `groups`, proves.
 * @param {Verifier} verifier @param {Group[]} groups @param {any} response
 * @param {import("./views.js").KnownSteps} views The steps to the view of its certificate.
 * @returns {ProvedTransaction[]}
 */
export function checkGroup(verifier, groups, { certificate, transactions, proof }, views) {
  const { headers, last: header } = linkedHeaders(proof.headers);
  const certified = verifier.certified(header, certificate, views);
  const sizes = new Map(headers.map(({ height, receipts }) => [height, receipts.size]));
  const [client, others] = [unhex(groups[0].client), new Set(proof.others)];
  const filesOf = transactionFiles({ header, certificate, views });
  const sent = groups.flatMap((group) => {
    const fileOf = filesOf(inProofFile(group));
    return group.transactions.map((_, index) => ({ group, index, fileOf }));
  });
  const found = [];
  for (const [at, { group, index, fileOf }] of sent.entries()) {
    const { error, height, index: offset, result: told } = transactions[at];
    if (error || others.has(at)) continue;
    const { sequence } = group.transactions[index];
    const place = (sizes.get(height - 1) ?? NaN) + offset;
    need(offset >= 0 && place < (sizes.get(height) ?? NaN), "a result is not in its block");
    const [code, result] = [told.code, (told.encoding === "hex" ? unhex : bytes)(told.value)];
    const who = [client, uint(64, sequence), group.digest, uint(32, index)];
    const outcome = hash("outcome", uint(16, code), result);
    const receipt = join([[1], uint(64, place), uint(64, height), ...who, outcome]);
    found.push({ place, receipt, group, index, fileOf, height, code, result });
  }
  found.sort((a, b) => a.place - b.place);
  const paths = checkReceipts(header.receipts, found, proof.path);

  return found.map(({ place, receipt, group, index, fileOf, height, code, result }, i) => ({
    kind: "transaction",
    client: group.client,
    clientSequence: group.transactions[index].sequence,
    sequence: place,
    height,
    operation: group.transactions[index].operation,
    code,
    codeName: codeName(verifier.genesis.application, code),
    result,
    expiry: BigInt(group.transactions[index].expiry),
    neighbours: group.transactions.length - 1,
    certified,
    proof: fileOf(hex(receipt), paths[i], { code, bytes: hex(result) }),
  }));
}

/** @param {Group} group */
function inProofFile({ client, bytes, signature }) {
  return { client, bytes: hex(bytes), signature: hex(signature) };
}
