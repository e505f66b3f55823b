// @ts-check
// Explains what the desk verifies, under which names the person signs, and where they are signed in.

import { el, facts, remark, table } from "../dom.js";
import { digest, words } from "../shown.js";
import { download, request } from "./api.js";
import { moment } from "./cells.js";
import { action } from "./controls.js";
import { topBar } from "./layout.js";
import { number } from "./locale.js";
import { session } from "./session.js";

/** @param {import("./types.js").Session} listed */
function sessionRow({ id, browser, used, is_current: isCurrent }) {
  const end = action("End session", async () => {
    await request("DELETE", `v1/sessions/${id}`);
    end.replaceWith("Ended");
  });
  return [words(browser), moment(used), isCurrent ? "This session" : end];
}

/** @type {import("./layout.js").View} */
export async function about() {
  const { name, person, signer, ledger } = session.me;
  const { title } = session.rulebook;
  const { sessions } = await request("GET", "v1/sessions");
  const saveGenesis = () => download("v1/genesis", "genesis.json");
  const content = el(
    "div",
    { class: "content narrow" },
    el("h2", {}, "The ledger"),
    remark(
      "Your company runs this desk. It checks the members' signatures on everything that it ",
      "shows you, so no partner can change or leave out a record unnoticed.",
    ),
    facts({
      Rulebook: title && words(title),
      "Chain id": digest(ledger.chain),
      "Verified up to": `block ${number(ledger.height)}`,
    }),
    el("h2", {}, "Your signature"),
    remark("The desk signs with your company's key, and records which person acted."),
    facts({ You: words(name), "Partners see you as": words(person), Key: words(signer) }),
    el("h2", {}, "Your sessions"),
    table(["Browser", "Last used", "Session"], sessions.map(sessionRow)),
    el("h2", {}, "Proofs"),
    remark(
      "Every record has a proof that you can download. An auditor needs only that file and the ",
      "ledger's genesis file to check it, without any connection:",
    ),
    el(
      "p",
      { class: "command" },
      el("code", {}, "consortium verify --genesis genesis.json --proof FILE"),
    ),
    action("Download genesis.json", saveGenesis, { picture: "download" }),
  );
  return [topBar("Verification"), content];
}
