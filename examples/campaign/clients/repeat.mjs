// @ts-check
// Repeats one call with the JavaScript client, and prints the latencies.

import { readFileSync } from "node:fs";
import { text } from "node:stream/consumers";

const settings = JSON.parse(process.argv[2]);
const { Client, Key } = await import(settings.library);
const genesis = readFileSync(settings.genesis);
const signer = settings.call === "put" ? { key: await Key.generate() } : {};
const client = await Client.connect({ members: settings.members, genesis, ...signer });

async function call() {
  if (settings.call === "put") {
    await client.put(settings.key, settings.value);
    return;
  }
  const found = await client.get(settings.key);
  const value = found.value ? Buffer.from(found.value).toString() : null;
  if (value !== (settings.call === "absent" ? null : settings.value)) {
    throw new Error("a read has returned another value than the one that was written");
  }
}

await call();
console.log();
await text(process.stdin);

const latencies = [];
const deadline = performance.now() + 1000 * settings.seconds;
while (performance.now() < deadline) {
  const start = performance.now();
  await call();
  latencies.push((performance.now() - start) / 1000);
}
// Exiting at once would cut off a long output.
process.stdout.write(JSON.stringify(latencies), () => process.exit());
