// What the reader trusts, and what the page may therefore call checked.
//
// Holds: the digest of the genesis document comes from the reader's hands alone, never from the
// member or an address; "Checked" is said here and nowhere else.

import { asking, button, el, link, note, remark, save } from "./dom.js";
import { BASE } from "./member.js";
import { to } from "./places.js";
import { blockLink, listed, short, time, words } from "./shown.js";

/** One host may have several ledgers below different paths. */
const STORED = `consortium chain ${BASE.pathname}`;

/**
 * What `use` makes of the browser's storage; some browsers forbid it.
 * @template T
 * @param {() => T} use
 */
function storing(use) {
  try {
    return use();
  } catch {
    return null;
  }
}

let trusted = storing(() => sessionStorage.getItem(STORED) ?? localStorage.getItem(STORED));

/** The digest that the reader gave. */
export const trustedChain = () => trusted;

/** @param {string | null} digest @param {boolean} isPinned */
export function trust(digest, isPinned) {
  trusted = digest;
  storing(() => {
    localStorage.removeItem(STORED);
    sessionStorage.removeItem(STORED);
    if (digest) (isPinned ? localStorage : sessionStorage).setItem(STORED, digest);
  });
}

/** Asks for the digest, or says which one holds. @param {() => void} changed */
export function trustBar(changed) {
  if (trusted) {
    const isPinned = storing(() => localStorage.getItem(STORED)) === trusted;
    const forget = button("Change", () => {
      trust(null, false);
      changed();
    });
    const where = isPinned ? ", pinned in this browser." : ", for this tab.";
    const said = el("span", {}, "You trust the chain id ", short(trusted), where);
    return el("div", { class: "row" }, said, forget);
  }
  const [pin, wrong] = [el("input", { type: "checkbox" }), el("p", { role: "alert" })];
  const name = "Chain id: the digest of the genesis file";
  const form = asking({ id: "chain", "aria-label": name, placeholder: name }, "Check", (typed) => {
    const digest = typed.replace(/\s/g, "").toLowerCase();
    if (/^[0-9a-f]{64}$/.test(digest)) {
      trust(digest, pin.checked);
      changed();
    } else wrong.textContent = "A chain id has 64 digits (0 to 9 and a to f).";
  });
  form.lastChild?.before(el("label", {}, pin, " Pin in this browser"));
  const how = [
    "To check proofs in your browser, enter the chain id from a source that you trust. ",
    link(to("about"), "How it works"),
  ];
  return note("open", "This member's data is not checked yet.", how, form, wrong);
}

/**
 * Says what `proved` is worth, and offers its file.
 * @param {{genesis: {chain: string}}} member
 * @param {import("./proofs.js").Proved & {kind?: string, code?: number, neighbours?: number,
 *   hasNeighbours?: boolean}} proved
 * @param {string} [file] Without it, the proof cannot be saved.
 */
export function verdict({ genesis }, proved, file) {
  const { certified, proof, kind, code } = proved;
  const { signers, seats, height } = certified;
  const who = signers.length <= 7 && [" (", listed(signers), ")"].flat(2);
  const how = [`${signers.length} of ${seats} members`, who, " certified this in block "];
  const when = [blockLink(height), ", ", time(certified.time), "."];
  const isChecked = trusted === genesis.chain;
  // A valid proof of a rejection must not look like that of a write.
  const isRejected = kind === "transaction" && code !== 0;
  const lead = isRejected
    ? "Rejected: this transaction changed nothing. Checked in your browser."
    : "✓ Checked in your browser.";
  const said = isChecked
    ? el("span", {}, el("strong", {}, lead), " ", ...how, when)
    : el(
        "span",
        {},
        el("strong", {}, "Not checked."),
        " Enter the chain id to check this proof from block ",
        when,
      );
  const showsOthers = Boolean(proved.hasNeighbours || proved.neighbours);
  const others = kind === "transaction" ? "transactions that were signed with it" : "other records";
  if (file && showsOthers) said.append(` The proof also shows ${others}.`);
  // At `http://` Chromium holds a file back unless it ends as JSON or text does.
  const saving = button(showsOthers ? "Save proof anyway" : "Save proof", () =>
    save(new Blob([proof], { type: "application/json" }), `${file}-${height}.proof.json`),
  );
  const tone = isRejected ? "bad" : isChecked ? "good" : "plain";
  return el("div", { class: `verdict note row ${tone}` }, said, file && saving);
}

/**
 * Like `verdict`, for data whose proof the member may have withheld from a limited token.
 * @param {import("./member.js").Member} member
 * @param {import("./proofs.js").Proved | null} proved @param {string} [file]
 */
export function verdictIfProved(member, proved, file) {
  if (proved) return verdict(member, proved, file);
  const why = "This member reports this without a proof, because such proofs need the scope read.";
  return note("plain", "Not checked.", why);
}

/**
 * The verdict on a document whose size and digest are those in an entry.
 * @param {import("./member.js").Member} member
 * @param {import("./proofs.js").Proved | null} proved The proof of that entry.
 * @param {boolean} isCurrent @param {import("./dom.js").Content} statement
 */
export function verdictOfDocument({ genesis }, proved, isCurrent, statement) {
  const isChecked = proved !== null && trusted === genesis.chain;
  const what = isCurrent ? "The file matches" : "The file matches only an earlier version";
  if (!isChecked) {
    const how = proved ? " Enter the chain id to check the record." : " The record has no proof.";
    return note("open", `${what}, according to this member.`, statement, how);
  }
  return note(isCurrent ? "good" : "open", `${isCurrent ? "✓ " : ""}${what}.`, statement);
}

/**
 * The verdict on a view that is made of several proofs. It names the oldest of their blocks.
 * @param {import("./member.js").Member} member @param {import("./proofs.js").Proved[]} proofs
 * @param {string} [file] Offers the first proof under this name.
 */
export function verdictOfAll(member, proofs, file) {
  const [{ certified }] = [...proofs].sort((a, b) => a.certified.height - b.certified.height);
  return verdict(member, { ...proofs[0], certified }, file);
}

/**
 * The verdict on a file that the reader chose, and the sentence that says what is in it.
 * @param {import("./member.js").Member} member @param {import("./proofs.js").Proved} proved
 * @param {Node} statement
 */
export function verdictOfFile({ genesis }, proved, statement) {
  const lead = `This file ${trusted === genesis.chain ? "proves" : "claims"} that `;
  return [verdict({ genesis }, proved), el("p", { class: "note statement" }, lead, statement)];
}

/** Marks a whole view as one member's claim. @param {string} name */
export const unproved = (name) =>
  el("span", { class: "tag claim" }, "as ", words(name), " reports it, not proved");

/** The heading of a part that has no proof, in a view whose other parts do. */
export const unprovedHeading = (/** @type {string} */ title, /** @type {string} */ name) =>
  el("div", { class: "title" }, el("h2", {}, title), unproved(name));

/** Stands below what has no proof. @param {string} what */
export const hearsay = (what) => remark(`${what}: reported by this member, without a proof.`);
