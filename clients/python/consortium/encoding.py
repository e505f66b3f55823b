"""The binary encoding of everything that is signed or hashed.

Integers are little-endian, and a variable-length field (a "part") is prefixed with its length. See
docs/reference/formats.md.
"""

import json
from collections import Counter
from datetime import UTC, datetime, timedelta
from typing import Any

from .errors import ProofError, need

Text = str | bytes
"""A key or a value: arbitrary bytes, or a string that is encoded as UTF-8."""

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
LAST_US = 253_402_300_799_999_999


def raw(data: Text) -> bytes:
    if isinstance(data, bytes):
        return data
    if not isinstance(data, str):
        raise TypeError(f"keys and values must be str or bytes, not {type(data).__name__}")
    return data.encode()


def u(bits: int, *numbers: int) -> bytes:
    """Encodes unsigned integers of `bits` bits each."""
    if len(numbers) == 1:
        return numbers[0].to_bytes(bits // 8, "little")
    return b"".join([number.to_bytes(bits // 8, "little") for number in numbers])


def part(data: Text, bits: int = 32) -> bytes:
    """Prefixes `data` with its length."""
    data = raw(data)
    return len(data).to_bytes(bits // 8, "little") + data


def without_repeats(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) < len(pairs):
        [(name, _)] = Counter(name for name, _ in pairs).most_common(1)
        raise ValueError(f"the JSON repeats the field {name!r}")
    return fields


DECODER = json.JSONDecoder(object_pairs_hook=without_repeats)


def parse_json(text: Text | bytearray) -> Any:
    """Parses JSON and rejects a repeated field, because parsers disagree about which one counts."""
    if not isinstance(text, str):
        text = text.decode(json.detect_encoding(text), "surrogatepass")
    return DECODER.decode(text)


def decode(text: str, encoding: str) -> bytes:
    """Returns the bytes of a JSON string whose `encoding` is `hex` or `utf8`."""
    return bytes.fromhex(text) if encoding == "hex" else text.encode()


def fixed(digits: str, size: int = 32) -> bytes:
    """Decodes a fixed-size field. The size check stops bytes from moving between hashed fields."""
    data = bytes.fromhex(digits)
    if len(data) != size:
        raise ProofError(f"a field has {len(data)} bytes instead of {size}")
    return data


def statement(tag: str, chain: bytes, *fields: bytes) -> bytes:
    """Returns the bytes that a signature of the kind `tag` covers."""
    return f"consort/{tag}".encode().ljust(16, b"\0") + b"\1" + chain + b"".join(fields)


def time_of(microseconds: int) -> datetime:
    """Converts a Unix time in microseconds, clamped to the end of the year 9999."""
    return EPOCH + timedelta(microseconds=min(microseconds, LAST_US))


class Reader:
    """Decodes fields one after another. Raises `ProofError` if the bytes are malformed."""

    def __init__(self, data: bytes) -> None:
        self._data, self._at = data, 0

    @property
    def left(self) -> int:
        return len(self._data) - self._at

    def take(self, size: int) -> bytes:
        start, end = self._at, self._at + size
        if end > len(self._data):
            raise ProofError("the data is truncated")
        self._at = end
        return self._data[start:end]

    def u(self, bits: int) -> int:
        return int.from_bytes(self.take(bits // 8), "little")

    def flag(self) -> bool:
        flag = self.u(8)
        need(flag < 2, "a flag is neither 0 nor 1")
        return flag == 1

    def part(self, bits: int = 32) -> bytes:
        return self.take(int.from_bytes(self.take(bits // 8), "little"))

    def end(self) -> None:
        need(not self.left, "the data has trailing bytes")
