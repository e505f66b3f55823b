"""Parses the server-sent events of `/v1/events` (see docs/use/http.md)."""

import time
from collections.abc import Iterator
from http.client import HTTPResponse

EVENT_BYTES_MAX = 8 << 20
SILENCE = 12.0
"""Seconds after which a silent stream is considered dead. Members send a keep-alive every 10."""

Message = dict[bytes, bytes]
"""The fields of a server-sent event. A keep-alive has one field with an empty name."""


def batches(response: HTTPResponse) -> Iterator[list[Message]]:
    """Yields the messages that arrive together, so that one proof can cover all of them."""
    held, deadline = b"", time.monotonic() + SILENCE
    while len(held) <= EVENT_BYTES_MAX and time.monotonic() < deadline:
        piece = response.read1(1 << 16)
        if not piece:
            return
        *whole, held = (held + piece).split(b"\n\n")
        lines = ([line.partition(b":") for line in text.split(b"\n") if line] for text in whole)
        messages = ({name: value.strip() for name, _, value in fields} for fields in lines)
        if batch := [it for it in messages if it.keys() & {b"", b"id", b"data"}]:
            yield batch
            deadline = time.monotonic() + SILENCE
