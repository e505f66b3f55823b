"""Finds rules that compile, but cannot mean what they seem to mean.

A misspelt signer can never sign, and a rule sees only a hash in the place of a hidden name.
Correcting a rule takes a vote, so the client warns before it signs one. It does not refuse the
rule, because a rule may name a client that will be added later.
"""

import re
from collections.abc import Iterator
from typing import Any

from .disclosure import KEY_BYTES_MAX, PRIVATE
from .errors import Error
from .interface import ClientInterface
from .invisible import printable
from .keyring import Keyring
from .records import Query
from .rule_mentions import mentions


def rule_warnings(client: ClientInterface, fields: dict[str, Any]) -> Iterator[str]:
    """Yields the warnings about a decoded `create_space` or `set_rules` that has rules."""
    space = printable(fields["prefix"])
    for find in (unknown_signers, hidden_names):
        try:
            yield from (f"space {space}: {printable(it)}" for it in find(client, fields))
        except Error as error:
            yield f"space {space}: the rules could not be checked: {error}"


def unknown_signers(client: ClientInterface, fields: dict[str, Any]) -> Iterator[str]:
    named = [
        (rule["message"], name)
        for rule in fields["rules"]
        for name in mentions(rule["expression"]).signers
        if not re.fullmatch("[0-9a-fA-F]{64}", name)
    ]
    wanted = {name for _, name in named}
    known = Keyring(client).names(lambda _, name: name in wanted) if wanted else {}
    for message, name in named:
        if name not in known.values():
            yield (
                f'rule "{message}" names the signer "{name}", but no member or client has that '
                "name now. Check its spelling and letter case"
            )


def hidden_names(client: ClientInterface, fields: dict[str, Any]) -> Iterator[str]:
    prefix, is_new = fields["prefix"], "replaces" not in fields

    def is_hidden(start: bytes) -> bool:
        if start.startswith(prefix) and is_new:
            return bool(fields.get("confidential", {}).get("names") == "hidden")
        # The lookup ends at the last slash, so that it leaves out the name.
        key = prefix if start.startswith(prefix) else start[: start.rfind(b"/") + 1]
        query = Query("confidential", key[:KEY_BYTES_MAX], limit=1)
        return key.startswith(PRIVATE) and any(it.hides_names for it in client.page(query).items)

    for rule in fields["rules"]:
        found = mentions(rule["expression"])
        reads = (it.encode(errors="replace") for it in found.reads)
        if (found.uses_key_name and is_hidden(prefix)) or any(map(is_hidden, reads)):
            yield (
                f'rule "{rule["message"]}" depends on the name of a key in a space that hides '
                "names, where rules see only a hash of it. Use a space with visible names, or one "
                "space for each kind of key"
            )
