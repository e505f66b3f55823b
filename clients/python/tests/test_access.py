"""TLS and tokens, against ledgers that require credentials."""

import json
import os
import pickle
import ssl
import subprocess
import sys
import tempfile
import traceback
import unittest
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler
from pathlib import Path

from consortium import (
    AccessError,
    AsyncClient,
    Credentials,
    Error,
    Refused,
    Unreachable,
)

from .guarded import Guarded, Reply, problem

Request = BaseHTTPRequestHandler
Forward = Callable[[], Reply]
SECRET = "consortium_5ec2e7"


class Mistakes(unittest.TestCase):
    def test_a_mistake_in_the_file_is_named_and_shows_no_secret(self) -> None:
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (folder / "words").write_text(f"{SECRET} and more")
        url = "https://alice.example"
        cases: list[tuple[object, str]] = [
            ({"url": url, "token": f"{SECRET}\r\nX: y"}, "a token must be"),
            ({"url": url, "token_file": "words"}, "words: a token must be"),
            ({"url": url, "token_file": "missing"}, "missing.*No such file"),
            ({"url": url, "ca": "words"}, "words.* no certificate"),
            ({"url": url, "certificate": "words"}, "given together"),
            ({"url": url, "certificate": "words", "key": "words"}, "words.* no certificate"),
            ({"url": "http://alice.example", "token": SECRET}, "only to a loopback"),
            ({"url": "http://127.0.0.1.example", "token": SECRET}, "only to a loopback"),
            ({"url": f"https://erp:{SECRET}/@alice.example"}, "invalid url"),
        ]
        texts = [(json.dumps({"members": [entry]}), why) for entry, why in cases]
        texts.append((f'{{"members": [{SECRET}', "line 1"))
        for text, why in texts:
            (folder / "file.json").write_text(text)
            try:
                AsyncClient(None, "0" * 64, credentials=folder / "file.json")
                self.fail(f"{text} was accepted")
            except Error as error:
                self.assertRegex(str(error), why)
                self.assertNotIn(SECRET, "".join(traceback.format_exception(error)))


class Access(Guarded):
    def denied(self, code: str, why: str, call: Callable[[], object]) -> AccessError:
        with self.assertRaisesRegex(AccessError, why) as caught:
            call()
        self.assertEqual(caught.exception.code, code)
        return caught.exception

    def check_every_path_fails(self, credentials: list[Credentials], code: str, why: str) -> None:
        ledger = self.connect(credentials)
        calls: list[Callable[[], object]] = [
            lambda: self.connect(credentials, genesis=self.genesis().chain.hex()),
            lambda: ledger.get("any"),
            lambda: ledger.list(),
            lambda: next(ledger.events()),
        ]
        for call in calls:
            error = self.denied(code, why, call)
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
        self.assertNotIn(self.tokens["full"][0], repr(self.credentials()))
        examples = Path(os.environ["TEST_PAGE"]).read_text().split("```python\n")[2:4]
        self.assertEqual(len(examples), 2)
        env = os.environ | {"CONSORTIUM_HOME": str(self.folder / "manual")}
        for example in examples:
            command = [sys.executable, "-c", example.split("```")[0]]
            self.assertIn(b"paid", subprocess.check_output(command, cwd=self.folder, env=env))

    def test_the_authorities_of_a_tls_context_are_trusted(self) -> None:
        self.issue("proxy", "IP:127.0.0.1", days=1)
        front = self.front(lambda _, forward: forward(), "proxy")
        credentials = self.through(front)

        def trusting(name: str) -> ssl.SSLContext:
            return ssl.create_default_context(cafile=self.folder / f"{name}.crt")

        self.connect(credentials[:1], tls=trusting("ca")).put("trusted", "1")
        stranger = self.connect(credentials[:1], tls=trusting("foreign"))
        self.denied("tls", "unknown issuer", lambda: stranger.get("trusted"))
        with self.assertRaises(ValueError):
            self.connect(credentials, tls=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))

    def test_a_client_certificate_replaces_a_token(self) -> None:
        def presenting(name: str, key: str) -> list[Credentials]:
            files = self.folder / f"{name}.crt", self.folder / f"{key}.key"
            return [Credentials(self.urls[0], ca=self.ca(0), certificate=files[0], key=files[1])]

        self.connect(presenting("erp", "erp")).put("certified", "1")
        self.assertRaisesRegex(Error, "ca.key", self.connect, presenting("erp", "ca"))
        with self.assertRaisesRegex(AccessError, "certificate"):
            self.connect(presenting("foreign", "foreign")).get("any")

    def test_a_rejected_token_fails_every_call(self) -> None:
        self.check_every_path_fails(self.credentials(SECRET), "unauthenticated", "token")

    def test_an_invalid_certificate_fails_every_call(self) -> None:
        ca = self.folder / "ca.crt"
        fronts = [self.front(lambda _, forward: forward(), it) for it in ("expired", "erp", None)]
        for url, why in (
            (self.urls[0], "unknown issuer"),
            (fronts[0].url, "expired"),
            (fronts[1].url, "not valid for|name"),
            (fronts[2].url.replace("http:", "https:"), "TLS"),
        ):
            self.check_every_path_fails([Credentials(url, token=SECRET, ca=ca)], "tls", why)
        self.assertEqual([it.seen for it in fronts], [[], [], []])

    def test_a_write_that_may_have_been_accepted_is_not_reported_as_rejected(self) -> None:
        def accept_then_reject(request: Request, forward: Forward) -> Reply:
            if request.path.startswith("/v1/transactions/"):
                return problem(401, "unauthenticated")
            status, headers, body = forward()
            # Without this proof, the client has to ask for the result.
            is_submission = request.path.startswith("/v1/transactions?")
            return status, headers, body.replace(b'"proof"', b'"other"') if is_submission else body

        ledger = self.connect(self.through(self.front(accept_then_reject))[:1], timeout=5)
        self.assertRaises(Unreachable, ledger.put, "uncertain", "1", id="uncertain")
        ledger = self.connect(self.credentials())
        ledger.put("uncertain", "1", id="uncertain")
        self.assertEqual([it.value for it in ledger.history("uncertain")], [b"1"])

    def test_a_prefix_token_writes_reads_and_follows_its_keys(self) -> None:
        ledger, alice = self.connect(self.credentials("narrow")), self.alice()
        absent = ledger.get("mine/a")
        self.assertEqual((absent.value, absent.proof), (None, None))
        first = ledger.put("mine/a", "1")
        alice.put("theirs/a", "secret")
        second = ledger.cas("mine/a", "1", "2")
        present = ledger.get("mine/a")
        self.assertEqual(self.genesis().check(present.proof or {}).height, present.height)
        self.assertEqual(present.value, b"2")
        events = ledger.events(first.event, second.event + 1, prefix="mine/")
        self.assertEqual([it.sequence for it in events], [first.event, second.event])
        self.denied("forbidden", "read", lambda: ledger.get("theirs/a"))
        self.denied("forbidden", "read", lambda: ledger.cas("theirs/a", "guess", "x"))
        self.denied("forbidden", "prefix", lambda: [*ledger.events(first.event, second.event)])
        self.denied("proof_withheld", "read", lambda: ledger.history("mine/a"))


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
        self.assertEqual(caught.exception.code, "absent")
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
