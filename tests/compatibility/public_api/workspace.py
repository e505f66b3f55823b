"""Reads rustdoc's JSON for the workspace, and follows the re-exports between its crates.

Rustdoc describes one crate in each file, and numbers the items of each file separately. Here, an
item's id becomes its kind and the path at which it is defined, which are the same in every file.
"""

import json
from collections import deque
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Json = dict[str, Any]

# The keys whose numbers, or lists of numbers, are ids.
ID_KEYS = {"id", "items", "variants", "fields", "tuple", "impls"}


def kind_of(item: Json) -> tuple[str, Any]:
    """Returns the kind of an item, such as `struct`, and the details for that kind."""
    inner: Json = item["inner"]
    return next(iter(inner.items()))


class Workspace:
    """The items of all our crates (`index`), and where any item is defined (`definitions`)."""

    def __init__(self, directory: Path) -> None:
        self.index: Json = {}
        self.definitions: Json = {}
        for file in sorted(directory.glob("consortium*.json")):
            self.add(file.stem, json.loads(file.read_bytes()))

    def add(self, name: str, crate: Json) -> None:
        def rename(value: object, key: str) -> object:
            if isinstance(value, dict):
                return {inner: rename(part, inner) for inner, part in value.items()}
            if isinstance(value, list):
                return [rename(part, key) for part in value]
            if not isinstance(value, int) or key not in ID_KEYS:
                return value
            if definition := crate["paths"].get(str(value)):
                shared = f"{definition['kind']} {'::'.join(definition['path'])}"
                self.definitions[shared] = definition
                return shared
            return f"{name} {value}"

        for item in crate["index"].values():
            if item["crate_id"] == 0 and not item["inner"].get("impl", {}).get("blanket_impl"):
                self.index[str(rename(item["id"], "id"))] = rename(item, "")

    def items(self, ids: list[str | None]) -> list[Json]:
        """Returns these items, without private fields and blanket implementations."""
        return [self.index[key] for key in ids if key in self.index]

    def children(self, module: Json) -> Iterator[tuple[str, Json | None]]:
        """Yields the names in a module with their items, or with `None` for a third party's."""
        details = kind_of(module)[1]
        for item in self.items(details.get("items", details.get("variants"))):
            kind, inner = kind_of(item)
            if kind != "use":
                yield item["name"], item
            elif inner["is_glob"]:
                yield from self.children(self.index[inner["id"]])
            elif "consortium" in inner["id"]:
                yield inner["name"], self.index[inner["id"]]
            else:
                yield inner["name"], None

    def public(self) -> list[tuple[str, Json | None]]:
        """Returns the sorted public paths. A module is expanded only under its shortest path."""
        found, seen = [], set()
        modules = deque([("consortium", self.index["module consortium"])])
        while modules:
            prefix, module = modules.popleft()
            for name, item in sorted(self.children(module), key=lambda entry: entry[0]):
                if name == "unstable":
                    continue
                found.append((f"{prefix}::{name}", item))
                if item is not None and "module" in item["inner"] and item["id"] not in seen:
                    seen.add(item["id"])
                    modules.append((f"{prefix}::{name}", item))
        return sorted(found, key=lambda entry: entry[0])
