// @ts-check
// The part of a `Client` on which its rules, agreements and confidential spaces are built.

/** @import { Question } from "./agreement.js" */
/** @import { Event, Following } from "./events.js" */
/** @import { Guard } from "./guard.js" */
/** @import { Key } from "./key.js" */
/** @import { Ask } from "./members.js" */
/** @import { ProvedPage, ProvedTransaction, Verifier } from "./proofs.js" */
/** @import { Query } from "./queries.js" */
/**
 * Keys and values are those that the ledger stores. No read is older than an earlier read or write.
 * @typedef {object} Connection
 * @property {import("./members.js").Members} members
 * @property {Verifier} verifier
 * @property {Key | undefined} key
 * @property {() => Key} ownKey Throws if the client has no key.
 * @property {(query: Query) => Promise<ProvedPage>} page
 * @property {(query: Query, skipsClosed?: boolean) => AsyncGenerator<ProvedPage>} pages
 * @property {(key: Uint8Array) => Promise<{value: Uint8Array | null, certified: {height: number} |
 *   null, proof: string | null}>} storedValue Also works with a narrow token.
 * @property {(key: Uint8Array, digest: Uint8Array) => Promise<boolean>} isWanted Returns whether
 *   the members still need the value behind a salted digest.
 * @property {<T>(question: Question<T>) => Promise<{answer: T, height: number}>} agreed
 * @property {() => Promise<{sequence: number, height: number, time: string} | null>} newestBlock
 * @property {(following: Following) => AsyncGenerator<Event>} events
 * @property {(id?: string) => Guard} guard Returns the check for one call. With an id, it also
 *   begins to list the former keys, so that both share a round trip.
 * @property {(warning: string) => void} warn Emits a `SigningWarning`, unless it is a repeat.
 * @property {() => Promise<number>} present Returns the current height.
 * @property {(query: Query) => Promise<ProvedPage | null>} presentPage Returns a page whose height
 *   may stand for `present`, if there is one.
 * @property {(height: number) => number} expiryAfter
 * @property {(operation: Uint8Array) => void} checkSize
 * @property {() => number} convincing The number of members that includes a correct one.
 * @property {(proved: ProvedTransaction) => ProvedTransaction} saw Like `reached`.
 * @property {(ask: Ask, client: string, sequence: bigint) => Promise<ProvedTransaction>}
 *   transaction Fetches and verifies one member's proof of a transaction.
 * @property {() => boolean} isScoped Whether the credentials may not read every key.
 * @property {(height: number) => void} reached Makes later reads at least this new.
 * @property {(id?: string) => Promise<ProvedTransaction | undefined>} lookUp
 * @property {(id: string) => Promise<ProvedTransaction | undefined>} formerAttempt Returns what a
 *   former key of the client's name has executed with this id.
 * @property {() => Promise<string[]>} formerKeys Returns the keys that may have had that name.
 * @property {() => Promise<boolean>} refreshFormerKeys Lists them again, and says if that is all.
 * @property {(signed: Uint8Array<ArrayBuffer>) => Promise<ProvedTransaction>} send
 * @property {(operation: Uint8Array, once?: {id?: string}, guard?: Guard) =>
 *   Promise<ProvedTransaction>} submit `guard` may already have read the spaces for the same call.
 */

export {};
