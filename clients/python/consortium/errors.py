"""What can go wrong, and what is known of the ledger afterwards."""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from .proofs import Result


class Error(Exception):
    """Anything that this package raises, but for wrong arguments and files that cannot be read."""

    def __str__(self) -> str:
        # Messages quote members and other users, whose text must not control a terminal.
        return "".join(it if it.isprintable() else ascii(it)[1:-1] for it in super().__str__())

    def __reduce__(self) -> tuple[object, ...]:
        # By default, unpickling calls `__init__(*self.args)`, which does not fit the subclasses.
        return restore, (type(self), self.args), self.__dict__


def restore(kind: type[Error], args: tuple[object, ...]) -> Error:
    """Recreates a pickled error without calling its constructor."""
    return kind.__new__(kind, *args)


class ProofError(Error):
    """A proof shows nothing, or something else than was asked. Whoever gave it is at fault."""


class Refused(Error):
    """The members say no, with the `code` of their HTTP answer: `pruned`, `conflict`, ..."""

    retry_after = 0.0
    """Seconds after which it may pass."""

    def __init__(self, status: int, code: str, message: str) -> None:
        super().__init__(f"{code}: {message}")
        self.status, self.code = status, code


class Rejected(Error):
    """A transaction stands in its block and changed nothing: `code` is `denied`, `unmet`, ..."""

    def __init__(self, result: "Result") -> None:
        why = result.value.decode(errors="replace") if 6 <= result.code < 256 else ""
        super().__init__(f"{result.code_name}: {why}" if why else result.code_name)
        self.result, self.code = result, result.code_name


class Unreachable(Error):
    """No answer in time. A transaction may still execute: pass `signed` to `Client.send`."""

    signed: bytes | None = None


class Forgotten(Error):
    """The owner of the space had this value erased."""


class StaleWarning(UserWarning):
    """A read is verified, but may be out of date. The message says how old its block is."""


def need(holds: object, what: str) -> None:
    """Refuses a proof because of `what`, unless something holds."""
    if not holds:
        raise ProofError(what)
