"""Parses the server-sent events of `/v1/events` (see docs/use/http.md)."""

import time
from collections.abc import Iterator
from http.client import HTTPResponse

from .connections import TimedResponse

EVENT_BYTES_MAX = 8 << 20
BATCH_BYTES_MAX, BATCH_SECONDS_MAX = 512 << 10, 0.1
"""How much of a busy stream is collected. Members send 16 KiB at a time, but a proof costs a
request and contains whole groups, so it should cover many more events than that."""
SILENCE = 12.0
"""Seconds after which a silent stream is considered dead. Members send a keep-alive every 10."""

Message = dict[bytes, bytes]
"""The fields of a server-sent event. A keep-alive has one field with an empty name."""


def read_arrived(response: HTTPResponse) -> bytes:
    """Waits for some bytes, and returns them with those that have arrived behind them."""
    data, deadline = bytearray(), time.monotonic() + BATCH_SECONDS_MAX
    while piece := response.read1(BATCH_BYTES_MAX - len(data)):
        data += piece
        is_due = len(data) >= BATCH_BYTES_MAX or time.monotonic() > deadline
        if is_due or not (isinstance(response, TimedResponse) and response.has_more()):
            break
    return bytes(data)


def batches(response: HTTPResponse) -> Iterator[list[Message]]:
    """Yields the messages that arrive together, so that one proof can cover all of them."""
    held, deadline = b"", time.monotonic() + SILENCE
    while len(held) <= EVENT_BYTES_MAX and time.monotonic() < deadline:
        piece = read_arrived(response)
        if not piece:
            return
        *whole, held = (held + piece).split(b"\n\n")
        lines = ([line.partition(b":") for line in text.split(b"\n") if line] for text in whole)
        messages = ({name: value.strip() for name, _, value in fields} for fields in lines)
        if batch := [it for it in messages if it.keys() & {b"", b"id", b"data"}]:
            yield batch
            deadline = time.monotonic() + SILENCE
