"""Verifies the results of one submission against the one proof in a member's response.

The client rebuilds each receipt from what it has signed and from the result that the member
reports, so a receipt is in the log only if both are true. The same data yields an ordinary proof
file for each transaction. See "Proving a whole group" in docs/reference/formats.md.
"""

from .crypto import digest
from .encoding import decode, time_of, u
from .errors import need
from .keys import Signed
from .proof_file import CERTIFICATE, HEADER, TRANSACTION, pick
from .proofs import Genesis, Json, linked_headers
from .receipt_log import RECEIPT, check_receipts
from .results import Result


def check_group(genesis: Genesis, groups: list[Signed], response: Json) -> list[Result]:
    """Returns the results that the response to one group, or to a bundle of `groups`, proves.

    `genesis` must know the view of the response's certificate.
    """
    proof = response["proof"]
    headers = {it.height: it for it in linked_headers(proof["headers"])}
    shared = {
        "proof": TRANSACTION,
        "header": pick("header", proof["headers"][-1], HEADER),
        "certificate": pick("certificate", response["certificate"], CERTIFICATE),
    }
    certified, others = genesis._certified_without_steps(shared), set(proof.get("others", []))
    shared = genesis._with_steps(shared)
    sent = [(group, index) for group in groups for index in range(len(group.transactions))]
    found = []
    for at, ((group, index), told) in enumerate(zip(sent, response["transactions"], strict=True)):
        if "error" in told or at in others:
            continue
        height, result = told["height"], told["result"]
        code, value = result["code"], decode(result["value"], result["encoding"])
        is_typed = type(height) is type(code) is type(told["index"]) is int
        need(is_typed, "a result has a field of the wrong type")
        place = headers[height - 1].receipts[0] + told["index"]
        need(0 <= place < headers[height].receipts[0], "a result is not in its block")
        who = group.encoded[:32], group.transactions[index].sequence, group.digest, index
        receipt = RECEIPT.pack(1, place, height, *who, digest("outcome", u(16, code) + value))
        found.append((place, receipt, group, index, height, code, value))
    found.sort(key=lambda it: it[0])
    places, receipts = [it[0] for it in found], [it[1] for it in found]
    paths = check_receipts(certified.receipts, places, receipts, proof["path"])

    written = {it.digest: in_proof_file(it.encoded) for it in groups}
    by, results = time_of(certified.time_us), []
    for (place, receipt, group, index, height, code, value), path in zip(found, paths, strict=True):
        (sequence, _, operation), signed = group.transactions[index], written[group.digest]
        file = shared | {"receipt": receipt.hex(), "path": path, "group": signed}
        file["outcome"] = {"code": code, "bytes": value.hex()}
        fields = signed["client"], sequence, operation, height, place, code, value, by, file
        results.append(Result(*fields, neighbours=len(group.transactions) - 1))
    return results


def in_proof_file(group: bytes) -> dict[str, str]:
    client, sent, signature = group[:32], group[40:-64], group[-64:]
    return {"client": client.hex(), "bytes": sent.hex(), "signature": signature.hex()}
