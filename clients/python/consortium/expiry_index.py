"""Deletes old saved ids, at a cost that does not depend on how many there are.

A saved id is still useful after its transaction has expired, because a late retry is then rejected
instead of being signed again. So ids are deleted only to make room, oldest first.

Each saved id has an empty file named EXPIRY-DIGEST in one of many small directories (buckets),
which its digest selects. A new id lists only its own bucket, and processes need no lock. The Rust
client maintains the same index.
"""

import json
import os
from contextlib import suppress
from pathlib import Path

from .errors import Error

BUCKETS = 1024
BUCKET_IDS = 64
"""The number of ids in a bucket from which expired ones are deleted."""
BUCKET_IDS_MAX = 4 * BUCKET_IDS
"""The number of unexpired ids in a bucket at which new ones are rejected."""


def add(index: Path, saved: Path, expiry: int, height: int) -> None:
    """Adds the file `saved` to `index`, in place of an id that expired before `height`."""
    bucket = index / str(int.from_bytes(bytes.fromhex(saved.stem)[:2], "little") % BUCKETS)
    bucket.mkdir(mode=0o700, parents=True, exist_ok=True)
    names = (name.partition("-") for name in os.listdir(bucket))
    entries = sorted((int(last), digest) for last, _, digest in names if last.isdecimal())
    expired = [entry for entry in entries if entry[0] < height]
    if len(entries) - len(expired) >= BUCKET_IDS_MAX:
        advice = "wait until some expire, or use another home directory"
        raise Error(f"{saved.parent} contains too many ids that have not expired; {advice}")
    for last, digest in expired[: max(len(entries) + 1 - BUCKET_IDS, 0)]:
        path = saved.with_name(f"{digest}.json")
        # The entry may come from a process that lost the race to save this id, so check the file.
        with suppress(FileNotFoundError, ValueError):
            if json.loads(path.read_bytes())["expiry"] <= last:
                path.unlink()
        (bucket / f"{last}-{digest}").unlink(missing_ok=True)
    (bucket / f"{expiry}-{saved.stem}").touch()
