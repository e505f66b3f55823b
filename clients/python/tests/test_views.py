"""A client fetches each past committee once, and still gives out complete proofs."""

import json
from collections.abc import Callable
from typing import Any
from unittest.mock import patch

from consortium import ProofError, Unreachable
from consortium.view_chain import learn_views

from .ledger import Ledger

VIEWS = 3


class Views(Ledger):
    flags = ("--rotation-blocks", "8")
    steps: list[str]

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        ledger, cls.steps = cls().client(), []
        while len(cls.steps) < VIEWS:
            cls.steps = ledger.put("turn", "x").proof.get("views", [])
        while cls().client(cls.urls[:1]).get("turn").proof["header"]["view"] < VIEWS:
            ledger.put("turn", "x")

    def recording(self, ask: Callable[[str], str]) -> tuple[str, list[tuple[str, bytes]]]:
        """Returns a member's address, and the list of its requests and responses."""
        seen: list[tuple[str, bytes]] = []

        def tell(path: str, told: bytes) -> bytes:
            seen.append((path, told))
            return told

        return self.liar(ask, tell), seen

    def paging(self, change: Callable[[list[Any]], object]) -> str:
        """Returns a member that changes its pages of steps."""

        def tell(path: str, told: bytes) -> bytes:
            if not path.startswith("/v1/views"):
                return told
            return json.dumps({"views": change(json.loads(told)["views"])}).encode()

        return self.liar(tell=tell)

    def test_each_step_is_fetched_once_and_every_proof_is_complete(self) -> None:
        url, seen = self.recording(lambda path: path.replace("views?", "views?limit=1&"))
        ledger = self.client([url])
        shown: list[Any] = [ledger.get("turn"), ledger.get("absent"), ledger.list("t").first]
        shown += [ledger.put("k", "v", id="k"), *ledger.put_many({"a": "1", "b": "2"})]
        pages = [path for path, _ in seen if path.startswith("/v1/views")]
        self.assertEqual(pages[:VIEWS], [f"/v1/views?from={n + 1}" for n in range(VIEWS)])
        self.assertEqual(len(pages), len(set(pages)))
        self.assertEqual(sum(self.steps[0][:400].encode() in told for _, told in seen), 1)
        for one in shown:
            file = json.dumps(one.proof, indent=2) + "\n"
            self.assertEqual(self.genesis().check(file), one)
            short = {name: it for name, it in one.proof.items() if name != "views"}
            self.assertRaisesRegex(ProofError, "another view", ledger.genesis.check, short)
        (self.folder / "one.proof").write_text(file)
        self.verb("verify", "--genesis", "ledger/genesis.json", "--proof", "one.proof")

    def test_a_false_page_fails_only_its_member(self) -> None:
        lies: list[tuple[Callable[[list[Any]], object], int]] = [
            (lambda _: [], 0),
            (lambda _: None, 0),
            (lambda page: page[1:], 0),
            (lambda page: [{"step": page[0]["step"].upper()}], 0),
            (lambda _: [{"step": self.steps[0]}], 1),
            (lambda page: [page[0], {"step": page[1]["step"][:-8] + "0" * 8}], 1),
        ]
        for number, (lie, kept) in enumerate(lies):
            with self.subTest(number):
                liar = self.paging(lie)
                alone = self.client([liar])
                self.assertRaises(ProofError, alone.get, "turn")
                self.assertEqual(len(alone.genesis._views) - 1, kept)
                self.assertEqual(self.client([liar, *self.urls[1:]]).get("turn").value, b"x")

    def test_a_proof_that_is_labelled_as_a_disclosure_is_rejected(self) -> None:
        def relabel(_: str, told: bytes) -> bytes:
            response = json.loads(told)
            if proof := response.get("proof"):
                content = {"opening": "00" * 32, "name_secret": None, "name": "00", "value": "00"}
                label = {"proof": "consortium disclosure 1", "state": proof}
                response["proof"] = proof | content | label
            return json.dumps(response).encode()

        ledger = self.client([self.liar(tell=relabel)])
        self.assertRaisesRegex(ProofError, "unknown kind", ledger.get, "turn")

    def test_a_refused_page_is_not_a_refused_read(self) -> None:
        liar = self.liar(lambda path: path.replace("/v1/views", "/v1/nothing"))
        self.assertRaises(Unreachable, self.client([liar], timeout=1).get, "turn")

    def test_one_deadline_covers_all_pages_and_the_next_attempt_resumes(self) -> None:
        ledger = self.client([self.paging(lambda page: page[:1])])
        [member], genesis = ledger._members.order, ledger.genesis
        with patch("consortium.view_chain.time") as clock:
            clock.monotonic.side_effect = [0, 0, 100]
            with self.assertRaisesRegex(Unreachable, f"verified 1 of {VIEWS}"):
                learn_views(member, 60, genesis, VIEWS)
        self.assertEqual(ledger.get("turn").value, b"x")

    def test_the_size_limit_of_a_file_leaves_out_its_steps(self) -> None:
        proof = self.client().get("turn").proof
        file = json.dumps(proof, indent=2) + "\n"
        rest = len(file) - sum(map(len, proof["views"]))
        with patch("consortium.proof_file.PROOF_BYTES_MAX", rest):
            self.genesis().check(file)
        with patch("consortium.proof_file.PROOF_BYTES_MAX", rest - 1):
            self.assertRaisesRegex(ProofError, "more than", self.genesis().check, file)
