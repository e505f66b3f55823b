"""The methods of `Client` for reading keys, the readers of confidential spaces, and disclosures.

Invariant: no secret of an existing space is encrypted to a key before the ledger has certified that
key as a reader. A member can lie about a name's key, and a rejected grant stays in its block.
"""

import re
from collections.abc import Iterable
from dataclasses import replace
from typing import TYPE_CHECKING

from . import first_attempt, ids, terms
from .answers import AnnouncedKey, ConfidentialSpace
from .disclosure import HIDDEN, PRIVATE, VISIBLE, ConfidentialError
from .encoding import Text, part, raw, u
from .errors import Error, Forgotten, ProofHasNeighbours, Refused, warn_signer
from .interface import ClientInterface
from .keyring import Keyring, need_library
from .opening import Opener
from .pins import ReaderList
from .proof_file import disclosure_file
from .proofs import Disclosed, Result
from .records import Query
from .signatures import Signatures
from .terms import GRANTS_MAX, READERS_MAX, Grant, Readers

if TYPE_CHECKING:
    from .confidential import EpochKeys


def announce_reading_key(self: ClientInterface) -> int:
    """Announces and signs this key's reading key if necessary, and returns its generation."""
    need_library()
    return Signatures(self).announce()


def replace_reading_key(self: ClientInterface) -> int:
    """Announces a new reading key for future grants, and returns its generation."""
    need_library()
    return Signatures(self).announce(is_replaced=True)


def confidential_space(self: ClientInterface, key: Text) -> ConfidentialSpace:
    """Returns the confidential space that contains `key`."""
    return Keyring(self).existing(private(key)).space


def trust_space(self: ClientInterface, prefix: Text) -> ConfidentialSpace:
    """Accepts a confidential space as it is now, after an error with the code `changed`."""
    keyring = Keyring(self)
    space = keyring.confirmed(private(prefix)).space
    Signatures(self).trust(ReaderList.of(space))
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
    interrupted, add the same readers again. To add a reader, give its name or its public key.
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
    signatures, added = Signatures(self), resolve(keyring, adding, present=present)
    signatures.recipients(space.prefix, added, present)
    staying = {
        key: name
        for key, name in present.items()
        if name not in removing and (name not in added.values() or key in added)
    }
    # Joint owners must agree on this list, so every client leaves out the present readers.
    joining = {key: name for key, name in added.items() if key not in staying}
    leaving, own = present.keys() - staying.keys(), keyring.name_keys(view)
    after, check, grants = replace(ReaderList.of(space), readers=staying | joining), None, []
    signatures.pins.check_approved(after, {*added, self._own_key().public})
    if leaving or from_now or new_epoch:
        keyring.check_named(space.prefix, staying)
        keys = own.next_epoch(space.epoch)
        check = keys.epoch.check
        after = replace(after, epoch=keys.epoch.number, check=check)
        grants = grant_all(keys, signatures.recipients(space.prefix, staying, present))
    if check or joining:
        after = replace(after, revision=(space.revision + 1) % 2**32)
    change = terms.change_readers(space.prefix, space.revision, grants, check, leaving, joining)
    signature = signatures.sign_list(after)
    result = self.submit(terms.signed(change, signature))
    # The result names the joint owners that have yet to make the same call.
    if result.value.startswith(b"waiting for"):
        signatures.pins.approve(after)
        return result
    signatures.pins.update(after, True, self._own_key().public)
    if added:
        grant_past(keyring, space.prefix, added, after.epoch if from_now else 0)
    return result


def disclose(
    self: ClientInterface, key: Text, version: int | None = None, *, with_neighbours: bool = False
) -> Disclosed:
    """Reveals one version of a confidential value, by default the newest.

    Write the result's `file` to a file, and give it to the outsider. Raises
    `ProofHasNeighbours` if it would show other records, unless `with_neighbours` is true.
    """
    opener = Opener(self)
    stored_key = opener.stored_key(opener.find(private(key)), raw(key))
    if version is None:
        newest = self.page(Query("record", stored_key)).items
        version = newest[0].version if newest else 0
    page = self.page(Query("provenance", stored_key, version))
    entry = page.items[0].entry if page.items else None
    if not (entry and entry.value and opener.is_sealed(stored_key, entry.value)):
        raise Error(f"{raw(key)!r} has no confidential value in that version: see its history")
    if entry.state == "forgotten":
        raise Forgotten(f"version {entry.version} of {raw(key)!r} was forgotten")
    if page.has_neighbours and not with_neighbours:
        raise ProofHasNeighbours
    envelope = opener.behind(stored_key, entry.value, page.height)
    content = opener.disclose(stored_key, envelope, entry.client, entry.signer, page.height)
    file = disclosure_file(page.proof, content, None if envelope == entry.value else envelope)
    return self.genesis.check_disclosure(file)


def create_confidential(
    client: ClientInterface,
    start: bytes,
    prefix: bytes,
    names: Iterable[str],
    hide_keys: bool,
    forgettable: bool,
    id: str | None,
) -> Result:
    """Creates a space with readers. `start` is the operation up to its confidential part."""
    need_library()
    from .confidential import EpochKeys

    keyring, origin = Keyring(client), client.genesis.chain
    keys = EpochKeys.create(origin, prefix, hides_names=hide_keys, is_erasable=forgettable)
    signatures, readers = (
        Signatures(client),
        resolve(keyring, names_of(names), client._own_key().public),
    )
    first = ReaderList(prefix, keys.space.id, 0, 1, keys.epoch.check, readers)
    signature = signatures.sign_list(first)
    grants = grant_all(keys, signatures.recipients(prefix, readers, {}))
    # The secrets are random, so a repeated call must reuse what the first one made of them.
    saved = (terms.describe(client._saved_operation(id)) or {}).get("create_space", {})
    if made := saved.get("confidential"):
        first = replace(first, id=bytes.fromhex(made["id"]), check=bytes.fromhex(made["check"]))
        grants = [Grant(**it | {"grant": bytes.fromhex(it["grant"])}) for it in made["grants"]]
        signature = bytes.fromhex(made.get("signature", ""))
    facts = origin + u(8, HIDDEN if hide_keys else VISIBLE) + first.id + first.check
    operation = start + b"\1" + facts + terms.readers_and_grants(readers, grants)
    try:
        result = client.submit(terms.signed(operation, signature), id=id)
    except Refused as error:
        if id is not None and error.code == "conflict" and may_be_same_creation(client, id, prefix):
            raise ids.id_in_use() from None
        raise
    if not made:
        signatures.pins.update(first, True, client._own_key().public, is_trusted=True)
    return result


def may_be_same_creation(client: ClientInterface, id: str, prefix: bytes) -> bool:
    """Returns whether `id` may have created this space with another key or on another chain."""
    first = first_attempt.find(client, id)
    if not first:
        return True
    is_comparable = first.operation == client._saved_operation(id)
    return not is_comparable and first.operation[1:].startswith(part(prefix))


def grant_past(keyring: Keyring, prefix: bytes, added: Readers, first: int) -> None:
    """Gives readers that the ledger has accepted all of this client's epochs from `first` on."""
    space = keyring.current(prefix).space
    certified = {it.key: it.name for it in space.readers if it.key in added}
    readers, grants = Signatures(keyring.client).recipients(prefix, certified, certified), []
    for stored in reversed(list(keyring.grants(space, first))):
        try:
            grants += grant_all(keyring.open(space, stored), readers)
        except ConfidentialError:
            # One bad grant from another owner must not withhold the other epochs.
            if stored.grant.epoch == space.epoch:
                raise
    for at in range(0, len(grants), GRANTS_MAX):
        some = grants[at : at + GRANTS_MAX]
        keyring.client.submit(terms.change_readers(prefix, space.revision, some))


def private(key: Text) -> bytes:
    if not raw(key).startswith(PRIVATE):
        raise ValueError("a confidential key begins with _private/")
    return raw(key)


def names_of(who: Iterable[str]) -> set[str]:
    return {who} if isinstance(who, str) else set(who)


def resolve(
    keyring: Keyring, wanted: set[str], own: str | None = None, present: Readers | None = None
) -> dict[str, str]:
    """Returns the names of the `wanted` names or keys, and that of the key `own`, by their keys.

    A name must have the key that the client remembers, unless it replaces a `present` reader.
    """
    keys = {it for it in wanted if re.fullmatch("[0-9a-f]{64}", it)}
    names = wanted - keys

    def is_wanted(key: str, name: str) -> bool:
        return name in names or key in keys or key == own

    found = keyring.names(is_wanted) if wanted or own else {}
    for key, name in found.items():
        if key not in keys and key != own and keyring.pins.key_of(name) not in (None, key):
            what = f"the members show the key {key} for {name}, but this client knows another one"
            if name not in (present or {}).values():
                advice = f"if {name} confirms that key, give the key in place of the name"
                raise ConfidentialError("changed", f"{what}: {advice}")
            warn_signer(f"{what}, which it replaces")
    missing = sorted((names - set(found.values())) | (keys - found.keys()))
    if own and own not in found:
        missing.append(f"the key {own}")
    if missing:
        message = f"{missing[0]} is neither a member nor a named client"
        raise ConfidentialError("unknown_name", f"{message}: see consortium client add")
    if len(found) > READERS_MAX:
        raise ValueError(f"a space can have at most {READERS_MAX} readers")
    return found


def grant_all(keys: "EpochKeys", readers: list[AnnouncedKey]) -> list[Grant]:
    from .confidential import ReadingKey

    def grant(reader: AnnouncedKey) -> Grant:
        granted = keys.grant(bytes.fromhex(reader.stamp.client), ReadingKey(reader.key))
        return Grant(reader.stamp.client, keys.epoch.number, reader.generation, granted)

    return [grant(it) for it in readers]
