// Checks which events a follower accepts and when it gives up, against mock members on loopback.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

import { bytes, hex, join, uint } from "../bytes.js";
import { follow, messages } from "../events.js";
import { hash, sha256 } from "../hashes.js";
import { EventVerifier } from "../receipts.js";

const CHAIN = "00".repeat(32);
const TIMEOUT_MS = 100;
/** A follower that has opened this many streams at each member is taken to go on forever. */
const ROUNDS_MAX = 6;

const IDLE = ":\n\n";
const FAILS = 'event: error\ndata: {"code": "damaged"}\n\n';
const UNPROVED = 'data: {"sequence": 0, "height": 1, "client_sequence": 1}\n\n';
const LIES = "id: 7\n\n";
/** The member drops the connection. */
const DOWN = "";

/**
 * Follows mock members, and returns the code or name of the error, or "waits" if there is none.
 * Each member sends the next text of its script on each stream, and then repeats the last one.
 * @param {string[][]} scripts
 */
async function outcomeOf(scripts) {
  const stop = new AbortController();
  const opened = scripts.map(() => 0);
  const server = createServer((request, response) => {
    const [, place, , route] = String(request.url).split(/[/?]/);
    if (route === "status") return void response.end(JSON.stringify({ chain: CHAIN }));
    if (route !== "events") return void response.writeHead(503).end("There is no proof.");
    const [script, round] = [scripts[Number(place)], opened[Number(place)]++];
    if (round === ROUNDS_MAX) stop.abort();
    const text = script[Math.min(round, script.length - 1)];
    if (text === DOWN) response.destroy();
    else response.end(text);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
  const urls = scripts.map((_, place) => new URL(`http://127.0.0.1:${port}/${place}/`));
  const following = { signal: stop.signal };
  // No member serves a proof, so only the chain id is needed.
  const proofs = /** @type {any} */ ({ genesis: { chain: CHAIN } });
  const verifier = new EventVerifier(urls, proofs, urls.length, following);
  try {
    const { done } = await follow(urls, verifier, following, TIMEOUT_MS).next();
    return done ? "waits" : "accepts an unproved event";
  } catch (error) {
    const { code, name } = /** @type {Error & {code?: string}} */ (error);
    return code ?? name;
  } finally {
    server.close();
    server.closeAllConnections();
  }
}

/** @type {[string, string[][], string][]} */
const CASES = [
  ["the only member ends every stream with an error", [[FAILS]], "damaged"],
  ["all members end their streams with an error", [[FAILS], [FAILS], [FAILS], [FAILS]], "damaged"],
  ["three members fail and one is idle", [[FAILS], [FAILS], [FAILS], [IDLE]], "damaged"],
  [
    "three members have no proof and one is idle",
    [[UNPROVED], [UNPROVED], [UNPROVED], [IDLE]],
    "unreachable",
  ],
  ["all members lie", [[LIES], [LIES]], "ProofError"],
  ["one of two members has no proof", [[UNPROVED], [IDLE]], "waits"],
  ["one of four members has no proof", [[UNPROVED], [IDLE], [IDLE], [IDLE]], "waits"],
  ["one of four members fails", [[FAILS], [IDLE], [IDLE], [IDLE]], "waits"],
  [
    "one member has no proof while the others restart in turn",
    [[UNPROVED], [FAILS, IDLE], [IDLE, FAILS, IDLE], [IDLE]],
    "waits",
  ],
  ["one member lies and another stops", [[LIES], [FAILS, DOWN], [FAILS, IDLE], [IDLE]], "waits"],
];

for (const [name, scripts, expected] of CASES) {
  test(`a follower ${expected === "waits" ? "waits" : "gives up"} if ${name}`, async () => {
    assert.equal(await outcomeOf(scripts), expected);
  });
}

/**
 * Verifies an event that shows `operation` as `shown`, against a mock member's receipt for it.
 * @param {Uint8Array} operation @param {number} code @param {unknown} shown
 */
async function verify(operation, code, shown) {
  const client = new Uint8Array(32);
  const group = join([uint(64, 1), new Uint8Array(16), uint(64, operation.length), operation]);
  const place = [uint(8, 1), uint(64, 0), uint(64, 1), client, uint(64, 7), hash("group", group)];
  const receipt = join([...place, uint(32, 0), hash("outcome", uint(16, code))]);
  const receipts = { size: 1, root: hex(sha256(join([[0], receipt]))) };
  const headers = [{ view: 0, height: 1, timestamp_us: 1, receipts }];
  const proof = { headers, receipts: [hex(receipt)], path: [], groups: [hex(group)] };
  const server = createServer((_, response) => response.end(JSON.stringify(proof)));
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
  const url = new URL(`http://127.0.0.1:${port}/`);
  const founders = [{ identity: hex(client), name: "alice" }];
  // The header's certificate is not the subject of this test.
  const proofs = /** @type {any} */ ({
    genesis: { chain: CHAIN, application: "records", founders },
    certified: () => ({ sequence: 1, seats: 1 }),
  });
  const claim = /** @type {any} */ ({
    ...{ sequence: 0, height: 1, client: hex(client), clientSequence: 7n, signer: "alice" },
    operation: shown,
    result: { code, value: "" },
  });
  try {
    return (await new EventVerifier([url], proofs, 1, {}).verify(url, [claim]).next()).value;
  } finally {
    server.close();
    server.closeAllConnections();
  }
}

test("an invalid operation may be shown in hex or decoded, but in no other form", async () => {
  const key = "k".repeat(1025);
  const put = join([[1], uint(32, key.length), bytes(key), uint(32, 1), bytes("v")]);
  for (const shown of [hex(put), { put: { key, value: "v" } }]) {
    assert.deepEqual((await verify(put, 256, shown)).operation, shown);
  }
  await assert.rejects(verify(put, 256, "00"), /differs from its proof/);
  await assert.rejects(verify(put, 256, { put: { key, value: "w" } }), /differs from its proof/);
  await assert.rejects(verify(put, 0, hex(put)), /differs from its proof/);
});

test("a stream still ends after a garbage collection", { timeout: 60000 }, async (context) => {
  const server = createServer((_, response) => response.write(IDLE)).listen(0, "127.0.0.1");
  context.after(() => server.close().closeAllConnections());
  await once(server, "listening");
  const stream = messages(new URL(`http://127.0.0.1:${server.address().port}`), "v1/events");
  const [[, response]] = await Promise.all([once(server, "request"), stream.next()]);
  setFlagsFromString("--expose-gc");
  for (let round = 0; round < 3; round++) await setImmediate(runInNewContext("gc")());
  await Promise.all([once(response, "close"), stream.return()]);
});
