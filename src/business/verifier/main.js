// @ts-check
// The offline verifier, in which the reader chooses a genesis file, a proof and a document.
//
// Each step is checked against the result of the one before it.
//
// Invariants:
// - Choosing a file clears its step and all later ones at once, so a result is never shown beside
//   other files than its own.

import { onlyTheFirst, picker } from "../../api/page/documents.js";
import { el, facts, nodes, note, remark } from "../../api/page/dom.js";
import { ProofError } from "../../../clients/javascript/errors.js";
import { clipped } from "../../api/page/grid.js";
import { Verifier } from "../../../clients/javascript/proofs.js";
import * as show from "../../api/page/shown.js";
import { trust } from "../../api/page/trust.js";
import { checkDocument } from "./document.js";
import { checkProof } from "./proof.js";

/** @import { Content } from "../../api/page/dom.js" */
/**
 * What a step shows. Without `result`, the file has failed and the later steps stay hidden.
 * @template T @typedef {{content: Content[], result?: T}} Outcome
 */
/**
 * Reports which share of a file has been read. It throws if the file is no longer needed.
 * @typedef {(share: number) => void} OnProgress
 */
/** @typedef {(file: File, earlier: any, onProgress: OnProgress) => Promise<Outcome<any>>} Check */

/** Far more than a genesis file has. It keeps a document that was chosen by mistake unread. */
const GENESIS_BYTES_MAX = 16 << 20;
const NAME_CHARACTERS = 200;

/** @param {File} file @returns {Promise<Outcome<Verifier>>} */
async function checkGenesis(file) {
  const invalid = (/** @type {string} */ why) => {
    const help = "Choose the ledger's genesis.json. The proof comes in the next step.";
    const lead = "This is not a genesis file that this page can read.";
    return { content: [note("bad", lead, help, remark(clipped(why, NAME_CHARACTERS)))] };
  };
  if (file.size > GENESIS_BYTES_MAX) return invalid("It is too large.");

  let verifier;
  try {
    verifier = new Verifier(new Uint8Array(await file.arrayBuffer()));
  } catch (error) {
    if (!(error instanceof ProofError)) throw error;
    return invalid(`Reason: ${error.message}.`);
  }

  const { chain, name, founders } = verifier.genesis;
  trust(chain, false);
  const groups = chain.match(/.{8}/g)?.map((digits) => el("span", {}, digits));
  const content = [
    facts({
      "Chain id": el("code", { class: "chain" }, groups),
      Ledger: show.words(name),
      Founders: show.listed(founders.map((founder) => founder.name)),
    }),
    note(
      "open",
      "Compare the whole chain id with the one that you were given.",
      "Get it from the ledger's members, and not together with the proof. Anyone can make a " +
        "genesis file with these names, and then prove anything with it.",
    ),
  ];
  return { content, result: verifier };
}

/** One section of the page. It is hidden until the previous step has a result. */
class Step {
  /** The result of the previous step. @type {unknown} */
  #earlier = null;
  #output = el("div", { role: "status" });
  #run = new AbortController();
  #section;
  #check;
  #next;

  /** @param {string} id @param {string} invitation @param {Check} check @param {Step} [next] */
  constructor(id, invitation, check, next) {
    this.#section = /** @type {HTMLElement} */ (document.getElementById(id));
    this.#check = check;
    this.#next = next;

    const chooser = picker(invitation, (files) => this.#choose(files));
    // The console has only one such input, and gives it an id.
    chooser.querySelector("input")?.removeAttribute("id");
    this.#section.append(chooser, this.#output);
    this.#section.ondrop = (event) => this.#choose([...(event.dataTransfer?.files ?? [])]);
  }

  /** Clears this step and the later ones. @param {unknown} earlier */
  reset(earlier) {
    this.#run.abort();
    this.#run = new AbortController();
    this.#earlier = earlier;
    this.#output.replaceChildren();
    this.#section.hidden = earlier === null;
    this.#next?.reset(null);
  }

  /** @param {File[]} files */
  async #choose(files) {
    const [file] = files;
    if (!file) return;
    this.reset(this.#earlier);
    const { signal } = this.#run;

    const title = el("p", {}, "File: ", el("b", {}, clipped(file.name, NAME_CHARACTERS)));
    const bar = el("progress", { "aria-label": "Progress" });
    this.#output.append(title, el("div", { class: "row progress" }, bar, "Checking…"));
    const onProgress = (/** @type {number} */ share) => {
      signal.throwIfAborted();
      bar.value = share;
    };
    const { content, result } = await this.#check(file, this.#earlier, onProgress).catch(failed);
    if (signal.aborted) return;

    this.#output.replaceChildren(...nodes([title, onlyTheFirst(files), ...content]));
    this.#next?.reset(result ?? null);
  }
}

/** @param {unknown} error @returns {Outcome<never>} */
function failed(error) {
  // A browser refuses to read a file that has changed since it was chosen.
  const isUnreadable = error instanceof DOMException;
  const help = isUnreadable
    ? "It cannot be read. Choose it again."
    : ["Use the command consortium verify. The page failed with ", clipped(String(error), 200)];
  return { content: [note("bad", "This file was not checked.", help)] };
}

// The console's modules link to views that this page does not have.
new MutationObserver(() => {
  for (const link of document.querySelectorAll("a[href]")) link.removeAttribute("href");
}).observe(document.body, { childList: true, subtree: true });

// The browser would otherwise leave the page and open a dropped file.
for (const type of ["dragover", "drop"]) addEventListener(type, (event) => event.preventDefault());

const documentStep = new Step(
  "document",
  "To check that a document is the one that the proof records, drop it here or choose it.",
  checkDocument,
);
const proofStep = new Step(
  "proof",
  "Drop the proof or disclosure file here, or choose it.",
  checkProof,
  documentStep,
);
const genesisStep = new Step(
  "genesis",
  "Drop the ledger's genesis.json here, or choose it.",
  checkGenesis,
  proofStep,
);

// An older browser would call valid files malformed, so it keeps the note that asks for a new one.
if ("fromHex" in Uint8Array && "rawJSON" in JSON) {
  genesisStep.reset(true);
  document.getElementById("unstarted")?.remove();
}
