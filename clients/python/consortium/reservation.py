"""Keeps plain values out of `_private/`, unless the ledger is proved not to reserve that prefix.

Before format 3, `_private/` is an ordinary prefix. A ledger that was founded with such a format may
have been upgraded since, which a member that lies or lags would deny. So the client submits a
probe, a transaction that changes nothing and that executes only before format 3. Its proof shows
that no confidential space existed when the call began. The result is never cached.
"""

import secrets

from . import terms, updates
from .disclosure import PRIVATE, ConfidentialError
from .errors import AccessError, Refused, Rejected, Unreachable, warn_signer
from .interface import ClientInterface
from .keys import Key
from .operations import CAS, PUT, TRANSACT

PROBE = terms.Transaction.of({}, {PRIVATE: b""}).to_bytes()
"""A condition on a plain value under `_private/`, which is invalid from format 3."""


def may_be_unreserved(client: ClientInterface, operation: bytes) -> bool:
    """Returns whether the genesis file allows that `_private/` is ordinary for `operation`."""
    return client.genesis.format < 3 and operation[0] in (PUT, CAS, TRANSACT)


def is_unreserved(client: ClientInterface) -> bool:
    """Submits a probe, and returns whether it has executed."""
    # A client without a key can still send what another one has signed.
    key, chain = client.key or Key(secrets.token_bytes(32)), client.genesis.chain
    try:
        height = client._present()
        ahead = client._expiry(height, has_id=False) - height
        client._send(key.sign(chain, PROBE, height, ahead, None))
    except Rejected as error:
        return error.code == "unmet"
    except Refused as error:
        if error.code != "invalid":
            raise
        return False
    except (AccessError, Unreachable) as error:
        # The caller must not take the probe for its own write, and send that again.
        error.signed = None
        raise
    return True


def keep_out_private_values(client: ClientInterface, operation: bytes) -> None:
    """Raises if `operation` has a plain value under `_private/`, and that may be reserved."""
    is_records = client.genesis.parameters["application"] == "records"
    checks = (terms.has_plain_private_value, updates.has_plain_private_value)
    if not is_records or not any(check(operation) for check in checks):
        return
    if not (may_be_unreserved(client, operation) and is_unreserved(client)):
        message = "a value under _private/ must be encrypted, so nothing was sent"
        raise ConfidentialError("plain_value", f"{message}: write it with put or transact")
    warn_signer(
        "values under _private/ are not encrypted on this ledger, and every member can read them. "
        "Confidential spaces need format 3"
    )
