// @ts-check
// Finds rules that compile, but cannot mean what they seem to mean.
//
// A misspelt signer can never sign, and a rule sees only a hash in the place of a hidden name.
// Correcting a rule takes a vote, so the client warns before it signs one. It does not refuse the
// rule, because a rule may name a client that will be added later.

import { startsWith } from "./bytes.js";
import { isPrivate } from "./disclosure.js";
import { printable } from "./errors.js";
import { mentions } from "./rule-mentions.js";

/** @import { Connection } from "./connection.js" */
/** @import { NamedKey, Rule } from "./format3.js" */

const SLASH = 0x2f;

/**
 * Returns the warnings about a decoded `create_space` or `set_rules` that has rules.
 * @param {Connection} ledger @param {Record<string, any>} fields
 */
export async function ruleWarnings(ledger, fields) {
  const unchecked = (/** @type {Error} */ it) => [`the rules could not be checked: ${it.message}`];
  const signers = await unknownSigners(ledger, fields.rules).catch(unchecked);
  const names = await hiddenNames(ledger, fields).catch(unchecked);
  const space = new TextDecoder().decode(fields.prefix);
  return [...signers, ...names].map((warning) => printable(`space ${space}: ${warning}`));
}

/** @param {Connection} ledger @param {Rule[]} rules */
async function unknownSigners(ledger, rules) {
  const named = rules
    .flatMap(({ message, expression }) =>
      mentions(expression).signers.map((name) => ({ message, name })),
    )
    .filter(({ name }) => !/^[0-9a-f]{64}$/i.test(name));
  if (named.length === 0) return [];
  const { answer: unknown } = await ledger.agreed(async (ask) => {
    const { signers, height } = (await ask("v1/signers")).json;
    const known = new Set(signers.map((/** @type {NamedKey} */ it) => it.name));
    return { answer: named.filter(({ name }) => !known.has(name)), height };
  });
  return unknown.map(
    ({ message, name }) =>
      `rule "${message}" names the signer "${name}", but no member or client has that name now. ` +
      "Check its spelling and letter case",
  );
}

/** @param {Connection} ledger @param {Record<string, any>} fields */
async function hiddenNames(ledger, { name, prefix, rules, confidential }) {
  const isHidden = async (/** @type {Uint8Array} */ start) => {
    const isOwn = startsWith(start, prefix);
    if (isOwn && name === "create_space") return confidential?.names === "hidden";
    // The lookup ends at the last slash, so that it leaves out the name.
    const key = isOwn ? prefix : start.subarray(0, start.lastIndexOf(SLASH) + 1);
    if (!isPrivate(key)) return false;
    const page = await ledger.page({ name: "confidential", key, reader: null, from: 0, limit: 1 });
    return page.confidential?.hidesNames;
  };
  const warnings = [];
  for (const { message, expression } of rules) {
    const { reads, usesKeyName } = mentions(expression);
    let depends = usesKeyName && (await isHidden(prefix));
    for (const read of reads) depends ||= await isHidden(new TextEncoder().encode(read));
    if (!depends) continue;
    warnings.push(
      `rule "${message}" depends on the name of a key in a space that hides names, where rules ` +
        "see only a hash of it. Use a space with visible names, or one space for each kind of key",
    );
  }
  return warnings;
}
