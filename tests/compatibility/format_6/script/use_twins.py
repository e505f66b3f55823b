"""Repeats operations after a change of keys. Every transaction here has an id."""

from recorder import ABSENT, CREATED, DONE, EFFECTIVE, REPLACED, Case, Recorder, delete, put
from use_names import REPLACED_KEY, replace_key

from consortium import Refused
from consortium.encoding import part


def confirm_twin(ledger: Recorder, signer: str, operation: bytes) -> None:
    """Checks that a put is refused as a possible retry, and executes once it is confirmed."""
    transaction = ledger.numbered([operation])
    try:
        ledger.post(signer, transaction)
    except Refused as error:
        assert error.code == "id_in_use", error
    else:
        raise AssertionError(f"the ledger has repeated {operation!r}")

    assert ledger.post(signer, transaction, ledger.expiry() - 1) == 1
    ledger.check(signer, min(transaction), Case(operation, DONE, REPLACED))


def twins(ledger: Recorder) -> None:
    sale = put("sale", "1")
    ledger.name_client("bob", "till")
    ledger.do("till", sale, DONE, CREATED)
    ledger.do("till", sale, DONE, REPLACED)
    ledger.do("till", delete("nothing"), ABSENT)

    # Only a success under the same name is a twin.
    replace_key(ledger, "bob", "till", "second-till")
    ledger.do("second-till", delete("nothing"), ABSENT)
    ledger.do("shop", sale, DONE, REPLACED)
    confirm_twin(ledger, "second-till", sale)
    ledger.do("till", sale, REPLACED_KEY)

    # The ids of a revoked key still belong to its last name.
    ledger.do("bob", b"\0\x14" + part("till"), DONE, EFFECTIVE)
    ledger.do("second-till", put("sale", "2"), DONE, REPLACED)
    ledger.name_client("bob", "till", "third-till")
    confirm_twin(ledger, "third-till", put("sale", "2"))
