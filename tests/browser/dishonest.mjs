// Writes as a dishonest program would, without the checks that every client makes first.
//
// It follows docs/reference/formats.md and confidential.md, for a space with visible names.

import assert from "node:assert/strict";
import { createCipheriv, createDecipheriv, createHmac, createPrivateKey } from "node:crypto";
import { createPublicKey, diffieHellman, randomBytes } from "node:crypto";

import { bytes, join, part, uint, unhex } from "../../clients/javascript/bytes.js";
import { hash } from "../../clients/javascript/crypto.js";
import {
  committed,
  encode,
  isPrivate,
  padded,
  VISIBLE,
} from "../../clients/javascript/disclosure.js";
import { statement } from "../../clients/javascript/genesis.js";
import { Verifier } from "../../clients/javascript/proofs.js";
import { pathOf } from "../../clients/javascript/queries.js";
import { signerOf } from "../../clients/javascript/test/support.js";

/** The bytes before a private and a public X25519 key in DER (RFC 8410). */
const [PKCS8, SPKI] = [
  unhex("302e020100300506032b656e04220420"),
  unhex("302a300506032b656e032100"),
];
/** The suite ids of DHKEM(X25519, HKDF-SHA256), and of HPKE with that and AES-256-GCM. */
const [KEM, HPKE] = [bytes("KEM\0\x20"), bytes("HPKE\0\x20\0\x01\0\x02")];
const TRANSACT = 0x10;
const [EMPTY, VERSION] = [new Uint8Array(), bytes("HPKE-v1")];

const hmac = (key, ...parts) => createHmac("sha256", key).update(join(parts)).digest();
const mac = (key, label, fields) => hmac(key, encode(label, fields));
const extract = (suite, label, material, salt = EMPTY) =>
  hmac(salt, VERSION, suite, bytes(label), material);
const expand = (suite, key, label, info, length = 32) =>
  hmac(key, [0, length], VERSION, suite, bytes(label), info, [1]).subarray(0, length);

/** Opens a grant (RFC 9180) with the first reading key of `seed`, and returns the epoch's secret. */
function secretIn(grant, seed, info) {
  const material = mac(seed, "reading key", [Uint8Array.of(1), uint(32, 0)]);
  const scalar = expand(KEM, extract(KEM, "dkp_prk", material), "sk", EMPTY);
  const privateKey = createPrivateKey({ key: join([PKCS8, scalar]), format: "der", type: "pkcs8" });
  const own = createPublicKey(privateKey).export({ format: "der", type: "spki" }).subarray(-32);

  const point = grant.subarray(0, 32);
  const publicKey = createPublicKey({ key: join([SPKI, point]), format: "der", type: "spki" });
  const agreed = extract(KEM, "eae_prk", diffieHellman({ privateKey, publicKey }));
  const secret = extract(
    HPKE,
    "secret",
    EMPTY,
    expand(KEM, agreed, "shared_secret", join([point, own])),
  );

  const context = join([
    [0],
    extract(HPKE, "psk_id_hash", EMPTY),
    extract(HPKE, "info_hash", info),
  ]);
  const key = expand(HPKE, secret, "key", context);
  const nonce = expand(HPKE, secret, "base_nonce", context, 12);
  return createDecipheriv("aes-256-gcm", key, nonce).update(grant.subarray(32, 64));
}

/** Returns an envelope for a transaction that `seed` signs, which must be a reader. */
async function sealed(ledger, seed, storedKey, value) {
  const reader = signerOf(seed).public;
  const query = { name: "confidential", key: storedKey, reader, from: 0, limit: 100 };
  const { proof } = await (await fetch(`${ledger.apis[0]}/${pathOf(query)}`)).json();
  const { confidential: space, grants } = new Verifier(ledger.genesis).page(proof, query);

  const [signer, check, epoch] = [unhex(reader), unhex(space.check), space.epoch];
  const info = encode("grant", [unhex(space.id), uint(32, epoch), check, signer]);
  const secret = secretIn(unhex(grants.at(-1).grant), unhex(seed), info);

  const salt = randomBytes(32);
  const derive = (label) => mac(secret, label, [check, salt, storedKey, signer]);
  const header = { names: VISIBLE, epoch, salt };
  const content = committed(header, { storedKey, signer }, { name: EMPTY, value });
  const head = join([[VISIBLE], uint(32, epoch), salt, mac(derive("opening"), "commit", content)]);

  const unpadded = join([uint(16, 0), uint(32, value.length), value]);
  const body = join([unpadded, new Uint8Array(padded(unpadded.length) - unpadded.length)]);
  const cipher = createCipheriv("aes-256-gcm", derive("cipher"), new Uint8Array(12)).setAAD(head);
  return join([head, cipher.update(body), cipher.final(), cipher.getAuthTag()]);
}

/** Has the first member's identity key write JSON values by key, in one transaction. */
export async function writeUnchecked(ledger, values) {
  const [{ name, api }] = ledger.members;
  const [, seed] = /secret (\w+)/.exec(ledger.read(`ledger/${name}/identity.key`));
  const changes = [];
  for (const [key, value] of Object.entries(values)) {
    let stored = bytes(JSON.stringify(value));
    if (isPrivate(bytes(key))) stored = await sealed(ledger, seed, bytes(key), stored);
    changes.push(join([part(key), [1], part(stored)]));
  }
  const operation = join([[TRANSACT], uint(16, 0), uint(16, changes.length), ...changes]);

  // An odd expiry marks a transaction as having no id.
  const { height } = await (await fetch(`${api}/v1/status`)).json();
  const group = join([
    uint(64, 1),
    randomBytes(8),
    uint(64, (height + 1000) | 1),
    part(operation, 64),
  ]);
  const signer = signerOf(seed);
  const client = unhex(signer.public);
  const signature = signer.sign(statement("group", ledger.chain, [client, hash("group", group)]));

  const response = await fetch(`${api}/v1/transactions?wait=durable`, {
    method: "POST",
    headers: { "content-type": "application/octet-stream" },
    body: join([client, part(group, 64), signature]),
  });
  const answer = await response.json();
  assert.equal(answer.transactions?.[0].result?.code, 0, JSON.stringify(answer));
}
