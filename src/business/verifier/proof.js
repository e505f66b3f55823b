// @ts-check
// Verifies a proof file of any kind, and says what it proves and what this page has not checked.

import { parse } from "smol-toml";

// @ts-expect-error The bundler reads this file as text.
import zones from "./rules/unpinned-zones.txt";
import { ATTACHMENT_BYTES_MAX } from "../../../clients/javascript/attachment.js";
import { same, savedText } from "../../../clients/javascript/bytes.js";
import { el, note, remark, table } from "../../api/page/dom.js";
import { ProofError } from "../../../clients/javascript/errors.js";
import { clipped } from "../../api/page/grid.js";
import { PAGES } from "../../../clients/javascript/pages-file.js";
import * as show from "../../api/page/shown.js";
import { hadTotals, statementOf } from "../../api/page/statements.js";
import { verdictOfFile } from "../../api/page/trust.js";
import { size } from "../../api/page/units.js";
import { folded } from "../../api/page/values.js";
import { figuresIn } from "./figures.js";
import { RECORD, RULEBOOK, UndecidedError, verifyRecordFile } from "./record-file.js";
import { statementOfRecord } from "./record.js";

/** @import { Content } from "../../api/page/dom.js" */
/** @import { Member } from "../../api/page/member.js" */
/** @import { ProvedPages } from "../../../clients/javascript/pages-file.js" */
/** @import { Verifier } from "../../../clients/javascript/proofs.js" */
/** @import { ProvedRecord } from "./record-file.js" */
/** @import { Statement } from "../../api/page/statements.js" */
/** @import { Outcome } from "./main.js" */
/** @typedef {ReturnType<Verifier["check"]> | ProvedPages | ProvedRecord} AnyProved */
/** @typedef {{proved: AnyProved, application: string}} CheckedProof */

/** The program also reads longer files, if their length comes from changes of the committee. */
const PROOF_BYTES_MAX = 64 << 20;
const BEGINNING_BYTES = 64;
/** Other files are not parsed, because that can take long and the error would quote them. */
const BEGINNING = /^\s*\{\s*"(proof|attachment)"\s*:/;
const KIND = /^ {2}"proof": "(consortium [a-z]+ \d+)",$/m;
const SIMPLE_KINDS = ["transaction", "state", "disclosure"].map((kind) => `consortium ${kind} 1`);
const REASON_CHARACTERS = 300;

const parseToml = (/** @type {string} */ toml) => parse(toml, { integersAsBigInt: true });
const TOOLS = { parseToml, zones };

const command = (option = "--proof") =>
  el("code", {}, `consortium verify --genesis genesis.json ${option} FILE`);

/** @param {File} file @param {Verifier} verifier @returns {Promise<Outcome<CheckedProof>>} */
export async function checkProof(file, verifier) {
  const beginning = new Uint8Array(await file.slice(0, BEGINNING_BYTES).arrayBuffer());
  const [, firstField] = BEGINNING.exec(savedText(beginning)) ?? [];
  if (!firstField) {
    const help = [
      "If it is a ZIP archive, unpack it. If it is a document, choose its proof here first. To " +
        "check the evidence of a fork or a fault, use ",
      command("--evidence"),
      ".",
    ];
    return { content: [note("bad", "This is not a proof or disclosure file.", help)] };
  }

  let proved;
  try {
    const bytesMax = PROOF_BYTES_MAX + (firstField === "proof" ? 0 : 2 * ATTACHMENT_BYTES_MAX);
    if (file.size > bytesMax) throw new UndecidedError(`it has more than ${size(bytesMax)}`);
    // Keep a byte order mark, because the other verifiers reject a file that has one.
    const text = new TextDecoder("utf-8", { ignoreBOM: true }).decode(await file.arrayBuffer());
    proved = verify(verifier, text, firstField === "attachment");
  } catch (error) {
    return { content: [refusal(error)] };
  }

  const { genesis } = verifier;
  const ofTotals = proved.kind === "pages" ? statementOfTotals(proved) : null;
  const [sentence, ...details] =
    ofTotals ??
    (proved.kind === "record" ? statementOfRecord(proved) : statementOf(proved, genesis));
  const content = [
    verdictOfFile(/** @type {Member} */ ({ genesis }), proved, sentence),
    !ofTotals && rulebookWarning(proved),
    ...details,
    ...furtherValues(proved),
    ...reservations(proved, verifier),
  ];
  return { content, result: { proved, application: genesis.application } };
}

/**
 * @param {Verifier} verifier @param {string} text @param {boolean} hasAttachment
 * @returns {AnyProved}
 */
function verify(verifier, text, hasAttachment) {
  // Mail programs and editors on Windows do this, and the verifier's reason would not explain it.
  if (text.startsWith("\ufeff") || !BEGINNING.test(text)) {
    throw new ProofError("another program has changed its encoding");
  }
  if (text.includes("\r\n")) throw new ProofError("another program has changed its line ends");

  const [, kind] = KIND.exec(text) ?? [];
  if (!kind || SIMPLE_KINDS.includes(kind)) return verifier.check(text);
  if (hasAttachment) throw new UndecidedError(`it is a '${kind}' with an attachment`);
  if (kind === PAGES) return verifier.pages(text);
  if (kind === RECORD) return verifyRecordFile(verifier, text, TOOLS);
  throw new UndecidedError(`it does not know the kind '${kind}', which may be of a later release`);
}

/** @param {ProvedPages} proved @returns {Statement | null} It is null for any other file. */
function statementOfTotals({ answers, certified }) {
  const proved = figuresIn(answers, TOOLS);
  if (!proved) return null;

  const { figures, at } = proved;
  const rows = figures.map(({ name, value }) => [show.words(name), value ?? "not proved"]);
  return [
    hadTotals(proved, certified),
    table(["Total", "Value"], rows),
    figures.some(({ value }) => value === null) &&
      remark("A total is not proved if it is private, or if the members were still counting it."),
    at && remark("A record that a ballot has removed is not counted."),
  ];
}

/** @param {unknown} error */
function refusal(error) {
  if (!(error instanceof ProofError || error instanceof UndecidedError)) throw error;

  const reason = clipped(error.message, REASON_CHARACTERS);
  if (error instanceof UndecidedError) {
    return note("open", "This page cannot check this file:", reason, ". Use ", command(), ".");
  }
  const help =
    "Do not rely on it. Check that the genesis file belongs to its ledger, and ask the sender " +
    "for an unmodified copy, for example in a ZIP archive that you then unpack.";
  return note("bad", "This file proves nothing:", reason, ". ", help);
}

/** Says what is missing for a file from `rulebook prove`. @param {AnyProved} proved */
function rulebookWarning(proved) {
  if (proved.kind !== "pages") return null;
  const queries = proved.answers.map(({ query }) => query);
  const hasRulebook = queries.some((query) => "key" in query && same(query.key, RULEBOOK));
  const help = [
    "It shows the proved rules and the proved text. To learn whether that rulebook governed the " +
      "write and declares those rules, use ",
    command(),
    ".",
  ];
  return hasRulebook && note("open", "This page does not compare rules with a rulebook.", help);
}

/**
 * Shows the values that the console's statement leaves out or shortens.
 * @param {AnyProved} proved @returns {Content[]}
 */
function furtherValues(proved) {
  if (proved.attachment) {
    const { kind, value } = proved.attachment;
    return [remark(`The proved value stands for this ${kind}:`), show.whole(value, "card")];
  }

  const answers = proved.kind === "pages" ? proved.answers : proved.kind === "page" ? [proved] : [];
  const listed = answers.flatMap(({ query, entries }) => (query.name === "list" ? entries : []));
  const rows = () =>
    listed.flatMap(({ key, value }) => (value ? [[show.data(key), show.whole(value)]] : []));
  const all = () => el("div", {}, table(["Key", "Value"], rows()));
  return [listed.length > 0 && folded("All values in full", all)];
}

/** @param {AnyProved} proved @param {Verifier} verifier @returns {Content[]} */
function reservations(proved, { predecessor }) {
  const isInherited = predecessor !== null && !["transaction", "value"].includes(proved.kind);
  return [
    isInherited &&
      remark(
        "This ledger continues an earlier one. What it inherited has that ledger's block numbers " +
          "and names, and is as its founders recorded it.",
      ),
    /^ {2}"finality": "probabilistic",$/m.test(proved.proof) &&
      remark(
        "This ledger's finality is probabilistic. Only the committee's certificate was checked, " +
          "because consensus by random sampling produces no signatures.",
      ),
    remark("A proof describes the ledger at one block. It says nothing about later changes."),
  ];
}
