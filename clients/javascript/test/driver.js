// Performs calls for the table of behaviours that all clients share (tests/system/client/drivers.rs).

import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";

import { Client, ConfidentialError, Key, LedgerError, ProofError, text, unhex } from "../index.js";
import { printable, Reload, Verifier } from "../index.js";
import { connect, pinFiles } from "../node.js";

const EXPECTED_ERRORS = [ConfidentialError, LedgerError, ProofError, RangeError];
const genesis = readFileSync(process.argv[2]);
let client;

const options = ({ id }) => ({ id: id ?? undefined });

function transaction(call) {
  const step = ([key, it]) => (typeof it === "number" ? { key, version: it } : { key, value: it });
  return { if: (call.if ?? []).map(step), do: (call.do ?? [[call.key, call.value]]).map(step) };
}

function kindOf(error) {
  // A `TypeError` of the native part has a code, and one from a mistake in this file has none.
  if (error instanceof TypeError && ["invalid", "file"].includes(error.code)) return "failed";
  if (!EXPECTED_ERRORS.some((kind) => error instanceof kind)) throw error;
  return error instanceof ProofError ? "unproved" : error.prove ? "rejected" : "failed";
}

function shownEntry(entry) {
  if (entry instanceof Reload) return { key: text(entry.prefix), content: "reload", value: null };
  const { content, version, height, signers } = entry;
  const value = content === "value" ? entry.text() : null;
  return { key: text(entry.key), content, value, version, height, signers };
}

async function shownEntries(entries, count = Infinity) {
  const shown = [];
  for await (const entry of entries) if (shown.push(shownEntry(entry)) === count) break;
  return shown;
}

const ENTRY_CALLS = {
  delete: async (entries, call) => void (await entries.delete(call.key, options(call))),
  async follow(entries, { key = "", from, count, reveal }) {
    const follower = entries.follow(key, from, { reveal, signal: AbortSignal.timeout(90000) });
    return { entries: await shownEntries(follower, count), position: follower.position };
  },
  forget: async (entries, call) => void (await entries.forget(call.key, options(call))),
  history: async (entries, { key }) => ({ entries: await shownEntries(entries.history(key)) }),
  async list(entries, { key = "" }) {
    const listing = entries.list(key);
    return { entries: await shownEntries(listing), position: listing.position };
  },
  async prove(entries, { key }) {
    const { entry, file, revealsSecret } = await entries.prove(key);
    return { entry: shownEntry(entry), file, reveals_secret: revealsSecret };
  },
  read: async (entries, { key }) => shownEntry(await entries.read(key)),
  read_json: async (entries, { key }) => (await entries.read(key)).json(),
  async set(entries, call) {
    await entries.set(call.key, call.fields, { ...options(call), expected: call.expected });
  },
  async transact(entries, call) {
    await entries.transact(transaction(call), options(call));
  },
  write: async (entries, call) => void (await entries.write(call.key, call.value, options(call))),
  async write_json(entries, call) {
    await entries.writeJson(call.key, call.json, options(call));
  },
};

function perform(call) {
  if (!call.call.startsWith("entries.")) return CALLS[call.call](call);

  let entries = client.entries();
  if ("at" in call) entries = entries.at(call.at);
  if (call.withholding) entries = entries.withholding();
  if (call.rewriting_erased) entries = entries.rewritingErased();
  if (call.with_neighbours) entries = entries.withNeighbours();
  return ENTRY_CALLS[call.call.slice("entries.".length)](entries, call);
}

const CALLS = {
  accept: async ({ agreement }) => void (await client.agreements.accept(agreement)),
  accept_update: async ({ agreement }) => void (await client.agreements.acceptUpdate(agreement)),
  async agreement(call) {
    const { title, update } = (await client.agreements.get(call.agreement)).agreement;
    return { title, sets: update.sets.map((set) => ({ ...set, keys: set.keys.map(text) })) };
  },
  announce: async () => void (await client.confidential.announce()),
  async cas(call) {
    const condition = { key: call.key, value: call.old ?? null };
    await client.entries().transact({ ...transaction(call), if: [condition] }, options(call));
  },
  async changes({ from, count, prefix }) {
    const [changes, signal] = [[], AbortSignal.timeout(60000)];
    for await (const it of client.changes({ from, prefix, signal })) {
      const texts = { key: text(it.key), stored_key: text(it.storedKey), value: text(it.value) };
      const renamed = { waiting_for: it.waitingFor, is_last: it.isLast, storedKey: undefined };
      if (changes.push({ ...it, ...texts, ...renamed }) === count) break;
    }
    return changes;
  },
  check({ file, genesis: other }) {
    const verifier = other ? new Verifier(other) : client.verifier;
    if (!file.includes("consortium pages")) return verifier.check(file).isNameClaimed;
    return verifier.pages(file).answers.map(({ entries, closed }) => ({
      entries: entries.map(({ key, version }) => [Buffer.from(key).toString(), version]),
      closed: closed.map(({ prefix }) => Buffer.from(prefix).toString()),
    }));
  },
  async connect({ members, seconds, home, signer }) {
    const key = await Key.fromText(readFileSync(`${home}/${signer}.key`, "utf8"));
    const timeoutMs = 1000 * seconds;
    const pins = pinFiles(home);
    const open = members[0].startsWith("https:") ? connect : Client.connect;
    client = await open({ members, genesis, key, timeoutMs, pins });
  },
  async create_space({ prefix, writers, mode, forgettable, rules, readers, hide_keys: hideKeys }) {
    await client.createSpace(prefix, { writers, mode, forgettable, rules, readers, hideKeys });
  },
  delete: async (call) => void (await client.entries().delete(call.key, options(call))),
  async dry_run(call) {
    const { code, message, key } = await client.rules.dryRun(transaction(call));
    return { code, message, key: text(key) };
  },
  async events({ from, count, prefix }) {
    const [events, signal] = [[], AbortSignal.timeout(60000)];
    for await (const { clientSequence, result, ...rest } of client.events({
      from,
      prefix,
      signal,
    })) {
      if (events.push({ ...rest, code: result.code }) === count) break;
    }
    return events;
  },
  forget: async ({ key }) => void (await client.entries().forget(key)),
  get: async ({ key }) => text((await client.get(key)).value),
  get_forgettable: async ({ key }) => (await client.entries().read(key)).text(),
  async history({ key }) {
    const { value: page } = await client.history(key).next();
    return page.entries.map(({ value }) => text(value));
  },
  async list({ key, skip_closed: skipsClosed }) {
    const [keys, closed] = [[], []];
    if (skipsClosed) {
      for await (const entry of client.entries().list(key)) {
        (entry.content === "closed" ? closed : keys).push(text(entry.key));
      }
    } else {
      for await (const page of client.list(key)) {
        keys.push(...page.entries.map((it) => text(it.key)));
      }
    }
    return { keys, closed };
  },
  async list_at({ key, at }) {
    const { value: page } = await client.list(key, { at }).next();
    return page.entries.map(({ state, version }) => (version === null ? "not_kept" : state));
  },
  printable: ({ value }) => printable(value),
  async propose(call) {
    const settings = { ...options(call), title: call.title };
    const result = await client.agreements.propose(call.parties, transaction(call), settings);
    return result.agreement;
  },
  put: async (call) => void (await client.put(call.key, call.value, options(call))),
  async put_all({ keys, value }) {
    const results = await Promise.allSettled(keys.map((key) => client.put(key, value)));
    return results.map(({ reason }) => (reason ? kindOf(reason) : null));
  },
  async put_forgettable(call) {
    await client.put(call.key, call.value, options(call));
  },
  set_rules: async ({ prefix, rules }) => void (await client.rules.set(prefix, rules)),
  submit: async (call) => void (await client.submit(unhex(call.operation), options(call))),
  transact: async (call) => void (await client.transact(transaction(call), options(call))),
};

const warnings = [];
process.on("warning", ({ name, message }) => {
  if (name === "SigningWarning") warnings.push(`warning: ${message}\n`);
});

for await (const line of createInterface({ input: process.stdin })) {
  const call = JSON.parse(line);
  let reply;
  try {
    reply = { ok: (await perform(call)) ?? null };
  } catch (error) {
    reply = { error: kindOf(error), message: error.message, code: error.code };
  }
  // Node.js emits a warning only after the promises that are ready have run.
  await new Promise(setImmediate);
  console.log(JSON.stringify({ ...reply, stderr: warnings.splice(0).join("") }));
}
