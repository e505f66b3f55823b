"""Rules, agreements and confidential spaces against four real members, one of which can lie."""

import asyncio
import json
import os
import random
import re
import subprocess
import sys
import unittest
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from unittest.mock import patch

from consortium import (
    AsyncClient,
    Client,
    ConfidentialError,
    EpochWarning,
    Error,
    Event,
    Key,
    ProofError,
    Query,
    Refused,
    Rejected,
    Result,
    Step,
    Transaction,
    Unreachable,
    answers,
    terms,
)
from consortium.changes import write
from consortium.crypto import digest
from consortium.disclosure import Header
from consortium.encoding import Reader, part, statement, u
from consortium.member import GET, Content, Member
from consortium.opening import Opener
from consortium.proofs import MALFORMED, read_group
from consortium.sealing import Sealer
from consortium.tree import NestedNodes, Row

from .ledger import TIMEOUT, Ledger, unchallenged

Request = tuple[str, bytes]


@contextmanager
def watching(before: Callable[[str, bytes], object] = lambda *_: None) -> Iterator[list[Request]]:
    """Yields the path and the body of each request that any client makes."""
    seen: list[Request] = []
    send = Member.open

    def record(member: Member, path: str, seconds: float, content: Content = GET) -> Any:
        body = content.body or b""
        seen.append((path, body))
        before(path, body)
        return send(member, path, seconds, content)

    with patch.object(Member, "open", record):
        yield seen


def operations(seen: list[Request]) -> list[bytes]:
    posted = (body for path, body in seen if path.startswith("/v1/transactions?"))
    return [read_group(body[40:-64])[0][2] for body in posted]


def epochs(seen: list[Request]) -> list[int]:
    """Returns the epochs of the envelopes that were sent, without repeats."""
    sent = (terms.transaction_of(terms.decode(it)) for it in operations(seen))
    values = (step.value for it in sent if it for step in it.changes)
    return list({Header.read(value).epoch: None for value in values if value})


def mutated(data: bytes, chance: random.Random) -> bytes:
    """Returns `data` with a changed byte, a missing end or an additional byte."""
    at = chance.randrange(len(data))
    other = bytes([data[at] ^ chance.randrange(1, 256)])
    return data[:at] + chance.choice([other + data[at + 1 :], b"", other + data[at:]])


class Terms(Ledger):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        with cls().member(0) as alice:
            for prefix in "sync", "postponed":
                alice.create_space(prefix, ["everybody"])

    def setUp(self) -> None:
        self.alice, self.bob, self.carol = (self.enterContext(self.member(it)) for it in range(3))
        for client in self.alice, self.bob, self.carol:
            client.announce_reading_key()
        self.sync(self.alice.put("sync", ""))

    def sync(self, result: Result, *others: Client) -> None:
        """Makes the clients read no state from before `result`, as if they had made that write."""
        for client in self.alice, self.bob, self.carol, *others:
            client._saw(result.height)

    def as_alice(self, *urls: str) -> Client:
        return self.enterContext(Client(urls, self.genesis(), self.alice.key, timeout=TIMEOUT))

    def events(self, client: Client, first: Result, last: Result, **filters: Any) -> list[Event]:
        return list(client.events(first.event, last.event + 1, **filters))

    @contextmanager
    def failing(self, code: str) -> Iterator[None]:
        with self.assertRaises((ConfidentialError, Refused, Rejected)) as caught:
            yield
        self.assertEqual(getattr(caught.exception, "code", None), code, caught.exception)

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
                other = mutated(asked, chance)
                self.assertEqual(Query.from_bytes(other).to_bytes(), other, f"seed {seed}")
            for row in kinds:
                stored = rows[bytes([row])]
                with suppress(ProofError, UnicodeDecodeError):
                    parsers[row](mutated(stored, chance))

    def test_rules_reject_writes_by_name_and_are_proved_as_they_were(self) -> None:
        alice, paid = self.alice, 'old == null || new.status == old.status || signed("bob")'
        rules = {"only the bank pays": f"\n  {paid}\r\n"}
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
        changed, again = (alice.set_rules("invoices/", stricter, id="stricter") for _ in range(2))
        self.assertEqual(changed.event, again.event)
        self.sync(self.bob.put("invoices/1", '{"status": "paid"}'))

        moments = created.height - 1, created.height, first.stamp.time, None
        found = [alice.rules("invoices/", at).rule_set for at in moments]
        self.assertEqual([it and it.number for it in found], [None, 1, 1, 2])
        older, newer = alice.provenance("invoices/1", 1), alice.provenance("invoices/1")
        assert older and newer
        self.assertEqual((older.rule_set, older.signers), (first, ("alice",)))
        self.assertEqual((newer.rule_set, newer.signers), (found[3], ("bob",)))
        self.assertIsNone(alice.provenance("invoices/1", 3))
        [event] = self.events(self.carol, changed, changed)
        self.assertEqual(event.operation["set_rules"]["rules"][1]["message"], "they stay")
        self.check_strictly(older.proof, b"r")

    def test_the_example_of_the_manual_runs(self) -> None:
        [example] = Path(os.environ["TEST_PAGE"]).read_text().split("```python\n")[4:]
        command = [sys.executable, "-c", example.split("```")[0]]
        env = os.environ | {"CONSORTIUM_HOME": str(self.folder / "manual")}
        said = subprocess.check_output(command, cwd=self.folder, env=env, text=True)
        self.assertRegex(said, r"(?s)^both parties sign\n.*/17' b'price 120' \('alice', 'bob'\)")

    def test_a_dry_run_names_the_rule_and_writes_nothing(self) -> None:
        # The same member executes the write and answers the dry runs.
        alice = self.as_alice(self.urls[0])
        alice.create_space("tried/", ["alice"], rules={"small": "new < 5"})
        self.assertTrue(alice.dry_run({"tried/1": "4"}).would_pass)
        self.assertEqual(alice.dry_run({"tried/1": "5"}).rule, "small")
        self.assertEqual(alice.dry_run({"tried/1": "4"}, signer="bob").code_name, "denied")
        self.assertIsNone(alice.get("tried/1").value)

    def test_an_agreement_executes_with_its_last_acceptance(self) -> None:
        alice, bob, carol = self.alice, self.bob, self.carol
        alice.create_space("orders/", ["alice"], rules={"both": 'signed("bob")'})
        options: dict[str, Any] = {"if_value": {"orders/1": None}, "lifetime": timedelta(hours=1)}
        proposed = alice.propose(["bob", "carol"], {"orders/1": "{}"}, **options)
        other = alice.propose("bob", {"orders/2": "{}"})
        self.sync(other)
        listed = [it.id for it in bob.agreements("bob", limit=1)]
        self.assertEqual(listed, sorted([proposed.agreement, other.agreement]))
        bob.reject(other.agreement)
        with self.failing("agreement"):
            bob.accept(other.agreement)
        with self.failing("not_found"):
            bob.accept("00" * 32)
        self.assertEqual(bob.accept(proposed.agreement).waiting_for, ("carol",))
        executed = carol.accept(proposed.agreement)
        self.assertTrue(executed.is_executed)

        self.assertEqual([it.signer for it in carol.history("orders/1")], ["alice,bob,carol"])
        found = carol.agreement(proposed.agreement)
        assert found
        (self.folder / "agreed").write_text(json.dumps(found.proof, indent=2) + "\n")
        self.verb("verify", "--genesis", "ledger/genesis.json", "--proof", "agreed")
        page: Any = self.genesis().check((self.folder / "agreed").read_bytes())
        self.assertEqual(page.items, (found,))
        acceptors = [it and it.signer for it in found.parties.values()]
        self.assertEqual((found.state, acceptors), ("executed", ["bob", "carol"]))
        self.assertEqual(found.transaction.changes, (Step(b"orders/1", b"{}"),))
        self.check_strictly(found.proof, b"a")

        events = self.events(carol, proposed, executed, prefix="orders/1")
        self.assertEqual(
            [[*it.operation] for it in events], [["propose"], ["accept"], ["transact"]]
        )
        put = {"put": {"key": "orders/1", "value": "{}"}}
        self.assertEqual(events[2].operation["transact"]["do"], [put])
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
        self.sync(proposed)
        executed = self.bob.accept(proposed.agreement)
        [event] = self.events(self.carol, executed, executed)
        assert event.agreement
        self.assertEqual(event.agreement.signers, ("alice/gift shop", "bob"))

    def test_readers_use_a_space_with_visible_names_as_usual(self) -> None:
        with watching() as seen:
            self.use_as_usual("_private/alice/visible/", hide_keys=False)
        self.assert_never_sent(seen, b"price")

    def test_readers_use_a_space_with_hidden_names_as_usual(self) -> None:
        with watching() as seen:
            self.use_as_usual("_private/alice/hidden/", hide_keys=True)
        self.assert_never_sent(seen, b"price", b"merger", b"takeover")

    def assert_never_sent(self, seen: list[Request], *secrets: bytes) -> None:
        sent = b"".join(path.encode() + body for path, body in seen)
        self.assertIn(b"_private/".hex().encode(), sent)
        for secret in secrets:
            self.assertFalse(secret in sent or secret.hex().encode() in sent, secret)

    def use_as_usual(self, space: str, hide_keys: bool) -> None:
        alice, bob, carol = self.alice, self.bob, self.carol
        one, two, other = (space + name for name in ("merger/1", "merger/2", "takeover"))

        def twice(write: Callable[[], Result]) -> Result:
            result = write()
            self.assertEqual(write().event, result.event)
            return result

        created = twice(
            lambda: alice.create_space(space, "alice", readers="bob", hide_keys=hide_keys, id=space)
        )
        first = twice(lambda: alice.put(one, "price 1", id=one))
        with self.failing("conflict"):
            alice.put(one, "price 9", id=one)
        with self.failing("mismatch"):
            alice.cas(one, "price 0", "price 2")
        twice(lambda: alice.cas(one, "price 1", "price 2", id=two))
        alice.cas(other, None, "price 3")
        alice.dry_run({one: None, two: "price 4"}, if_value={one: "price 2"})
        last = alice.transact({one: None, two: "price 4"}, if_value={one: "price 2"})
        self.sync(last)

        changed = sorted(it.key.decode() for it in bob.diff(created.height, prefix=space + "m"))
        self.assertEqual(changed, [one, two])
        self.assertEqual(bob.get(two).value, b"price 4")
        listed = [(it.key.decode(), it.value) for it in bob.list(space + "merger/", limit=1)]
        self.assertEqual(listed, [(two, b"price 4")])
        self.assertEqual([it.value for it in bob.history(one)], [None, b"price 2", b"price 1"])
        events = self.events(bob, first, last, prefix=space + "merger/")
        self.assertEqual(len(events), 4)
        self.assertEqual(events[0].operation, {"put": {"key": one, "value": "price 1"}})
        changes = [{"del": {"key": one}}, {"put": {"key": two, "value": "price 4"}}]
        self.assertEqual(events[3].operation["transact"]["do"], changes)
        with self.failing("not_reader"):
            carol.get(two)
        with self.failing("not_reader"):
            carol.list(space)
        with self.failing("no_space"):
            alice.get("_private/alice/nowhere/price")
        outside = [(it.state, it.error and it.error.code) for it in carol.list(space[:-1])]
        self.assertEqual(outside, [("unreadable", "not_reader")] * 2)

        file = bob.disclose(one, 2).file
        disclosed = self.genesis().check_disclosure(file)
        shown = disclosed.key.decode(), disclosed.value, disclosed.provenance.signers
        self.assertEqual(shown, (one, b"price 2", ("alice",)))
        with self.assertRaisesRegex(Error, "no confidential value"):
            bob.disclose(one)
        chance, start = random.Random(36), file.index('"opening"')
        for at in chance.sample(range(start, len(file)), 40):
            with self.assertRaises(ProofError, msg=f"changed at {at}"):
                forged = file[:at] + ("2" if file[at] == "1" else "1") + file[at + 1 :]
                bob.genesis.check_disclosure(forged)

    def test_readers_are_added_with_or_without_the_past_and_removed(self) -> None:
        alice, space = self.alice, "_private/alice/readers/"
        alice.create_space(space, "alice", readers=[])
        alice.put(space + "a", "a")
        with self.failing("no_reading_key"):
            alice.change_readers(space, add="dave")
        alice.change_readers(space, add="carol", from_now=True)
        alice.put(space + "b", "b")
        self.assertEqual(self.bob.replace_reading_key(), 1)
        self.sync(self.bob.put("sync", ""))
        alice.change_readers(space, add="bob", remove="carol")
        self.sync(alice.put(space + "c", "c"))
        self.assertEqual([it.value for it in self.bob.list(space)], [b"a", b"b", b"c"])
        self.assertEqual([it.value for it in self.carol.list(space)], [None, b"b", None])
        own = bytes.fromhex(self.bob._own_key().public)
        page = self.bob.page(Query("confidential", space.encode(), 0, 2, reader=own))
        self.assertEqual((len(page.items[0].grants), page.next), (2, 3))
        self.check_strictly(page.proof, b"gn")
        self.check_strictly(self.bob.page(Query("reading-keys", own)).proof, b"k")

        self.verb("client", "add", "python", "--dir", "ledger/dave")
        self.client().announce_reading_key()
        alice.put("sync", "")
        alice.change_readers(space, add="dave/python")
        self.verb("client", "revoke", "python", "--dir", "ledger/dave")
        alice.put("sync", "")
        with self.failing("revoked_reader"):
            alice.put(space + "d", "d")
        alice.change_readers(space, remove="dave/python")

        async def write_and_list() -> list[bytes | None]:
            async with AsyncClient(self.urls, self.genesis(), alice.key, timeout=TIMEOUT) as ledger:
                await ledger.put(space + "d", "d")
                return [it.value async for it in ledger.list(space, limit=3)]

        self.assertEqual(asyncio.run(write_and_list()), [b"a", b"b", b"c", b"d"])

    def test_no_call_sends_a_plain_value_under_private(self) -> None:
        alice, key = self.alice, b"_private/alice/none/1"
        put, transaction = b"\1" + part(key) + part("price"), Transaction.of({key: "price"})
        plain = (
            put,
            put + b"\0",
            Transaction.of({}, {key: "price"}).to_bytes(),
            terms.propose(["bob"], 1, transaction),
            terms.ACCEPT + bytes(32) + part(transaction.to_bytes()),
        )
        calls: list[Callable[[], object]] = [
            lambda: alice.put(key, "price"),
            lambda: alice.put_forgettable(key, "price"),
            lambda: alice.propose("bob", {key: "price"}),
            lambda: alice.dry_run({key: "price"}),
        ]
        with watching() as seen:
            for operation in plain:
                with self.failing("plain_value"):
                    alice.submit(operation)
                with self.failing("plain_value"):
                    alice.send(alice._own_key().sign(alice.genesis.chain, operation, 0, 99, None))
            for call in calls:
                self.assertRaises(Error, call)
        self.assertEqual([body for _, body in seen if body], [])

    def test_an_envelope_that_does_not_open_names_its_signer_and_is_never_accepted(self) -> None:
        alice, bob, space = self.alice, self.bob, "_private/alice/bids/"
        alice.create_space(space, ["alice", "bob"], readers="bob", hide_keys=True)
        self.sync(alice.put(space + "alice", "120"))
        [stored] = bob.page(Query("list", space.encode())).items
        copy = Transaction.of({space + "0" * 64: stored.value})
        copied = bob.submit(copy.to_bytes())
        bad = bob.submit(terms.propose(["alice"], 600, copy))
        good = bob.propose("alice", {space + "bob": "110"})
        self.sync(good)

        unreadable, readable = alice.list(space)
        self.assertEqual((unreadable.state, readable.value), ("unreadable", b"120"))
        self.assertIn("signed by bob", str(unreadable.error))
        with self.failing("envelope_unreadable"):
            alice.accept(bad.value.decode())
        executed = alice.accept(good.agreement)
        events = self.events(alice, copied, executed, prefix=space)
        signers = [[it.signer for it in event.unreadable] for event in events]
        self.assertEqual(signers, [["bob"], ["bob"], [], []])
        put = {"put": {"key": space + "bob", "value": "110"}}
        self.assertEqual(events[3].operation, {"transact": {"do": [put]}})

        # An event is delivered later if the members fail while it is being opened.
        with alice.events(executed.event, prefix=space) as stream:
            with patch.object(Opener, "transaction", side_effect=Unreachable("down")):
                self.assertRaises(Unreachable, next, stream)
            self.assertEqual(next(stream), events[3])

        # Keys that only look like a hidden name, or that repeat one, do not open either.
        plain, digits = (space + "alice").encode(), (space + "1" * 64).encode()
        sealer = Sealer(bob)
        write_digits = Transaction.of({digits: "1"}).to_bytes()
        sealed = terms.transaction_of(terms.decode(sealer.seal(write_digits)))
        assert sealed
        misleading = [
            Transaction((Step(plain),), sealed.changes),
            Transaction((Step(plain + b"1" * 64),), sealed.changes),
            Transaction((), (Step(plain),)),
            Transaction((), (*sealed.changes, Step(digits))),
            Transaction((Step(digits),), sealed.changes),
        ]
        # Our client refuses to send a plain name, but a dishonest proposer's client would not.
        with self.failing("hidden_name"):
            bob.submit(terms.propose(["alice"], 600, misleading[0]))
        with patch("consortium.guard.Guard._private_key"):
            proposals = [bob.submit(terms.propose(["alice"], 600, it)) for it in misleading]
        # With its names in place of the tags, this one is larger than an agreement may be.
        long = {f"{space}{it:0900}": "" for it in range(40)}
        bob.transact(long)
        view = sealer.find(plain)
        conditions = tuple(Step(sealer.stored_key(view, it.encode())) for it in long) * 2
        large = bob.submit(terms.propose(["alice"], 600, Transaction(conditions, sealed.changes)))
        self.sync(large)
        for proposal in proposals:
            with self.failing("envelope_unreadable"):
                alice.accept(proposal.value.decode())
        events = self.events(alice, proposals[0], large, prefix=space)
        signers = [[it.signer for it in event.unreadable] for event in events]
        self.assertEqual(signers, [["bob"]] * 5 + [[], []])
        shown = [it["absent"]["key"] for it in events[-1].operation["propose"]["transact"]["if"]]
        self.assertEqual(shown, [*long, *long])

        # In other events, a key without a known name is reported only if an entry has that name.
        bob.put(digits, "1")
        unused = digits.replace(b"1", b"2")
        first, last = (bob.submit(Transaction.of({it: None}).to_bytes()) for it in (digits, unused))
        events = self.events(alice, first, last, prefix=space)
        self.assertEqual([len(it.unreadable) for it in events], [1, 0])

    def test_a_lying_member_cannot_make_a_writer_use_an_old_epoch_or_a_wrong_key(self) -> None:
        alice, space = self.alice, "_private/alice/lies/"
        key = space + "1"
        created = alice.create_space(space, "alice", readers="bob")
        old: dict[str, bytes] = {}
        lies: list[str] = []

        def replay(path: str, answer: bytes) -> bytes:
            if not re.match("/v1/(confidential|spaces)", path):
                return answer
            lies.append(path)
            return old.setdefault(unchallenged(path), answer)

        self.sync(created, honest := self.as_alice(self.urls[0]))
        honest.get("any")
        recorder = self.as_alice(self.liar(tell=replay))
        recorder.confidential_space(key)
        recorder.confidential_space(key)
        removed = alice.change_readers(space, remove="bob")
        for url in self.urls:
            # A correct member may lag, so wait until each one has certified the removal.
            self.sync(removed, single := self.as_alice(url))
            single.get("any")

        def forgetful(*urls: str) -> Client:
            """Returns a client that has neither seen a block nor pinned an epoch."""
            for pin in self.folder.glob("home/confidential/*/*.json"):
                pin.unlink()
            return self.as_alice(*urls)

        with watching() as seen:
            # With other members, the newest answer counts.
            forgetful(self.liar(tell=replay), *self.urls[1:]).put(key, "1")
            # Alone, the member must show a state that is newer than an empty transaction.
            lies.clear()
            liar = self.liar(tell=lambda path, told: replay(path, told) if len(lies) < 4 else told)
            forgetful(liar).put(key, "2")
        self.assertEqual(epochs(seen), [2])

        held: list[bytes] = []

        def hold(path: str, body: bytes) -> None:
            """Holds the first write back until the space has a new epoch."""
            if not held and epochs([(path, body)]):
                held.append(body)
                self.as_alice(*self.urls).change_readers(space, new_epoch=True)

        with watching(hold) as seen, self.assertWarns(EpochWarning):
            resealed = alice.put(key, "3", id="held")
            self.assertEqual(alice.put(key, "3", id="held").event, resealed.event)
        self.assertEqual(epochs(seen), [2, 3])

        bobs, carols = (it._own_key().public.encode() for it in (self.bob, self.carol))

        def swap(path: str, told: bytes) -> bytes:
            """Gives the name of a new reader to the key of another member."""
            if path != "/v1/signers":
                return told
            return told.replace(carols, b"0" * 64).replace(bobs, carols)

        with watching() as seen, self.assertRaises(Rejected):
            self.as_alice(self.liar(tell=swap)).change_readers(space, add="bob")
        changes = [it["change_readers"] for it in map(terms.describe, operations(seen)) if it]
        self.assertEqual(changes[-1]["add"], [{"name": "bob", "key": carols.decode()}])
        self.assertFalse(any(it["grants"] for it in changes))

    def test_a_writer_stops_at_a_space_that_contradicts_its_pin_until_it_trusts_it(self) -> None:
        space, home = "_private/alice/pinned/", self.folder / "pinning"
        key = Key.load(Path(self.members[0]["dir"], "identity.key"), home)
        alice = self.enterContext(Client(self.urls, self.genesis(), key, timeout=TIMEOUT))
        alice.create_space(space, "alice", readers="bob")
        [path] = home.glob(f"confidential/*/{'?' * 64}.json")
        pin = json.loads(path.read_text())
        others = {"id": "0" * 64}, {"epoch": 2}, {"readers": {"bob": "0" * 64}}, {"readers": 1}
        for other in others:
            path.write_text(json.dumps(pin | other))
            with self.failing("changed"):
                alice.put(space + "1", "1")
        alice.trust_space(space)
        alice.put(space + "1", "1")

    def test_a_write_that_the_ledger_postpones_is_sent_again_and_executes_once(self) -> None:
        key = Key.named("crowded", self.folder / "home")
        client = self.enterContext(Client(self.urls, self.genesis(), key, timeout=TIMEOUT))
        costly = Transaction((Step(b"a", None, 1),) * 4000, ()).to_bytes()
        public = bytes.fromhex(key.public)
        refusals: list[str] = []

        def crowd(path: str, body: bytes) -> None:
            """Sends the write after transactions that name more keys than one block allows."""
            if refusals or not body:
                return
            refusals.append("")
            own = body[48:-64]
            before = (u(64, sequence) + own[8:16] + part(costly, 64) for sequence in range(17))
            group = u(64, 18) + b"".join(before) + own
            said = statement("group", client.genesis.chain, public, digest("group", group))
            signed = public + part(group, 64) + key._secret.sign(said)
            member = client._members.order[0]
            told = member.ask("/v1/transactions?wait=ordered", TIMEOUT, "POST", signed)
            refusals[0] = told["transactions"][-1]["error"]["code"]
            raise member.refusal(told["transactions"][-1]["error"])

        with watching(crowd) as seen:
            client.put("postponed", "1")
        self.assertEqual(refusals, ["busy"])
        sent = [body for path, body in seen if "wait=durable" in path]
        self.assertEqual((len(sent) > 1, len(set(sent))), (True, 1))
        self.assertEqual([it.value for it in client.history("postponed")], [b"1"])


class Operations(unittest.TestCase):
    def test_operations_and_queries_decode_as_the_vectors_say(self) -> None:
        vectors = json.loads(Path(os.environ["TEST_GOLDEN"], "records-format-3.json").read_text())
        for vector in vectors["operations"]:
            decoded = terms.describe(bytes.fromhex(vector["bytes"]))
            self.assertEqual(decoded and write(decoded), vector["json"])
        for vector in vectors["queries"]:
            query = Query.from_bytes(bytes.fromhex(vector["bytes"]))
            shown = query.name, query.to_bytes().hex()
            self.assertEqual(shown, (vector["json"]["route"], vector["bytes"]))

    def test_a_changed_operation_causes_no_error_and_hides_no_plain_value(self) -> None:
        chance, id = random.Random(36), "11" * 32
        transaction = Transaction.of({"_private/alice/a/1": "price"}, if_version={"b": 1})
        agreed, rules = transaction.to_bytes(), part(terms.rule_set({"stays": "new != null"}))
        grants = [terms.Grant(id, 1, 0, bytes(112))]
        space = part("a/") + b"\1" + part("alice") + bytes(10) + b"\1" + rules
        first = bytes(32) + b"\2" + bytes(64) + terms.readers_and_grants({id: "bob"}, grants)
        samples = (
            terms.CREATE_SPACE + space + b"\1" + first,
            terms.SET_RULES + part("a/") + u(32, 1) + rules,
            terms.change_readers(b"a/", 1, grants, bytes(32), [id], {id: "bob"}),
            terms.propose(["bob"], 60, transaction),
            terms.ACCEPT + bytes(32) + part(agreed),
        )
        for sample in samples:
            self.assertIsNotNone(terms.describe(sample))
            for data in (mutated(sample, chance) for _ in range(300)):
                if decoded := terms.transaction_of(terms.describe(data)):
                    self.assertTrue(data.endswith(decoded.to_bytes()), data.hex())
                if data[:1] == sample[:1] and agreed in data:
                    self.assertTrue(terms.has_plain_private_value(data), data.hex())
