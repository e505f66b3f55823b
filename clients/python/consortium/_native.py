"""Loads the native module that Cargo has built, if this package is used from a checkout.

A wheel contains the module as `_native.abi3.so`, which Python prefers to this file.
"""

import os
import sys
from importlib.machinery import ExtensionFileLoader
from importlib.util import module_from_spec, spec_from_loader
from pathlib import Path


def built_library() -> Path:
    """Returns the newer one of the debug build and the release build."""
    checkout = (Path(__file__).parent / "../../..").resolve()
    if not (checkout / "src/business/bindings/python").is_dir():
        raise ImportError("keys and clients need the package consortium-client, not the verifier")

    target = checkout / os.environ.get("CARGO_TARGET_DIR", "target")
    name = "libconsortium_python" + (".dylib" if sys.platform == "darwin" else ".so")
    built = [path for profile in ("debug", "release") if (path := target / profile / name).exists()]
    if not built:
        raise ImportError("the native module is missing; run: cargo build -p consortium-python")
    return max(built, key=os.path.getmtime)


def load() -> None:
    loader = ExtensionFileLoader(__name__, str(built_library()))
    spec = spec_from_loader(__name__, loader)
    assert spec
    module = module_from_spec(spec)
    loader.exec_module(module)
    sys.modules[__name__] = module


load()
