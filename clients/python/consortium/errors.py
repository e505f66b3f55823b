"""The exceptions of this package, and what each one says about the state of the ledger."""

from collections.abc import Sequence

from .invisible import printable


class Error(Exception):
    """The base of all exceptions here, except those for an argument of the wrong type."""

    code: str = "other"
    """The name of the cause, such as `denied`. Branch on this, and not on the message."""
    key: bytes | None = None
    """The key at which the call has failed, if one key is at fault and it is known."""

    def __str__(self) -> str:
        # Messages quote members and other users, whose text must not control a terminal.
        return printable(super().__str__())

    def __reduce__(self) -> tuple[object, ...]:
        # By default, unpickling calls `__init__(*self.args)`, which does not fit all subclasses.
        return restore, (type(self), self.args), self.__dict__


def restore(kind: type[Error], args: tuple[object, ...]) -> Error:
    """Recreates a pickled error without calling its constructor."""
    error = kind.__new__(kind)
    error.args = args
    return error


class InvalidArgument(Error, ValueError):
    """An argument is invalid, such as an empty key, so nothing was sent."""

    code = "invalid"


class ProofError(Error):
    """A proof is invalid, or does not answer the request. Its source is at fault."""

    code = "unproved"


class Refused(Error):
    """The request was not accepted. Most codes are those of the HTTP API, such as `pruned`."""

    field: str | None = None
    """The field of the record that is at fault, if there is one."""
    retry_after_ms: int | None = None
    """The time after which a retry may succeed."""


class AccessError(Error):
    """Too few members are left, because the others rejected the credentials or failed TLS.

    `code` is `unauthenticated` (a missing, unknown, expired or revoked credential), `forbidden` (a
    missing scope), `proof_withheld` (the proof would show keys outside the scope),
    `proxy_too_large` (the request exceeds a proxy's body limit) or `tls`.
    """


class Rejected(Error):
    """A transaction is recorded in a block, but changed nothing. `code` says why: `denied`, ..."""

    height: int | None = None
    """The height of that block."""
    rule: str | None = None
    """The message of the business rule that rejected it, if `code` is `rule`."""


class Unreachable(Error):
    """The call timed out or was stopped. A write may still execute, so repeat it with its id."""


class NotCurrent(Unreachable):
    """No quorum has confirmed that a read has the newest state, so it returned nothing."""


class Incomplete(Error):
    """Some puts of `put_many` failed. `results` has each put's `Written` or error, in order."""

    def __init__(self, results: Sequence[object]) -> None:
        errors = [result for result in results if isinstance(result, Error)]
        super().__init__(f"{len(errors)} of {len(results)} puts failed, the first with {errors[0]}")
        self.results = results


class NoValue(Error):
    """The call needs a value or its proof, and there is none. `code` is the entry's content."""


class Forgotten(NoValue):
    """The owner of the space has erased this value."""


class ProofHasNeighbours(Error):
    """A proof file would also show other records, because their page is from before format 7."""


class UnusableFile(Error, OSError):
    """The client cannot read a key or its credentials, or cannot keep its files."""


class SigningWarning(UserWarning):
    """An operation that was signed may not do what it seems to do."""


def need(holds: object, what: str) -> None:
    """Raises `ProofError` with the message `what` unless `holds` is true."""
    if not holds:
        raise ProofError(what)
