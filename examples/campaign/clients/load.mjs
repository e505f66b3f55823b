// @ts-check
// Runs one load with the JavaScript client, and prints its count, its time and its processor time.

import { randomUUID } from "node:crypto";
import { readFileSync } from "node:fs";
import { text } from "node:stream/consumers";

const settings = JSON.parse(process.argv[2]);
const { Client, Key } = await import(settings.library);
const [genesis, key] = [readFileSync(settings.genesis), await Key.generate()];
const timeoutMs = 1000 * settings.timeout_seconds;
const options = { members: settings.members, genesis, key, timeoutMs };
const grouping = settings.load === "grouped" ? { grouping: "any" } : {};
const client = await Client.connect({ ...options, ...grouping });
const put = () => client.put(`load/${randomUUID().slice(-16)}`, settings.value);

await put();
console.log();
await text(process.stdin);
const [start, used] = [performance.now(), process.cpuUsage()];
const isRunning = () => performance.now() < start + 1000 * settings.seconds;
let count = 0;

async function write() {
  for (; isRunning(); count++) await put();
}

async function follow() {
  const [from, end] = settings.events;
  for await (const { sequence } of client.events({ from })) {
    count++;
    if (sequence + 1 === end || !isRunning()) break;
  }
}

if (settings.load === "events") while (isRunning()) await follow();
else await Promise.all(Array.from({ length: settings.in_flight }, write));
const { user, system } = process.cpuUsage(used);
console.log(JSON.stringify([count, (performance.now() - start) / 1000, (user + system) / 1e6]));
// In an earlier release, an open connection would keep Node.js running.
process.exit();
