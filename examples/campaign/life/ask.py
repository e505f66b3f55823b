"""Answers many questions with the Python client, as one key and through one member.

Usage: ask.py URL GENESIS_FILE KEY_FILE <QUESTIONS

The questions are a JSON list, and so are the answers. It is a separate program, so that it runs on
the simulated date like every other client.
"""

import json
import sys
from datetime import datetime
from typing import Any

from consortium import Client, Error, Genesis, Key
from consortium.entries import Entry

Facts = dict[str, object]


def describe(entry: Entry) -> Facts:
    content = entry.text() if entry.content == "value" else f"({entry.content})"
    facts = ("problem", "version", "height", "time_us", "client", "signers")
    return {"content": content} | {name: getattr(entry, name) for name in facts}


def describe_agreement(client: Client, agreement_id: str) -> Facts:
    found = client.agreement(agreement_id)
    if not found:
        return {"content": "(absent)"}
    if found.unreadable:
        return {"content": "(unreadable)", "problem": str(found.unreadable)}

    value = found.transaction.changes[0].value or b""
    return {"content": value.decode(), "state": found.state, "deadline": str(found.deadline)}


def answer(client: Client, question: Any) -> list[Facts]:
    entries, key = client.entries(), question["key"]
    if isinstance(question["moment"], int):
        entries = entries.at(question["moment"])
    elif question["moment"]:
        entries = entries.at(datetime.fromisoformat(question["moment"]))

    try:
        if question["call"] == "agreement":
            return [describe_agreement(client, key)]
        if question["call"] == "history":
            return [describe(it) for it in entries.history(key)] or [{"content": "(absent)"}]
        if question["call"] == "prove":
            return [describe(entries.prove(key).entry)]
        return [describe(entries.read(key))]
    except Error as error:
        return [{"content": "(failed)", "problem": str(error)}]


def main() -> None:
    url, genesis_file, key_file = sys.argv[1:]
    genesis, signer = Genesis.load(genesis_file), Key.load(key_file)
    with Client.connect(url, genesis, signer, discover=False) as client:
        print(json.dumps([answer(client, it) for it in json.load(sys.stdin)]))


if __name__ == "__main__":
    main()
