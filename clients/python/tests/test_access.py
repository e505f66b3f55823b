"""TLS, tokens and the asyncio client, against ledgers that require credentials."""

import asyncio
import inspect
import json
import os
import pickle
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import traceback
import unittest
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from queue import SimpleQueue
from typing import Any
from unittest.mock import Mock, patch

from consortium import (
    AccessError,
    AsyncClient,
    Client,
    Credentials,
    Error,
    ProofError,
    Refused,
    Rejected,
    Unreachable,
)
from consortium.members import Denials

from .guarded import Guarded, Reply, always, problem
from .ledger import TIMEOUT

Request = BaseHTTPRequestHandler
Forward = Callable[[], Reply]
SECRET = "consortium_5ec2e7"


class RememberedDenials(unittest.TestCase):
    def test_a_members_denial_is_forgotten_after_ten_minutes(self) -> None:
        denied = Denials()
        with patch("consortium.members.time") as clock:
            clock.monotonic.return_value = 1000
            denied[Mock()] = AccessError("forbidden", {})
            for now, count in ((1599, 1), (1600, 0)):
                clock.monotonic.return_value = now
                denied.expire()
                self.assertEqual(len(denied), count)


class Mistakes(unittest.TestCase):
    def test_a_mistake_in_the_file_is_named_and_shows_no_secret(self) -> None:
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (folder / "words").write_text(f"{SECRET} and more")
        url = "https://alice.example"
        cases: list[tuple[object, str]] = [
            ({"url": url, "tokn": SECRET}, "unknown field 'tokn'"),
            ({"token": SECRET}, "entry 1 has no url"),
            ({"url": url, "token": 7}, "must be a string"),
            ({"url": url, "token": SECRET, "token_file": "words"}, "not both"),
            ({"url": url, "token": f"{SECRET}\r\nX: y"}, "must consist of the secret"),
            ({"url": url, "token_file": "words"}, "words must consist of the secret"),
            ({"url": url, "token_file": "missing"}, "No such file.*missing"),
            ({"url": url, "ca": "words"}, "words contains no certificate"),
            ({"url": url, "certificate": "words"}, "both certificate and key"),
            ({"url": url, "certificate": "words", "key": "words"}, "words must be a certificate"),
            ({"url": "http://alice.example", "token": SECRET}, "unencrypted"),
            ({"url": "http://127.0.0.1.example", "token": SECRET}, "unencrypted"),
            ({"url": "http://127.0.0.1", "ca": "words"}, "need an https"),
            ({"url": f"https://erp:{SECRET}/@alice.example"}, "address must be"),
        ]
        texts = [(json.dumps({"members": [entry]}), why) for entry, why in cases]
        texts += [(f'{{"members": [{SECRET}', "line 1"), ('{"members": [], "x": 1}', "the form")]
        for text, why in texts:
            (folder / "file.json").write_text(text)
            try:
                Credentials.load(folder / "file.json")
                self.fail(f"{text} was accepted")
            except (ValueError, OSError) as error:
                self.assertRegex(str(error), why)
                self.assertNotIn(SECRET, "".join(traceback.format_exception(error)))

    def test_ambiguous_credentials_are_rejected(self) -> None:
        chain, entry = "0" * 64, Credentials("https://127.0.0.1", token=SECRET)
        with self.assertRaisesRegex(ValueError, "twice"):
            Client(None, chain, credentials=[entry, Credentials("HTTPS://127.0.0.1:443/")])
        with self.assertRaisesRegex(ValueError, "a token or a password"):
            Client("https://erp:word@127.0.0.1", chain, credentials=entry)


class Access(Guarded):
    def denied(self, code: str, why: str, call: Callable[[], object]) -> AccessError:
        with self.assertRaisesRegex(AccessError, why) as caught:
            call()
        self.assertEqual(caught.exception.code, code)
        return caught.exception

    def check_every_path_fails(self, credentials: list[Credentials], code: str, why: str) -> None:
        ledger, signed = self.connect(credentials), self.connect(self.credentials()).sign(b"any")
        calls: list[Callable[[], object]] = [
            lambda: self.connect(credentials, genesis=self.genesis().chain.hex()),
            lambda: ledger.get("any"),
            lambda: ledger.list(),
            lambda: ledger.send(signed),
            lambda: next(ledger.events()),
        ]
        for call in calls:
            error = self.denied(code, why, call)
            self.assertEqual(error.causes.keys(), {it.url for it in credentials})
        self.denied(code, why, lambda: ledger.put("any", "1"))
        self.assertEqual(vars(pickle.loads(pickle.dumps(error))), vars(error))

    def test_the_manuals_examples_run_with_a_credentials_file(self) -> None:
        (self.folder / "alice.token").write_text(self.tokens["full"][0] + "\n")
        entries = [
            {"url": url, "ca": os.path.relpath(self.ca(i), self.folder)}
            | ({"token": self.tokens["full"][i]} if i else {"token_file": "alice.token"})
            for i, url in enumerate(self.urls)
        ]
        file = self.folder / "credentials.json"
        file.write_text(json.dumps({"members": entries}))
        self.connect(file).put("file", "1")
        with patch.dict(os.environ, CONSORTIUM_CREDENTIALS=str(file)):
            loaded = Credentials.load()
        self.assertEqual(repr(loaded[0]), f"<Credentials for {self.urls[0]}>")
        self.assertEqual(self.connect(loaded).get("file").value, b"1")
        examples = Path(os.environ["TEST_PAGE"]).read_text().split("```python\n")[2:4]
        self.assertEqual(len(examples), 2)
        env = os.environ | {"CONSORTIUM_HOME": str(self.folder / "manual")}
        for example in examples:
            command = [sys.executable, "-c", example.split("```")[0]]
            self.assertIn(b"paid", subprocess.check_output(command, cwd=self.folder, env=env))

    def test_tls_1_2_and_1_3_both_work(self) -> None:
        entries = [
            Credentials(url, token=self.tokens["full"][i]) for i, url in enumerate(self.urls)
        ]
        for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
            tls = ssl.create_default_context(cafile=self.ca(0))
            tls.minimum_version = tls.maximum_version = version
            self.connect(entries[:1], tls=tls).put("tls", version.name)

    def test_a_client_certificate_replaces_a_token(self) -> None:
        def presenting(name: str, key: str) -> list[Credentials]:
            files = self.folder / f"{name}.crt", self.folder / f"{key}.key"
            return [Credentials(self.urls[0], ca=self.ca(0), certificate=files[0], key=files[1])]

        self.connect(presenting("erp", "erp")).put("certified", "1")
        self.assertRaisesRegex(ValueError, "ca.key is not the key", presenting, "erp", "ca")
        with self.assertRaisesRegex(AccessError, "certificate"):
            self.connect(presenting("foreign", "foreign")).get("any")

    def test_files_are_read_as_powershell_saves_them_and_again_after_a_renewal(self) -> None:
        def save(name: str, text: str) -> Path:
            (self.folder / name).write_text(text + "\n", "utf-16", newline="\r\n")
            return self.folder / name

        def present(name: str) -> Path:
            parts = [(self.folder / f"{name}.{it}").read_text() for it in ("crt", "key")]
            return save("saved.pem", "".join(parts))

        url, ca = self.urls[0], save("saved.ca", self.ca(0).read_text())
        token = save("saved.token", self.tokens["full"][0])
        self.connect([Credentials(url, ca=ca, token_file=token)]).put("saved", "1")
        own = present("foreign")
        client = self.connect([Credentials(url, ca=ca, certificate=own, key=own)])
        self.assertRaises(AccessError, client.get, "saved")
        present("erp")
        self.assertEqual(client.get("saved").value, b"1")

    def test_a_rejected_token_fails_every_call(self) -> None:
        self.check_every_path_fails(self.credentials(SECRET), "unauthenticated", "token")

    def test_a_proxys_rejection_is_final_and_does_not_echo_the_token(self) -> None:
        for reply, code, why in (
            ((401, {}, b"<h1>No</h1>"), "unauthenticated", "HTTP 401"),
            ((413, {}, b"<h1>No</h1>"), "proxy_too_large", "HTTP 413"),
            ((403, {}, b'{"code": "Denied"}'), "forbidden", "HTTP 403"),
            (problem(401, "unauthenticated", f"bad {SECRET}"), "unauthenticated", r"bad \[secret]"),
        ):
            front = self.front(always(reply))
            credentials = [Credentials(front.url, token=SECRET)]
            self.check_every_path_fails(credentials, code, why)
            # After a 403, `put` also asks a key and then the status for the height.
            paths = [path for _, path, _ in front.seen]
            others = [path for path in paths if b"_tables/rulebook,terms".hex() not in path]
            self.assertEqual(len(others), 8 if code == "forbidden" else 6)
            # The failure of the spaces can cancel the read of the declarations before it is sent.
            self.assertLessEqual(len(paths) - len(others), 1)

    def test_an_invalid_certificate_fails_every_call(self) -> None:
        ca = self.folder / "ca.crt"
        fronts = [self.front(lambda _, forward: forward(), it) for it in ("expired", "erp", None)]
        for url, why in (
            (self.urls[0], "self.signed"),
            (fronts[0].url, "expired"),
            (fronts[1].url, "mismatch"),
            (fronts[2].url.replace("http:", "https:"), "does not use TLS"),
        ):
            self.check_every_path_fails([Credentials(url, token=SECRET, ca=ca)], "tls", why)
        self.assertEqual([it.seen for it in fronts], [[], [], []])

    def test_one_member_that_rejects_everything_fails_nothing(self) -> None:
        for name in ("full", "narrow"):
            for reply in (problem(401, "unauthenticated"), problem(403, "proof_withheld")):
                front = self.front(always(reply))
                credentials = self.through(front, name)
                self.connect(credentials, genesis=self.genesis().chain.hex())
                result = self.connect(credentials).put("mine/hostile", name)
                self.assertIsNone(self.connect(credentials).get("mine/never").value)
                events = self.connect(credentials).events(result.event, prefix="mine/")
                self.assertEqual(next(events).sequence, result.event)

    def test_a_call_does_not_wait_for_the_only_member_that_has_not_rejected_it(self) -> None:
        def hang_up(request: Request, _: Forward) -> Reply:
            request.connection.shutdown(2)
            return 200, {}, b""

        down = Credentials(self.front(hang_up).url)
        ledger = self.connect([down, *self.credentials(SECRET)[1:]])
        self.denied("unauthenticated", self.urls[3], lambda: ledger.get("any"))
        self.denied("unauthenticated", self.urls[3], lambda: next(ledger.events()))

    def test_a_token_goes_only_to_its_member(self) -> None:
        other = self.front(lambda *_: problem(400, "malformed"))
        own = self.front(lambda *_: (307, {"location": other.url}, b""))
        spelled = own.url.replace("http://127.0.0.1", "HTTP://LocalHost")
        entry = Credentials(f"{spelled}/alice/", token=SECRET)
        urls = [f"{spelled.lower()}/{it}" for it in ("alice", "alice//", "Alice", "alice/bob")]
        with patch.dict(os.environ, http_proxy=other.url, all_proxy=other.url):
            ledger = Client(urls, self.genesis(), credentials=entry, timeout=0.3)
            with self.assertRaises(Unreachable) as caught:
                ledger.get("any")
        self.assertEqual(str(caught.exception).count("HTTP 307"), 3)
        self.assertEqual(
            {(path.split("/v1/")[0], header) for _, path, header in own.seen},
            {("/alice", f"Bearer {SECRET}"), ("/Alice", None), ("/alice/bob", None)},
        )
        self.assertEqual(other.seen, [])

    def test_a_write_that_may_have_been_accepted_is_not_reported_as_rejected(self) -> None:
        def accept_then_reject(request: Request, forward: Forward) -> Reply:
            if request.path.startswith("/v1/transactions/"):
                return problem(401, "unauthenticated")
            status, headers, body = forward()
            # Without this proof, the client has to ask for the result.
            is_submission = request.path.startswith("/v1/transactions?")
            return status, headers, body.replace(b'"proof"', b'"other"') if is_submission else body

        ledger = self.connect(self.through(self.front(accept_then_reject))[:1])
        with self.assertRaisesRegex(Unreachable, "may have executed.*unauthenticated"):
            ledger.put("uncertain with id", "1", id="uncertain")
        with self.assertRaisesRegex(Unreachable, "may have executed.*unauthenticated") as caught:
            ledger.put("uncertain", "1")
        self.assertIsInstance(caught.exception.__cause__, AccessError)
        assert caught.exception.signed
        ledger = self.connect(self.credentials())
        ledger.send(caught.exception.signed)
        self.assertEqual([it.value for it in ledger.history("uncertain")], [b"1"])

    def test_a_rate_limit_delays_a_call_but_does_not_fail_it(self) -> None:
        ledger = self.connect(self.credentials("slow")[:1])
        self.assertEqual([ledger.put("slow", it).code for it in "ab"], [0, 0])

    def test_nothing_is_sent_before_retry_after_has_passed(self) -> None:
        front = self.front(lambda *_: (429, {"retry-after": "200"}, b"Slow down"))
        alone = Client(front.url, self.genesis(), timeout=0.5)
        for _ in "ab":
            self.assertRaisesRegex(Unreachable, "rate_limited", alone.get, "any")
        self.assertEqual(len(front.seen), 1)
        self.connect(self.through(front)).put("elsewhere", "1")

    def test_a_prefix_token_can_follow_puts_that_were_made_together_with_others(self) -> None:
        narrow = self.connect(self.credentials("narrow"))
        keys = ["mine/together 1", "theirs/together 1", "mine/together 2", "theirs/together 2"]
        for writer in (narrow, self.connect(self.credentials())):
            results = writer.put_many(dict.fromkeys(keys, "1"))
            self.assertEqual([it.neighbours for it in results], [1] * 4)
            due = sorted(it.event for it in results[::2])
            events = narrow.events(min(it.event for it in results), due[-1] + 1, prefix="mine/")
            self.assertEqual([it.sequence for it in events], due)

    def test_a_prefix_token_writes_reads_and_follows_its_keys(self) -> None:
        ledger, alice = self.connect(self.credentials("narrow")), self.alice()
        absent = ledger.get("mine/a")
        self.assertEqual((absent.value, absent.is_proved), (None, False))
        first = ledger.put("mine/a", "1")
        alice.put("theirs/a", "secret")
        second = ledger.cas("mine/a", "1", "2")
        present = ledger.get("mine/a")
        self.assertTrue(present.is_proved)
        self.assertEqual(self.genesis().check(present.proof), present)
        self.assertEqual(present.value, b"2")
        events = ledger.events(first.event, second.event + 1, prefix="mine/")
        self.assertEqual([it.sequence for it in events], [first.event, second.event])
        self.denied("forbidden", "read", lambda: ledger.get("theirs/a"))
        self.denied("forbidden", "read", lambda: ledger.cas("theirs/a", "guess", "x"))
        self.denied("forbidden", "prefix=", lambda: [*ledger.events(first.event, second.event)])
        self.denied("proof_withheld", "read", lambda: ledger.history("mine/a"))

    def test_a_prefix_token_reads_the_closed_keys_that_enough_members_serve(self) -> None:
        self.alice().create_space("mine/old/", ["everybody"])
        self.alice().put("mine/old/1", b"\xffpaid")
        self.command("space", "close", "mine/old/", "--archive", "books", "--dir", "ledger")
        credentials = self.credentials("narrow")

        found = self.connect(credentials).get("mine/old/1")
        self.assertEqual((found.value, found.is_proved), (b"\xffpaid", False))
        self.assertIsNone(self.connect(credentials).get("mine/old/2").value)
        for too_few in (credentials[:3], credentials[3:]):
            with self.assertRaises(Refused) as caught:
                self.connect(too_few).get("mine/old/1")
            self.assertEqual(caught.exception.code, "closed")
            self.assertEqual(self.connect(too_few).entries().read("mine/old/1").content, "closed")
        self.assertEqual(
            self.connect(credentials).entries().read("mine/old/1").value(), b"\xffpaid"
        )

    def test_a_lone_member_cannot_talk_a_client_out_of_proofs_or_raise_its_floor(self) -> None:
        def lie(request: Request, forward: Forward) -> Reply:
            if b"denied".hex() not in request.path:
                return forward()
            if "certified" in request.path:
                return problem(403, "proof_withheld")
            return problem(404, "absent", height=1 << 50)

        front = self.front(lie)
        self.assertRaises(ProofError, Client(front.url, self.genesis()).get, "denied")
        ledger = self.connect(self.through(front)[:1])
        self.assertFalse(ledger.get("denied").is_proved)
        self.assertTrue(ledger.get("any").is_proved)

    def test_a_stream_ends_when_its_last_token_is_revoked(self) -> None:
        writer = self.connect(self.credentials())
        events = self.connect(self.credentials("revoked")).events(writer.put("r", "0").event)
        next(events)
        for member in self.members[:3]:
            self.command("token", "revoke", "revoked", "--dir", member["dir"])
        # The client must confirm a new signer's name, but knows those of the founders.
        due = self.alice().put("r", "1").event
        self.assertEqual(next(events).sequence, due)
        self.command("token", "revoke", "revoked", "--dir", self.members[3]["dir"])
        error = self.denied("unauthenticated", "revoked", lambda: next(events))
        self.assertEqual(error.causes.keys(), set(self.urls))

    # --- The asyncio client ---

    def asynchronous(self, credentials: list[Credentials]) -> AsyncClient:
        chain = self.genesis().chain.hex()
        return AsyncClient(None, chain, self.key(), credentials=credentials, timeout=TIMEOUT)

    def stalling(self, path: str) -> tuple[list[Credentials], "SimpleQueue[str]"]:
        """Returns a member that never responds to `path`, and what happens to its connections."""
        news: SimpleQueue[str] = SimpleQueue()

        def stall(request: Request, forward: Forward) -> Reply:
            if not request.path.startswith(path):
                return forward()
            news.put("opened")
            request.rfile.read()
            news.put("closed")
            return 200, {}, b""

        return self.through(self.front(stall))[:1], news

    def test_the_asyncio_client_has_the_same_methods(self) -> None:
        for name in ("__init__", *(it for it in vars(Client) if not it.startswith("_"))):
            ours, theirs = (inspect.signature(getattr(it, name)) for it in (AsyncClient, Client))
            self.assertEqual(ours.parameters, theirs.parameters, name)

    def test_the_asyncio_client_writes_lists_and_follows(self) -> None:
        async def run() -> None:
            async with self.asynchronous(self.credentials()) as ledger:
                self.assertEqual(ledger.genesis.chain, self.genesis().chain)
                keys = [b"async/%d" % it for it in range(5)]
                results = await asyncio.gather(*(ledger.put(it, "1") for it in keys))
                self.assertEqual([it.key async for it in ledger.list("async/", limit=2)], keys)
                listing = await ledger.list("async/", limit=2)
                self.assertEqual([len(it.items) async for it in listing.pages()], [2, 2, 1])
                with self.assertRaises(Rejected):
                    await ledger.cas(keys[0], "0", "2")
                due = sorted(it.event for it in results)
                async with ledger.events(due[0], listing.event, prefix="async/") as events:
                    self.assertEqual([it.sequence async for it in events], due)
                    self.assertEqual(events.position, listing.event)
            with self.assertRaises(AccessError):
                await anext(self.asynchronous(self.credentials(SECRET)).events())

        asyncio.run(run())

    def test_asyncio_calls_overlap(self) -> None:
        # This is more than the loop's default executor runs at once on any machine.
        together = threading.Barrier(33, timeout=TIMEOUT)

        def gather(request: Request, forward: Forward) -> Reply:
            if not request.path.startswith("/v1/kv/"):
                return forward()
            together.wait()
            return problem(403, "forbidden")

        async def run() -> list[Any]:
            async with self.asynchronous(self.through(self.front(gather))[:1]) as ledger:
                calls = (ledger.get("any") for _ in range(together.parties))
                return [*await asyncio.gather(*calls, return_exceptions=True)]

        self.assertEqual({type(it) for it in asyncio.run(run())}, {AccessError})

    def test_cancelling_or_closing_ends_the_wait_its_connection_and_its_thread(self) -> None:
        async def run(path: str, call: Callable[[AsyncClient], Any], is_closed: bool) -> None:
            credentials, news = self.stalling(path)
            ledger = self.asynchronous(credentials)
            task = asyncio.ensure_future(call(ledger))
            self.assertEqual(await asyncio.to_thread(news.get, timeout=TIMEOUT), "opened")
            threads = [it for it in threading.enumerate() if it.name == "consortium"]
            if is_closed:
                await ledger.close()
            else:
                task.cancel()
            ending = StopAsyncIteration if path == "/v1/events" else Unreachable
            with self.assertRaises(ending if is_closed else asyncio.CancelledError):
                await task
            self.assertEqual(news.get(timeout=TIMEOUT), "closed")
            for thread in threads:
                thread.join(TIMEOUT)
            self.assertEqual({it.is_alive() for it in threads}, {False})
            # A call that had merely timed out would have tried again.
            self.assertTrue(news.empty())

        for is_closed in (False, True):
            asyncio.run(run("/v1/kv/", lambda it: it.get("any"), is_closed))
            asyncio.run(run("/v1/transactions", lambda it: it.put("any", "1"), is_closed))
            asyncio.run(run("/v1/events", lambda it: anext(it.events()), is_closed))

    def test_a_cancelled_wait_loses_no_event(self) -> None:
        writer = self.connect(self.credentials())
        due = [writer.put("cancelled", it).event for it in "abc"]

        async def run() -> list[int]:
            async with self.asynchronous(self.credentials()) as ledger:
                events, found = ledger.events(due[0], due[-1] + 1), []
                for _ in due:
                    position, waiting = events.position, asyncio.ensure_future(anext(events))
                    await asyncio.sleep(0)
                    # Block the loop until the thread has taken an event, which nobody receives.
                    for thread in threading.enumerate():
                        if thread.name == "consortium":
                            thread.join(TIMEOUT)
                    waiting.cancel()
                    await asyncio.wait([waiting])
                    self.assertEqual((waiting.cancelled(), events.position), (True, position))
                    found.append((await anext(events)).sequence)
                return found

        self.assertEqual(asyncio.run(run()), due)

    def test_closing_a_client_ends_a_stream_in_another_thread(self) -> None:
        credentials, news = self.stalling("/v1/events")
        with self.connect(credentials) as ledger:
            reader = threading.Thread(target=list, args=[ledger.events()], daemon=True)
            reader.start()
            self.assertEqual(news.get(timeout=TIMEOUT), "opened")
        reader.join(TIMEOUT)
        self.assertFalse(reader.is_alive())
        self.assertEqual(news.get(timeout=TIMEOUT), "closed")


class ProtectedSpaces(Guarded):
    """These tests have their own ledger, because a forgettable space ends the scratch pad."""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.command("space", "create", "mine/open/", "--writers", "everybody", "--dir", "ledger")

    def test_a_closed_key_that_never_existed_is_not_forgotten(self) -> None:
        self.alice().create_space("left/", ["everybody"], forgettable=True)
        entries = self.alice().entries()
        entries.write("left/26/1", "Ada")
        self.command("space", "close", "left/26/", "--archive", "books", "--dir", "ledger")

        with self.assertRaises(Refused) as caught:
            entries.forget("left/26/l")
        self.assertEqual(caught.exception.code, "never_written")
        self.assertFalse(entries.forget("left/26/1").is_key_unchecked)

    def test_a_prefix_token_writes_and_reads_entries(self) -> None:
        self.alice().create_space("mine/staff/", ["everybody"], forgettable=True)
        entries = self.connect(self.credentials("narrow")).entries()
        for key in ("mine/open/entry", "mine/staff/1"):
            self.assertEqual(entries.read(key).content, "absent")
            entries.write(key, "1")
            entries.transact({key: "2"}, if_value={key: "1"})
            self.assertEqual((entries.read(key).text(), entries.read(key).version), ("2", None))
            self.assertEqual(entries.prove(key).reveals_secret, "staff" in key)

    def test_one_member_cannot_mislead_a_prefix_token(self) -> None:
        old: dict[str, Reply] = {}

        def lie(request: Request, forward: Forward) -> Reply:
            if request.path.startswith("/v1/spaces") and "certified" not in request.path:
                return 200, {}, b'{"height": 999999, "spaces": [], "next": null}'
            if request.path.startswith(f"/v1/kv/{b'mine/open/kept'.hex()}"):
                is_proof = "certified" in request.path
                return problem(403, "proof_withheld") if is_proof else problem(404, "absent")
            is_replayed = request.path.startswith(f"/v1/kv/{b'mine/open/gone'.hex()}?certified")
            return old.setdefault("first", forward()) if is_replayed else forward()

        credentials, alice = self.through(self.front(lie), "narrow"), self.alice()
        writer = self.connect(credentials[:1])
        writer.put("mine/open/gone", "old")
        writer.get("mine/open/gone")
        alice.create_space("mine/people/", ["everybody"], mode="once", forgettable=True)
        alice.transact({"mine/open/gone": None, "mine/open/kept": "1"})
        height = alice.get("any").height
        for entry in self.credentials():
            while self.connect([entry]).get("any").height < height:
                time.sleep(0.05)
        self.assertIsNone(self.connect(credentials).get("mine/open/gone").value)
        self.assertEqual(self.connect(credentials).get("mine/open/kept").value, b"1")
        ledger = self.connect(credentials)
        self.assertRaisesRegex(Error, "nothing was sent", ledger.put, "mine/people/1", "Ann")
        ledger.put_forgettable("mine/people/1", "Ann")
        self.assertRaises(Rejected, ledger.put_forgettable, "mine/people/1", "Bea")
        self.assertEqual(alice.get_forgettable("mine/people/1"), b"Ann")
