"""Repeats one call with the Python client, and prints the latencies."""

import json
import secrets
import sys
import time
from typing import Any

from consortium import Client, Genesis, Key


def call(client: Client, settings: dict[str, Any]) -> None:
    if settings["call"] == "put":
        client.put(settings["key"], settings["value"])
        return
    expected = None if settings["call"] == "absent" else settings["value"].encode()
    if client.get(settings["key"]).value != expected:
        sys.exit("a read has returned another value than the one that was written")


def main() -> None:
    settings = json.loads(sys.argv[1])
    genesis = Genesis.load(settings["genesis"])
    key = Key(secrets.token_bytes(32)) if settings["call"] == "put" else None
    latencies: list[float] = []
    with Client(settings["members"], genesis, key) as client:
        call(client, settings)
        print(flush=True)
        sys.stdin.read()

        deadline = time.monotonic() + settings["seconds"]
        while (start := time.monotonic()) < deadline:
            call(client, settings)
            latencies.append(time.monotonic() - start)

    print(json.dumps(latencies))


if __name__ == "__main__":
    main()
