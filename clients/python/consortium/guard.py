"""The check that every operation passes before it is signed or sent.

A signed operation stays in its block even if the ledger rejects it, so only the client can keep a
secret out of the chain. docs/use/safeguards.md explains the rules, which all clients share.

Invariant: no space is cached between calls, because it can be removed and created again.
"""

import re
import time
from collections.abc import Callable
from functools import cached_property, partial

from . import private_fields, terms, updates
from .declarations import Declarations, read_declarations
from .disclosure import PRIVATE, ConfidentialError, sealed_epoch
from .errors import AccessError, Error, Refused, warn_signer
from .first_edition import FirstEdition
from .interface import ClientInterface
from .invisible import quoted
from .keyring import Keyring
from .member import Member
from .near_miss import looks_private
from .operations import CREATE_SPACE, STAND_IN
from .parallel import alongside
from .records import Query
from .reservation import keep_out_private_values
from .rule_warnings import rule_warnings
from .space_cache import remember
from .space_search import Found, Spaces, page_query, path_of
from .terms import Step, Transaction

CLAIM_SPACE = b"\x15"
"""The tag of `create_space` with `evict`, which has the same fields."""
CREATION_SECONDS = 600
"""How long a client expects a forgettable space that it has asked for. Evicting the keys under a
prefix can take many blocks, and no query shows that it is in progress."""
TAG = re.compile(b"[0-9a-f]{64}")
"""What the ledger stores in place of a hidden name."""


class NeedsSalt(Error):
    """An operation has a plain value for a forgettable space, so it was not signed."""

    prefix = b""
    """The prefix of that space."""


def is_plain(step: Step) -> bool:
    if step.value is None or STAND_IN.fullmatch(step.value):
        return False
    return not (step.key.startswith(PRIVATE) and sealed_epoch(step.value) is not None)


class Guard:
    """Checks the operation of one call, or of several calls that were all made before it."""

    def __init__(self, client: ClientInterface, warn: Callable[[str], None] = warn_signer) -> None:
        self._client, self._warn = client, warn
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
        # The read of the spaces already warns if the members cannot show that they are current.
        self._declarations = read_declarations(partial(self._client._present_page, warns=False))
        self._client._declarations = self._declarations

    def _read_spaces(self) -> Spaces:
        # The proof of the first page also gives the height, if enough members have answered.
        page = None if "height" in vars(self) else self._client._present_page(page_query(b""))
        self.height = self._client._seen if page else self.height
        return Spaces(self._client, page)

    @cached_property
    def first_edition(self) -> FirstEdition:
        return FirstEdition(self._client, self._spaces, self._hides_names, self._warn)

    def prepare(self) -> None:
        """Reads what the check of any put needs."""
        _ = self._spaces if self._has_spaces else self.height

    def check(self, data: bytes) -> None:
        """Raises if the encoded operation would publish a secret."""
        keep_out_private_values(self._client, data)
        if data.startswith(CLAIM_SPACE):
            data = bytes([CREATE_SPACE]) + data[1:]
        if self._has_spaces and (found := updates.decode(data)):
            self._need_no_salt(updates.outline(found.update), found.name, is_update=True)
            expected = updates.expectations(found.update)
            self.inspect(expected, is_published=found.name == "accept", is_update=True)
            self.keep_out_private_fields(expected)
            return
        if not (self._has_spaces and (operation := terms.decode(data))):
            return
        [(name, fields)] = operation.items()
        if transaction := terms.transaction_of(operation):
            self._need_no_salt(transaction, name)
            if name in ("propose", "accept"):
                self._agreement(transaction, fields.get("id"))
        elif name == "get":
            self.inspect((Step(fields["key"]),))
        elif name == "forget":
            self._forget(fields["key"])
        elif prefix := fields.get("prefix"):
            if looks_private(prefix):
                self._private_prefix(prefix, is_new=name == "create_space")
            if fields.get("rules"):
                _ = self.height
                for warning in rule_warnings(self._client, fields):
                    self._warn(warning)
            if fields.get("forgettable"):
                remember(self._client._creations, prefix, time.monotonic() + CREATION_SECONDS)
            elif name == "remove_space":
                self._client._creations.pop(prefix, None)

    def _need_no_salt(
        self, transaction: Transaction, name: str, *, is_update: bool = False
    ) -> None:
        # An acceptance repeats keys that its proposal has already published.
        is_published = name == "accept"
        for space in self.inspect(
            transaction.steps, is_published=is_published, is_update=is_update
        ):
            advice = "use put_forgettable; nothing was sent"
            error = NeedsSalt(f"the space {space.prefix!r} is forgettable: {advice}")
            error.prefix = space.prefix
            raise error
        self.keep_out_private_fields(transaction.steps)
        self._refuse_private_totals(transaction.changes)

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

            # The declarations can be a second older than the space.
            if private_fields.PARTS_FIELD not in (self._declarations.fields_of(step.key) or ()):
                self.first_edition.keep_out_private_fields(space, step.key, step.value)

    def need_declared(self, key: bytes, value: bytes) -> None:
        """Raises unless the rulebook allows the plain `value` for `key`."""
        has_space = self._spaces.covering(key) is not None
        refusal = self._declarations.refusal(key, value, has_space=has_space)
        if refusal and self._declarations.asked_at < self._began_at:
            self._read_declarations()
            refusal = self._declarations.refusal(key, value, has_space=has_space)
        if refusal:
            raise refusal

    def inspect(
        self, steps: tuple[Step, ...], *, is_published: bool = False, is_update: bool = False
    ) -> list[Found]:
        """Checks the keys, and returns the forgettable spaces for which there are plain values."""
        forgettable = []
        for step in steps if self._has_spaces else ():
            key, is_private = step.key, step.key.startswith(PRIVATE)
            names_key = not is_private or step.value is None
            if not (is_plain(step) or (names_key and looks_private(key))):
                continue
            space = self._spaces.covering(key)
            if not is_published:
                if step.value is not None and is_plain(step):
                    self.need_declared(key, step.value)
                if self._declarations.in_effect is None or not is_plain(step):
                    self.first_edition.refuse_near_miss(key, step.value, is_update=is_update)
                if names_key and is_private:
                    self._private_key(key, space)
            if is_plain(step):
                self._expected_space(key, space)
                forgettable += [space] if space and space.forgettable else []
        return forgettable

    def has_format_4(self) -> bool:
        """Returns whether the genesis file or f + 1 members say that the ledger has format 4."""

        def ask(member: Member, seconds: float) -> tuple[bool, int]:
            try:
                told = member.ask("/v1/upgrade", seconds)
            except (AccessError, Refused) as error:
                # Members of earlier releases lack the route, or require the scope `monitor`.
                if isinstance(error, AccessError) or error.code == "unknown_path":
                    return False, self._client._seen
                raise
            return told["rules"]["format"] >= 4, told["height"]

        client = self._client
        if not client._has_format_4:
            client._has_format_4 = client.genesis.format >= 4 or self._spaces.agreed(ask)
        return client._has_format_4

    def _hides_names(self, space: Found) -> bool | None:
        """Returns whether `space` hides its names, or None if it is not confidential."""
        if not space.prefix.startswith(PRIVATE):
            return None
        keyring = Keyring(self._client)
        view = keyring.cached(space.prefix)
        if not view or view.height < self.height:
            view = keyring.load(space.prefix, 0)
        return view.space.hides_names if view else None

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

    def _private_prefix(self, prefix: bytes, *, is_new: bool) -> None:
        space = self._spaces.covering(prefix)
        if space and space.prefix == prefix:
            return
        if not is_new:
            self.first_edition.refuse_near_miss(prefix)
        if space:
            self._private_key(prefix, space)

    def _forget(self, key: bytes) -> None:
        if not looks_private(key):
            return
        self.first_edition.refuse_near_miss(key)
        if key.startswith(PRIVATE):
            self._private_key(key, self.need_forgettable(key))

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

    def _agreement(self, transaction: Transaction, accepted: str | None) -> None:
        """Warns if an agreement can execute on other terms than its parties see."""
        is_confidential = any(it.key.startswith(PRIVATE) for it in transaction.steps)
        has_version = any(it.version for it in transaction.conditions)
        if not (is_confidential or has_version) or self.has_format_4():
            return
        if is_confidential:
            self._warn(
                "an agreement can execute even if its confidential space is replaced while it is "
                "open, and its values are then unreadable. The owner can replace a space that has "
                "never had an entry, and a vote can replace any"
            )
        agreements = None
        for step in transaction.conditions:
            if not step.version or step.key.startswith(PRIVATE):
                continue
            is_safe = self._spaces.covering(step.key) is not None
            if self._spaces.is_scoped:
                is_safe = self._spaces.is_listed(path_of("spaces", step.key), "spaces")
            elif is_safe and accepted:
                # Creating the space after the proposal has restarted the key's numbers.
                query = Query("agreement", bytes.fromhex(accepted))
                agreements = agreements or self._client.page(query).items
                is_safe = any(
                    entry.version > step.version or entry.time <= agreement.proposer.time
                    for entry in self._client.page(Query("record", step.key)).items
                    for agreement in agreements
                )
            if not is_safe:
                self._warn(
                    f"version {step.version} of {quoted(step.key)} may not be the value that the "
                    "proposer saw, because version numbers can start again outside a space. Use a "
                    "condition on the value instead"
                )
