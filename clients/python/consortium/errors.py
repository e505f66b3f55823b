"""The exceptions of this package, and what each one says about the state of the ledger."""

import inspect
import re
import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .invisible import printable
from .results import Result


class Error(Exception):
    """The base of all exceptions here, except those for invalid arguments and unreadable files."""

    def __str__(self) -> str:
        # Messages quote members and other users, whose text must not control a terminal.
        return printable(super().__str__())

    def __reduce__(self) -> tuple[object, ...]:
        # By default, unpickling calls `__init__(*self.args)`, which does not fit the subclasses.
        return restore, (type(self), self.args), self.__dict__


def restore(kind: type[Error], args: tuple[object, ...]) -> Error:
    """Recreates a pickled error without calling its constructor."""
    return kind.__new__(kind, *args)


class ProofError(Error):
    """A proof is invalid, or does not answer the request. Its source is at fault."""


class Refused(Error):
    """The request was not accepted. `code` is the HTTP API's error code, such as `pruned`."""

    retry_after = 0.0
    """The seconds after which a retry may succeed."""

    def __init__(self, status: int, code: str, message: str) -> None:
        super().__init__(f"{code}: {message}")
        self.status, self.code = status, code


class AccessError(Error):
    """Too few members are left, because the others rejected the credentials or failed TLS.

    `causes` says for each of those members' URLs what went wrong. `code` is the most common cause:
    `unauthenticated` (a missing, unknown, expired or revoked credential), `forbidden` (a missing
    scope), `proof_withheld` (the proof would show keys outside the scope), `proxy_too_large` (the
    request exceeds a proxy's body limit) or `tls`. After a write, `signed` has the transaction if
    it was sent to any member.
    """

    signed: bytes | None = None

    def __init__(self, code: str, causes: dict[str, str]) -> None:
        urls: dict[str, list[str]] = {}
        for url, cause in causes.items():
            urls.setdefault(cause, []).append(url)
        each = "; ".join(f"{', '.join(those)}: {cause}" for cause, those in urls.items())
        super().__init__(f"{code}: {each}")
        self.code, self.causes = code, causes


class Rejected(Error):
    """A transaction is recorded in a block, but changed nothing. `code` says why: `denied`, ..."""

    key: bytes | None = None
    """The key at which a transaction or an agreement failed, if it could be found out."""

    def __init__(self, result: Result) -> None:
        has_reason = result.code == 3 or 6 <= result.code < 256
        why = result.value.decode(errors="replace") if has_reason else ""
        super().__init__(f"{result.code_name}: {why}" if why else result.code_name)
        self.result, self.code = result, result.code_name

    @property
    def rule(self) -> str | None:
        """The message of the business rule that rejected it, if `code` is `rule`."""
        return rule_in(self.code, self.result.value)


class Unreachable(Error):
    """The call timed out, or a write lost access to the members after it had been sent.

    A write may still execute, so retry it with `Client.send(signed)`.
    """

    signed: bytes | None = None


class NotCurrent(Unreachable):
    """No quorum has confirmed that a read has the newest state, so it returned nothing.

    `height` is that of the newest proved state, if there is one. A read `at` that height needs no
    quorum.
    """

    code = "not_current"

    def __init__(self, details: str, height: int | None = None) -> None:
        super().__init__(f"no quorum has confirmed that the answer is current ({details})")
        self.height = height


class Incomplete(Error):
    """Some puts of `put_many` failed. `results` has each put's result or error, in order."""

    def __init__(self, results: list[Result | Error]) -> None:
        errors = [it for it in results if isinstance(it, Error)]
        super().__init__(f"{len(errors)} of {len(results)} puts failed, the first with {errors[0]}")
        self.results = results


class Forgotten(Error):
    """The owner of the space has erased this value."""


class ProofHasNeighbours(Error):
    """A proof file would also show other records, because their page is from before format 7."""

    def __init__(self) -> None:
        super().__init__(
            "the proof would also show other records that the ledger stores next to this one. "
            "Move the ledger to format 7, or use with_neighbours if the recipient may see them"
        )


class UnusableHome(Error, OSError):
    """The client cannot keep its files."""


class EpochWarning(UserWarning):
    """A confidential write met a new epoch. A removed reader can open the rejected attempt."""


class SigningWarning(UserWarning):
    """An operation that is about to be signed may not do what it seems to do."""


def maybe_executed(cause: AccessError) -> Unreachable:
    """Returns the error for a write that lost access after a member may have accepted it."""
    error = Unreachable(f"the write may have executed, but has no proof yet ({cause})")
    error.signed, error.__cause__ = cause.signed, cause
    return error


@contextmanager
def writing_in(folder: Path) -> Iterator[None]:
    """Explains a failure to write in `folder`, which is a part of the client's home directory."""
    try:
        yield
    except OSError as error:
        advice = "set CONSORTIUM_HOME or `home` to a directory in which this user can write"
        what = f"cannot keep the client's files in {folder} ({error.strerror})"
        raise UnusableHome(f"{what}; {advice}") from error


def warn_signer(message: str) -> None:
    warn_caller(message, SigningWarning)


def warn_caller(message: str, category: type[Warning]) -> None:
    """Issues a warning for the line that has called into this package."""
    frame, level = inspect.currentframe(), 1
    while frame and frame.f_globals.get("__package__") == __package__:
        frame, level = frame.f_back, level + 1
    warnings.warn(message, category, level)


def rule_in(code: str, result: bytes) -> str | None:
    """Returns the message of the rule that a result names, if it is a rejection by a rule."""
    rejection = rb'space .*?: rule "([^"]*)" (?:is not met\Z|failed: )'
    found = re.match(rejection, result, re.DOTALL) if code == "rule" else None
    return found[1].decode(errors="replace") if found else None


def need(holds: object, what: str) -> None:
    """Raises `ProofError` with the message `what` unless `holds` is true."""
    if not holds:
        raise ProofError(what)
