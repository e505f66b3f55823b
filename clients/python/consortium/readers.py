"""The methods of `Client` for reading keys, the readers of confidential spaces, and disclosures.

Invariant: no secret of an existing space is encrypted to a key before the ledger has certified that
key as a reader. A member can lie about a name's key, and a rejected grant stays in its block.
"""

from collections.abc import Iterable
from typing import TYPE_CHECKING

from . import format3
from .answers import AnnouncedKey, ConfidentialSpace
from .disclosure import HIDDEN, PRIVATE, VISIBLE, ConfidentialError, is_envelope
from .encoding import Text, raw, u
from .errors import Error, Rejected
from .format3 import GRANTS_MAX, READERS_MAX, Grant, Readers
from .interface import ClientInterface
from .keyring import Keyring, need_library
from .opening import Opener
from .pins import Pin
from .proof_file import disclosure_file
from .proofs import Disclosed, Result
from .records import Query

if TYPE_CHECKING:
    from .confidential import EpochKeys


def announce_reading_key(self: ClientInterface) -> int:
    """Announces this key's reading key unless it has one, and returns its generation."""
    known = own_reading_key(self)
    return known.generation if known else announce(self, 0)


def replace_reading_key(self: ClientInterface) -> int:
    """Announces a new reading key for future grants, and returns its generation."""
    known = own_reading_key(self)
    return announce(self, known.generation + 1 if known else 0)


def confidential_space(self: ClientInterface, key: Text) -> ConfidentialSpace:
    """Returns the confidential space that contains `key`."""
    return Keyring(self).existing(private(key)).space


def trust_space(self: ClientInterface, prefix: Text) -> ConfidentialSpace:
    """Accepts a confidential space as it is now, after an error with the code `changed`."""
    keyring = Keyring(self)
    space = keyring.confirmed(private(prefix)).space
    keyring.pins.replace(space.prefix, Pin.of(space))
    return space


def change_readers(
    self: ClientInterface,
    prefix: Text,
    *,
    add: Iterable[str] = (),
    remove: Iterable[str] = (),
    from_now: bool = False,
    new_epoch: bool = False,
) -> Result:
    """Adds and removes readers (owner only). Removing a reader starts a new epoch.

    With `from_now`, the added readers get a new epoch and no earlier one. If the call is
    interrupted, add the same readers again.
    """
    adding, removing, keyring = names_of(add), names_of(remove), Keyring(self)
    if adding & removing:
        raise ValueError("a reader cannot be both added and removed")
    if not (adding or removing or new_epoch):
        raise ValueError("the change of readers needs add, remove or new_epoch")
    view = keyring.current(private(prefix))
    space, present = view.space, {it.key: it.name for it in view.space.readers}
    if space.prefix != raw(prefix):
        raise ValueError(f"the prefix of this space is {space.prefix!r}")
    for name in removing - set(present.values()):
        message = f"{name} is not a reader of {space.prefix!r}: check the name"
        raise ConfidentialError("unknown_name", message)
    added = resolve(keyring, adding)
    recipients(self, added)
    staying = {
        key: name
        for key, name in present.items()
        if name not in removing and (name not in adding or key in added)
    }
    leaving, own = present.keys() - staying.keys(), keyring.name_keys(view)
    epoch, check, grants = space.epoch, None, []
    if leaving or from_now or new_epoch:
        keyring.check_named(space.prefix, staying)
        keys = own.next_epoch(space.epoch)
        epoch, check = keys.epoch.number, keys.epoch.check
        grants = grant_all(keys, recipients(self, staying))
    # Joint owners must agree on this list, so every client leaves out the present readers.
    joining = {key: name for key, name in added.items() if key not in staying}
    change = format3.change_readers(space.prefix, space.revision, grants, check, leaving, joining)
    result = self.submit(change)
    # The result names the joint owners that have yet to make the same call.
    if not result.value.startswith(b"waiting for"):
        readers = {name: key for key, name in (staying | added).items()}
        keyring.pins.update(space.prefix, Pin(space.id.hex(), epoch, readers))
        if added:
            grant_past(keyring, space.prefix, added, epoch if from_now else 0)
    return result


def disclose(self: ClientInterface, key: Text, version: int | None = None) -> Disclosed:
    """Reveals one version of a confidential value, by default the newest.

    Write the result's `file` to a file, and give it to the outsider.
    """
    opener = Opener(self)
    stored_key = opener.stored_key(opener.find(private(key)), raw(key))
    if version is None:
        newest = self.page(Query("record", stored_key)).items
        version = newest[0].version if newest else 0
    page = self.page(Query("provenance", stored_key, version))
    entry = page.items[0].entry if page.items else None
    if not (entry and entry.value and is_envelope(entry.value)):
        raise Error(f"{raw(key)!r} has no confidential value in that version: see its history")
    content = opener.disclose(stored_key, entry.value, entry.client, entry.signer, page.height)
    return self.genesis.check_disclosure(disclosure_file(page.proof, content))


def create_confidential(
    client: ClientInterface,
    start: bytes,
    prefix: bytes,
    names: Iterable[str],
    hide_keys: bool,
    id: str | None,
) -> Result:
    """Creates a space with readers. `start` is the operation up to its confidential part."""
    need_library()
    from .confidential import EpochKeys

    keyring, origin = Keyring(client), client.genesis.chain
    keys = EpochKeys.create(origin, prefix, hides_names=hide_keys)
    readers = resolve(keyring, names_of(names), client._own_key().public)
    announce_reading_key(client)
    space_id, check = keys.space.id, keys.epoch.check
    grants = grant_all(keys, recipients(client, readers))
    # The secrets are random, so a repeated call must reuse what the first one made of them.
    saved = (format3.describe(client._saved_operation(id)) or {}).get("create_space", {})
    if made := saved.get("confidential"):
        space_id, check = bytes.fromhex(made["id"]), bytes.fromhex(made["check"])
        grants = [Grant(**it | {"grant": bytes.fromhex(it["grant"])}) for it in made["grants"]]
    facts = origin + u(8, HIDDEN if hide_keys else VISIBLE) + space_id + check
    result = client.submit(
        start + b"\1" + facts + format3.readers_and_grants(readers, grants), id=id
    )
    if not made:
        pin = Pin(space_id.hex(), 1, {name: key for key, name in readers.items()})
        keyring.pins.replace(prefix, pin)
    return result


def grant_past(keyring: Keyring, prefix: bytes, added: Readers, first: int) -> None:
    """Gives readers that the ledger has accepted all of this client's epochs from `first` on."""
    space = keyring.current(prefix).space
    certified = {it.key: it.name for it in space.readers if it.key in added}
    readers, grants = recipients(keyring.client, certified), []
    for stored in reversed(list(keyring.grants(space, first))):
        try:
            grants += grant_all(keyring.open(space, stored), readers)
        except ConfidentialError:
            # One bad grant from another owner must not withhold the other epochs.
            if stored.grant.epoch == space.epoch:
                raise
    for at in range(0, len(grants), GRANTS_MAX):
        some = grants[at : at + GRANTS_MAX]
        keyring.client.submit(format3.change_readers(prefix, space.revision, some))


def private(key: Text) -> bytes:
    if not raw(key).startswith(PRIVATE):
        raise ValueError("a confidential key begins with _private/")
    return raw(key)


def names_of(who: Iterable[str]) -> set[str]:
    return {who} if isinstance(who, str) else set(who)


def resolve(keyring: Keyring, names: set[str], own: str | None = None) -> dict[str, str]:
    """Returns these names, and that of the key `own`, by their keys."""
    found = keyring.names(lambda key, name: name in names or key == own) if names or own else {}
    missing = sorted(names - set(found.values()))
    if own and own not in found:
        missing.append(f"the key {own}")
    if missing:
        message = f"{missing[0]} is neither a member nor a named client"
        raise ConfidentialError("unknown_name", f"{message}: see consortium client add")
    if len(found) > READERS_MAX:
        raise ValueError(f"a space can have at most {READERS_MAX} readers")
    return found


def recipients(client: ClientInterface, readers: Readers) -> list[AnnouncedKey]:
    """Returns the proved reading keys of `readers`."""
    if not readers:
        return []
    found = list(client.page(Query("reading-keys", bytes.fromhex("".join(readers)))).items)
    for key in sorted(readers.keys() - {it.stamp.client for it in found}):
        advice = "it must call announce_reading_key(), or run consortium reading-key announce"
        raise ConfidentialError("no_reading_key", f"{readers[key]} has no reading key: {advice}")
    return found


def grant_all(keys: "EpochKeys", readers: list[AnnouncedKey]) -> list[Grant]:
    from .confidential import ReadingKey

    def grant(reader: AnnouncedKey) -> Grant:
        granted = keys.grant(bytes.fromhex(reader.stamp.client), ReadingKey(reader.key))
        return Grant(reader.stamp.client, keys.epoch.number, reader.generation, granted)

    return [grant(it) for it in readers]


def own_reading_key(client: ClientInterface) -> AnnouncedKey | None:
    query = Query("reading-keys", bytes.fromhex(client._own_key().public))
    return next(iter(client.page(query).items), None)


def announce(client: ClientInterface, generation: int) -> int:
    need_library()
    key = client._own_key().reading_secret(generation).public.encoded
    try:
        client.submit(format3.ANNOUNCE + key)
    except Rejected:
        # Another call may have announced the same key in the meantime.
        known = own_reading_key(client)
        if not known or known.key != key:
            raise
    return generation
