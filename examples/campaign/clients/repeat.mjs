// @ts-check
// Repeats one call with the JavaScript client, and prints the latencies and stale marks.

import { readFileSync } from "node:fs";
import { text } from "node:stream/consumers";

const settings = JSON.parse(process.argv[2]);
const { Client, Key } = await import(settings.library);
const genesis = readFileSync(settings.genesis);
const signer = settings.call === "put" ? { key: await Key.generate() } : {};
const client = await Client.connect({ members: settings.members, genesis, ...signer });

/** Makes the call, and returns its mark if it has read a stale value. */
async function call() {
  if (settings.call === "put") {
    await client.put(settings.key, settings.value);
    return undefined;
  }
  const found = await client.get(settings.key);
  const value = found.value ? Buffer.from(found.value).toString() : null;
  if (value !== (settings.call === "absent" ? null : settings.value)) {
    throw new Error("a read has returned another value than the one that was written");
  }
  return found.stale;
}

await call();
console.log();
await text(process.stdin);

const latencies = [];
const marks = [];
const deadline = performance.now() + 1000 * settings.seconds;
while (performance.now() < deadline) {
  const start = performance.now();
  const stale = await call();
  latencies.push((performance.now() - start) / 1000);
  if (stale) marks.push(stale);
}
// Exiting at once would cut off a long output.
process.stdout.write(JSON.stringify([latencies, marks]), () => process.exit());
