"""Sends writes to a desk from concurrent callers, and measures what they cost."""

import asyncio
import json
import secrets
import sys
import time
from collections.abc import Iterable, Iterator
from statistics import median
from typing import NamedTuple

from .business import Change
from .programs import Desk, processor_seconds


class Cost(NamedTuple):
    """The figures of one load. The processor time and the requests are for one write."""

    writes: int
    per_second: float
    median_ms: float
    processor_ms: float
    requests: float


async def call(desk: Desk, changes: Iterator[Change], deadline: float) -> list[float]:
    """Writes one change after another on one connection, and returns the latencies."""
    host, port = desk.address.rsplit(":", 1)
    reader, writer = await asyncio.open_connection(host, int(port))
    latencies = []
    for change in changes:
        body = json.dumps({"changes": [change]})
        request = (
            f"POST /v1/writes HTTP/1.1\r\nHost: {desk.address}\r\n"
            f"Authorization: Bearer {desk.token}\r\nIdempotency-Key: {secrets.token_hex(12)}\r\n"
            f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n{body}"
        )
        start = time.monotonic()
        writer.write(request.encode())
        head = (await reader.readuntil(b"\r\n\r\n")).lower()
        response = await reader.readexactly(int(head.split(b"content-length:")[1].split()[0]))
        if head.split()[1] != b"200":
            sys.exit(f"a write has failed: {response!r}")

        latencies.append(time.monotonic() - start)
        if time.monotonic() > deadline:
            break
    writer.close()
    return latencies


def measure(desk: Desk, changes: Iterable[Change], callers: int, seconds: float) -> Cost:
    """Sends each of `changes` as a request of its own, until they or the time run out."""
    remaining = iter(changes)
    pids = [desk.pid, *desk.ledger.pids]
    requests = desk.ledger.requests()
    used = processor_seconds(pids)
    start = time.monotonic()

    async def call_together() -> list[list[float]]:
        calls = (call(desk, remaining, start + seconds) for _ in range(callers))
        return await asyncio.gather(*calls)

    latencies = [latency for own in asyncio.run(call_together()) for latency in own]
    count = len(latencies)
    return Cost(
        writes=count,
        per_second=count / (time.monotonic() - start),
        median_ms=1000 * median(latencies),
        processor_ms=1000 * (processor_seconds(pids) - used) / count,
        requests=(desk.ledger.requests() - requests) / count,
    )
