"""Keeps a client's list of members equal to the committee while the membership changes.

Each entry is a slot, which belongs to one identity for as long as that has a seat. Newcomers take
the slots that others have left, so that a member does not become a second witness in a running
call by changing its identity.

Invariant: the list changes only after a complete survey, so faulty members cannot shorten it.
"""

import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from http.client import HTTPException, HTTPResponse

from .errors import AccessError
from .member import GET, Content, Member
from .members import FAILURES, Members
from .sessions import Session, unverified_tls
from .survey import Surveyor

SURVEY_EVERY, SURVEY_AFTER_FAILURE = 60.0, 5.0
"""The seconds between surveys while the client is in use, and while a member fails."""


class Table:
    """Fills `members` with a slot for each member that accepts keys, and keeps them current."""

    def __init__(self, surveyor: Surveyor, members: Members) -> None:
        self.surveyor, self._members = surveyor, members
        self._slots: list[Slot] = []
        self._surveying: threading.Thread | None = None
        greeted = surveyor.confirm(members.timeout).greeted
        self._surveyed = time.monotonic()
        self._assign()
        listed = {it.identity for url, it in greeted.items() if url in surveyor.listed}
        for slot in self._slots:
            if slot.identity in listed:
                members.prefer(slot)

    def session(self, identity: str, seconds: float) -> Session:
        self._survey_after(SURVEY_EVERY)
        try:
            return self._open(identity, seconds)
        except ConnectionError:
            self._survey_after(SURVEY_AFTER_FAILURE)
            raise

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

    def _assign(self) -> None:
        is_seated, slots = self.surveyor.is_seated, self._slots
        vacant = [it for it in slots if not is_seated(it.identity)]
        for identity, url in self.surveyor.reachable().items():
            if any(it.identity == identity for it in slots):
                continue
            if vacant:
                # A slot that is still in use may be this member's own, under its old identity.
                vacant.sort(key=lambda it: it in self._members.order)
                vacant.pop().identity = identity
            else:
                slots.append(Slot(self, identity, url))
        self._members.replace([it for it in slots if it not in vacant])

    def _survey(self) -> None:
        if self.surveyor.survey(time.monotonic() + SURVEY_EVERY).is_complete:
            self._assign()

    def _survey_after(self, seconds: float) -> None:
        with self.surveyor.lock:
            now = time.monotonic()
            is_running = self._surveying and self._surveying.is_alive()
            if now >= self._surveyed + seconds and not is_running:
                self._surveying = threading.Thread(target=self._survey, daemon=True)
                self._surveyed = now
                self._surveying.start()


class Slot(Member):
    """One position in a client's list of members. It sends everything through a session."""

    def __init__(self, table: Table, identity: str, url: str) -> None:
        super().__init__(url, unverified_tls(), None)
        self._table, self.identity, self.has_credentials = table, identity, True

    @contextmanager
    def open(self, path: str, seconds: float, content: Content = GET) -> Iterator[HTTPResponse]:
        start, sessions = time.monotonic(), self._table.surveyor.sessions
        with ExitStack() as stack:
            while True:
                session = self._table.session(self.identity, seconds)
                self.url, self.host = session.url, session.host
                self.connections = session.connections
                try:
                    response = stack.enter_context(session.open(path, seconds, content))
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
