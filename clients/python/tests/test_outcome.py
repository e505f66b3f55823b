"""The outcome of a put, which replaces a more costly `Future`."""

import threading
import unittest

from consortium import Error
from consortium.cancellation import Cancelled
from consortium.outcome import Outcome


class Outcomes(unittest.TestCase):
    def test_only_the_first_end_of_a_put_counts_and_each_callback_runs_once(self) -> None:
        outcome, calls = Outcome(), list[str]()
        outcome.on_end(lambda: calls.append("before"))
        other = threading.Thread(target=outcome.cancel)
        other.start()
        self.assertRaises(Cancelled, outcome.result)
        other.join()
        outcome.end(Error("late"))
        outcome.on_end(lambda: calls.append("after"))
        self.assertRaises(Cancelled, outcome.result)
        self.assertEqual(sorted(calls), ["after", "before"])
