"""Prints every item, method, field and variant that a program can reach, for `.ci/public-api`.

A program can also use a type that it cannot name, if a public signature contains it. Such a type
is listed under the crate that defines it.
"""

import gc
import sys
from collections import deque
from collections.abc import Iterator
from pathlib import Path

from workspace import Json, Workspace, kind_of

KEYWORDS = {
    "assoc_const": "const",
    "assoc_type": "type",
    "constant": "const",
    "function": "fn",
    "module": "mod",
    "struct_field": "field",
    "type_alias": "type",
}

# A program cannot notice that a type without a public name has moved. Such a type keeps its first
# path in the list, so that a removed line always means a broken promise.
FIRST_PATHS = {
    "consortium_client::read::event_verifier::CheckedBlock": (
        "consortium_client::event_verifier::CheckedBlock"
    ),
    "consortium_datadir::store::proofs::LookupError": "consortium_node::store::proofs::LookupError",
}


def members(workspace: Workspace, item: Json) -> list[Json]:
    """Returns an item's fields, variants, and own methods and constants."""
    kind, inner = kind_of(item)
    if kind not in ("struct", "enum", "variant", "trait"):
        return []
    ids = [*inner.get("items", []), *inner.get("variants", [])]
    if isinstance(layout := inner.get("kind"), dict):
        fields = next(iter(layout.values()))
        ids += fields if "tuple" in layout else fields["fields"]
    for block in workspace.items(inner.get("impls", [])):
        if block["inner"]["impl"]["trait"] is None:
            ids += block["inner"]["impl"]["items"]
    return workspace.items(ids)


def mentioned(value: object) -> Iterator[str]:
    """Yields the ids of the types and traits in a signature."""
    if isinstance(value, dict):
        if "path" in value:
            yield value["id"]
        value = list(value.values())
    if isinstance(value, list):
        for part in value:
            yield from mentioned(part)


def lines(workspace: Workspace) -> Iterator[str]:
    public = [(path.removeprefix("consortium::"), item) for path, item in workspace.public()]
    # An item with several paths is described under the shortest one that does not rename it.
    named = [(path, item) for path, item in public if item is not None]
    named.sort(key=lambda it: (it[0].count("::"), not it[0].endswith(it[1]["name"])))
    homes = {item["id"]: path for path, item in reversed(named)}
    yield from (f"{path} use" for path, item in public if item is None)
    queue = deque(named)
    while queue:
        path, item = queue.popleft()
        if (home := homes.get(item["id"], path)) != path:
            yield f"{path} = {home}"
            continue
        kind, inner = kind_of(item)
        is_open = "non_exhaustive" in item["attrs"]
        yield f"{path} {KEYWORDS.get(kind, kind)}{', non_exhaustive' * is_open}"
        queue.extend((f"{path}::{member['name']}", member) for member in members(workspace, item))
        for key in mentioned(inner):
            if key in workspace.index and key not in homes:
                definition = "::".join(workspace.definitions[key]["path"])
                homes[key] = FIRST_PATHS.get(definition, definition)
                queue.append((homes[key], workspace.index[key]))


if __name__ == "__main__":
    gc.disable()  # JSON has no cycles, and looking for them is slow.
    print("# Everything that a program can reach through `consortium`, including hidden items.")
    print("# To update this file, run `.ci/public-api --write`.")
    print("\n".join(sorted(set(lines(Workspace(Path(sys.argv[1])))))))
