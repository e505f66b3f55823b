"""Performs one call for clients/javascript/test/three-clients.js."""

import json
import sys
from pathlib import Path

from consortium import Client, Genesis, Key


def main(url: str, home: str, call: str, *words: str) -> None:
    genesis = Genesis.load("ledger/genesis.json")
    with Client(url, genesis, Key.named("python", home), timeout=60) as client:
        match call, *words:
            case ("announce",):
                client.announce_reading_key()
            case "create", prefix, reader:
                client.create_space(prefix, ["alice"], readers=[reader], hide_keys=True)
            case "add", prefix, reader:
                client.change_readers(prefix, add=[reader])
            case "put", key, value:
                client.put(key, value)
            case "transact", id, changes, conditions:
                written = client.entries().transact(
                    json.loads(changes), if_value=json.loads(conditions), id=id
                )
                print(written.height)
            case "get", key:
                print((client.get(key).value or b"").decode())
            case "disclose", key, file:
                Path(file).write_text(client.disclose(key).file)
            case "verify", file:
                disclosed = genesis.check_disclosure(Path(file).read_bytes())
                print(disclosed.key.decode(), disclosed.value.decode())
            case _:
                raise ValueError(f"unknown call: {call}")


if __name__ == "__main__":
    main(*sys.argv[1:])
