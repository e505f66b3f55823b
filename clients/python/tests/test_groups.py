"""Puts that share a signature: what they cost, and that each behaves as if it were alone."""

import asyncio
import json
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest.mock import Mock, patch

from consortium import (
    AsyncClient,
    Client,
    Error,
    Incomplete,
    ProofError,
    Result,
    Unreachable,
)
from consortium.client import asking
from consortium.crypto import is_signed
from consortium.declarations import DECLARATIONS
from consortium.groups import Submission
from consortium.proofs import read_group
from consortium.space_search import page_query

from .ledger import TIMEOUT, Ledger, repeating

SUBMIT = "/v1/transactions?"


def shown_by(result: Result) -> list[bytes]:
    """Returns the operations that a result's proof shows."""
    return [it[2] for it in read_group(bytes.fromhex(result.proof["group"]["bytes"]))]


class Groups(Ledger):
    def setUp(self) -> None:
        # These tests count and change submissions, so a slow one must not be sent again.
        self.enterContext(patch("consortium.members.PATIENCE", TIMEOUT))

    def watching(self) -> tuple[list[str], list[str]]:
        """Returns four addresses, and the list of the paths that are requested from them."""
        seen: list[str] = []

        def note(path: str) -> str:
            seen.append(path)
            return path

        return [self.liar(note, member=member) for member in range(4)], seen

    def changing(self, change: Callable[[dict[str, Any]], object]) -> str:
        """Returns a member that changes its responses to submissions."""

        def tell(path: str, told: bytes) -> bytes:
            if not path.startswith(SUBMIT):
                return told
            response = json.loads(told)
            change(response)
            return json.dumps(response).encode()

        return self.liar(tell=tell)

    def asynchronous(self, urls: list[str] | None = None, **options: Any) -> AsyncClient:
        key = self.client().key
        return AsyncClient(urls or self.urls, self.genesis(), key, timeout=TIMEOUT, **options)

    def outcomes(self, ledger: Client, entries: dict[Any, str]) -> list[Result | Error]:
        with self.assertRaises(Incomplete) as caught:
            ledger.put_many(entries)
        return caught.exception.results

    def assert_written_once(self, keys: list[str]) -> None:
        versions = {it.key.decode(): it.version for it in self.client().list(keys[0][:-1])}
        self.assertEqual(versions, dict.fromkeys(keys, 1))

    def test_concurrent_puts_share_requests_and_signatures_and_each_has_its_proof(self) -> None:
        async def run() -> list[Result]:
            async with self.asynchronous(urls, grouping="directory") as ledger:
                return await asyncio.gather(*(ledger.put(f"many/{n}", str(n)) for n in range(300)))

        urls, seen = self.watching()
        results, genesis = asyncio.run(run()), self.genesis()
        self.assertEqual(len({it.proof["group"]["signature"] for it in results}), 2)
        # On a busy machine, the client asks further members, and repeats slow requests.
        self.assertLessEqual(len(seen), 30, seen)
        for number, result in enumerate(results):
            self.assertEqual(genesis.check(result.proof), result)
            self.assertIn(b"many/%d" % number, result.operation)
        (self.folder / "one.proof").write_text(json.dumps(results[7].proof, indent=2) + "\n")
        self.verb("verify", "--genesis", "ledger/genesis.json", "--proof", "one.proof")

    def put_all(self, urls: list[str], keys: list[str]) -> list[Result | BaseException]:
        async def run() -> list[Result | BaseException]:
            async with self.asynchronous(urls) as ledger:
                puts = (ledger.put(key, "1") for key in keys)
                return await asyncio.gather(*puts, return_exceptions=True)

        return asyncio.run(run())

    def test_by_default_concurrent_puts_share_requests_but_no_proof(self) -> None:
        (urls, seen), genesis = self.watching(), self.genesis()
        keys = [f"bundled/{n}" for n in range(70)]
        for key, result in zip(keys, self.put_all(urls, keys), strict=True):
            assert isinstance(result, Result)
            self.assertIn(key.encode(), result.operation)
            self.assertEqual(shown_by(result), [result.operation])
            self.assertEqual(genesis.check(result.proof), result)
        self.assertLessEqual(len(seen), 30, seen)

    def test_writers_whose_puts_end_together_share_their_next_request_too(self) -> None:
        async def write(ledger: AsyncClient, number: int) -> None:
            for _ in range(4):
                await ledger.put(f"again/{number}", "1")

        async def run() -> None:
            async with self.asynchronous(grouping="any") as ledger:
                await asyncio.gather(*(write(ledger, number) for number in range(32)))

        send = Submission.send
        with patch.object(Submission, "send", autospec=True, side_effect=send) as sent:
            asyncio.run(run())
        self.assertEqual([len(call.args[1]) for call in sent.call_args_list], [32] * 4)

    def test_the_end_of_a_request_does_not_start_puts_that_are_still_being_queued(self) -> None:
        def release_late(groups: int, *, ends_check: bool = False) -> None:
            if ends_check:
                return release(groups, ends_check=True)
            queued.wait(TIMEOUT)
            release(groups)
            released.set()

        ledger, queued, released = self.client(), threading.Event(), threading.Event()
        queue, call = ledger._queue(), object()
        release = queue._release
        with patch.object(queue, "_release", release_late):
            ledger.put("queued/first", "1")
            early = queue.add(b"queued/1", b"1", call)
            queued.set()
            released.wait(TIMEOUT)
            late = queue.add(b"queued/2", b"1", call)
            queue.start()
            results = [early.result(), late.result()]
        self.assertEqual([result and result.neighbours for result in results], [1, 1])

    def test_a_lone_put_costs_four_requests_one_certificate_and_three_attestations(self) -> None:
        urls, seen = self.watching()
        ledger = self.client(urls)

        def cost() -> tuple[int, int]:
            requests, checks = len(seen), is_signed.cache_info().misses
            ledger.put("cheap", "1")
            return len(seen) - requests, is_signed.cache_info().misses - checks

        # The first put needs more, and so can any put on a busy machine.
        costs = (cost() for _ in range(30))
        self.assertTrue(any(requests == 4 and checks <= 7 for requests, checks in costs))

    def test_a_read_verifies_equal_responses_once_and_every_other_one(self) -> None:
        ledger, (path, check) = self.client(), asking(page_query(b""), None)
        told = ledger._members.order[0].ask(path, TIMEOUT)
        member = Mock(ask=lambda *_: told)
        prove = ledger._prover(path, check)
        self.assertIs(prove(member, TIMEOUT), prove(member, TIMEOUT))
        valid = told["proof"]
        later = valid["header"] | {"height": valid["header"]["height"] + 1}
        for change in ({"map": valid["map"][:-2]}, {"key": "00"}, {"header": later}):
            told["proof"] = valid | change
            self.assertRaises(ProofError, prove, member, TIMEOUT)

    def test_a_lone_put_needs_no_request_for_its_height_or_its_proof(self) -> None:
        urls, seen = self.watching()
        ledger = self.client(urls)
        ledger.put("lone", "first")
        seen.clear()
        result = ledger.put("lone", "1")
        # The declarations are read again if a second has passed.
        routes = {path.partition("?")[0] for path in seen if DECLARATIONS.hex() not in path}
        self.assertEqual(routes, {"/v1/spaces", "/v1/transactions"})
        self.assertEqual((self.genesis().check(result.proof), result.neighbours), (result, 0))

    def test_one_stale_page_of_spaces_does_not_stand_for_the_height(self) -> None:
        stale = self.liar(tell=repeating(lambda path: "certified" in path))
        is_silent = threading.Event()
        others = [self.liar(tell=lambda _, it: b"" if is_silent.is_set() else it) for _ in "abc"]
        self.client([stale]).sign(b"\1\1\0\0\0k\0\0\0\0")
        ledger = self.client([stale, *others])
        ledger.sign(b"any")
        self.create_unused_forgettable_space("since/")
        is_silent.set()
        with patch.object(ledger._members, "timeout", 2), self.assertRaises(Unreachable) as caught:
            ledger.put("since/1", "Ann")
        self.assertIsNone(caught.exception.signed)
        is_silent.clear()
        self.assertRaisesRegex(Error, "nothing was sent", ledger.put, "since/1", "Ann")

    def test_threads_that_wait_for_a_check_share_the_next_one(self) -> None:
        def hold(path: str) -> str:
            checking.set()
            queued.wait(TIMEOUT)
            return path

        checking, queued = threading.Event(), threading.Event()
        urls, key = [self.liar(hold) for _ in range(4)], self.client().key
        ledger = Client(urls, self.genesis(), key, timeout=TIMEOUT, grouping="directory")
        with ThreadPoolExecutor(9) as pool:
            first = pool.submit(ledger.put, "threads/first", "1")
            checking.wait(TIMEOUT)
            rest = [pool.submit(ledger.put, f"threads/{n}", "1") for n in range(8)]
            while ledger._puts._count < 9:
                queued.wait(0.01)
            queued.set()
        self.assertEqual([it.result().neighbours for it in (first, *rest)], [0] + [7] * 8)

    def test_a_group_has_one_directory_and_a_bounded_size(self) -> None:
        keys, key = ["a/1", "a/2", "a/b/1", "b/1", "1", "2"], self.client().key
        cases: list[tuple[Any, str, list[int]]] = [
            (None, "1", [1, 1, 0, 0, 1, 1]),
            ("directory", "1", [1, 1, 0, 0, 1, 1]),
            ("any", "1", [5] * 6),
            ("any", "v" * 30_000, [3, 3, 3, 3, 1, 1]),
        ]
        for grouping, value, neighbours in cases:
            ledger = Client(self.urls, self.genesis(), key, timeout=TIMEOUT, grouping=grouping)
            results = ledger.put_many(dict.fromkeys(keys, value))
            self.assertEqual([it.neighbours for it in results], neighbours)

    def test_calls_share_a_proof_only_if_the_client_opts_in(self) -> None:
        async def run(grouping: str | None) -> list[int]:
            async with self.asynchronous(grouping=grouping) as ledger:
                puts = ledger.put("shared/1", "1"), ledger.put("shared/2", "2")
                named = ledger.put("shared/3", "3", id=f"shared {grouping}")
                many = ledger.put_many({"shared/4": ""})
                first, second, alone, [own] = await asyncio.gather(*puts, named, many)
                return [len(shown_by(it)) for it in (first, second, alone, own)]

        self.assertEqual(asyncio.run(run(None)), [1, 1, 1, 1])
        self.assertEqual(asyncio.run(run("directory")), [2, 2, 1, 1])
        self.assertRaisesRegex(ValueError, "grouping", self.asynchronous, grouping="all")

    def test_no_false_result_is_accepted(self) -> None:
        lies: list[Callable[[dict[str, Any]], object]] = [
            lambda it: it["transactions"][1]["result"].update(code=6),
            lambda it: it["transactions"][1]["result"].update(code=False),
            lambda it: it["transactions"][1]["result"].update(value="x"),
            # The puts of a bundle can have the same index in different blocks.
            lambda it: it["transactions"][1].update(
                {name: it["transactions"][0][name] for name in ("height", "index")}
            ),
            lambda it: it["transactions"].reverse(),
            lambda it: it["transactions"].pop(),
            lambda it: it["proof"]["path"].append("00" * 32),
            lambda it: it["proof"]["headers"][0].update(timestamp_us=1),
            lambda it: it["proof"].update(headers={"at": 1}),
            lambda it: it["certificate"]["signatures"].reverse(),
        ]
        for number, lie in enumerate(lies):
            with self.subTest(number):
                outcomes = self.outcomes(self.client([self.changing(lie)]), {"l/1": "", "l/2": ""})
                bundled = self.put_all([self.changing(lie)], ["l/1", "l/2"])
                self.assertEqual([type(it) for it in (*outcomes, *bundled)], [ProofError] * 4)
        keys = ["despite/1", "despite/2"]
        liars = [
            self.changing(lies[0]),
            self.changing(lambda it: it.update(transactions=None)),
            self.changing(lambda it: it.update(proof=None, transactions=[{"error": 1}] * 2)),
        ]
        self.client([*liars, *self.urls[1:]]).put_many(dict.fromkeys(keys, "1"))
        self.assert_written_once(keys)

    def test_results_that_a_response_does_not_prove_are_fetched_or_sent_again(self) -> None:
        def postpone(response: dict[str, Any]) -> None:
            del response["proof"]
            if postponements:
                response["transactions"][1] = {"error": postponements.pop()}

        postponements = [{"status": 503, "code": "busy", "message": "later"}]
        keys = ["postponed/1", "postponed/2", "postponed/3"]
        results = self.client([self.changing(postpone)]).put_many(dict.fromkeys(keys, "1"))
        self.assertEqual(([it.code for it in results], postponements), ([0, 0, 0], []))
        self.assert_written_once(keys)

    def test_only_the_postponed_put_of_a_bundle_is_sent_again(self) -> None:
        def postpone(response: dict[str, Any]) -> None:
            counts.append(len(response["transactions"]))
            if len(counts) == 1:
                del response["proof"]
                response["transactions"][1] = {"error": busy}

        counts: list[int] = []
        busy = {"status": 503, "code": "busy", "message": "later"}
        keys = ["again/1", "again/2", "again/3"]
        results = self.put_all([self.changing(postpone)], keys)
        self.assertEqual(([type(it) for it in results], counts[-1]), ([Result] * 3, 1))
        self.assert_written_once(keys)

    def losing_submissions(self) -> Client:
        """Returns a client whose submissions get no response, and time out soon."""

        def tell(path: str, told: bytes) -> bytes:
            # The checks before signing have already begun, so they keep the normal timeout.
            if path.startswith("/v1/spaces"):
                ledger._members.timeout = 3
            return b"" if path.startswith(SUBMIT) else told

        ledger = self.client([self.liar(tell=tell)])
        return ledger

    def test_a_submission_that_times_out_ends_the_puts_that_waited_for_it(self) -> None:
        entries = {f"late/{n}/name": "1" for n in range(3)}
        with patch("consortium.put_queue.GROUPS_MAX", 1):
            outcomes = self.outcomes(self.losing_submissions(), entries)
        self.assertEqual([type(it) for it in outcomes], [Unreachable] * 3)
        self.assertEqual(["nothing was sent" in str(it) for it in outcomes], [False, True, True])

    def test_each_put_of_a_lost_response_can_be_sent_again_by_itself(self) -> None:
        keys = ["lost/1", "lost/2"]
        outcomes = self.outcomes(self.losing_submissions(), dict.fromkeys(keys, "1"))
        for key, error in zip(keys, outcomes, strict=True):
            assert isinstance(error, Unreachable) and error.signed
            self.assertIn(key.encode(), self.client().send(error.signed).operation)
        self.assert_written_once(keys)

    def test_a_cancelled_put_is_not_signed_and_does_not_disturb_its_neighbours(self) -> None:
        def hold(path: str) -> str:
            arrived, released = stages[path.startswith(SUBMIT)]
            arrived.set()
            released.wait(TIMEOUT)
            return path

        async def run() -> Result:
            urls = [self.liar(hold) for _ in range(4)]
            async with self.asynchronous(urls, grouping="directory") as ledger:
                puts = [asyncio.create_task(ledger.put(f"cancel/{n}", "1")) for n in range(3)]
                for put, (arrived, released) in zip(puts, stages, strict=False):
                    await asyncio.to_thread(arrived.wait, TIMEOUT)
                    put.cancel()
                    await asyncio.wait([put])
                    released.set()
                return await puts[2]

        stages = [(threading.Event(), threading.Event()) for _ in ("check", "submission")]
        self.assertEqual(asyncio.run(run()).neighbours, 1)
        self.assert_written_once(["cancel/1", "cancel/2"])

    def test_a_stream_that_arrives_in_many_chunks_is_complete(self) -> None:
        results = self.client().put_many({f"events/{n}": "v" * 512 for n in range(200)})
        due = sorted(it.event for it in results)
        events = self.client().events(due[0], due[-1] + 1)
        self.assertEqual([it.sequence for it in events], due)
