// @ts-check
// The client of a consortium ledger, and the verifier of its proofs, which needs no native part.

export { AccessError } from "./access.js";
export { hex, text, unhex } from "./bytes.js";
export { Client } from "./client.js";
export { ConfidentialError } from "./disclosure.js";
export { Reload } from "./entry.js";
export { LedgerError, NotCurrent, printable, ProofError } from "./errors.js";
export { JsonNumber } from "./json.js";
export { Key } from "./key.js";
export { Verifier } from "./proofs.js";
