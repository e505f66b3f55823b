"""Checks that the package's modules import each other in one direction."""

import ast
import unittest
from collections.abc import Collection
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import consortium


def imported_by(source: str, modules: Collection[str]) -> set[str]:
    """Returns the package's modules that `source` imports, even in functions or only for types."""
    paths: list[str] = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            paths += (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            parent = ".".join(filter(None, ["consortium" if node.level else "", node.module]))
            paths += (f"{parent}.{alias.name}" for alias in node.names)
    return {
        rest[0] if rest and rest[0] in modules else "__init__"
        for package, *rest in (path.split(".") for path in paths)
        if package == "consortium"
    }


class Imports(unittest.TestCase):
    def test_there_is_no_import_cycle(self) -> None:
        files = {path.stem: path for path in Path(consortium.__file__).parent.glob("*.py")}
        graph = {name: imported_by(path.read_text("utf-8"), files) for name, path in files.items()}
        self.assertIn("client", graph["__init__"])
        try:
            TopologicalSorter(graph).prepare()
        except CycleError as error:
            self.fail(" imports ".join(reversed(error.args[1])))

    def test_every_form_of_import_counts(self) -> None:
        for source, expected in [
            ("from .client import Client", {"client"}),
            ("from . import client, Key", {"client", "__init__"}),
            ("from consortium.client import Client", {"client"}),
            ("import consortium, consortium.client", {"client", "__init__"}),
            ("if TYPE_CHECKING:\n    from .client import Client", {"client"}),
            ("def late():\n    from .client import Client", {"client"}),
            ("from http import client", set()),
        ]:
            with self.subTest(source):
                self.assertEqual(imported_by(source, ["client"]), expected)
