"""Compares the retry of a forgettable put with a first attempt that has another stand-in.

A stand-in belongs to a value if this key derives its salt, on this chain or on one from which the
ledger was restored. The salts of a former key or an unknown chain cannot be derived, so such a
value is downloaded instead. A value that the ledger no longer has counts as equal, because the id
and the key are.
"""

from . import first_attempt, ids, terms
from .encoding import decode
from .errors import AccessError, Refused, need
from .first_attempt import GUESSES_MAX, FirstAttempt, Outcome, has_code
from .former_keys import poll
from .interface import ClientInterface
from .member import Member
from .operations import STAND_IN, encode_put, encode_sized_put
from .records import Query, stand_in

CHAINS_MAX = 8
"""The most chains whose salts are tried. One id can be saved for many unrelated ledgers."""
GONE = ("forgotten", "absent", "closed")
"""The codes for a value that the ledger no longer has."""


def recognise(
    client: ClientInterface, id: str, salt_id: str, key: bytes, value: bytes
) -> tuple[Outcome, bytes | None]:
    """Returns the outcome of the first attempt with `id`, and its salt if that can be had."""
    genesis, salts = client.genesis, derived_salts(client, id, salt_id, key, value)

    # An attempt from before format 4 has no size class.
    stand_ins = [*salts, *newest_stand_ins(client, key)]
    guesses = [encode_sized_put(key, held, len(value)) for held in stand_ins]
    guesses += [encode_put(key, held) for held in stand_ins]
    first = first_attempt.find(client, id, guesses)
    if not first:
        # The genesis file names only the last of the ledgers from which this one descends.
        raise ids.id_in_use() if genesis.predecessor else ids.conflict()

    held = stand_in_of(first.operation, key)
    salt = salts.get(held) or download_salt(client, first, key, held, value)
    return first_attempt.repeat(client, id, first), salt


def newest_stand_ins(client: ClientInterface, key: bytes) -> list[bytes]:
    """Returns the stand-ins in the history of `key`, unless it is closed or may not be read."""
    try:
        versions = client.page(Query("history", key)).items
    except (AccessError, Refused):
        return []
    stored = (version.value for version in versions)
    return [held for held in stored if held and STAND_IN.fullmatch(held)][:GUESSES_MAX]


def derived_salts(
    client: ClientInterface, id: str | None, salt_id: str, key: bytes, value: bytes
) -> dict[bytes, bytes]:
    """Returns this key's salts by their stand-ins, beginning with that of the current chain."""
    signer, genesis = client._own_key(), client.genesis
    chains = [genesis.chain]
    if genesis.predecessor and id is not None:
        chains += [genesis.predecessor, *signer._chains_with(id)]
    derived = (signer.derive_salt(chain, salt_id, key, value) for chain in dict.fromkeys(chains))
    return {stand_in(key, salt, value): salt for salt in list(derived)[:CHAINS_MAX]}


def stand_in_of(operation: bytes, key: bytes) -> bytes:
    """Returns the stand-in that `operation` puts under `key`, and raises if it does more."""
    decoded = terms.decode(operation) or {}
    write = terms.transaction_of(decoded) if decoded.keys() & {"put", "transact"} else None
    if not write or any(not step.key.startswith(b"_size/") for step in write.conditions):
        raise ids.conflict()

    held = write.changes[0].value if [step.key for step in write.changes] == [key] else None
    if not held or not STAND_IN.fullmatch(held):
        raise ids.conflict()
    return held


def download_salt(
    client: ClientInterface, first: FirstAttempt, key: bytes, held: bytes, value: bytes
) -> bytes | None:
    """Returns the salt of `held`, or None if it is gone. Raises unless it can hide `value`."""
    path = f"/v1/forgettable?encoding=hex&key={key.hex()}&digest={held[-64:].decode()}"

    def ask(member: Member, seconds: float) -> tuple[bytes, bytes] | str:
        try:
            told = member.ask(path, seconds)
        except Refused as error:
            if error.code not in (*GONE, "not_found"):
                raise
            return error.code
        salt, stored = bytes.fromhex(told["salt"]), decode(told["value"], told["encoding"])
        is_it = len(salt) == 32 and stand_in(key, salt, stored) == held
        need(is_it, "the member sent another value than the one that the ledger refers to")
        return salt, stored

    answers = poll(client, ask)
    for answer in answers:
        if isinstance(answer, tuple):
            if answer[1] != value:
                raise ids.conflict()
            return answer[0]

    # This key would have derived the salt of the same value, unless the write succeeded on a chain
    # that the client does not know.
    if first.signer == client._own_key().public and not has_code(first.outcome, "already_executed"):
        raise ids.conflict()
    # The value was never uploaded, or the client may not read it.
    needed = client._members.convincing(client.genesis.seats)
    is_gone = sum(code in GONE for code in answers) >= needed
    if not is_gone and first.outcome and first_attempt.has_succeeded(first.outcome):
        raise ids.id_in_use()
    return None
