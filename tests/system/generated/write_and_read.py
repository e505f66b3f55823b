"""Uses the client that openapi-python-client creates. The argument is the URL of a member."""

import sys

from ledger_api import Client, models
from ledger_api.api.default import block, health, status, submit, transaction, value


def main(url: str) -> None:
    client = Client(url, raise_on_unexpected_status=True)
    put = models.KvOperation(put=models.KvOperationPut(key="from/python", value="hello"))
    written = submit.sync(client=client, body=models.Operation(operation=put))
    assert written.result.code == 0, written
    assert str(written.sequence) == written.sequence_text, written

    assert value.sync("from/python", client=client, certified=True).value == "hello"
    found = transaction.sync(written.client, written.sequence, client=client, proof=True)
    assert found.height == written.height, found
    stored = block.sync(written.height, client=client).transactions[0]
    assert stored.operation["put"]["key"] == "from/python", stored
    assert status.sync(client=client).name == "alice"
    assert health.sync(client=client).name == "alice"


main(sys.argv[1])
