"""The check that every operation passes before it is signed or sent.

A signed operation stays in its block even if the ledger rejects it, so only the client can keep a
secret out of the chain. docs/use/safeguards.md explains the rules, which all clients share.

Invariants:
- No space is cached between calls, because it can be removed and created again.
- A value is signed only if the ledger's format and rulebook can protect it.
"""

import re
import time
from functools import cached_property

from . import private_fields, terms, updates
from .agreement import agreed
from .declarations import Declarations, read_declarations, undeclared
from .disclosure import PRIVATE, SEALED_STAND_IN, ConfidentialError, sealed_epoch
from .errors import Error, Refused, warn_signer
from .interface import ClientInterface
from .invisible import quoted
from .keyring import Keyring
from .member import Member
from .operations import CREATE_SPACE, STAND_IN
from .parallel import alongside
from .rule_warnings import rule_warnings
from .space_cache import remember
from .space_search import Found, Spaces, page_query
from .terms import Step, Transaction

CLAIM_SPACE = b"\x15"
"""The tag of `create_space` with `evict`, which has the same fields."""
CREATION_SECONDS = 600
"""How long a client expects a forgettable space that it has asked for. Evicting the keys under a
prefix can take many blocks, and no query shows that it is in progress."""
TAG = re.compile(b"[0-9a-f]{64}")
"""What the ledger stores in place of a hidden name."""
TABLES = b"_tables/"
MARKERS = (b"_by/", b"_size/", TABLES, b"_title/", b"_update/")
"""The prefixes of the keys that tell the ledger something, such as a title or a size class."""
LEDGER_OPERATION = b"\0"
"""The tag of the ledger's own operations, such as ballots, which work in every format."""
WRITABLE_FORMAT = 6
"""The first format whose rulebook can declare spaces and fields."""
FINAL_ERASURES_FORMAT = 7
"""The first format in which an erasure is final even without a rulebook."""
UPGRADE_ADVICE = "have the members run `consortium upgrade consent`"


class NeedsSalt(Error):
    """An operation has a plain value for a forgettable space, so it was not signed."""


def is_plain(step: Step) -> bool:
    if step.value is None or STAND_IN.fullmatch(step.value):
        return False
    return not (step.key.startswith(PRIVATE) and sealed_epoch(step.value) is not None)


def is_erasable(step: Step) -> bool:
    value = step.value or b""
    is_sealed = step.key.startswith(PRIVATE) and SEALED_STAND_IN.fullmatch(value)
    return bool(is_sealed or STAND_IN.fullmatch(value))


def needs_upgrade(why: str, advice: str) -> Refused:
    return Refused(422, "needs_upgrade", f"{why}, so nothing was sent: {advice}")


class Guard:
    """Checks the operation of one call, or of several calls that were all made before it."""

    def __init__(self, client: ClientInterface) -> None:
        self._client = client
        self._has_spaces = client.genesis.parameters["application"] == "records"
        self._began_at = time.monotonic()
        self._declarations = Declarations(self._began_at)

    @cached_property
    def height(self) -> int:
        """The current height. Later reads are at least this new, so they show every space."""
        return self._client._present()

    @cached_property
    def _spaces(self) -> Spaces:
        """The spaces. Reading them also brings `_declarations` up to date."""
        known = self._client._declarations
        if known and known.is_recent():
            self._declarations = known
            return self._read_spaces()

        with alongside(self._read_declarations) as [declared]:
            spaces = self._read_spaces()
            declared.result()
        return spaces

    def _read_declarations(self) -> None:
        read_page = self._client._present_page
        may_have_edition_1 = self._may_have_edition_1()
        self._declarations = read_declarations(read_page, may_have_edition_1=may_have_edition_1)
        self._client._declarations = self._declarations

    def _may_have_edition_1(self) -> bool:
        # Declarations never go away once they are in effect.
        known = self._client._declarations
        if known and known.in_effect is not None:
            return False
        # Format 7 accepts no such rulebook, but a successor can have inherited one.
        genesis = self._client.genesis
        return genesis.format < FINAL_ERASURES_FORMAT or genesis.predecessor is not None

    def _read_spaces(self) -> Spaces:
        # The proof of the first page also gives the height, if enough members have answered.
        page = None if "height" in vars(self) else self._client._present_page(page_query(b""))
        self.height = self._client._seen if page else self.height
        return Spaces(self._client, page)

    @cached_property
    def _format(self) -> int:
        """The ledger's present format, on which f + 1 members must agree."""

        def ask(member: Member, seconds: float) -> tuple[int, int]:
            told = member.ask("/v1/upgrade", seconds)
            return int(told["rules"]["format"]), told["height"]

        members = self._client._members
        needed = members.convincing(self._client.genesis.seats)
        return agreed(members, needed, self._client._seen, ask)[0]

    def _has_format(self, wanted: int) -> bool:
        # The format never decreases, so the members are asked only if it seems too old.
        client = self._client
        if max(client.genesis.format, client._known_format) >= wanted:
            return True
        client._known_format = self._format
        return self._format >= wanted

    @cached_property
    def _is_scratch_pad(self) -> bool:
        """Whether a ledger without a rulebook takes keys outside every space."""
        is_open = self._client.genesis.parameters["clients"] == "open"
        return is_open and not self._spaces.has_protected_space()

    def prepare(self) -> None:
        """Reads what the check of any put needs."""
        _ = self._spaces if self._has_spaces else self.height

    def check(self, data: bytes) -> None:
        """Raises if the encoded operation would publish a secret."""
        if not self._has_spaces or data.startswith(LEDGER_OPERATION):
            return
        if terms.has_plain_private_value(data) or updates.has_plain_private_value(data):
            message = "a value under _private/ must be encrypted, so nothing was sent"
            raise ConfidentialError("plain_value", f"{message}: write it with put or transact")

        if data.startswith(CLAIM_SPACE):
            data = bytes([CREATE_SPACE]) + data[1:]
        operation = terms.decode(data)
        [(name, fields)] = (operation or {"": {}}).items()
        # What only reads, deletes or erases works in every format.
        if name not in ("get", "del", "transact", "forget"):
            self._need_format()

        if found := updates.decode(data):
            outline = updates.outline(found.update)
            expected = updates.expectations(found.update)
            self._transaction(
                Transaction(outline.conditions + expected, outline.changes), found.name
            )
        elif transaction := terms.transaction_of(operation):
            self._transaction(transaction, name)
        elif name == "get":
            self.inspect((Step(fields["key"]),))
        elif name == "forget":
            if fields["key"].startswith(PRIVATE):
                self.need_forgettable(fields["key"])
            self.inspect((Step(fields["key"]),))
        elif prefix := fields.get("prefix"):
            space = self._spaces.covering(prefix) if prefix.startswith(PRIVATE) else None
            if space and space.prefix != prefix:
                self._private_key(prefix, space)
            if fields.get("rules"):
                _ = self.height
                for warning in rule_warnings(self._client, fields):
                    warn_signer(warning)
            if fields.get("forgettable"):
                remember(self._client._creations, prefix, time.monotonic() + CREATION_SECONDS)
            elif name == "remove_space":
                self._client._creations.pop(prefix, None)

    def _transaction(self, transaction: Transaction, name: str) -> None:
        # The ledger would reject these operations, but their values would stay in the block.
        for step in transaction.changes if name in ("put", "cas", "update") else ():
            if step.key.startswith(TABLES):
                why = "it is reserved for shared tables"
                raise undeclared(step.key, why, "choose another prefix")

        if any(step.value is not None for step in transaction.steps):
            self._need_writable()
            self.prepare()

        # An acceptance repeats keys that its proposal has already published.
        for space in self.inspect(transaction.steps, is_published=name == "accept"):
            advice = "use put_forgettable; nothing was sent"
            raise NeedsSalt(f"the space {space.prefix!r} is forgettable: {advice}")
        self.keep_out_private_fields(transaction.steps)
        self._refuse_private_totals(transaction.changes)
        if any(map(is_erasable, transaction.steps)):
            self._need_final_erasures()

    def before_sealing(self, steps: tuple[Step, ...]) -> None:
        """Raises if the ledger needs an upgrade for these values.

        Sealing can send a transaction of its own, or fail with an error that hides this cause.
        """
        for step in steps:
            if step.value is None:
                continue
            self._need_writable()
            space = self._spaces.covering(step.key) if self._declarations.lacks_rulebook else None
            if space and space.forgettable:
                self._need_final_erasures()

    def _need_format(self) -> None:
        """Raises if the ledger's format is too old for anything but deletions and erasures."""
        if not self._has_format(WRITABLE_FORMAT):
            why = f"the ledger has format {self._format}, in which clients no longer write"
            raise needs_upgrade(why, UPGRADE_ADVICE)

    def _need_writable(self) -> None:
        """Raises if the format or the rulebook is too old to protect a value."""
        self._need_format()
        if not self._may_have_edition_1():
            return

        self.prepare()
        if self._declarations.has_edition_1 and self._refresh_declarations().has_edition_1:
            advice = (
                "run `consortium rulebook export`, and have the members approve that file, with "
                "`edition = 2`, through `consortium rulebook propose`"
            )
            raise needs_upgrade("the rulebook in effect has edition 1", advice)

    def _need_final_erasures(self) -> None:
        if not self._declarations.lacks_rulebook or self._has_format(FINAL_ERASURES_FORMAT):
            return
        if self._refresh_declarations().lacks_rulebook:
            why = "an erasure would not be final in format 6 without a rulebook"
            raise needs_upgrade(why, UPGRADE_ADVICE)

    def _refresh_declarations(self) -> Declarations:
        """Returns declarations from after the call began, on which a refusal may rest."""
        if self._declarations.asked_at < self._began_at:
            self._read_declarations()
        return self._declarations

    def _refuse_private_totals(self, changes: tuple[Step, ...]) -> None:
        """Raises if a change could pass the limit of a private total, as a public field can too."""
        for step in changes:
            fields = self._declarations.fields_of(step.key) or ()
            if step.value is not None and private_fields.TOTALS_MARK in fields:
                what = f"this client cannot check the private totals of {quoted(step.key)}"
                raise private_fields.unsupported(what)

    def keep_out_private_fields(self, steps: tuple[Step, ...]) -> None:
        """Raises if a value for a space with private fields has more than its public fields."""
        for step in steps if self._has_spaces else ():
            if step.value is None or not is_plain(step):
                continue
            space = self._spaces.covering(step.key)
            if not (space and space.has_private_fields):
                continue

            # The declarations can be a second older than the space, or hidden from this token.
            if private_fields.PARTS_FIELD not in (self._declarations.fields_of(step.key) or ()):
                private_fields.need_public(step.key, step.value, self._spaces.rules(space.prefix))

    def need_declared(self, key: bytes, value: bytes) -> None:
        """Raises unless the spaces and the rulebook allow the plain `value` for `key`."""
        self._need_writable()
        if self._refusal(key, value):
            self._refresh_declarations()
            if refusal := self._refusal(key, value):
                raise refusal

    def _refusal(self, key: bytes, value: bytes) -> Refused | None:
        space = self._spaces.covering(key)
        # A narrow token does not find ordinary spaces, so only the members can check.
        if not space and self._spaces.is_scoped:
            return None

        declarations = self._declarations
        refusal = declarations.refusal(key, value, has_space=space is not None)
        if refusal or space or declarations.in_effect is not None or self._is_scratch_pad:
            return refusal
        return undeclared(key, "it lies in no space", "correct the key, or create its space")

    def inspect(self, steps: tuple[Step, ...], *, is_published: bool = False) -> list[Found]:
        """Checks the keys, and returns the forgettable spaces for which there are plain values."""
        forgettable = []
        for step in steps if self._has_spaces else ():
            if step.value is None or not is_plain(step):
                continue
            space = self._spaces.covering(step.key)
            self._expected_space(step.key, space)
            if not is_published:
                self.need_declared(step.key, step.value)
            forgettable += [space] if space and space.forgettable else []

        # The refusal of a value comes first, because it explains more.
        for step in steps if self._has_spaces and not is_published else ():
            if step.value is None:
                self._named_key(step.key)
        return forgettable

    def _named_key(self, key: bytes) -> None:
        """Raises if a key without a value may contain a hidden name."""
        if key.startswith(MARKERS):
            return
        spaces = self._spaces
        space = spaces.covering(key)
        if key.startswith(PRIVATE):
            self._private_key(key, space)
            return

        # A key that exists nowhere may be a hidden name whose `_private/` is mistyped.
        if space or spaces.is_scoped or not spaces.has_confidential_space():
            return
        if not Keyring(self._client).is_stored(key):
            what = f"{quoted(key)} lies in no space and has no entry, so nothing was sent"
            raise ConfidentialError("hidden_name", f"{what}: correct the key")

    def _hides_names(self, space: Found) -> bool:
        if not space.prefix.startswith(PRIVATE):
            return False
        keyring = Keyring(self._client)
        view = keyring.cached(space.prefix)
        if not view or view.height < self.height:
            view = keyring.load(space.prefix, 0)
        return bool(view and view.space.hides_names)

    def _private_key(self, key: bytes, space: Found | None) -> None:
        """Raises if a key under `_private/` may end with a hidden name."""
        if TAG.fullmatch(key[len(space.prefix) if space else -64 :]):
            return
        if space:
            may_be_hidden = self._hides_names(space)
        elif removed := Keyring(self._client).cached(key):
            may_be_hidden = removed.space.hides_names
        else:
            may_be_hidden = not self._client.genesis.has_older_data
        if may_be_hidden:
            what = f"{quoted(key)} may contain a hidden name, so nothing was sent"
            raise ConfidentialError("hidden_name", f"{what}: use delete or transact")

    def need_forgettable(self, key: bytes) -> Found:
        """Returns the space of a key under `_private/`, or raises if it is not forgettable."""
        space = self._spaces.covering(key)
        if not (space and space.forgettable):
            what = f"{quoted(key)} is not in a forgettable space, so nothing was sent"
            raise Refused(422, "no_space", f"{what}: its values can only be deleted")
        return space

    def _expected_space(self, key: bytes, space: Found | None) -> None:
        """Raises if this client has asked for a forgettable space for `key` that is not there."""
        for prefix, deadline in self._client._creations.copy().items():
            if time.monotonic() > deadline or (space and key.startswith(prefix)):
                self._client._creations.pop(prefix, None)
            elif key.startswith(prefix):
                what = f"the forgettable space for {quoted(key)} does not exist yet"
                advice = "if its creation failed, write with a new client"
                raise Refused(422, "no_space", f"{what}, so nothing was sent: {advice}")
