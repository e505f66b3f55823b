"""Runs independent requests at the same time, so that they share one round trip."""

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from contextvars import copy_context
from typing import TypeVar

from .cancellation import CURRENT, Scope, check

T = TypeVar("T")


def start(work: Callable[[], T], scope: Scope) -> Future[T]:
    """Runs `work` in `scope`, on a thread that does not keep the process alive."""
    future: Future[T] = Future()

    def run() -> None:
        try:
            with scope.entered():
                future.set_result(work())
        except BaseException as error:
            future.set_exception(error)

    try:
        threading.Thread(target=copy_context().run, args=(run,), daemon=True).start()
    except RuntimeError:
        # The system has no thread left.
        run()
    return future


@contextmanager
def alongside(*works: Callable[[], T]) -> Iterator[list[Future[T]]]:
    """Runs `works` during the body, and cancels those that have not ended with it."""
    scope = Scope()
    try:
        with (CURRENT.get() or Scope()).calling(scope.cancel):
            check()
            yield [start(work, scope) for work in works]
    finally:
        scope.cancel()
