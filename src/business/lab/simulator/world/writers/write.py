"""Sends the write that its argument describes, and prints the outcome as JSON."""

import json
import sys
from typing import Any

from consortium import Client, Error, Genesis, Key, Unreachable


def send(client: Client, request: dict[str, Any]) -> None:
    key = request["key"]
    value = request["value"]
    request_id = request["id"]

    entries = client.entries()
    if request["rewrites_erased"]:
        entries = entries.rewriting_erased()
    if request["operation"] == "put" and request["version"] is None:
        entries.write(key, value, id=request_id)
    elif request["operation"] == "put":
        entries.transact({key: value}, if_version={key: request["version"]}, id=request_id)
    elif request["operation"] == "set":
        entries.set(key, value, expected=request["expected"], id=request_id)
    elif request["operation"] == "delete":
        entries.delete(key, id=request_id)
    else:
        entries.forget(key, id=request_id)


def outcome_of(request: dict[str, Any]) -> object:
    genesis = Genesis.load(request["genesis"])
    client = Client(request["members"], genesis, Key.load(request["key_file"]))
    try:
        send(client, request)
    except (Error, ValueError) as error:
        code = getattr(error, "code", None)
        if isinstance(error, Unreachable) or code in ("id_in_use", "expired"):
            return {"Uncertain": str(error)}
        return {"Refused": str(error)}
    return "Done"


if __name__ == "__main__":
    print(json.dumps(outcome_of(json.loads(sys.argv[1]))))
