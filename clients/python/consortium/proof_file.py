"""Checks that a proof has exactly the form in which the ledger writes it.

Python's parsers are lenient: `bytes.fromhex` accepts spaces and capitals, and `True` equals 1.
Without this check, several different files would pass as the same proof, and this client would
accept files that `consortium verify` rejects.
"""

import json
import re
from typing import Any, cast

from .disclosure import Disclosure
from .encoding import Text, parse_json, raw
from .errors import ProofError, need

PROOF_BYTES_MAX = 64 << 20
"""The limit for a file without its view chain, which grows with the ledger's age."""

# A form is a type, a pattern for a string, a list with the form of its items, or a dictionary with
# the forms of its fields in the order of the file.
HEX = re.compile("[0-9a-f]*")
BLOCK_REF = {"height": int, "digest": HEX}
HEADER = {
    "version": int,
    "chain": HEX,
    "height": int,
    "view": int,
    "previous": HEX,
    "body": HEX,
    "receipts": {"size": int, "root": HEX},
    "state": HEX,
    "timestamp_us": int,
    "checkpoint": BLOCK_REF,
    "reconfiguration": BLOCK_REF,
}
CERTIFICATE = {
    "ballot": {"kind": str, "view": int, "regency": int, "height": int, "digest": HEX},
    "signers": HEX,
    "signatures": [HEX],
}
STATE, DISCLOSURE = "consortium state 1", "consortium disclosure 1"
TRANSACTION = "consortium transaction 1"
PAGES = "consortium pages 1"
KINDS: dict[str, dict[str, object]] = {
    TRANSACTION: {
        "receipt": HEX,
        "path": [HEX],
        "group": {"client": HEX, "bytes": HEX, "signature": HEX},
        "outcome": {"code": int, "bytes": HEX},
    },
    STATE: {"key": HEX, "map": HEX},
}
CHANCE = {"finality": re.compile("probabilistic"), "chance": {"error_bits": int, "members": int}}
CONTENT = {"opening": HEX, "name_secret": HEX, "name": HEX, "value": HEX}
NULLABLE = ("state", "name_secret")
"""An application may have no state root, and a visible name has no secret."""


def read_proof(given: dict[str, Any] | Text) -> dict[str, Any]:
    """Returns the fields of a proof, given either the content of its file or its parsed JSON."""
    file = raw(given) if isinstance(given, str | bytes) else None
    proof = given if file is None else parse_json(file)
    need(isinstance(proof, dict) and proof, "the proof is missing")
    fields = cast(dict[str, Any], proof)
    known = pick("proof", fields, form_of(fields))
    if file is not None:
        size = len(file) - sum(map(len, known.get("state", known).get("views", [])))
        need(size <= PROOF_BYTES_MAX, f"the file has more than {PROOF_BYTES_MAX} bytes")
        need(file == write(known).encode(), "the file is not formatted as the ledger writes it")
    return fields


def write(known: dict[str, Any]) -> str:
    return f"{json.dumps(known, indent=2)}\n"


def proof_text(fields: dict[str, Any]) -> str:
    """Returns the text of the file for a proof."""
    return write(pick("proof", fields, form_of(fields)))


def disclosure_file(
    state: dict[str, Any], content: Disclosure, envelope: bytes | None = None
) -> str:
    """Returns the text of a disclosure file. `state` is the proof of a version's provenance.

    The `envelope` is needed if that proof has only its stand-in.
    """
    parts = {name: getattr(content, name) for name in CONTENT}
    fields = {name: None if it is None else it.hex() for name, it in parts.items()}
    fields |= {"proof": DISCLOSURE, "state": state}
    fields |= {"envelope": envelope.hex()} if envelope else {}
    return proof_text(fields)


def form_of(fields: dict[str, Any]) -> dict[str, object]:
    if fields["proof"] in (DISCLOSURE, PAGES):
        kind = "file" if fields["proof"] == PAGES else "disclosure"
        need(fields["state"]["proof"] == STATE, f"the {kind} contains no proof of a state")
        state = {name: it for name, it in fields["state"].items() if name not in CHANCE}
        if fields["proof"] == PAGES:
            return {"proof": str, "state": form_of(state), "pages": [HEX]}
        envelope = {"envelope": HEX} if "envelope" in fields else {}
        return {"proof": str, "state": form_of(state), **CONTENT, **envelope}
    need(fields["proof"] in KINDS, "the proof is of an unknown kind")
    form: dict[str, object] = {"proof": str, "header": HEADER, "certificate": CERTIFICATE}
    if fields.get("views", []) != []:
        form["views"] = [HEX]
    form |= KINDS[fields["proof"]]
    if fields.keys() & CHANCE.keys():
        form |= CHANCE
    return form


def pick(name: str, value: Any, form: Any) -> Any:
    """Returns the parts of `value` that `form` describes, after checking their types."""
    if isinstance(form, dict):
        return {field: pick(field, value[field], inner) for field, inner in form.items()}
    if isinstance(form, list):
        need(isinstance(value, list), f"the field {name!r} is not a list")
        return [pick(name, item, form[0]) for item in value]
    if isinstance(form, re.Pattern):
        is_null = value is None and name in NULLABLE
        fits = form.fullmatch(value) if isinstance(value, str) else is_null
    else:
        fits = type(value) is form
    if not fits:
        raise ProofError(f"the field {name!r} is malformed")
    return value
