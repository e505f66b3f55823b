"""Writes a Rust module that compiles only while a release's public API is still available.

`cargo semver-checks` cannot follow re-exports from other crates, which is all that the `consortium`
package consists of. This program instead reads the release's rustdoc JSON and writes code that
names every public item, calls every function with its signature, matches every struct and enum
exhaustively, implements the traits, and requires each type's trait implementations.

Its arguments are the directory with the JSON, and the modules of earlier releases, whose checks it
does not repeat. CONTRIBUTING.md has the commands.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

from render import Renderer, UnnameableError
from workspace import Json, Workspace, kind_of

# The types inside these modules may change, so only the existence of their items is checked.
UNSTABLE = ("consortium::fsm::", "consortium::consortium::", "consortium::sim::")
# The list of planted bugs belongs to the simulator and may grow, but it keeps its variants.
GROWING = "::mutants::Mutant"
# These automatically derived traits are unstable, or follow from others.
IGNORED_TRAITS = {"Freeze", "RefUnwindSafe", "StructuralPartialEq", "Unpin", "UnsafeUnpin"}
IGNORED_TRAITS |= {"UnwindSafe", "Drop", "TrivialClone"}
# This function is not constant with the feature `plants`, which the tests enable.
NOT_ALWAYS_CONSTANT = "::mutants::is"


class Generator:
    """Produces one Rust statement for each promise."""

    def __init__(self, workspace: Workspace) -> None:
        self.items = workspace.items
        self.public = workspace.public()
        self.paths: dict[str, str] = {}
        for path, item in sorted(self.public, key=lambda entry: entry[0].startswith(UNSTABLE)):
            if item is not None:
                self.paths.setdefault(item["id"], path)
        self.types = Renderer(self.paths, workspace.definitions)

    def lines(self) -> Iterator[str]:
        for path, item in self.public:
            yield f"{{ use {path}; }}"
            if item is None or self.paths[item["id"]] != path or path.startswith(UNSTABLE):
                continue
            kind, inner = kind_of(item)
            if kind == "function":
                yield from self.call(path, inner, None)
            elif kind == "constant":
                yield f"let _: {self.types.inferred(inner['type'])} = {path};"
            elif kind == "trait":
                yield from self.trait(path, inner)
            elif kind in ("struct", "enum"):
                yield "\n".join(self.shape(path, item))
                yield from self.constructor(path, item)
                traits: dict[str, list[str]] = {}
                for block in self.items(inner["impls"]):
                    yield from self.implementation(path, block["inner"]["impl"], traits)
                for subject, names in traits.items():
                    yield f"implements!({subject}: {', '.join(sorted(names))});"

    def call(self, path: str, function: Json, outer: Json | None) -> Iterator[str]:
        """Calls a function from a wrapper that has the same generics and parameter types."""
        inputs = function["sig"]["inputs"]
        try:
            generics, bounds = self.types.generics(outer, function["generics"])
            parameters = [f"a{n}: {self.types.type(kind)}" for n, (_, kind) in enumerate(inputs)]
        except UnnameableError as error:
            print(f"not checked: {path}, because {error} has no public path", file=sys.stderr)
            return
        own = [p["name"] for p in function["generics"]["params"] if self.types.is_named_type(p)]
        call = f"{path}::<{', '.join(own)}>" if own else path
        call += f"({', '.join(f'a{n}' for n in range(len(inputs)))})"
        header = function["header"]
        is_const = header["is_const"] and not path.endswith(NOT_ALWAYS_CONSTANT)
        start = "async " if header["is_async"] else "const " if is_const else ""
        call += ".await" if header["is_async"] else ""
        output = self.types.inferred(function["sig"]["output"])
        if is_const:  # A constant function may not drop the result.
            body = f"let _ = std::mem::ManuallyDrop::<{output}>::new({call});"
        else:
            body = f"let _: {output} = {call};"
        yield f"{{ {start}fn f{generics}({', '.join(parameters)}){bounds} {{ {body} }} }}"

    def shape(self, path: str, item: Json) -> Iterator[str]:
        """Matches a struct or an enum, exhaustively if other crates were able to."""
        kind, inner = kind_of(item)
        generics, bounds = self.types.generics(None, inner["generics"])
        names = ", ".join(parameter["name"] for parameter in inner["generics"]["params"])
        if kind == "struct":
            arms = [self.arm(path, item)]
        else:
            variants = self.items(inner["variants"])
            arms = [self.arm(f"{path}::{variant['name']}", variant) for variant in variants]
            arms += ["_ => {}"] * ("non_exhaustive" in item["attrs"] or path.endswith(GROWING))
        subject = f"{path}<{names}>" if names else path
        yield f"{{ fn f{generics}(x: &{subject}){bounds} {{ match x {{"
        yield from (f"    {arm}" for arm in arms)
        yield "} } }"

    def constructor(self, path: str, item: Json) -> Iterator[str]:
        """Uses a unit or tuple struct as a value, which a type alias would not allow."""
        inner = kind_of(item)[1]
        layout = inner.get("kind", {})
        is_value = layout == "unit" or None not in layout.get("tuple", [None])
        if is_value and not inner["generics"]["params"] and "non_exhaustive" not in item["attrs"]:
            yield f"let _ = {path};"

    def arm(self, path: str, item: Json) -> str:
        layout = kind_of(item)[1]["kind"]
        fields: list[Json] = []
        is_open = "non_exhaustive" in item["attrs"]
        if isinstance(layout, dict) and "tuple" in layout:
            fields = self.items(layout["tuple"])
            is_open |= None in layout["tuple"]
        elif isinstance(layout, dict):
            named = next(iter(layout.values()))
            fields = self.items(named["fields"])
            is_open |= named["has_stripped_fields"]
        pattern = [f"{field['name']}: a{n}" for n, field in enumerate(fields)] + [".."] * is_open
        types = [self.types.inferred(field["inner"]["struct_field"]) for field in fields]
        checks = " ".join(f"let _: &{kind} = a{n};" for n, kind in enumerate(types))
        return f"{path} {{ {', '.join(pattern)} }} => {{ {checks} }}"

    def implementation(self, path: str, block: Json, traits: dict[str, list[str]]) -> Iterator[str]:
        """Checks one `impl`. A trait implementation without generics is added to `traits`."""
        if block["is_negative"]:
            return
        try:
            self.types.own_type = subject = self.types.type(block["for"])
            if block["trait"] is None:
                for item in self.items(block["items"]):
                    kind, inner = kind_of(item)
                    member = f"<{subject}>::{item['name']}"
                    if kind == "function":
                        yield from self.call(member, inner, block["generics"])
                    else:
                        yield f"let _: {self.types.inferred(inner['type'])} = {member};"
            elif block["trait"]["path"].split("::")[-1] not in IGNORED_TRAITS:
                generics, bounds = self.types.generics(None, block["generics"])
                trait = self.types.path(block["trait"])
                if not generics:
                    traits.setdefault(subject, []).append(trait.removeprefix("std::"))
                elif not block["is_synthetic"]:  # Rustdoc omits the bounds of `Send` and `Sync`.
                    inner = f"fn g{generics}(_: &{subject}, _: &(impl {trait} + ?Sized)){bounds}"
                    outer = f"fn f{generics}(x: &{subject}){bounds}"
                    yield f"{{ {inner} {{}} {outer} {{ g(x, x) }} }}"
        except UnnameableError as error:
            print(f"not checked: an impl for {path}, which names {error}", file=sys.stderr)

    def trait(self, path: str, trait: Json) -> Iterator[str]:
        """Implements a trait with its required methods alone, and calls all of its methods."""
        members = self.items(trait["items"])
        methods = [(m["name"], m["inner"]["function"]) for m in members if "function" in m["inner"]]
        self.types.own_type = "S"
        implementor = {"params": [], "where_predicates": [], "implementor": f"S: {path}"}
        for name, function in methods:
            yield from self.call(f"<S as {path}>::{name}", function, implementor)
        if len(methods) < len(members):
            return  # There is no general way to choose associated types that meet their bounds.
        yield "\n".join(self.implement(path, trait, methods))

    def implement(self, path: str, trait: Json, methods: list[tuple[str, Json]]) -> Iterator[str]:
        self.types.own_type = "Self"
        yield f"{{ struct I<T>(T); impl<T> {path} for I<T> where Self: 'static + "
        yield f"    {self.types.bounds(trait['bounds']) or 'Sized'} {{"
        for name, function in methods:
            if not function["has_body"]:
                yield f"    {self.types.signature(name, function)} {{ loop {{}} }}"
        yield "} }"


def main() -> None:
    print("//! Generated by `generate.py`. Do not edit. It is compiled, but never run.\n")
    print("#![allow(warnings, clippy::all, clippy::wildcard_enum_match_arm)]\n")
    print("use std::*;\n\nuse consortium as c;\n")
    print("#[rustfmt::skip]\nfn promises() {")
    earlier = "".join(Path(module).read_text() for module in sys.argv[2:])
    for statement in Generator(Workspace(Path(sys.argv[1]))).lines():
        short = re.sub(r"(?<![\w:])consortium::", "c::", statement)
        if f"\n{short}\n" not in earlier:
            print(short)
    print("}")


if __name__ == "__main__":
    main()
