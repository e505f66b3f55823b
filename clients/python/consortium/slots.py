"""Keeps a fixed list of `Member`s pointed at current members while the membership changes.

Each entry is a slot, which passes to a member without one when its own member leaves or fails. A
member cannot answer through two slots within one call, in which it would count as two witnesses.
"""

import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from http.client import HTTPException, HTTPResponse

from .errors import AccessError
from .member import OCTETS, Member
from .members import FAILURES
from .sessions import Session, unverified_tls
from .survey import Surveyor

SURVEY_EVERY, SURVEY_AFTER_FAILURE = 60.0, 5.0
"""The seconds between surveys while the client is in use, and while a member fails."""
RESERVED_SECONDS = 300.0
"""How long a member that has lost a slot cannot get a different one. It outlasts a call."""


def discover_members(surveyor: Surveyor, seconds: float) -> list[Member]:
    """Returns a slot for each member that accepts keys, beginning with the listed ones."""
    greeted, urls = surveyor.confirm(seconds).greeted, surveyor.reachable()
    first = {it.identity for url, it in greeted.items() if url in surveyor.listed}
    table = Table(surveyor, sorted(urls, key=lambda it: it not in first))
    return [Slot(table, index, urls[it]) for index, it in enumerate(table.holders)]


class Table:
    """The identity that holds each slot."""

    def __init__(self, surveyor: Surveyor, holders: list[str]) -> None:
        self.surveyor, self.holders = surveyor, holders
        # The slot that each former holder had, and when it lost it.
        self._former: dict[str, tuple[int, float]] = {}
        self._surveyed = time.monotonic()
        self._surveying: threading.Thread | None = None

    def session(self, slot: int, seconds: float) -> Session:
        self._survey_after(SURVEY_EVERY)
        try:
            return self._open(self.holders[slot], seconds)
        except ConnectionError:
            self._survey_after(SURVEY_AFTER_FAILURE)
            if not self._pass_on(slot):
                raise
        return self._open(self.holders[slot], seconds)

    def _open(self, identity: str, seconds: float) -> Session:
        surveyor = self.surveyor
        session = surveyor.sessions.get(identity)
        if session and session.is_fresh and surveyor.is_seated(identity):
            return session
        url = surveyor.reachable().get(identity)
        try:
            session = surveyor.open(url, seconds) if url else None
        except FAILURES as error:
            # Nobody has been authenticated yet, so this must not count as a member's rejection.
            raise ConnectionError(str(error)) from None
        if not session or session.identity != identity:
            raise ConnectionError("the member has moved, or has left the committee")
        surveyor.keep(session)
        return session

    def _pass_on(self, slot: int) -> bool:
        """Gives `slot` to the member that has waited longest, if any may have it."""
        with self.surveyor.lock:
            now = time.monotonic()
            former = {
                it: had for it, had in self._former.items() if now < had[1] + RESERVED_SECONDS
            }
            free = (it for it in self.surveyor.reachable() if it not in self.holders)
            waiting = sorted((former.get(it, (slot, 0.0)), it) for it in free)
            for (had, _), identity in waiting:
                if had == slot:
                    self._former = former | {self.holders[slot]: (slot, now)}
                    self.holders[slot] = identity
                    return True
            return False

    def _survey_after(self, seconds: float) -> None:
        with self.surveyor.lock:
            now = time.monotonic()
            is_running = self._surveying and self._surveying.is_alive()
            if now >= self._surveyed + seconds and not is_running:
                survey, deadline = self.surveyor.survey, now + SURVEY_EVERY
                self._surveying = threading.Thread(target=survey, args=[deadline], daemon=True)
                self._surveyed = now
                self._surveying.start()


class Slot(Member):
    """One position in a client's list of members. It sends everything through a session."""

    def __init__(self, table: Table, index: int, url: str) -> None:
        super().__init__(url, unverified_tls(), None)
        self._table, self._index, self.has_credentials = table, index, True

    @contextmanager
    def open(
        self,
        path: str,
        seconds: float,
        method: str = "GET",
        body: bytes | None = None,
        media: str = OCTETS,
    ) -> Iterator[HTTPResponse]:
        start, sessions = time.monotonic(), self._table.surveyor.sessions
        with ExitStack() as stack:
            while True:
                session = self._table.session(self._index, seconds)
                self.url, self.host = session.url, session.host
                self.connections = session.connections
                try:
                    response = stack.enter_context(session.open(path, seconds, method, body, media))
                    break
                except (OSError, HTTPException):
                    sessions.pop(session.identity, None)
                    raise
                except AccessError as error:
                    # The member may have changed its certificate, its clock or its identity.
                    if error.code not in ("unauthenticated", "tls") or session.opened >= start:
                        raise
                    sessions.pop(session.identity, None)
            if response.status in (502, 503):
                sessions.pop(session.identity, None)
            yield response
