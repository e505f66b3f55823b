"""Finds the closing that has made members reject a read (see docs/use/closing.md)."""

from datetime import datetime
from typing import cast

from .answers import Closing
from .disclosure import KEY_BYTES_MAX
from .errors import AccessError, Refused
from .interface import ClientInterface
from .records import Query


def closing_of(client: ClientInterface, query: Query, error: Refused) -> tuple[Closing, datetime]:
    """Returns the closing in which `query` starts and the time of its proof, or raises `error`."""
    key = query.first_key()
    if error.code != "closed" or key is None:
        raise error
    try:
        page = client.page(Query("closings", key[:KEY_BYTES_MAX], None, 1))
    except (AccessError, Refused):
        raise error from None
    for closing in cast(tuple[Closing, ...], page.items):
        if key.startswith(closing.prefix) and closing.phase in ("dropping", "closed"):
            return closing, page.time
    raise error
