// The views of blocks: the newest ones, and one with its transactions. All is the member's word.

import { text } from "./bytes.js";
import { el, facts, heading, link, note, pager, remark, soft, table } from "./dom.js";
import { numberIn, to } from "./places.js";
import { blockLink, digest, number, outcome, signer, summary, time, words } from "./shown.js";
import { hearsay } from "./trust.js";

/** @import { View } from "./app.js" */

const [PAGE_BLOCKS, PAGE_TRANSACTIONS] = [25, 50];
/** @type {Record<string, string>} */
const KINDS = {
  genesis: "genesis block",
  freeze: "candidates for the next committee are fixed",
  assemble: "the next committee is selected",
  reconfiguration: "a new committee takes over",
  checkpoint: "checkpoint",
  transactions: "no transactions",
};

/** @param {any} transaction */
const transactionLink = ({ client, sequence_text: sequence, operation }) =>
  link(to("transaction", `${client}/${sequence}`), summary(operation));

/** @param {any} transaction */
const outcomeOf = ({ result }) =>
  result ? outcome(result.code, result.code_name) : soft("not executed by this member");

/** Blocks, each with its first transaction. @param {any[]} blocks */
export function blocksTable(blocks) {
  const rows = blocks.map(
    ({ height, timestamp_us, kind, transactions: [first], transactions_count }) => {
      const more = transactions_count > 1 && soft(` and ${number(transactions_count - 1)} more`);
      const refusal = first?.result?.code > 0 && [" ", outcomeOf(first)];
      const content = first
        ? el("span", {}, transactionLink(first), refusal, more)
        : soft(words(KINDS[kind] ?? kind));
      return [blockLink(height), time(timestamp_us), content, first ? signer(first) : soft("–")];
    },
  );
  return table(
    ["Height", "Time", "Content", "Signer"],
    rows,
    "This member does not have these blocks.",
  );
}

/**
 * Transactions of several blocks.
 * @param {{block: any, transaction: any}[]} found
 * @param {string} [none]
 */
export function transactionsTable(found, none) {
  const rows = found.map(({ block, transaction: it }) => {
    return [
      transactionLink(it),
      signer(it),
      outcomeOf(it),
      blockLink(block.height),
      time(block.timestamp_us),
    ];
  });
  return table(["Operation", "Signer", "Outcome", "Block", "Time"], rows, none);
}

/** @type {View} */
export async function blocks(member, { options }) {
  const { height } = member.status;
  const top = Math.min(numberIn(options.get("top")) ?? height, height);
  const hasOlder = top - PAGE_BLOCKS >= member.lowest();
  return [
    heading("", "Blocks"),
    blocksTable(await member.blocks(top, PAGE_BLOCKS, 1)),
    !hasOlder && member.lowest() > 0 && remark(pruned(member)),
    pager({
      Newer: top < height && to("blocks", "", { top: top + PAGE_BLOCKS }),
      Older: hasOlder && to("blocks", "", { top: top - PAGE_BLOCKS }),
    }),
    hearsay("Blocks"),
  ];
}

/** @param {import("./member.js").Member} member */
export function pruned(member) {
  const lowest = number(member.lowest());
  return `This member has pruned the blocks below ${lowest}. The history of keys is not affected.`;
}

/** @type {View} */
export async function block(member, { subject, options }) {
  const [height, first] = [numberIn(text(subject)), numberIn(options.get("first")) ?? 0];
  const newest = member.status.height;
  if (height === undefined || height > newest) {
    return [
      heading("", "No such block"),
      note("plain", "This member's newest block is", blockLink(newest), "."),
    ];
  }
  const [it, membership] = await Promise.all([
    member.said(`v1/blocks/${height}?first=${first}&limit=${PAGE_TRANSACTIONS}`),
    member.membership(),
  ]);
  const { members = [] } = membership?.current ?? membership?.stale ?? {};
  const names = new Map(members.map((/** @type {any} */ { id, name }) => [id, name]));
  const signers = it.signers.map((/** @type {string} */ id) => names.get(id) ?? id.slice(0, 12));
  const rows = it.transactions.map((/** @type {any} */ one) => [
    transactionLink(one),
    signer(one),
    outcomeOf(one),
  ]);
  const next = first + rows.length;
  return [
    heading("Block", number(height)),
    facts({
      Time: time(it.timestamp_us),
      Content: it.transactions_count > 0 ? null : words(KINDS[it.kind] ?? it.kind),
      Transactions: it.transactions_count > 0 && number(it.transactions_count),
      "Certified by": signers.length > 0 && words(signers.join(", ")),
      View: number(it.view),
      Digest: digest(it.digest),
      "State root": it.state && digest(it.state),
    }),
    table(["Operation", "Signer", "Outcome"], rows),
    pager({
      "More transactions": next < it.transactions_count && to("block", height, { first: next }),
      "Previous block": height > member.lowest() && to("block", height - 1),
      "Next block": height < newest && to("block", height + 1),
    }),
    hearsay("This block"),
  ];
}
