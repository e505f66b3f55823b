"""Runs one load with the Python client, and prints its count, its time and its processor time."""

import asyncio
import json
import secrets
import sys
import time
from typing import Any

from consortium import AsyncClient, Client, Genesis, Key


def new_key() -> str:
    return f"load/{secrets.token_hex(8)}"


def run(client: Client, settings: dict[str, Any], seconds: float) -> int:
    """Returns the number of operations that were verified."""
    deadline, count = time.monotonic() + seconds, 0

    async def write(shared: AsyncClient) -> None:
        nonlocal count
        while time.monotonic() < deadline:
            await shared.put(new_key(), settings["value"])
            count += 1

    async def write_concurrently() -> None:
        options: dict[str, Any] = {"timeout": settings["timeout_seconds"]}
        if settings["load"] == "grouped":
            options["grouping"] = "any"
        members = settings["members"]
        async with AsyncClient(members, client.genesis, client.key, **options) as shared:
            await asyncio.gather(*(write(shared) for _ in range(settings["in_flight"])))

    if settings["load"] in ("concurrent", "grouped"):
        asyncio.run(write_concurrently())
    while time.monotonic() < deadline:
        if settings["load"] == "one":
            client.put(new_key(), settings["value"])
            count += 1
            continue
        with client.events(*settings["events"]) as events:
            for _ in events:
                count += 1
                if time.monotonic() > deadline:
                    break
    return count


def main() -> None:
    settings = json.loads(sys.argv[1])
    genesis, key = Genesis.load(settings["genesis"]), Key(secrets.token_bytes(32))
    with Client(settings["members"], genesis, key) as client:
        client.put(new_key(), settings["value"])
        print(flush=True)
        sys.stdin.read()
        start, used = time.monotonic(), time.process_time()
        count = run(client, settings, settings["seconds"])
        print(json.dumps([count, time.monotonic() - start, time.process_time() - used]))


if __name__ == "__main__":
    main()
