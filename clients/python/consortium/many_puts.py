"""Performs a call of `put_many`, and collects the outcome of each of its puts."""

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Any

from . import sealing
from .encoding import Text, raw
from .errors import Error, Incomplete, Unreachable
from .interface import ClientInterface
from .operations import encode_put
from .put_queue import NOT_SENT, PutQueue, waiting_for
from .results import Result


def put_many(
    client: ClientInterface,
    queue: PutQueue,
    entries: Mapping[Any, Text] | Iterable[tuple[Text, Text]],
) -> list[Result]:
    """Implements `Client.put_many`."""
    given = entries.items() if isinstance(entries, Mapping) else entries
    pairs, call = [(raw(key), raw(value)) for key, value in given], object()
    for key, count in Counter(key for key, _ in pairs).most_common(1):
        if count > 1:
            raise ValueError(f"the key {key!r} is given twice, but puts execute in any order")
    results: list[Result | Error] = []
    is_cut_off = False
    with waiting_for([queue.add(key, value, call) for key, value in pairs], queue) as outcomes:
        for (key, value), outcome in zip(pairs, outcomes, strict=True):
            try:
                result = outcome.result()
                if not result and is_cut_off:
                    raise Unreachable(NOT_SENT)
                results.append(result or sealing.submit(client, encode_put(key, value), None))
            except Error as error:
                is_cut_off |= isinstance(error, Unreachable)
                results.append(error)
    done = [it for it in results if isinstance(it, Result)]
    if len(done) < len(results):
        raise Incomplete(results)
    return done
