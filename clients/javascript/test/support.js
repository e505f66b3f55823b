// Real members and a proxy before them, for the tests of the client and of the page.
//
// In: the program, as `PROGRAM`. Holds: what is started here ends with `stop`, or by itself.

import { execFile, spawn } from "node:child_process";
import { createPrivateKey, createPublicKey, sign } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createServer, request } from "node:http";
import { get } from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

import { Client, Key, Verifier } from "../index.js";
import { pinFiles } from "../node.js";

const PROGRAM = process.env.PROGRAM ?? "consortium";
/** Generous: other tests run beside these. */
export const PATIENCE_MS = 60000;

/** Whether this is `./test --long`, which adds variations and larger sizes. */
export const IS_LONG = process.env.TEST_LONG === "1";

export const exec = promisify(execFile);

/** What `look` gives, once that is something. */
export async function until(what, look) {
  const end = Date.now() + PATIENCE_MS;
  // The pauses grow, because each look can start a process.
  for (let pauseMs = 50; Date.now() < end; pauseMs = Math.min(1.5 * pauseMs, 400)) {
    const found = await look();
    if (found) return found;
    await sleep(pauseMs);
  }
  throw new Error(`waited in vain for ${what}`);
}

/** All that `items` yields. */
export async function all(items) {
  const found = [];
  for await (const item of items) found.push(item);
  return found;
}

/** The first match of `pattern` in what `child` prints. */
export function says(child, pattern) {
  return new Promise((resolve, reject) => {
    let said = "";
    const hear = (piece) => {
      said = (said + piece).slice(-20000);
      if (pattern.test(said)) resolve(pattern.exec(said));
    };
    child.stdout.on("data", hear);
    child.stderr.on("data", hear);
    child.on("error", reject).on("exit", () => reject(new Error(`it ended: ${said}`)));
  });
}

/** Ends a process that was started here. */
export async function end(child) {
  if (child.exitCode !== null || child.signalCode !== null) return;
  child.kill();
  await once(child, "exit");
}

/** Returns the public key of a seed in hex, and a function that signs with it. */
export function signerOf(seed) {
  const der = Buffer.from(`302e020100300506032b657004220420${seed}`, "hex");
  const key = createPrivateKey({ key: der, format: "der", type: "pkcs8" });
  const { x } = createPublicKey(key).export({ format: "jwk" });
  return {
    public: Buffer.from(x, "base64url").toString("hex"),
    sign: (message) => new Uint8Array(sign(null, message, key)),
  };
}

/** A ledger of `dev`. */
export class Ledger {
  folder = mkdtempSync(join(tmpdir(), "consortium-js-"));
  #options = {
    cwd: this.folder,
    env: { ...process.env, CONSORTIUM_HOME: join(this.folder, "home") },
  };
  #children = [];

  static async start(...flags) {
    const ledger = new Ledger();
    const dev = ledger.#spawn("dev", "--dir", "ledger", "--seconds", "900", ...flags);
    await says(dev, /CONSORTIUM_READY=1/);
    ledger.members = JSON.parse(ledger.read("ledger/cluster.json")).members;
    ledger.apis = ledger.members.map(({ api }) => api);
    ledger.genesis = ledger.read("ledger/genesis.json");
    ledger.chain = new Verifier(ledger.genesis).genesis.chain;
    return ledger;
  }

  #spawn(...words) {
    this.#children.push(spawn(PROGRAM, words, this.#options));
    return this.#children.at(-1);
  }

  read(file) {
    return readFileSync(join(this.folder, file), "utf8");
  }

  /** Makes the members forget where their closed books are, so that they no longer serve them. */
  forgetArchives() {
    for (const { name } of this.members) {
      rmSync(join(this.folder, "ledger", name, "books.json"), { force: true });
    }
  }

  /** What the program prints. */
  async run(...words) {
    return (await exec(PROGRAM, words, this.#options)).stdout;
  }

  /** Runs a JavaScript program until it ends by itself, and returns its output. */
  async node(program, ...words) {
    const located = program
      .replaceAll('"consortium-client/node"', `"${import.meta.resolve("../node.js")}"`)
      .replaceAll('"consortium-client"', `"${import.meta.resolve("../index.js")}"`);
    writeFileSync(join(this.folder, "program.mjs"), located);
    const options = { ...this.#options, timeout: 2 * PATIENCE_MS };
    return (await exec("node", ["program.mjs", ...words], options)).stdout;
  }

  /** Has every member approve a rulebook. */
  async adopt(rulebook) {
    writeFileSync(join(this.folder, "rulebook.toml"), rulebook);
    for (const { name } of this.members) {
      await this.run("rulebook", "propose", "rulebook.toml", "--dir", "ledger", "--as", name);
    }
  }

  /**
   * Has the first member sign a JSON operation, which works even in formats that clients refuse.
   * With a `token`, it signs as that token's client.
   */
  async post(operation, token) {
    const headers = { "content-type": "application/json" };
    if (token) headers.authorization = `Bearer ${token}`;
    const init = { method: "POST", headers, body: JSON.stringify({ operation }) };
    const told = await (await fetch(`${this.apis[0]}/v1/transactions`, init)).json();
    if (told.result?.code !== 0) throw new Error(JSON.stringify(told));
  }

  /** A client with a new key, unless `options` have one. */
  async client(options) {
    const usual = { members: this.apis, genesis: this.genesis, timeoutMs: PATIENCE_MS };
    const pins = pinFiles(join(this.folder, "home"));
    return Client.connect({ ...usual, pins, key: await Key.generate(), ...options });
  }

  /** A client that the member at `place` lists as `name`. */
  async named(place, name) {
    const [member, client] = [this.members[place], await this.client()];
    await this.run(
      "--dir",
      member.dir,
      "client",
      "add",
      name,
      await client.consent(member.name, name),
    );
    return client;
  }

  async kill(place) {
    const { pid, api } = this.members[place];
    process.kill(pid, "SIGKILL");
    await until("its end", () =>
      fetch(`${api}/livez`).then(
        () => false,
        () => true,
      ),
    );
  }

  async restart(place) {
    const member = this.members[place];
    const child = this.#spawn("start", "--dir", member.dir);
    member.pid = child.pid;
    await says(child, /members at/);
  }

  /** Stops the members, gives each a certificate, runs `prepare`, and starts them again. */
  async restartWithTls(prepare) {
    await Promise.all(this.#children.map(end));
    for (const { dir } of this.members) {
      await this.run("certificate", "create", "--host", "127.0.0.1", "--dir", dir);
    }
    this.certificates = this.members.map(({ dir }) => readFileSync(join(dir, "api.crt")));
    this.apis = this.apis.map((api) => api.replace("http:", "https:"));
    await prepare();
    await Promise.all(this.members.map((_, place) => this.restart(place)));

    const isReady = async (api) => {
      const [response] = await once(get(`${api}/readyz`, { ca: this.certificates }), "response");
      return response.resume().statusCode === 200;
    };
    for (const api of this.apis) await until(api, () => isReady(api).catch(() => false));
  }

  /** Adds a token at each member, and returns the secrets. */
  addTokens(name, scopes, ...flags) {
    const words = ["token", "add", name, "--may", scopes, "--for", "1days", ...flags, "--dir"];
    return Promise.all(this.members.map(async ({ dir }) => (await this.run(...words, dir)).trim()));
  }

  async stop() {
    await Promise.all(this.#children.map(end));
    rmSync(this.folder, { recursive: true, force: true });
  }
}

/** Has a member below a path. Its `meddle` may answer in the member's place. */
export class Front {
  /** Every request: method, url, body. */
  seen = [];
  /**
   * `(path, forward) => {status, body}`; null loses the answer; `forward(path)` asks the member.
   */
  meddle = null;

  static async before(api, { prefix = "", host = "127.0.0.1" } = {}) {
    const front = Object.assign(new Front(), { api, prefix });
    front.server = createServer((asked, answer) => {
      front.#serve(asked, answer).catch(() => answer.writeHead(502).end("<h1>Bad Gateway</h1>"));
    });
    await once(front.server.listen(0, host), "listening");
    front.url = `http://${host}:${front.server.address().port}${prefix}`;
    return front;
  }

  async #serve(asked, answer) {
    const { method, url } = asked;
    const body = await buffer(asked);
    this.seen.push({ method, url, body });
    if (!url.startsWith(this.prefix)) return answer.writeHead(404).end();
    const path = url.slice(this.prefix.length) || "/";
    const forward = async (to = path) => {
      const headers = { "content-type": asked.headers["content-type"] ?? "text/plain" };
      const [got] = await once(request(this.api + to, { method, headers }).end(body), "response");
      const { "content-length": _, "transfer-encoding": __, ...kept } = got.headers;
      return { status: got.statusCode, headers: kept, body: String(await buffer(got)) };
    };
    const told = await (this.meddle ? this.meddle(path, forward) : forward());
    if (told) answer.writeHead(told.status, told.headers).end(told.body);
    else answer.destroy();
  }

  stop() {
    this.server.close();
    this.server.closeAllConnections();
  }
}

/** Returns the blocks of one language in a file, whose path is relative to the repository. */
export function blocksOf(page, language) {
  const markdown = readFileSync(new URL(`../../../${page}`, import.meta.url), "utf8");
  const blocks = markdown.matchAll(new RegExp(`^\`\`\`${language}\\b.*?\n(.*?)^\`\`\``, "gms"));
  return Array.from(blocks, ([, block]) => block);
}

/** A `meddle` that changes the text of answers. */
export const changing = (change) => async (path, forward) => {
  const told = await forward();
  return { ...told, body: path.startsWith("/v1/") ? change(told.body, path) : told.body };
};

/** Numbers below a bound, the same for one seed. */
export function chance(seed) {
  let state = seed;
  return (bound) => {
    state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
    return Math.floor((state / 2 ** 32) * bound);
  };
}

/** `file` with another digit or letter at `at`; hex stays hex. */
export function changed(file, at) {
  return file.slice(0, at) + (file[at] === "1" ? "2" : "1") + file.slice(at + 1);
}
