"""Finds the closing that has made members reject a read (see docs/use/closing.md)."""

from datetime import datetime

from .answers import Closing
from .disclosure import KEY_BYTES_MAX
from .errors import AccessError, Refused
from .interface import ClientInterface
from .proofs import Page
from .records import Query


def closing_of(client: ClientInterface, query: Query, error: Refused) -> tuple[Closing, datetime]:
    """Returns the closing in which `query` starts and the time of its proof, or raises `error`."""
    closed = closing_at(client, query) if error.code == "closed" else None
    if not closed:
        raise error
    return closed[0], closed[1].time


def closing_at(client: ClientInterface, query: Query) -> tuple[Closing, Page[Closing]] | None:
    """Returns the closing in which `query` starts and its proof, if its keys are being dropped.

    A ledger that cannot be asked about closings counts as having none.
    """
    key = query.first_key()
    if key is None:
        return None
    try:
        page: Page[Closing] = client.page(Query("closings", key[:KEY_BYTES_MAX], None, 1))
    except (AccessError, Refused):
        return None
    for closing in page.items:
        if key.startswith(closing.prefix) and closing.phase in ("dropping", "closed"):
            return closing, page
    return None
