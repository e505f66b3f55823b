"""Turns the types, bounds and signatures of rustdoc's JSON output back into Rust."""

from typing import Any

Json = dict[str, Any]

# Rustdoc gives the module that defines an item, which is often private. In the standard library,
# the public path is `std::MODULE::Item`, except below these modules.
NESTED_STD_MODULES = {"atomic", "mpsc"}
OTHER_PATHS = {
    "bytes": "bytes",
    "rand_core": "rand",
    "serde_core::de": "serde::de",
    "serde_core::ser": "serde::ser",
    "serde_json": "serde_json",
    "futures_core::future": "futures_util::future",
    "futures_core": "futures_util",
    "tokio::net": "tokio::net",
    "tokio::runtime": "tokio::runtime",
    "tokio::sync::mpsc": "tokio::sync::mpsc",
    "tokio::sync::oneshot": "tokio::sync::oneshot",
    "tokio::sync::watch": "tokio::sync::watch",
    "inventory": "inventory",
    "zeroize": "zeroize",
}


class UnnameableError(Exception):
    """A type has no public path, so no program can have named it."""


class Renderer:
    """Renders with absolute paths. `own_type` is the text that stands for `Self`."""

    def __init__(self, public: dict[str, str], definitions: Json) -> None:
        self.public = public
        self.definitions = definitions
        self.own_type = "Self"
        self.may_infer = False

    def inferred(self, kind: Json | None) -> str:
        """Renders the type of a `let`, with `_` for any part that cannot be written there."""
        self.may_infer = True
        try:
            return self.type(kind)
        finally:
            self.may_infer = False

    def type(self, kind: Json | None) -> str:
        try:
            return self.exact(kind)
        except UnnameableError:
            if self.may_infer:
                return "_"
            raise

    def exact(self, kind: Json | None) -> str:
        if kind is None:
            return "()"
        match next(iter(kind.items())):
            case "resolved_path", path:
                return self.path(path)
            case (("generic" | "primitive"), name):
                return self.own_type if name == "Self" else str(name)
            case "tuple", parts:
                return "(" + "".join(f"{self.type(part)}," for part in parts) + ")"
            case "slice", element:
                return f"[{self.type(element)}]"
            case "array", array:
                if not array["len"].isdigit():
                    raise UnnameableError(array["len"])
                return f"[{self.type(array['type'])}; {array['len']}]"
            case "borrowed_ref", to:
                lifetime = f"{to['lifetime']} " if to["lifetime"] else ""
                return f"&{lifetime}{'mut ' * to['is_mutable']}{self.type(to['type'])}"
            case "dyn_trait", dyn:
                traits = [self.path(bound["trait"]) for bound in dyn["traits"]]
                return f"(dyn {' + '.join(filter(None, [*traits, dyn['lifetime']]))})"
            case "impl_trait", bounds if not self.may_infer:
                return f"(impl {self.bounds(bounds)})"
            case "qualified_path", path:
                trait = self.path(path["trait"])
                return f"<{self.type(path['self_type'])} as {trait}>::{path['name']}"
            case "function_pointer", pointer:
                inputs = ", ".join(self.type(part) for _, part in pointer["sig"]["inputs"])
                return f"fn({inputs}) -> {self.type(pointer['sig']['output'])}"
            case other, _:
                raise UnnameableError(other)
        raise AssertionError("the last case matches everything")

    def path(self, path: Json) -> str:
        name = self.public.get(path["id"]) or self.foreign(path)
        if path["args"] is None:
            return name
        if call := path["args"].get("parenthesized"):
            inputs = ", ".join(map(self.type, call["inputs"]))
            return f"{name}({inputs}) -> {self.type(call['output'])}"
        angled = path["args"]["angle_bracketed"]
        arguments = [a.get("lifetime") or self.argument(a) for a in angled["args"]]
        for bound in angled["constraints"]:
            if equal := bound["binding"].get("equality"):
                arguments.append(f"{bound['name']} = {self.type(equal['type'])}")
            else:
                arguments.append(f"{bound['name']}: {self.bounds(bound['binding']['constraint'])}")
        return f"{name}<{', '.join(arguments)}>" if arguments else name

    def argument(self, argument: Json) -> str:
        return self.type(argument["type"]) if "type" in argument else argument["const"]["expr"]

    def foreign(self, path: Json) -> str:
        parts: list[str] = self.definitions.get(str(path["id"]), {"path": [path["path"]]})["path"]
        if parts[0] in ("alloc", "core", "std"):
            nested = [module for module in parts[2:-1] if module in NESTED_STD_MODULES]
            return "::".join(["std", parts[1], *nested, parts[-1]])
        for defined, public in OTHER_PATHS.items():
            if "::".join(parts).startswith(f"{defined}::"):
                return f"{public}::{parts[-1]}"
        raise UnnameableError("::".join(parts))

    def bounds(self, bounds: list[Json]) -> str:
        rendered = []
        for bound in bounds:
            if trait := bound.get("trait_bound"):
                rendered.append("?" * (trait["modifier"] == "maybe") + self.path(trait["trait"]))
            elif "outlives" in bound:
                rendered.append(bound["outlives"])
        return " + ".join(rendered)

    @staticmethod
    def is_named_type(parameter: Json) -> bool:
        """Returns whether a generic parameter is a type that is not written as `impl Trait`."""
        return not parameter["kind"].get("type", {"is_synthetic": True})["is_synthetic"]

    def generics(self, outer: Json | None, own: Json) -> tuple[str, str]:
        """Returns the generic parameters and the `where` clause of an item and its `impl`."""
        parameters, clauses = [], []
        for generics in filter(None, [outer, own]):
            if "implementor" in generics:
                parameters.append(generics["implementor"])
            for parameter in generics["params"]:
                name, kind = parameter["name"], parameter["kind"]
                if "lifetime" in kind:
                    parameters.insert(0, name)
                elif self.is_named_type(parameter):
                    parameters.append(f"{name}: {self.bounds(kind['type']['bounds'])}")
            for predicate in generics["where_predicates"]:
                if bound := predicate.get("bound_predicate"):
                    clauses.append(f"{self.type(bound['type'])}: {self.bounds(bound['bounds'])}")
        listed = f"<{', '.join(parameters)}>" if parameters else ""
        return listed, f" where {', '.join(clauses)}" if clauses else ""

    def signature(self, name: str, function: Json) -> str:
        """Renders the signature of a trait's method."""
        generics, bounds = self.generics(None, function["generics"])
        inputs = function["sig"]["inputs"]
        listed = ", ".join(f"{'self' if n == 'self' else '_'}: {self.type(t)}" for n, t in inputs)
        return f"fn {name}{generics}({listed}) -> {self.type(function['sig']['output'])}{bounds}"
