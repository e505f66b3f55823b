// @ts-check
// Verifies the file with which a reader proves a record's private fields to an outsider.
//
// The file claims nothing itself. This module verifies its proofs and disclosures, and joins them
// by the steps under "Proofs" in docs/reference/private-fields.md. The rules come from the text of
// the rulebook that the ledger has certified.
//
// Invariants:
// - A field is in the result only if no part that the file lacks could have replaced it.
// - Every disclosed part is in the result, or the file is rejected.

import { signersIn } from "../../../clients/javascript/answers.js";
import { bytes, hex, join, same, startsWith, text } from "../../../clients/javascript/bytes.js";
import { isPrivate as isEncrypted, standInOf } from "../../../clients/javascript/disclosure.js";
import { need, ProofError } from "../../../clients/javascript/errors.js";
import { parseExactly } from "../../../clients/javascript/json.js";
import { digestIn } from "../../../clients/javascript/operations.js";
import { refusing } from "../../../clients/javascript/proofs.js";
import { momentOf } from "../../../clients/javascript/queries.js";
import { checkRules } from "./rules/private-rules.js";
import { groupOf, isPrivate, readRulebook } from "./rules/rulebook.js";
import { fieldsIn, PartialRecord, sorted, unknown } from "./rules/values.js";
import { totalAt } from "./totals.js";

/** @import { Fields } from "../../../clients/javascript/json.js" */
/** @import { Proved, ProvedDisclosure } from "../../../clients/javascript/proofs.js" */
/** @import { ProvedPage, Verifier } from "../../../clients/javascript/proofs.js" */
/** @import { Version } from "../../../clients/javascript/records.js" */
/** @import { Write } from "./rules/evaluate.js" */
/** @import { CheckedRule } from "./rules/private-rules.js" */
/** @import { Rulebook, Space } from "./rules/rulebook.js" */
/** @typedef {{parseToml: (toml: string) => any, zones: string}} Tools What the bundler supplies. */
/**
 * @typedef {object} Part Private fields that were encrypted together, and that a file discloses.
 * @property {ProvedDisclosure} disclosure
 * @property {Version} version The part's own writer and time.
 * @property {string[]} names The fields of its group.
 * @property {Fields | null} fields All that it contains, or null if it is not a JSON object.
 * @property {number} rulebook The number of the rulebook under which it was written.
 */
/**
 * @typedef {object} ShownRecord One version of a record, with the fields that a file discloses.
 * @property {Version} version Its own `value` is the public record.
 * @property {Uint8Array | null} value The public and the disclosed fields, or null for a deletion.
 * @property {string[]} hiddenFields The private fields about which the file says nothing.
 * @property {string[]} uncertainFields Disclosed fields that a missing part may have replaced.
 * @property {Set<string>} [certainFields] If a part is missing, the fields that it cannot have.
 * @property {Part[]} parts
 */
/**
 * @typedef {Proved & {kind: "record", record: ShownRecord, previous: ShownRecord | null,
 *   others: ShownRecord[], rulebook: Version, rules: CheckedRule[]}} ProvedRecord
 */

export const RECORD = "consortium record 1";
export const RULEBOOK = bytes("_tables/rulebook");
const PARTS_FIELD = "_private";
const PARTS_MAX = 512;
const STATES_MAX = 64;
const NAME_BYTES_MAX = 64;
const REFERENCE = /^([^/]+)\/([^/,]+(?:,[^/,]+){0,3})\/([0-9a-f]{32})$/;
const NOT_A_NAME = /[\p{Cc},#]|^ | $|^everybody$|^[0-9a-f]{64}$/iu;
const NO_VERSION = "the proof does not show one version of one record";

/** A file may be valid, but only the program can tell. */
export class UndecidedError extends Error {
  name = "UndecidedError";
}

/**
 * Verifies the text of a file from `disclose`. Throws a `ProofError` or an `UndecidedError`.
 * @param {Verifier} verifier @param {string} file @param {Tools} tools
 * @returns {ProvedRecord}
 */
export function verifyRecordFile(verifier, file, tools) {
  const { state, parts, states } = refusing("the proof is malformed", () => read(verifier, file));
  const evidence = new Evidence(parts, states, tools);

  const [version, older] = /** @type {Version[]} */ (state.entries);
  need(state.query.name === "history" && version, NO_VERSION);
  const rulebook = evidence.rulebookOf(version);
  if (!rulebook) throw new ProofError("the proof does not show the record's rulebook");
  const space = evidence.spaceOf(version.key, rulebook);
  if (!space) {
    throw new ProofError("the rulebook of that time declares no private fields for the record");
  }

  const record = evidence.show(version);
  if (!record) throw new ProofError(NO_VERSION);
  const previous = older?.version === version.version - 1 ? evidence.show(older) : null;

  // A rule that the page cannot evaluate may read any record, so all of them are shown.
  const isOwn = (/** @type {Version} */ { key }) => same(key, version.key);
  const others = evidence.recordsAt(version).filter((other) => !isOwn(other.version));
  const shown = [record, previous, ...others].flatMap((each) => each?.parts ?? []);
  need(
    parts.every((part) => includes(shown, part)),
    "the file discloses a value that is not a part of the proved record",
  );

  const rules = checkRules(evidence.read(rulebook), space, evidence.writeOf(record, previous));
  for (const rule of rules) {
    // A computed field keeps its value while its own inputs stay, even under a new formula.
    if (rule.isFormula && rule.isMet && version.version > 1) {
      rule.message += ", or keep its earlier value (also verify the version that computed it)";
    }
  }
  for (const { names } of record.parts.filter(({ fields }) => !fields)) {
    const message = `the part with ${names.join(", ")} must be a JSON object`;
    rules.unshift({ message, isMet: false });
  }

  const { certified } = state;
  return { kind: "record", record, previous, others, rulebook, rules, certified, proof: file };
}

/** Verifies each proof in a file, and its layout. @param {Verifier} verifier */
function read(verifier, /** @type {string} */ file) {
  const fields = parseExactly(file);
  need(fields.proof === RECORD, "the proof is not about a record with private fields");
  need(
    fields.parts.length <= PARTS_MAX && fields.states.length <= STATES_MAX,
    "the file has too many parts or states",
  );

  const pageOf = (/** @type {object} */ proof) => {
    // Only a proof that is a file of its own can state an error probability.
    const proved = verifier.check({ ...proof, finality: undefined, chance: undefined });
    if (proved.kind !== "page") throw new ProofError("the proof is not about a query");
    return proved;
  };
  const state = pageOf(fields.state);
  const states = Array.from(fields.states, pageOf);
  const parts = Array.from(fields.parts, (/** @type {object} */ part) => {
    return /** @type {ProvedDisclosure} */ (verifier.disclosure(part));
  });

  const nested = (/** @type {string} */ json) => json.trimEnd().replaceAll("\n", "\n  ");
  const list = (/** @type {Proved[]} */ items) => {
    const lines = items.map(({ proof }) => `  ${nested(proof)}`);
    return lines.length > 0 ? nested(`[\n${lines.join(",\n")}\n]`) : "[]";
  };
  const canonical =
    `{\n  "proof": "${RECORD}",\n  "state": ${nested(state.proof)},\n` +
    `  "parts": ${list(parts)},\n  "states": ${list(states)}\n}\n`;
  need(file === canonical, "the formatting of the file is not as the ledger writes it");
  return { state, parts, states };
}

/** The verified parts and states of a file. They are related by the times of their blocks. */
export class Evidence {
  #parts;
  #states;
  #tools;
  /** @type {Map<Version, Rulebook>} */
  #rulebooks = new Map();

  /** @param {ProvedDisclosure[]} parts @param {ProvedPage[]} states @param {Tools} tools */
  constructor(parts, states, tools) {
    this.#parts = parts;
    this.#states = states;
    this.#tools = tools;
  }

  /** Returns the rulebook that governed the write of `version`. @param {Version} version */
  rulebookOf(version) {
    return this.rulebookAt(version.time, -1n);
  }

  /** @param {string} time */
  rulebookAt(time, offsetMicroseconds = 0n) {
    const versions = this.#versionsAt(microsecondsOf(time) + offsetMicroseconds);
    const rulebook = versions.find(({ key }) => same(key, RULEBOOK));
    return rulebook?.value ? rulebook : null;
  }

  /** @param {Version} rulebook */
  read(rulebook) {
    const parsed = this.#rulebooks.get(rulebook) ?? parseRulebook(rulebook, this.#tools);
    this.#rulebooks.set(rulebook, parsed);
    return parsed;
  }

  /** Returns the space of `key`, if it has private fields. @param {Uint8Array} key */
  spaceOf(key, /** @type {Version} */ rulebook) {
    const { spaces } = this.read(rulebook);
    return spaces.find(({ prefix, fields }) => startsWith(key, prefix) && fields.some(isPrivate));
  }

  /**
   * Returns a page of a query about the present, from a state of `time` or later.
   * @param {string} name @param {Uint8Array} subject Its key or prefix. @param {string} time
   * @param {ProvedPage} [previous] The page that it must continue, unless it is the first.
   */
  pageOf(name, subject, time, previous) {
    const start = /** @type {Uint8Array} */ (previous?.next ?? bytes(""));
    const found = this.#states.find(({ query, certified }) => {
      const { key, prefix, from = bytes(""), version = null, at } = /** @type {any} */ (query);
      if (query.name !== name || at || certified.time < time) return false;
      const follows = same(from, start) && version === (previous?.nextVersion ?? null);
      return follows && same(key ?? prefix, subject);
    });
    return found ?? unknown();
  }

  /** @param {{value: Uint8Array | null}} entry @param {string} name */
  storedField({ value }, name) {
    return JSON.parse(fieldsIn(value && text(value))?.get(name) ?? "null");
  }

  /**
   * Returns what rules see of `other`. No proof shows the order of the writes within a block.
   * @param {Version} write @param {Version} [other]
   */
  recordBefore(write, other) {
    if (!other || other.time >= write.time || isEncrypted(other.key)) return unknown();
    return forRules(this.show(other));
  }

  /** @param {ShownRecord} shown @param {ShownRecord | null} previous @returns {Write} */
  writeOf(shown, previous) {
    const { version } = shown;
    const others = this.#versionsAt(microsecondsOf(version.time));
    const records = new Map();
    const own = (/** @type {boolean} */ isAfter) => {
      const record = isAfter ? shown : previous;
      if (!isAfter && version.version === 1) return null;
      if (!records.has(record)) records.set(record, forRules(record));
      return records.get(record);
    };

    return {
      get key() {
        return text(version.key) ?? unknown();
      },
      now: secondsOf(version),
      height: version.height,
      signers: signersIn(version.signer),
      total: (total, group, isAfter) => totalAt(this, total, group, version, own(isAfter)),
      record: (name, isAfter) => {
        const isNamed = (/** @type {Version} */ { key }) => same(key, bytes(name));
        return isNamed(version) ? own(isAfter) : this.recordBefore(version, others.find(isNamed));
      },
    };
  }

  /**
   * Returns the records with disclosed parts that a rule could have read.
   * @param {Version} write @returns {ShownRecord[]}
   */
  recordsAt(write) {
    const listings = this.#states.filter(({ query }) => query.name === "histories");
    const listed = listings.flatMap(({ entries }) => entries);
    const versions = [
      ...this.#versionsAt(microsecondsOf(write.time)),
      .../** @type {Version[]} */ (listed.filter(({ state }) => state !== "not_kept")),
    ];

    // A listing has the versions of each key newest first.
    const earlier = versions.filter(({ time }) => time < write.time);
    const histories = [...Map.groupBy(earlier, ({ key }) => hex(key)).values()];
    const records = histories.flatMap(([newest]) => this.show(newest) ?? []);
    return records.filter(({ parts }) => parts.length > 0);
  }

  /**
   * Joins a version with its disclosed parts. Returns null if the names of its fields are unknown.
   * @param {Version} version @returns {ShownRecord | null}
   */
  show(version) {
    const { key, value } = version;
    const asStored = { version, value, hiddenFields: [], uncertainFields: [], parts: [] };
    if (!value) return asStored;
    if (digestIn(standInOf(value) ?? value)) return null;

    const fields = fieldsIn(text(value));
    const references = fieldsIn(fields?.get(PARTS_FIELD));
    if (!fields || !references) return asStored;
    fields.delete(PARTS_FIELD);

    const rulebook = this.rulebookOf(version);
    const space = rulebook && this.spaceOf(key, rulebook);
    if (!space) return null;

    const parts = [];
    const missingGroups = [];
    for (const group of sorted(references.keys())) {
      const partKey = partKeyOf(key, group, JSON.parse(`${references.get(group)}`));
      if (!partKey) continue;
      const part = this.#part(version, group, partKey);
      if (part) parts.push(part);
      if (!part?.fields) missingGroups.push(group);
    }

    // After a change of the rulebook, a field can be in two parts. The newer one counts.
    parts.sort((one, other) => other.rulebook - one.rulebook);
    const known = new Set(fields.keys());
    const settled = new Set(known);
    for (const part of parts) {
      const doubtful = this.#fieldsSince(version, part.rulebook, missingGroups);
      for (const name of part.names.filter((name) => !settled.has(name))) {
        settled.add(name);
        if (!part.fields || !doubtful || doubtful.includes(name)) continue;
        known.add(name);
        const json = part.fields.get(name);
        if (json !== undefined) fields.set(name, json);
      }
    }

    // A missing part can be older than the rulebook, and then have any private field.
    const isWhole = missingGroups.length === 0;
    const unshown = [];
    for (const field of space.fields) {
      if (isWhole || !isPrivate(field)) known.add(field.name);
      if (!known.has(field.name)) unshown.push(field.name);
    }
    const contained = parts.flatMap(({ names, fields }) =>
      fields ? [...names, ...fields.keys()] : [],
    );
    return {
      version,
      value: objectOf(fields, space),
      hiddenFields: unshown.filter((name) => !contained.includes(name)),
      uncertainFields: unshown.filter((name) => contained.includes(name)),
      certainFields: isWhole ? undefined : known,
      parts,
    };
  }

  /**
   * Returns the versions that the states show to have been the newest at a time.
   * @param {bigint} microseconds
   */
  #versionsAt(microseconds) {
    return this.#states.flatMap(({ query, entries: [entry], certified }) => {
      if (query.name !== "record" || !query.at || !("microseconds" in query.at)) return [];
      if (!entry || entry.state === "not_kept") return [];

      // A state knows nothing about the time after its own.
      const isKnown =
        microsecondsOf(entry.time) <= microseconds &&
        microseconds <= BigInt(query.at.microseconds) &&
        microseconds <= microsecondsOf(certified.time);
      return isKnown ? [entry] : [];
    });
  }

  /**
   * Returns the fields that `groups` have had in the rulebooks after number `since`, up to that of
   * `record`. Returns null if one of those rulebooks is missing.
   * @param {Version} record @param {number} since @param {string[]} groups
   */
  #fieldsSince(record, since, groups) {
    /** @type {string[]} */
    const names = [];
    if (groups.length === 0) return names;

    for (let rulebook = this.rulebookOf(record); rulebook; rulebook = this.rulebookOf(rulebook)) {
      if (rulebook.version <= since) return names;
      names.push(...namesIn(this.spaceOf(record.key, rulebook), groups));
    }
    return null;
  }

  /**
   * @param {Version} record @param {string} group @param {Uint8Array} partKey
   * @returns {Part | null}
   */
  #part(record, group, partKey) {
    // If a vote has lifted the ledger's rules, a reference can precede its part.
    const earlier = this.#parts.filter((part) => versionOf(part).time <= record.time);
    const disclosure = earlier.find((part) => same(part.key, partKey) && !part.isNameClaimed);
    if (!disclosure) return null;

    const version = versionOf(disclosure);
    const rulebook = this.rulebookOf(version);
    if (!rulebook) return null;
    const space = this.spaceOf(record.key, rulebook);
    const names = namesIn(space, [group]);
    if (names.length === 0) return null;

    const fields = fieldsIn(text(disclosure.value));
    return { disclosure, version, names, fields, rulebook: rulebook.version };
  }
}

/** @param {Version} rulebook @param {Tools} tools */
function parseRulebook({ value }, { parseToml, zones }) {
  try {
    const toml = new TextDecoder().decode(value ?? undefined).replaceAll("\r\n", "\n");
    return readRulebook(parseToml(toml), zones);
  } catch {
    throw new UndecidedError("the record's rulebook cannot be read here");
  }
}

/** @param {ShownRecord | null} shown */
function forRules(shown) {
  const { value, certainFields = null, version } = shown ?? unknown();
  if (!value) return null;
  return new PartialRecord(fieldsIn(text(value)) ?? unknown(), certainFields, secondsOf(version));
}

/** @param {Space | undefined} space @param {string[]} groups */
function namesIn(space, groups) {
  const fields = space?.fields.filter(isPrivate) ?? [];
  return fields.filter((field) => groups.includes(groupOf(field))).map(({ name }) => name);
}

/**
 * Returns the key of the part that a record refers to, or null if the reference is invalid.
 * @param {Uint8Array} recordKey @param {string} group @param {unknown} reference
 */
function partKeyOf(recordKey, group, reference) {
  const found = typeof reference === "string" && REFERENCE.exec(reference);
  if (!found) return null;

  const [, writer, joined, id] = found;
  const parties = joined.split(",");
  const areNames = [writer, ...parties].every(
    (name) => bytes(name).length <= NAME_BYTES_MAX && !NOT_A_NAME.test(name),
  );
  if (sorted(parties).join() !== joined || !areNames) return null;

  const kind = group.endsWith(",erasable") ? "erasable" : "lasting";
  return join([bytes(`_private/${writer}/_fields/${kind}/${joined}/`), recordKey, bytes(`/${id}`)]);
}

/** Writes `fields` in the rulebook's order, with all their digits. @param {Fields} fields */
function objectOf(fields, /** @type {Space} */ space) {
  const declared = space.fields.map(({ name }) => name).filter((name) => fields.has(name));
  const names = [...new Set([...declared, ...fields.keys()])];
  const pairs = names.map((name) => `${JSON.stringify(name)}:${fields.get(name)}`);
  return bytes(`{${pairs.join(",")}}`);
}

/** @param {Part[]} parts @param {ProvedDisclosure} wanted */
function includes(parts, wanted) {
  const { version, time } = versionOf(wanted);
  return parts.some(
    (part) =>
      same(part.disclosure.key, wanted.key) &&
      part.version.version === version &&
      part.version.time === time,
  );
}

/** @param {ProvedDisclosure} disclosure */
const versionOf = ({ provenance }) => /** @type {Version} */ (provenance.entry);

/** @param {Version} version */
const secondsOf = ({ time }) => Number(microsecondsOf(time) / 1_000_000n);

/** @param {string} time */
function microsecondsOf(time) {
  return BigInt(/** @type {{microseconds: number}} */ (momentOf(time)).microseconds);
}
