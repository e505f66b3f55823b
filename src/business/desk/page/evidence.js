// @ts-check
// Saves a record's proof, and adds to its printed page what an auditor needs in order to verify it.
//
// A proof is too long for paper, so the page names its file and that file's digest.

import { el, facts, remark } from "../dom.js";
import { sha256Of } from "../sha256.js";
import { digest, words } from "../shown.js";
import { download, inSpace } from "./api.js";
import { company, exact, moment, valueIn } from "./cells.js";
import { action, toast, toastFailure } from "./controls.js";
import { timeInWords } from "./locale.js";
import { session } from "./session.js";

/** @import { Row, Space } from "./types.js" */

const PROOF_WARNING = "The proof can include the private values that you see. Share it with care.";
const PARTIAL_PROOF =
  "Your proof shows only the public fields, and not who has signed. For the whole proof, ask a " +
  "colleague who may read all spaces.";

/** @param {Space} space @param {Row} row */
export function evidenceOf(space, row) {
  const { key } = row;
  const file = `${space.name}-${key.replace(/[^\p{L}\p{N}]+/gu, "-").slice(0, 80)}.proof`;
  const proof = el("span", {}, "Ask any party to this record for it.");
  const values = row.fields ?? row.dispute?.fields;
  const hasPrivateValues = space.fields.some(
    ({ name, readers }) => readers.length > 0 && valueIn(values, name) !== undefined,
  );

  let caution = hasPrivateValues && PROOF_WARNING;
  if (!session.rulebook.has_full_proofs && !space.has_hidden_fields) caution = PARTIAL_PROOF;

  const saveProof = async () => {
    const saved = await download(inSpace(space, "proof"), file, { key });
    proof.replaceChildren("SHA-256 ", digest(await sha256Of(saved, () => {})));
    toast(["The proof is saved. ", caution], "shield");
  };
  const printWithProof = async () => {
    // A person who may not have the proof can still print.
    if (!space.has_hidden_fields)
      await saveProof().catch(toastFailure);
    print();
  };

  const signers = row.signers.map(({ name, person }) =>
    el("div", {}, company(name), person && [" · ", words(person)]),
  );
  const printed = el(
    "section",
    { class: "printed signed" },
    el("h2", {}, "How to verify this record"),
    facts({
      Ledger: session.rulebook.title && words(session.rulebook.title),
      "Chain id": digest(session.me.ledger.chain),
      Key: exact(space.prefix + key),
      Version: row.time && [`${row.version}, in block ${row.height}, on `, moment(row.time, true)],
      "Signed by": signers,
      "Proof file": proof,
      "Read by": [company(session.me.company), ` on ${timeInWords(new Date(), true)}`],
    }),
    remark(
      "Paper alone proves nothing. Open the proof file and the ledger's genesis file in ",
      "consortium-verifier.html, or run this command, and compare the chain id and the fields. ",
      "The proof does not cover totals or other records.",
    ),
    caution === PARTIAL_PROOF && remark("This proof covers no private field and no signer."),
    el("code", {}, `consortium verify --genesis genesis.json --proof ${file}`),
  );
  const buttons = [
    !space.has_hidden_fields && action("Download proof", saveProof, { picture: "download" }),
    action("Print", printWithProof, { picture: "print" }),
  ];
  return { printed, buttons, caution: caution && remark(caution) };
}
