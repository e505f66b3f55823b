"""Writes the bill of materials (CycloneDX) and the third-party licences of a release.

The argument is the working directory of deploy/release. Both lists cover the crates of the program
and of the clients' native modules, apart from those that only tests or build scripts use. They also
cover the scripts, fonts and icons in the manual and the offline verifier, so build those first.
"""

import json
import os
import re
import subprocess
import sys
import tomllib
from datetime import UTC, datetime
from importlib import import_module
from pathlib import Path
from typing import Any
from urllib.parse import quote

from web_assets import Asset, web_assets

# A package in the output of `cargo metadata`.
Crate = dict[str, Any]

LICENCE_FILE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)
APACHE_TEXT = re.compile(
    r"Apache License\s+Version 2\.0, January 2004.*?"
    r"END OF TERMS AND CONDITIONS(\s+APPENDIX.*?limitations under the License\.)?",
    re.DOTALL,
)
APACHE_REFERENCE = "[The text of the Apache License 2.0, see above.]"
HEADER = """\
consortium
Copyright: the authors of consortium
License: Apache-2.0

The text of the Apache License 2.0 is in the file LICENSE of the source code and
of the tar archive, and on Debian in /usr/share/common-licenses/Apache-2.0.

The manual in the directory html and the offline verifier contain the following
scripts, fonts and icons. Their notices follow the list of crates.
"""
CRATES_HEADER = """
The program and the native modules of the clients contain the Rust standard
library (Copyright The Rust Project Developers, MIT OR Apache-2.0) and crates of
the following list. The licence files that they are distributed with follow it.
"""


def output(*command: str) -> str:
    """Returns the standard output of a command that must succeed."""
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def label(crate: Crate) -> str:
    """Returns a crate's name and version as `cargo tree` prints them."""
    return f"{crate['name']} v{crate['version']}"


def dependency_graph() -> dict[str, set[str]]:
    """Returns each crate's direct dependencies, with the program first.

    `cargo metadata` would also list the crates that only the tests' features enable.
    """
    graph: dict[str, set[str]] = {}
    ancestors: list[str] = []
    for line in output("cargo", "tree", "--locked", "--edges=normal", "--prefix=depth").split("\n"):
        if match := re.match(r"(\d+)(\S+ v\S+)", line):
            ancestors[int(match[1]) :] = [match[2]]
            graph.setdefault(match[2], set())
            if len(ancestors) > 1:
                graph[ancestors[-2]].add(match[2])
    return graph


def licence(crate: Crate) -> str:
    """Returns a crate's licence as an SPDX expression. Old crates write `/` for `OR`."""
    if not crate["license"]:
        sys.exit(f"error: {label(crate)} declares no licence. Replace it with a crate that does")
    return re.sub(r"\s*/\s*", " OR ", crate["license"])


def component(crate: Crate, checksums: dict[str, str]) -> dict[str, Any]:
    """Describes a crate in CycloneDX. Our own crates are in no registry, so they have no URL."""
    described = {
        "type": "library",
        "bom-ref": label(crate),
        "name": crate["name"],
        "version": crate["version"],
        "licenses": [{"expression": licence(crate)}],
    }
    if crate["source"]:
        described["purl"] = f"pkg:cargo/{crate['name']}@{crate['version'].replace('+', '%2B')}"
        described["hashes"] = [{"alg": "SHA-256", "content": checksums[label(crate)]}]
    return described


def asset_component(asset: Asset) -> dict[str, Any]:
    """Describes a script, a font or a set of icons in CycloneDX."""
    described = {
        "type": "library",
        "bom-ref": asset.label,
        "name": asset.name,
        "version": asset.version,
        "description": f"Part of {asset.place}",
        "licenses": [{"expression": asset.licence}],
    }
    if asset.registry:
        described["purl"] = f"pkg:{asset.registry}/{quote(asset.name)}@{asset.version}"
    return described


def bill_of_materials(crates: list[Crate], graph: dict[str, set[str]], assets: list[Asset]) -> str:
    """Returns the CycloneDX document, after validating it against the standard's schema."""
    locked = tomllib.loads(Path("Cargo.lock").read_text())["package"]
    checksums = {label(crate): crate["checksum"] for crate in locked if "checksum" in crate}
    program, *libraries = (component(crate, checksums) for crate in crates)
    time = datetime.fromtimestamp(int(os.environ["SOURCE_DATE_EPOCH"]), UTC)
    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {
            "timestamp": time.isoformat(),
            "component": program | {"type": "application"},
            "properties": [
                {"name": "commit", "value": output("git", "rev-parse", "HEAD").strip()},
                {"name": "compiler", "value": output("rustc", "--version").strip()},
            ],
        },
        "components": libraries + [asset_component(asset) for asset in assets],
        "dependencies": [{"ref": name, "dependsOn": sorted(graph[name])} for name in graph],
    }
    text = json.dumps(document, indent=2) + "\n"
    # Only releases install this library, so the type checker must not look for it.
    version = import_module("cyclonedx.schema").SchemaVersion.V1_5
    validator = import_module("cyclonedx.validation.json").JsonStrictValidator(version)
    if error := validator.validate_str(text):
        sys.exit(f"error: the bill of materials is not valid CycloneDX: {error}")
    return text


def licences(crates: list[Crate], assets: list[Asset]) -> str:
    """Lists the third-party assets and crates, and then each distinct licence file once."""
    parts = [HEADER]
    users: dict[str, list[str]] = {}
    for asset in assets:
        parts.append(f"{asset.label}: {asset.licence}, in {asset.place}")
        text = APACHE_TEXT.sub(APACHE_REFERENCE, asset.notice).strip()
        users.setdefault(text, []).append(asset.label)

    parts.append(CRATES_HEADER)
    for crate in sorted((crate for crate in crates if crate["source"]), key=label):
        authors = ", ".join(re.sub(r"\s*<.*", "", author) for author in crate["authors"])
        parts.append(f"{label(crate)}: {licence(crate)}" + (f", by {authors}" if authors else ""))
        for path in sorted(Path(crate["manifest_path"]).parent.rglob("*")):
            if path.is_file() and LICENCE_FILE.match(path.name) and path.suffix != ".rs":
                text = APACHE_TEXT.sub(APACHE_REFERENCE, path.read_text(errors="replace")).strip()
                users.setdefault(text, []).append(label(crate))
    for text, names in users.items():
        parts += ["\n" + "=" * 80, *dict.fromkeys(names), "-" * 80, text]
    return "\n".join(parts) + "\n"


def main() -> None:
    work = Path(sys.argv[1])
    graph = dependency_graph()
    host = output("rustc", "--print=host-tuple").strip()
    metadata = output(
        "cargo", "metadata", "--locked", "--format-version=1", "--filter-platform", host
    )
    known = {label(crate): crate for crate in json.loads(metadata)["packages"]}
    crates = [known[name] for name in graph]
    assets = web_assets(work / "dist/consortium-verifier.html")
    name = f"consortium-{crates[0]['version']}.cdx.json"
    (work / "dist" / name).write_text(bill_of_materials(crates, graph, assets))
    (work / "copyright").write_text(licences(crates, assets))
    print(f"{name} lists {len(crates)} crates, and {len(assets)} scripts, fonts and sets of icons")


if __name__ == "__main__":
    main()
