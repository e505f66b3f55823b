"""Verifies the results of a transaction group against the one proof in a member's response.

The client rebuilds each receipt from what it has signed and from the result that the member
reports, so a receipt is in the log only if both are true. The same data yields an ordinary proof
file for each transaction. See "Proving a whole group" in docs/reference/formats.md.
"""

from .crypto import digest
from .encoding import decode, time_of, u
from .errors import need
from .proof_file import CERTIFICATE, HEADER, TRANSACTION, pick
from .proofs import Genesis, Json, linked_headers, read_group
from .receipt_log import check_receipts
from .results import Result


def check_group(genesis: Genesis, signed: bytes, response: Json) -> list[Result]:
    """Returns the results that the response to the group `signed` proves.

    `genesis` must know the view of the response's certificate.
    """
    client, sent, proof = signed[:32], signed[40:-64], response["proof"]
    headers = {it.height: it for it in linked_headers(proof["headers"])}
    shared = {
        "proof": TRANSACTION,
        "header": pick("header", proof["headers"][-1], HEADER),
        "certificate": pick("certificate", response["certificate"], CERTIFICATE),
    }
    certified, others = genesis._certified_without_steps(shared), set(proof.get("others", []))
    shared = genesis._with_steps(shared)
    transactions, name = read_group(sent), digest("group", sent)
    found = []
    for index, told in enumerate(response["transactions"]):
        if "error" in told or index in others:
            continue
        height, result = told["height"], told["result"]
        code, value = result["code"], decode(result["value"], result["encoding"])
        is_typed = type(height) is type(code) is type(told["index"]) is int
        need(is_typed, "a result has a field of the wrong type")
        place = headers[height - 1].receipts[0] + told["index"]
        need(0 <= place < headers[height].receipts[0], "a result is not in its block")
        receipt = b"\1" + u(64, place, height) + client + u(64, transactions[index][0]) + name
        receipt += u(32, index) + digest("outcome", u(16, code) + value)
        found.append((place, receipt, index, height, code, value))
    found.sort()
    places, receipts = [it[0] for it in found], [it[1] for it in found]
    paths = check_receipts(certified.receipts, places, receipts, proof["path"])

    group = {"client": client.hex(), "bytes": sent.hex(), "signature": signed[-64:].hex()}
    by, neighbours, results = time_of(certified.time_us), len(transactions) - 1, []
    for (place, receipt, index, height, code, value), path in zip(found, paths, strict=True):
        sequence, _, operation = transactions[index]
        file = shared | {"receipt": receipt.hex(), "path": path, "group": group}
        file["outcome"] = {"code": code, "bytes": value.hex()}
        fields = group["client"], sequence, operation, height, place, code, value, by, file
        results.append(Result(*fields, neighbours=neighbours))
    return results
