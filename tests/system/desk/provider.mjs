// @ts-check
// A real OpenID Connect provider on loopback, at which anybody can sign in under any name.
//
// It prints its address, reads the desk's callback from its input, and serves until that input
// ends. With the argument `in-token`, the ID token has the person's details, and the client's
// secret belongs in the request's body. Otherwise only the endpoint for user information has them.
// Its tokens deviate from the usual ones in the ways of some well-known providers.
// After a request for `/outage`, only its token endpoint fails, and quotes the request.
// A request for `/move/NAME/GROUP` puts a person into only that group.
// The response to `/logout/TYPE` is a logout token with that type in its header.
// The response to `/consent` is a refresh token for the scope `mail`. Access tokens for that scope
// expire within seconds.

import { generateKeyPairSync, sign } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { createInterface } from "node:readline";

const INSTALLED = "../../../target/servers/oidc/node_modules/oidc-provider/lib/index.js";
const { default: Provider } = await import(new URL(INSTALLED, import.meta.url).href);

/** @type {Record<string, string[]>} */
const GROUPS = { dispatcher: ["canteen", "approvers"], pharmacist: ["readers"], cook: ["canteen"] };

const PROFILE = ["name", "nickname", "staff_number", "updated_at", "email", "email_verified"];

const MAIL_TOKEN_SECONDS = 6;

const RSA_KEY = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey;
const P521_KEY = generateKeyPairSync("ec", { namedCurve: "P-521" }).privateKey;

/**
 * Gives an ID token a second audience. That of `visitor` is issued to this other client, and that
 * of `auditor` is signed with ES512.
 * @param {string} token
 */
function reissue(token) {
  const claims = JSON.parse(Buffer.from(token.split(".")[1], "base64url").toString());
  claims.aud = ["desk", "portal"];
  claims.azp = claims.sub === "visitor" ? "portal" : "desk";
  return signToken(claims, claims.sub === "auditor" ? "ES512" : "RS256");
}

/** @param {object} claims @param {"ES512" | "RS256"} alg @param {string} [typ] */
function signToken(claims, alg, typ) {
  const [hash, key] = alg === "ES512" ? ["sha512", P521_KEY] : ["sha256", RSA_KEY];
  const signed = [{ alg, kid: alg, typ }, claims]
    .map((part) => Buffer.from(JSON.stringify(part)).toString("base64url"))
    .join(".");
  const signature = sign(hash, Buffer.from(signed), { key, dsaEncoding: "ieee-p1363" });
  return `${signed}.${signature.toString("base64url")}`;
}

/** @param {any} provider @returns {Promise<string>} */
async function refreshToken(provider) {
  const holders = { accountId: "postmaster", clientId: "desk" };
  const grant = new provider.Grant(holders);
  grant.addOIDCScope("mail");
  const client = await provider.Client.find("desk");
  const grantId = await grant.save();
  return new provider.RefreshToken({ ...holders, client, grantId, scope: "mail" }).save();
}

const isInToken = process.argv[2] === "in-token";
const method = isInToken ? "client_secret_post" : "client_secret_basic";

const input = createInterface({ input: process.stdin });
let hasOutage = false;
const server = createServer(async (request, response) => {
  if (request.url === "/outage") {
    hasOutage = true;
    response.end();
  } else if (request.url?.startsWith("/move/")) {
    const [name, group] = request.url.split("/").slice(2);
    GROUPS[name] = [group];
    response.end();
  } else if (request.url?.startsWith("/logout/")) {
    const events = { "http://schemas.openid.net/event/backchannel-logout": {} };
    const claims = { iss: issuer, aud: "desk", sub: "nobody", iat: 1, events };
    response.end(signToken(claims, "RS256", request.url.split("/")[2]));
  } else if (request.url === "/consent") {
    response.end(await refreshToken(await started));
  } else if (hasOutage && request.url === "/token") {
    request.pipe(response.writeHead(503));
  } else {
    (await started).callback()(request, response);
  }
});
await once(server.listen(0, "127.0.0.1"), "listening");
const { port } = /** @type {import("node:net").AddressInfo} */ (server.address());
const issuer = `http://127.0.0.1:${port}`;

const started = once(input, "line").then(([callback]) => {
  const provider = new Provider(issuer, {
    clients: [
      {
        client_id: "desk",
        client_secret: "the secret",
        grant_types: ["authorization_code", "client_credentials", "refresh_token"],
        redirect_uris: [callback],
        backchannel_logout_uri: new URL("/sign-out/back-channel", callback).href,
        backchannel_logout_session_required: true,
        token_endpoint_auth_method: method,
      },
    ],
    jwks: {
      keys: [
        { ...RSA_KEY.export({ format: "jwk" }), kid: "RS256" },
        { ...P521_KEY.export({ format: "jwk" }), kid: "ES512" },
      ],
    },
    clientAuthMethods: [method],
    claims: { openid: ["sub"], profile: PROFILE, groups: ["groups", "realm"] },
    conformIdTokenClaims: !isInToken,
    scopes: ["openid", "offline_access", "mail"],
    features: {
      backchannelLogout: { enabled: true },
      clientCredentials: { enabled: true },
      introspection: { enabled: true, allowedPolicy: () => true },
    },
    ttl: {
      ClientCredentials: MAIL_TOKEN_SECONDS,
      AccessToken: (/** @type {unknown} */ _, /** @type {{scope: string}} */ { scope }) =>
        scope === "mail" ? MAIL_TOKEN_SECONDS : 3600,
    },
    // By default, it sends no request to a loopback address, where this test's desk listens.
    fetch: (/** @type {URL} */ url, /** @type {object} */ options) =>
      fetch(url, { ...options, dispatcher: undefined }),
    pkce: { required: () => true },
    /** @param {unknown} _ @param {string} id */
    findAccount: (_, id) => ({
      accountId: id,
      claims: () => ({
        sub: id,
        name: `The ${id}`,
        nickname: id,
        staff_number: 4711,
        groups: GROUPS[id],
        realm: { roles: GROUPS[id] },
        email: [`${id}@one.example`, `${id}@other.example`],
        // The standard asks for a number and a boolean, but common providers send text.
        updated_at: "2026-03-14T09:30:00.000Z",
        email_verified: "true",
      }),
    }),
  });
  provider.use(async (/** @type {any} */ context, /** @type {() => Promise<void>} */ next) => {
    await next();
    const { body } = context;
    if (!body?.id_token) return;

    body.expires_in = String(body.expires_in);
    // The tokens with the person's details stay as they are, with a single audience.
    if (!isInToken) body.id_token = reissue(body.id_token);
  });
  return provider;
});

input.on("close", () => process.exit());
console.log(issuer);
