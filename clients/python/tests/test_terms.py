"""Rules, agreements and confidential spaces against four real members."""

import asyncio
import json
import os
import random
import unittest
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from urllib.request import urlopen

from consortium import (
    AsyncClient,
    Client,
    ConfidentialError,
    Error,
    Event,
    Key,
    ProofError,
    Query,
    Refused,
    Rejected,
    Step,
    Written,
    answers,
)
from consortium.encoding import Reader, part
from consortium.proofs import MALFORMED
from consortium.tree import NestedNodes, Row

from .ledger import TIMEOUT, Ledger


def mutated(data: bytes, chance: random.Random) -> bytes:
    """Returns `data` with a changed byte, a missing end or an additional byte."""
    at = chance.randrange(len(data))
    other = bytes([data[at] ^ chance.randrange(1, 256)])
    return data[:at] + chance.choice([other + data[at + 1 :], b"", other + data[at:]])


class Terms(Ledger):
    def setUp(self) -> None:
        self.alice, self.bob, self.carol = (self.enterContext(self.member(it)) for it in range(3))
        for client in self.alice, self.bob, self.carol:
            client.announce_reading_key()

    def events(self, client: Client, first: Written, last: Written, **filters: Any) -> list[Event]:
        return list(client.events(first.event, last.event + 1, **filters))

    @contextmanager
    def failing(self, code: str) -> Iterator[None]:
        with self.assertRaises((ConfidentialError, Refused, Rejected)) as caught:
            yield
        self.assertEqual(getattr(caught.exception, "code", None), code, caught.exception)

    def proof_of(self, query: str) -> Any:
        """Returns the proof of a query from a member's current state."""
        url = f"{self.urls[0]}/v1/{query}&certified=true&current=true"
        with urlopen(url, timeout=TIMEOUT) as response:
            return json.load(response)["proof"]

    def check_strictly(self, proof: dict[str, Any], kinds: bytes) -> None:
        """Changes the proof, its query and its rows of these kinds at random."""
        seed = 35
        chance, data = random.Random(seed), bytes.fromhex(proof["map"])
        for _ in range(40):
            with self.assertRaises(ProofError, msg=f"seed {seed}"):
                self.alice.genesis.check(proof | {"map": mutated(data, chance).hex()})
        r = Reader(data[33:])
        asked, _ = r.part(), r.part()
        shown = (item for item in NestedNodes(r).items if isinstance(item, Row))
        rows = {row.key[:1]: row.body() for row in shown if row.shown_value}
        parsers: dict[int, Callable[[bytes], object]] = {
            ord("a"): lambda body: answers.read_agreement(b"", body, {}, datetime.now(UTC)),
            ord("g"): lambda body: answers.read_grant("", 1, body),
            ord("k"): answers.read_announced_key,
            ord("n"): lambda body: answers.read_confidential(b"", body),
            ord("r"): lambda body: answers.read_rules(b"", 1, body),
        }
        for _ in range(300):
            # `Genesis.check` reports these other errors as a `ProofError` too.
            with suppress(ProofError, *MALFORMED):
                Query.from_bytes(mutated(asked, chance))
            for row in kinds:
                stored = rows[bytes([row])]
                with suppress(ProofError, UnicodeDecodeError):
                    parsers[row](mutated(stored, chance))

    def test_rules_reject_writes_by_name_and_are_proved_as_they_were(self) -> None:
        alice, paid = self.alice, 'old == null || new.status == old.status || signed("bob")'
        rules = {"only the bank pays": f"\n  {paid}\n"}
        created = alice.create_space("invoices/", ["alice", "bob"], rules=rules)
        alice.put("invoices/1", '{"status": "due"}')
        for value in '{"status": "paid"}', "{}":
            with self.assertRaises(Rejected) as caught:
                alice.put("invoices/1", value)
            self.assertEqual(caught.exception.rule, "only the bank pays")
        first = alice.rules("invoices/").rule_set
        assert first
        self.assertEqual((first.rules, first.joint_owners), ({"only the bank pays": paid}, None))
        with self.failing("needs_vote"):
            alice.set_rules("invoices/", {})
        stricter = first.rules | {"they stay": "new != null"}
        changed, again = (
            alice.set_rules("invoices/", stricter, replaces=1, id="stricter") for _ in range(2)
        )
        self.assertEqual(changed.event, again.event)
        self.bob.put("invoices/1", '{"status": "paid"}')

        assert created.height
        moments = created.height - 1, created.height, first.stamp.time, None
        found = [alice.rules("invoices/", at).rule_set for at in moments]
        self.assertEqual([it and it.number for it in found], [None, 1, 1, 2])
        older, newer = alice.provenance("invoices/1", 1), alice.provenance("invoices/1")
        assert older and newer
        self.assertEqual((older.rule_set, older.signers), (first, ("alice",)))
        self.assertEqual((newer.rule_set, newer.signers), (found[3], ("bob",)))
        self.assertIsNone(alice.provenance("invoices/1", 3))
        self.check_strictly(older.proof, b"r")

    def test_a_dry_run_names_the_rule_and_writes_nothing(self) -> None:
        alice = self.alice
        alice.create_space("tried/", ["alice"], rules={"small": "new < 5"})
        self.assertTrue(alice.dry_run({"tried/1": "4"}).would_pass)
        self.assertEqual(alice.dry_run({"tried/1": "5"}).rule, "small")
        self.assertEqual(self.bob.dry_run({"tried/1": "4"}).code_name, "denied")
        self.assertIsNone(alice.get("tried/1").value)

    def test_an_agreement_executes_with_its_last_acceptance(self) -> None:
        alice, bob, carol = self.alice, self.bob, self.carol
        alice.create_space("orders/", ["alice"], rules={"both": 'signed("bob")'})
        options: dict[str, Any] = {"if_value": {"orders/1": None}, "lifetime": timedelta(hours=1)}
        proposed = alice.propose(["bob", "carol"], {"orders/1": "{}"}, **options)
        other = alice.propose("bob", {"orders/2": "{}"})
        listed = [it.id for it in bob.agreements("bob")]
        self.assertEqual(listed, sorted([proposed.agreement, other.agreement]))
        bob.reject(other.agreement)
        with self.failing("agreement"):
            bob.accept(other.agreement)
        with self.failing("not_found"):
            bob.accept("00" * 32)
        self.assertEqual(bob.accept(proposed.agreement).waiting_for, ("carol",))
        executed = carol.accept(proposed.agreement, id="accept-1")
        self.assertTrue(executed.is_executed)
        self.assertTrue(carol.accept(proposed.agreement, id="accept-1").is_executed)
        with self.failing("agreement"):
            bob.accept(other.agreement, id="accept-2")

        self.assertEqual([it.signer for it in carol.history("orders/1")], ["alice,bob,carol"])
        found = carol.agreement(proposed.agreement)
        assert found
        proof = self.proof_of(f"agreement?id={found.id}")
        page: Any = self.genesis().check(proof)
        for name in ("state", "proposer", "deadline", "closed_by", "parties", "transaction"):
            self.assertEqual(getattr(page.items[0], name), getattr(found, name))
        acceptors = [it and it.signer for it in found.parties.values()]
        self.assertEqual((found.state, acceptors), ("executed", ["bob", "carol"]))
        self.assertEqual(found.transaction.changes, (Step(b"orders/1", b"{}"),))
        self.check_strictly(proof, b"a")

        changes = carol.changes(proposed.event, executed.event + 1, prefix="orders/1")
        kinds = [it.kind for it in changes if it.agreement == proposed.agreement]
        self.assertEqual(kinds, ["proposed", "accepted", "put", "executed"])
        events = self.events(carol, proposed, executed, party="carol")
        steps = [it.agreement.step for it in events if it.agreement]
        self.assertEqual(steps, ["proposed", "rejected", "accepted", "executed"])

    def test_a_name_with_a_space_stops_no_follower(self) -> None:
        key = Key.named("shop", self.folder / "home")
        shop = self.enterContext(Client(self.urls, self.genesis(), key, timeout=TIMEOUT))
        consent = key.consent(shop.genesis.chain, "alice", "gift shop")
        self.verb("client", "add", "gift shop", consent, "--dir", self.members[0]["dir"])
        shop.create_space("gifts/", ["alice"], rules={"both": 'signed("bob")'})
        with self.assertRaises(Rejected) as caught:
            shop.put("gifts/1", "{}")
        self.assertEqual(caught.exception.rule, "both")
        proposed = shop.propose("bob", {"gifts/1": "{}"})
        executed = self.bob.accept(proposed.agreement)
        [event] = self.events(self.carol, executed, executed)
        assert event.agreement
        self.assertEqual(event.agreement.signers, ("alice/gift shop", "bob"))

    def test_readers_use_a_space_with_visible_names_as_usual(self) -> None:
        self.use_as_usual("_private/alice/visible/", hide_keys=False)

    def test_readers_use_a_space_with_hidden_names_as_usual(self) -> None:
        self.use_as_usual("_private/alice/hidden/", hide_keys=True)

    def use_as_usual(self, space: str, hide_keys: bool) -> None:
        alice, bob, carol = self.alice, self.bob, self.carol
        one, two, other = (space + name for name in ("merger/1", "merger/2", "takeover"))

        def twice(write: Callable[[], Written]) -> Written:
            result = write()
            self.assertEqual(write().event, result.event)
            return result

        alice.create_space(space, "alice", readers="bob", hide_keys=hide_keys)
        first = twice(lambda: alice.put(one, "price 1", id=one))
        with self.failing("conflict"):
            alice.put(one, "price 9", id=one)
        with self.failing("mismatch"):
            alice.cas(one, "price 0", "price 2")
        twice(lambda: alice.cas(one, "price 1", "price 2", id=two))
        alice.cas(other, None, "price 3")
        alice.dry_run({one: None, two: "price 4"}, if_value={one: "price 2"})
        last = alice.transact({one: None, two: "price 4"}, if_value={one: "price 2"})

        self.assertEqual(bob.get(two).value, b"price 4")
        listed = [(it.key.decode(), it.value) for it in bob.list(space + "merger/")]
        self.assertEqual(listed, [(two, b"price 4")])
        self.assertEqual([it.value for it in bob.history(one)], [None, b"price 2", b"price 1"])
        events = self.events(bob, first, last, prefix=space + "merger/")
        self.assertEqual(len(events), 4)
        self.assertEqual(events[0].operation, {"put": {"key": one, "value": "price 1"}})
        changes = [{"del": {"key": one}}, {"put": {"key": two, "value": "price 4"}}]
        self.assertEqual(events[3].operation["transact"]["do"], changes)
        with self.failing("not_reader"):
            carol.get(two)
        with self.failing("no_space"):
            alice.put("_private/alice/nowhere/price", "1")
        outside = [it.state for it in carol.list(space[:-1])]
        self.assertEqual(outside, ["unreadable"] * 2)

        file = bob.disclose(one, 2).file
        disclosed = self.genesis().check_disclosure(file)
        shown = disclosed.key.decode(), disclosed.value, disclosed.provenance.signers
        self.assertEqual(shown, (one, b"price 2", ("alice",)))
        self.assertRaises(Error, bob.disclose, one)
        chance, start = random.Random(36), file.index('"opening"')
        for at in chance.sample(range(start, len(file)), 40):
            with self.assertRaises(ProofError, msg=f"changed at {at}"):
                forged = file[:at] + ("2" if file[at] == "1" else "1") + file[at + 1 :]
                bob.genesis.check_disclosure(forged)

    def test_readers_are_added_with_or_without_the_past_and_removed(self) -> None:
        alice, space = self.alice, "_private/alice/readers/"
        alice.create_space(space, "alice", readers=[])
        alice.put(space + "a", "a")
        with self.failing("plain_value"):
            alice.submit(b"\1" + part(space + "a") + part("secret"))
        with self.failing("no_reading_key"):
            alice.change_readers(space, add="dave")
        alice.change_readers(space, add="carol", from_now=True)
        alice.put(space + "b", "b")
        alice.change_readers(space, add="bob", remove="carol")
        alice.put(space + "c", "c")
        self.assertEqual([it.value for it in self.bob.list(space)], [b"a", b"b", b"c"])
        self.assertEqual([it.value for it in self.carol.list(space)], [None, b"b", None])
        assert self.bob.key
        reader = self.bob.key.public
        self.check_strictly(self.proof_of(f"confidential?key={space}&reader={reader}"), b"gn")
        self.check_strictly(self.proof_of(f"reading-keys?keys={reader}"), b"k")

        self.verb("client", "add", "python", "--dir", "ledger/dave")
        self.client().announce_reading_key()
        alice.change_readers(space, add="dave/python")
        self.verb("client", "revoke", "python", "--dir", "ledger/dave")
        with self.failing("revoked_reader"):
            alice.put(space + "d", "d")
        alice.change_readers(space, remove="dave/python")

        async def write_and_list() -> list[bytes | None]:
            async with AsyncClient(self.urls, self.genesis(), alice.key, timeout=TIMEOUT) as ledger:
                await ledger.put(space + "d", "d")
                return [it.value async for it in ledger.list(space)]

        self.assertEqual(asyncio.run(write_and_list()), [b"a", b"b", b"c", b"d"])

    def test_a_writer_stops_at_a_space_that_contradicts_its_pin_until_it_trusts_it(self) -> None:
        space, home = "_private/alice/pinned/", self.folder / "pinning"
        key = Key.load(Path(self.members[0]["dir"], "identity.key"), home)
        alice = self.enterContext(Client(self.urls, self.genesis(), key, timeout=TIMEOUT))
        alice.create_space(space, "alice", readers="bob")
        [path] = home.glob(f"confidential/*/{'?' * 64}.json")
        pin = json.loads(path.read_text())
        others = {"id": "0" * 64}, {"epoch": 2}, {"readers": {"bob": "0" * 64}}
        for other in others:
            path.write_text(json.dumps(pin | other | {"list": None}))
            with self.subTest(other), self.failing("changed"):
                Client(self.urls, self.genesis(), key, timeout=TIMEOUT).put(space + "1", "1")
        alice = self.enterContext(Client(self.urls, self.genesis(), key, timeout=TIMEOUT))
        alice.trust_space(space)
        alice.put(space + "1", "1")


class Queries(unittest.TestCase):
    def test_queries_decode_as_the_vectors_say(self) -> None:
        vectors = json.loads(Path(os.environ["TEST_GOLDEN"], "records-format-3.json").read_text())
        for vector in vectors["queries"]:
            query = Query.from_bytes(bytes.fromhex(vector["bytes"]))
            self.assertEqual(query.name, vector["json"]["route"])
