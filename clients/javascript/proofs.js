// Checks proof files against the genesis document, without asking anybody.
//
// Source: docs/reference/formats.md, "Proof files". Holds: what is given out was read from bytes
// that the certificate binds; whatever is wrong with a file is a `ProofError`.

import { answerFormat3 } from "./answers.js";
import { checkNoSurplus } from "./arguments.js";
import { detach, verifyAttachment } from "./attachment.js";
import { bytes, hex, Reader, same, savedText, timeOf, uint, unhex } from "./bytes.js";
import { hash, isSigned } from "./crypto.js";
import { ENVELOPE_SALT, verifyDisclosure } from "./disclosure.js";
import { need, ProofError } from "./errors.js";
import { isGuaranteed } from "./finality.js";
import { headerDigest, readGenesis, statement } from "./genesis.js";
import { isWide, parseExactly } from "./json.js";
import { codeName, standIn } from "./operations.js";
import { joinPages, PAGES } from "./pages-file.js";
import { writeQuery } from "./queries.js";
import { checkAnswer, SINGLE_VALUE, treeValue } from "./records.js";
import { logRoot, mapValue, signedHash } from "./trees.js";
import { certifiers, KnownSteps, ViewChain } from "./views.js";

/** @typedef {string | object} Proof The text of a file, or `proof` of a member's answer. */
/**
 * @typedef {object} Certified The block that a proof ends in.
 * @property {number} height
 * @property {string} time
 * @property {string} digest
 * @property {number} view
 * @property {number} sequence That of the first event after it.
 * @property {string[]} signers The names of the members who certified it.
 * @property {number} seats How many could have.
 */
/**
 * @typedef {{certified: Certified, proof: string, attachment?:
 *   import("./attachment.js").Attachment}} Proved `proof` is the text of its file.
 */
/**
 * @typedef {Proved & {kind: "transaction", client: string, clientSequence: bigint, sequence:
 *   number, height: number, operation: Uint8Array, code: number, codeName: string, result:
 *   Uint8Array, expiry: bigint, neighbours: number} } ProvedTransaction
 */
/**
 * @typedef {Proved & {kind: "value", key: Uint8Array, value: Uint8Array | null, isAbsentFromMap?:
 *   true, hasNeighbours?: boolean}} ProvedValue The map also lacks the keys that are closed.
 */
/** @typedef {Proved & {kind: "page"} & import("./records.js").Answer} ProvedPage */
/**
 * @typedef {Proved & {kind: "disclosure", key: Uint8Array, storedKey: Uint8Array, value:
 *   Uint8Array, provenance: import("./answers.js").Provenance, isNameClaimed: boolean}}
 *   ProvedDisclosure
 */

const [TRANSACTION, STATE] = ["consortium transaction 1", "consortium state 1"];
const DISCLOSURE = "consortium disclosure 1";
/** The limit for a file without its view chain, which grows with the ledger's age. */
const PROOF_BYTES_MAX = 64 << 20;
/** The most certificates that are remembered as valid. A full cache is emptied. */
const CERTIFICATES_MAX = 32;

/** @type {WeakMap<Verifier, ViewChain>} */
const CHAINS = new WeakMap();

/** Returns the views that `verifier` knows. @param {Verifier} verifier @returns {ViewChain} */
export function viewChainOf(verifier) {
  if (!CHAINS.has(verifier)) CHAINS.set(verifier, new ViewChain(verifier.genesis));
  return CHAINS.get(verifier);
}

/** Checks the proofs of one ledger. */
export class Verifier {
  #groupEngine;
  /** The signers of certificates that were found valid. @type {Map<string, string[]>} */
  #signers = new Map();

  /**
   * @param {string | Uint8Array} genesis The content of `genesis.json`.
   * @param {string} [chain] The digest that it must have, where it came from somebody else.
   */
  constructor(genesis, chain, ...surplus) {
    checkNoSurplus("new Verifier(genesis, chain)", surplus);
    const json = savedText(bytes(genesis));
    /** What the document says. */
    this.genesis = refusing("the genesis document is malformed", () => readGenesis(json));
    const isThat = chain === undefined || chain === this.genesis.chain;
    need(
      isThat,
      `the genesis document is that of another ledger, with chain id ${this.genesis.chain}`,
    );
    const { version, successor_of, parameters } = parseExactly(json.replace(/^\uFEFF/, ""));
    this.#groupEngine = parameters?.group_engine ?? "certified";
    // A format above 4 is written as version 4, and named in front of the engine.
    const later = /^format-(\d+)\//.exec(parameters?.committee_engine ?? "");
    /** The format with which the ledger was founded. */
    this.format = Number(later?.[1] ?? version);
    /** The chain id of the ledger that this one succeeds. @type {string | null} */
    this.predecessor = successor_of?.chain ?? null;
  }

  /**
   * What `proof` proves: a transaction, the value of a key, a page of records or a disclosure. See
   * that it is about what you asked, or take the methods below.
   * @param {Proof} proof @returns {ProvedTransaction | ProvedValue | ProvedPage | ProvedDisclosure}
   */
  check(proof, ...surplus) {
    checkNoSurplus("check(proof)", surplus);
    const { rest, content } = refusing("the proof is malformed", () => detach(proof));
    const checked = this.#shown(rest);
    const hasClosings = this.format >= 4 && this.genesis.application === "records";
    need(
      !(hasClosings && checked.isAbsentFromMap),
      "the proof does not show that the key is absent, because the key may be closed",
    );
    if (!content) return checked;
    return { ...checked, attachment: verifyAttachment(content, checked, this.genesis.application) };
  }

  /**
   * @param {Proof} proof @returns {ProvedTransaction | ProvedValue | ProvedPage | ProvedDisclosure}
   */
  #shown(proof) {
    return refusing("the proof is malformed", () => {
      const { file, fields } = canonical(proof);
      const { header, certificate, views = [], ...rest } = fields;
      need(rest.proof !== PAGES, "the proof has several pages, so verify it with pages()");
      if (rest.proof === DISCLOSURE)
        return { ...disclosed(rest, this.check(rest.state)), proof: file };
      const certified = this.certified(header, certificate, views);
      const { application, founders } = this.genesis;
      if (rest.chance) {
        const members = this.walk(views).members ?? founders.length;
        need(
          isGuaranteed(rest.chance, this.#groupEngine, members),
          "the stated error probability is not the one that the ledger's engine guarantees",
        );
      }
      const shown = rest.proof === STATE ? stateIn : transactionIn;
      return { ...shown(rest, header, application), certified, proof: file };
    });
  }

  /** @param {Proof} proof @param {string} client @param {bigint} clientSequence */
  transaction(proof, client, clientSequence, ...surplus) {
    checkNoSurplus("transaction(proof, client, clientSequence)", surplus);
    const proved = this.check(proof);
    need(proved.kind === "transaction", "the proof is not about a transaction");
    const isThat = proved.client === client && proved.clientSequence === clientSequence;
    need(isThat, "the proof is for another transaction");
    return proved;
  }

  /** @param {Proof} proof @param {import("./bytes.js").Data} key */
  value(proof, key, ...surplus) {
    checkNoSurplus("value(proof, key)", surplus);
    return valueOf(this.check(proof), key);
  }

  /** @param {Proof} proof @param {import("./queries.js").Query} query */
  page(proof, query, ...surplus) {
    checkNoSurplus("page(proof, query)", surplus);
    const proved = this.check(proof);
    need(proved.kind === "page", "the proof is not about a query");
    need(same(writeQuery(proved.query), writeQuery(query)), "the proof is for another query");
    return proved;
  }

  /** @param {Proof} proof */
  disclosure(proof, ...surplus) {
    checkNoSurplus("disclosure(proof)", surplus);
    const proved = this.check(proof);
    need(proved.kind === "disclosure", "the proof is not a disclosure");
    return proved;
  }

  /**
   * Verifies a file with several pages, and returns the whole answer to each of its queries.
   * @param {Proof} proof @returns {import("./pages-file.js").ProvedPages}
   */
  pages(proof, ...surplus) {
    checkNoSurplus("pages(proof)", surplus);
    return refusing("the proof is malformed", () => {
      const { file, fields } = canonical(proof);
      need(fields.proof === PAGES, "the proof is not a file with several pages");
      const { kind, certified, proof: _, ...first } = this.check(fields.state);
      need(kind === "page", "the proof is not about a query");

      const pages = [first];
      for (const map of fields.pages) {
        const { header } = fields.state;
        const { kind: _, ...page } = stateIn({ key: "", map }, header, this.genesis.application);
        pages.push(page);
      }
      return { kind: "pages", answers: joinPages(pages), certified, proof: file };
    });
  }

  /**
   * Verifies that a quorum of the view that `views` lead to has certified `header`.
   * @param {import("./genesis.js").Header} header
   * @param {import("./views.js").Certificate} certificate
   * @param {string[] | KnownSteps} views
   * @returns {Certified}
   */
  certified(header, certificate, views) {
    need(header.chain === this.genesis.chain, "the proof is from another ledger");
    need(views.length === header.view, "the view chain leads to another view than the block's");
    const view = this.walk(views);
    const end = viewChainOf(this).stepsTo(view.number + 1)?.view.opened;
    need(!end || header.height <= end.height, "the block's height is above the end of its view");
    // Responses from the same block carry the same certificate, and signatures are slow to check.
    const name = JSON.stringify([headerDigest(header), view.opened, certificate]);
    const signers = this.#signers.get(name) ?? certifiers(view, header, certificate);
    if (this.#signers.size >= CERTIFICATES_MAX) this.#signers.clear();
    this.#signers.set(name, signers);
    return {
      height: header.height,
      time: timeOf(header.timestamp_us),
      digest: certificate.ballot.digest,
      view: view.number,
      sequence: header.receipts.size,
      signers: [...signers],
      seats: view.seats.length,
    };
  }

  /**
   * The view that `steps` lead to from the founders; each is checked once.
   * @param {string[]} steps
   */
  walk(steps) {
    return viewChainOf(this).walk(steps);
  }
}

/**
 * What `read` gives; a field that is missing or of another type fails as a proof does.
 * @template T
 * @param {string} what
 * @param {() => T} read
 */
export function refusing(what, read) {
  try {
    return read();
  } catch (cause) {
    if (cause instanceof ProofError) throw cause;
    throw new ProofError(`${what}: ${/** @type {Error} */ (cause).message}`);
  }
}

/** The one form that a proof has as a file; a file in another is refused. @param {any} given */
function canonical(given) {
  const isFile = typeof given === "string";
  if (given.views instanceof KnownSteps) {
    const { file, fields } = canonical(formOf({ ...given, views: undefined }));
    return { file: withSteps(file, given.views), fields: { ...fields, views: given.views } };
  }
  const proof = isFile ? parseExactly(given) : given;
  const formed = { [DISCLOSURE]: disclosureForm, [PAGES]: pagesForm };
  const form = Object.hasOwn(formed, proof.proof) ? formed[proof.proof](proof) : formOf(proof);
  const file = `${JSON.stringify(form, withWideTime, 2)}\n`;
  const stepsLength = (form.state ?? form).views?.reduce((sum, step) => sum + step.length, 0) ?? 0;
  need(!isFile || given.length - stepsLength <= PROOF_BYTES_MAX, "the proof file is too long");
  need(!isFile || given === file, "the formatting of the file is not as the ledger writes it");
  return { file, fields: JSON.parse(JSON.stringify(form)) };
}

/** Writes a time beyond 2^53 as a number again. @param {string} name @param {unknown} value */
const withWideTime = (name, value) =>
  name === "timestamp_us" && isWide(value) ? JSON.rawJSON(value) : value;

/**
 * Puts steps after the certificate in the text of a file, without copying them.
 * @param {string} text @param {KnownSteps} steps
 */
function withSteps(text, { length, lines }) {
  if (length === 0) return text;
  const end = text.indexOf("\n  }", text.indexOf('\n  "certificate": {')) + "\n  }".length;
  return `${text.slice(0, end)},\n  "views": [\n${lines}\n  ]${text.slice(end)}`;
}

/** @type {(from: any, names: string) => any} */
const pick = (from, names) => Object.fromEntries(names.split(" ").map((it) => [it, from[it]]));

/** @param {any} proof */
function disclosureForm(proof) {
  need(proof.state.proof === STATE, "the disclosure contains no proof of a state");
  const state = formOf({ ...proof.state, finality: undefined, chance: undefined });
  const fields = `opening name_secret name value${"envelope" in proof ? " envelope" : ""}`;
  return { proof: DISCLOSURE, state, ...pick(proof, fields) };
}

/** @param {any} proof */
function pagesForm(proof) {
  need(proof.state.proof === STATE, "the file contains no proof of a state");
  need(Array.isArray(proof.pages), "the file has no list of pages");
  const state = formOf({ ...proof.state, finality: undefined, chance: undefined });
  return { proof: PAGES, state, pages: proof.pages };
}

/** @param {any} file @param {ReturnType<Verifier["check"]>} page What its `state` proves. */
function disclosed(file, page) {
  const provenance = page.kind === "page" && page.provenance;
  need(provenance && provenance.entry.value, "the disclosure's proof shows no value");
  const { key: storedKey, client, value: held } = provenance.entry;
  const envelope = "envelope" in file ? unhex(file.envelope) : held;
  need(
    envelope === held || same(standIn(storedKey, ENVELOPE_SALT, envelope), held),
    "the envelope is not the one that the ledger refers to",
  );
  const nameSecret = file.name_secret === null ? null : unhex(file.name_secret, 32);
  const [opening, name, value] = [unhex(file.opening, 32), unhex(file.name), unhex(file.value)];
  const place = { storedKey, signer: unhex(client) };
  const key = verifyDisclosure({ opening, nameSecret, name, value }, place, envelope);
  const kind = /** @type {const} */ ("disclosure");
  const isNameClaimed = nameSecret !== null;
  return { kind, key, isNameClaimed, storedKey, value, provenance, certified: page.certified };
}

/** The first fields of a proof file, which certify its block. @param {any} proof */
function headOf({ proof, header, certificate, views }) {
  return {
    proof,
    header: {
      ...pick(header, "version chain height view previous body"),
      receipts: pick(header.receipts, "size root"),
      ...pick(header, "state timestamp_us"),
      checkpoint: pick(header.checkpoint, "height digest"),
      reconfiguration: pick(header.reconfiguration, "height digest"),
    },
    certificate: {
      ballot: pick(certificate.ballot, "kind view regency height digest"),
      signers: certificate.signers,
      signatures: [...certificate.signatures],
    },
    views: views?.length ? [...views] : undefined,
  };
}

/** The fields of a proof, in the order of its file. @param {any} proof */
function formOf(proof) {
  need([TRANSACTION, STATE].includes(proof.proof), "the proof is of an unknown kind");
  const hasChance = proof.finality !== undefined || proof.chance !== undefined;
  need(!hasChance || proof.finality === "probabilistic", "the proof states an unknown finality");
  return {
    ...headOf(proof),
    ...(proof.proof === STATE
      ? pick(proof, "key map")
      : {
          ...pick(proof, "receipt path"),
          group: pick(proof.group, "client bytes signature"),
          outcome: pick(proof.outcome, "code bytes"),
        }),
    ...(hasChance && {
      finality: "probabilistic",
      chance: pick(proof.chance, "error_bits members"),
    }),
  };
}

/** @param {any} proof @param {import("./genesis.js").Header} header @param {string} application */
function transactionIn({ receipt: written, path, group, outcome }, header, application) {
  const receipt = unhex(written, 125);
  const reader = new Reader(receipt);
  need(reader.uint(8) === 1, "the receipt has an unknown format");
  const [sequence, height] = [reader.uint(64), reader.uint(64)];
  const [client, clientSequence] = [reader.digest(), reader.big()];
  const [groupDigest, index, outcomeDigest] = [reader.take(32), reader.uint(32), reader.take(32)];
  const siblings = path.map((/** @type {string} */ digest) => unhex(digest, 32));
  const root = logRoot(receipt, sequence, header.receipts.size, siblings);
  need(root === header.receipts.root, "the receipt is not in the certified log");
  need(height <= header.height, "the receipt is from a later block");

  const sent = new Reader(unhex(group.bytes));
  need(
    group.client === client && same(hash("group", sent.rest), groupDigest),
    "the signed transactions do not match the receipt",
  );
  const said = statement("group", header.chain, [unhex(client), signedHash(sent.rest)]);
  need(isSigned(unhex(client), unhex(group.signature), said), "the client's signature is invalid");
  const all = sent.list(64, () => ({ name: sent.big(), expiry: sent.big(), does: sent.part(64) }));
  need(all[index]?.name === clientSequence, "the receipt is for another transaction");

  const [code, result] = [outcome.code, unhex(outcome.bytes)];
  need(
    hex(hash("outcome", uint(16, code), result)) === hex(outcomeDigest),
    "the result does not match the receipt",
  );
  const told = { operation: all[index].does, code, codeName: codeName(application, code), result };
  return {
    kind: /** @type {const} */ ("transaction"),
    client,
    clientSequence,
    sequence,
    height,
    ...told,
    expiry: all[index].expiry,
    neighbours: all.length - 1,
  };
}

/** @param {any} proof @param {import("./genesis.js").Header} header @param {string} application */
function stateIn(proof, { state, height, timestamp_us }, application) {
  need(state !== null, "the header has no state root");
  const [key, way] = [unhex(proof.key), unhex(proof.map)];
  if (key.length > 0 || application === "kv") {
    const kind = /** @type {const} */ ("value");
    if (way[0] === SINGLE_VALUE) return { kind, key, ...treeValue(state, key, way) };
    const value = mapValue(state, key, way);
    return { kind, key, value, ...(value === null && { isAbsentFromMap: true }) };
  }
  const answer = checkAnswer(state, way, (walk, page) =>
    answerFormat3(walk, page, timeOf(timestamp_us)),
  );
  // Nobody signs the query. A height that lies ahead would be answered with the present.
  for (const field of Object.values(answer.query)) {
    const isAhead = field instanceof Object && "height" in field && field.height > height;
    need(!isAhead, "the state is from before the height that was asked for");
  }
  return { kind: /** @type {const} */ ("page"), ...answer };
}

/**
 * Returns the value of `key` that a verified proof shows.
 * @param {ProvedTransaction | ProvedValue | ProvedPage | ProvedDisclosure} checked
 * @param {import("./bytes.js").Data} key
 */
function valueOf(checked, key) {
  // This is how `get` proves a key that is absent or closed.
  const isGet = checked.kind === "page" && checked.query.name === "record" && !checked.query.at;
  const proved = isGet ? valueIn(checked) : checked;
  need(proved.kind === "value" && same(proved.key, bytes(key)), "the proof is for another key");
  return proved;
}

/** Returns the value that the result of a `record` query shows. @param {ProvedPage} page */
export function valueIn({ query, entries, certified, proof, attachment }) {
  const [kind, value] = [/** @type {const} */ ("value"), entries.at(0)?.value ?? null];
  return { kind, key: query.key, value, certified, proof, ...(attachment && { attachment }) };
}
