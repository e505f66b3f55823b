"""Makes calls of the Rust client, waits for them, and turns their errors into exceptions.

Each call of this package is written once, as a coroutine. In an `AsyncClient` it waits through the
event loop. In a `Client` it blocks instead and never suspends, so `finish` can run it without a
loop. The native module is imported on first use, because the verifier must work without it.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import wraps
from itertools import count
from typing import TYPE_CHECKING, Any, Concatenate, Generic, ParamSpec, TypeVar
from weakref import WeakKeyDictionary

from . import errors
from .disclosure import ConfidentialError

if TYPE_CHECKING:
    from ._native import Call, Handle

A = TypeVar("A")
P = ParamSpec("P")
R = TypeVar("R")

Fields = dict[str, Any]
"""The arguments or the result of a call, as src/business/bindings/core/README.md lists them."""
Wait = Callable[["Call"], Awaitable[None]]
"""Returns once a call has ended. If it is interrupted or cancelled, the call goes on."""

EXCEPTIONS: dict[str, type[errors.Error]] = {
    "access": errors.AccessError,
    "cancelled": errors.Unreachable,
    "file": errors.UnusableFile,
    "invalid": errors.InvalidArgument,
    "neighbours": errors.ProofHasNeighbours,
    "no_value": errors.NoValue,
    "not_current": errors.NotCurrent,
    "proof": errors.ProofError,
    "refused": errors.Refused,
    "rejected": errors.Rejected,
    "unreachable": errors.Unreachable,
}
DETAILS = ("code", "field", "height", "key", "retry_after_ms", "rule")


def exception(failure: Fields) -> errors.Error:
    kind, code, message = failure["kind"], failure["code"], failure["message"]
    if kind in ("refused", "access"):
        message = f"{code}: {message}"
    if failure.get("help"):
        message += f"; {failure['help']}"

    error: errors.Error
    if kind == "confidential":
        error = ConfidentialError(code, message)
    elif kind == "no_value" and code == "forgotten":
        error = errors.Forgotten(message)
    else:
        error = EXCEPTIONS.get(kind, errors.Error)(message)
    vars(error).update((name, failure[name]) for name in DETAILS if name in failure)
    return error


def call_now(target: "Handle | None", method: str, **arguments: object) -> Any:
    """Makes a call that uses no network."""
    from . import _native

    try:
        return _native.call_now(target, method, arguments)
    except _native.Failure as failure:
        raise exception(failure.args[0]) from None


def start(target: "Handle", method: str, arguments: Fields) -> "Call":
    from ._native import Call

    return Call(target, method, arguments)


def result_of(call: "Call") -> Any:
    """Returns the result of a call that has ended, or raises its error."""
    from ._native import Failure

    try:
        return call.result()
    except Failure as failure:
        raise exception(failure.args[0]) from None


async def complete(call: "Call", wait: Wait) -> Any:
    """Waits for the result of `call`. Ctrl-C or a cancellation also stops the call."""
    try:
        await wait(call)
    except BaseException:
        call.cancel()
        raise
    return result_of(call)


async def wait_blocking(call: "Call") -> None:
    call.wait()


async def wait_in_loop(call: "Call") -> None:
    loop = asyncio.get_running_loop()
    if loop not in WAITERS:
        WAITERS[loop] = LoopWaiter(loop)
    await WAITERS[loop].wait(call, loop.create_future())


class LoopWaiter:
    """Wakes the tasks of one event loop when their calls end. It needs no thread."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        from ._native import Inbox

        self._inbox = Inbox()
        self._numbers = count()
        self._futures: dict[int, asyncio.Future[None]] = {}
        loop.add_reader(self._inbox.fileno(), self._wake)

    async def wait(self, call: "Call", future: asyncio.Future[None]) -> None:
        number = next(self._numbers)
        call.watch(self._inbox, number)
        self._futures[number] = future
        try:
            await future
        finally:
            del self._futures[number]

    def _wake(self) -> None:
        for number in self._inbox.drain():
            future = self._futures.get(number)
            if future and not future.done():
                future.set_result(None)


WAITERS: WeakKeyDictionary[asyncio.AbstractEventLoop, LoopWaiter] = WeakKeyDictionary()


def finish(work: Awaitable[R]) -> R:
    """Runs a coroutine that only waits with `wait_blocking`."""
    try:
        next(work.__await__())
    except StopIteration as stop:
        result: R = stop.value
        return result
    raise AssertionError("a blocking call has suspended")


class Blocking(Generic[A]):
    """The blocking form of an asynchronous object, which must wait with `wait_blocking`."""

    def __init__(self, inner: A) -> None:
        self._inner = inner


def blocking(
    method: Callable[Concatenate[A, P], Awaitable[R]],
) -> Callable[Concatenate[Blocking[A], P], R]:
    """Returns a blocking method with the arguments, result and documentation of `method`."""

    @wraps(method)
    def call(self: Blocking[A], /, *args: P.args, **kwargs: P.kwargs) -> R:
        return finish(method(self._inner, *args, **kwargs))

    return call
