"""Performs calls for the behaviours that all clients share (tests/system/client/drivers.rs)."""

import json
import sys
from itertools import islice
from typing import Any

from consortium import Client, Error, Event, Genesis, Key, ProofError, Rejected


def shown(event: Event) -> dict[str, Any]:
    fields = ("sequence", "height", "client", "signer", "operation", "code")
    time = event.time and event.time.strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    return {name: getattr(event, name) for name in fields} | {"time": time}


def perform(client: Client, call: dict[str, Any]) -> object:
    key, value = call.get("key", ""), call.get("value", "")
    match call["call"]:
        case "submit":
            client.submit(bytes.fromhex(call["operation"]))
        case "transact":
            client.transact({key: value})
        case "put_forgettable":
            client.put_forgettable(key, value, id=call.get("id"))
        case "get_forgettable":
            return client.get_forgettable(key)
        case "get":
            return client.get(key).value
        case "history":
            return [entry.value for entry in client.history(key)]
        case "events":
            with client.events(call["from"], prefix=call["prefix"]) as events:
                return [shown(event) for event in islice(events, call["count"])]
        case "check":
            client.genesis.check(call["file"])
        case other:
            raise ValueError(f"unknown call {other}")
    return None


def main(genesis: str, seed: str) -> None:
    key = Key(bytes.fromhex(seed))
    for call in map(json.loads, sys.stdin):
        reply: dict[str, object] = {"ok": None}
        try:
            if call["call"] == "connect":
                client = Client(
                    call["members"], Genesis.load(genesis), key, timeout=call["seconds"]
                )
            else:
                reply["ok"] = perform(client, call)
        except Error as error:
            kinds: dict[type, str] = {ProofError: "unproved", Rejected: "rejected"}
            kind = next((name for it, name in kinds.items() if isinstance(error, it)), "failed")
            reply = {"error": kind, "message": str(error)}
        print(json.dumps(reply, default=bytes.decode), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
