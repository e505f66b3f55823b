"""Performs calls for the behaviours that all clients share (tests/system/client/drivers)."""

import json
import sys
import warnings
from collections.abc import Sequence
from itertools import islice
from threading import Timer
from typing import Any

from consortium import (
    Client,
    Error,
    Event,
    Genesis,
    Incomplete,
    Key,
    ProofError,
    Rejected,
    SigningWarning,
    printable,
)
from consortium.entries import Entries, Entry, Reload

TIME = "%Y-%m-%dT%H:%M:%S.%fZ"


def shown(event: Event) -> dict[str, Any]:
    fields = ("sequence", "height", "client", "signer", "operation", "code")
    time = event.time and event.time.strftime(TIME)
    return {name: getattr(event, name) for name in fields} | {"time": time}


def transaction(call: dict[str, Any]) -> dict[str, Any]:
    conditions = call.get("if", [])
    return {
        "changes": dict(call["do"]) if "do" in call else {call["key"]: call["value"]},
        "if_value": {key: it for key, it in conditions if not isinstance(it, int)},
        "if_version": {key: it for key, it in conditions if isinstance(it, int)},
    }


def kind_of(error: BaseException) -> str:
    kinds: dict[type, str] = {ProofError: "unproved", Rejected: "rejected"}
    return next((name for it, name in kinds.items() if isinstance(error, it)), "failed")


def put_all(client: Client, keys: list[str], value: str) -> list[str | None]:
    results: Sequence[object]
    try:
        results = client.put_many(dict.fromkeys(keys, value))
    except Incomplete as error:
        results = error.results
    return [kind_of(it) if isinstance(it, BaseException) else None for it in results]


def shown_entry(entry: Entry | Reload) -> dict[str, object]:
    if isinstance(entry, Reload):
        return {"key": entry.prefix, "content": "reload", "value": None}
    value = entry.text() if entry.content == "value" else None
    facts = {"version": entry.version, "height": entry.height, "signers": entry.signers}
    return {"key": entry.key, "content": entry.content, "value": value, **facts}


def perform_on_entries(entries: Entries, call: dict[str, Any]) -> object:
    key, id = call.get("key", ""), call.get("id")
    if "at" in call:
        entries = entries.at(call["at"])
    if call.get("withholding"):
        entries = entries.withholding()
    if call.get("rewriting_erased"):
        entries = entries.rewriting_erased()
    if call.get("with_neighbours"):
        entries = entries.with_neighbours()

    match call["call"].removeprefix("entries."):
        case "delete":
            entries.delete(key, id=id)
        case "follow":
            with entries.follow(key, call["from"], reveal=call.get("reveal", False)) as follower:
                # A missing change must fail its row instead of blocking the topic.
                limit = Timer(90, follower.close)
                limit.start()
                changes = [shown_entry(change) for change in islice(follower, call["count"])]
                limit.cancel()
                return {"entries": changes, "position": str(follower.position)}
        case "forget":
            entries.forget(key, id=id)
        case "history":
            return {"entries": [shown_entry(entry) for entry in entries.history(key)]}
        case "list":
            listing = entries.list(key)
            found = [shown_entry(entry) for entry in listing]
            return {"entries": found, "position": str(listing.position)}
        case "prove":
            proof = entries.prove(key)
            entry = shown_entry(proof.entry)
            return {"entry": entry, "file": proof.file, "reveals_secret": proof.reveals_secret}
        case "read":
            return shown_entry(entries.read(key))
        case "read_json":
            return entries.read(key).json()
        case "set":
            entries.set(key, call["fields"], expected=call["expected"], id=id)
        case "transact":
            entries.transact(**transaction(call), id=id)
        case "write":
            entries.write(key, call["value"], id=id)
        case "write_json":
            entries.write_json(key, call["json"], id=id)
        case other:
            raise LookupError(f"unknown call {other}")
    return None


def perform(client: Client, call: dict[str, Any]) -> object:
    key, value, id = call.get("key", ""), call.get("value", ""), call.get("id")
    if call["call"].startswith("entries."):
        return perform_on_entries(client.entries(), call)

    match call["call"]:
        case "accept":
            client.accept(call["agreement"])
        case "accept_update":
            client.accept_update(call["agreement"])
        case "agreement":
            agreed = client.agreement(call["agreement"])
            assert agreed and agreed.update
            return {"title": agreed.title, "sets": [vars(it) for it in agreed.update.sets]}
        case "announce":
            client.announce_reading_key()
        case "cas":
            client.cas(key, call.get("old"), value, id=id)
        case "changes":
            with client.changes(call["from"], prefix=call["prefix"]) as feed:
                # A missing change must fail its row instead of blocking the topic.
                limit = Timer(90, feed.close)
                limit.start()
                changes = list(islice(feed, call["count"]))
                limit.cancel()
                return [vars(it) | {"time": it.time.strftime(TIME)} for it in changes]
        case "check":
            other = call.get("genesis")
            genesis = Genesis(json.loads(other)) if other else client.genesis
            if "consortium disclosure" in call["file"]:
                return genesis.check_disclosure(call["file"]).is_name_claimed
            if "consortium pages" in call["file"]:
                return [
                    {
                        "entries": [[it.key.decode(), it.version] for it in answer.items],
                        "closed": [it.prefix.decode() for it in answer.closed],
                    }
                    for answer in genesis.check_pages(call["file"]).answers
                ]
            genesis.check(call["file"])
        case "create_space":
            names = ("prefix", "writers", "mode", "forgettable", "rules", "readers", "hide_keys")
            client.create_space(**{name: call[name] for name in names if name in call})
        case "delete":
            client.delete(key, id=id)
        case "dry_run":
            tried = client.dry_run(**transaction(call))
            return {"code": tried.code, "message": tried.message, "key": tried.key}
        case "events":
            with client.events(call["from"], prefix=call["prefix"]) as events:
                return [shown(event) for event in islice(events, call["count"])]
        case "forget":
            client.forget(key)
        case "get":
            return client.get(key).value
        case "get_forgettable":
            return client.entries().read(key).value()
        case "history":
            return [entry.value for entry in client.history(key)]
        case "list" if call.get("skip_closed"):
            found = list(client.entries().list(key))
            keys = [entry.key for entry in found if entry.content != "closed"]
            return {"keys": keys, "closed": [it.key for it in found if it.content == "closed"]}
        case "list":
            return {"keys": [entry.key for entry in client.list(key)], "closed": []}
        case "list_at":
            return [entry.state for entry in client.list(key, at=call["at"])]
        case "printable":
            return printable(value)
        case "propose":
            title = call.get("title")
            return client.propose(
                call["parties"], **transaction(call), title=title, id=id
            ).agreement
        case "put" | "put_forgettable":
            client.put(key, value, id=id)
        case "put_all":
            return put_all(client, call["keys"], value)
        case "set_rules":
            client.set_rules(call["prefix"], call["rules"])
        case "submit":
            client.submit(bytes.fromhex(call["operation"]), id=id)
        case "transact":
            client.transact(**transaction(call), id=id)
        case other:
            raise LookupError(f"unknown call {other}")
    return None


def main(genesis: str) -> None:
    for call in map(json.loads, sys.stdin):
        reply: dict[str, object] = {"ok": None}
        try:
            if call["call"] == "connect":
                key = Key.named(call["signer"], call["home"])
                connect = Client.connect if call["members"][0].startswith("https:") else Client
                client = connect(
                    call["members"], Genesis.load(genesis), key, timeout=call["seconds"]
                )
            else:
                with warnings.catch_warnings(record=True) as caught:
                    warnings.simplefilter("always", SigningWarning)
                    reply["ok"] = perform(client, call)
                reply["stderr"] = "".join(f"warning: {it.message}\n" for it in caught)
        except (Error, ValueError) as error:
            reply = {"error": kind_of(error), "message": str(error)}
            reply["code"] = getattr(error, "code", None)
        print(json.dumps(reply, default=bytes.decode), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
