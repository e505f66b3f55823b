"""Finds the third-party scripts, fonts and icons in the manual's site and the offline verifier.

No lock file lists them, because most come with mdBook. Their versions and notices are therefore
read from the built files, and a script or font that is not known here stops the release.
"""

import json
import re
import sys
from dataclasses import dataclass
from pathlib import Path

SITE = Path("target/manual/html")
INSTALLER = Path(".ci/install.sh")

MANUAL = "the manual"
VERIFIER = "consortium-verifier.html"

# Each of mdBook's libraries opens with a notice. These are its file, its npm name and its licence.
THEME_LIBRARIES = [
    ("clipboard.min.js", "clipboard", "MIT"),
    ("elasticlunr.min.js", "elasticlunr", "MIT"),
    ("highlight.js", "highlight.js", "BSD-3-Clause"),
    ("mark.min.js", "mark.js", "MIT"),
]
# These are the start of each font's file names, its licence file and its licence.
FONTS = [
    ("open-sans", "OPEN-SANS-LICENSE.txt", "Apache-2.0"),
    ("source-code-pro", "SOURCE-CODE-PRO-LICENSE.txt", "OFL-1.1"),
]
MDBOOK_SCRIPTS = ["book.js", "searcher.js", "searchindex.js", "toc.js"]
MDBOOK_NOTICE = """\
The theme is subject to the Mozilla Public License 2.0, which is at
https://mozilla.org/MPL/2.0/. Its source is at https://github.com/rust-lang/mdBook."""
MERMAID_SCRIPT = "mermaid/mermaid.min.js"


@dataclass(frozen=True)
class Asset:
    """A third-party work that a release contains. `registry` is its type in a package URL."""

    name: str
    version: str
    licence: str
    notice: str
    registry: str | None = "npm"
    place: str = MANUAL

    @property
    def label(self) -> str:
        return f"{self.name} v{self.version}"


def find(pattern: str, path: Path) -> str:
    """Returns the first group of a pattern that must occur in a file."""
    match = re.search(pattern, path.read_text(), re.DOTALL)
    if not match:
        sys.exit(f"error: nothing in {path} matches '{pattern}'. Correct the pattern in {__file__}")
    return match[1]


def verifier_assets(verifier: Path) -> list[Asset]:
    """Returns the bundled npm packages. esbuild puts each module's path in a comment above it."""
    pattern = r"^// (\S*node_modules/(?:@[^/]+/)?[^/]+)/"
    directories = set(re.findall(pattern, verifier.read_text(), re.MULTILINE))
    if not directories:
        sys.exit(f"error: {verifier} names no npm package. Correct the pattern in {__file__}")

    assets = []
    for directory in sorted(map(Path, directories)):
        package = json.loads((directory / "package.json").read_text())
        notice = (directory / "LICENSE").read_text()
        name = package["name"]
        assets.append(Asset(name, package["version"], package["license"], notice, place=VERIFIER))
    return assets


def mermaid() -> Asset:
    """Returns Mermaid, with the notices that its script has for the libraries inside it."""
    pattern = r"/\*! Bundled license information:.*?^\*/"
    bundled = re.findall(pattern, (SITE / MERMAID_SCRIPT).read_text(), re.DOTALL | re.MULTILINE)
    notice = "\n".join([(SITE / "mermaid/LICENSE").read_text(), *bundled])
    return Asset("mermaid", find(r"mermaid_version=(\S+)", INSTALLER), "MIT", notice)


def manual_assets() -> list[Asset]:
    """Returns Mermaid, and mdBook's theme with its libraries, icons and fonts."""
    version = find(r"mdbook_version=(\S+)", INSTALLER)
    assets = [mermaid(), Asset("mdbook", version, "MPL-2.0", MDBOOK_NOTICE, registry="cargo")]
    known = {SITE / file for file in [MERMAID_SCRIPT, *MDBOOK_SCRIPTS]}
    known |= {SITE / path for path in Path("docs/theme").iterdir()}

    for file, name, licence in THEME_LIBRARIES:
        version = find(r"(\d+\.\d+\.\d+)", SITE / file)
        assets.append(Asset(name, version, licence, find(r"\A(/\*.*?\*/)", SITE / file)))
        known.add(SITE / file)

    # The icons are part of every page.
    page = SITE / "index.html"
    version = find(r"Font Awesome Free (\S+)", page)
    notice = find(r"(Font Awesome Free .*?) -->", page)
    assets.append(Asset("@fortawesome/fontawesome-free", version, "CC-BY-4.0", notice))

    fonts = SITE / "fonts"
    for name, file, licence in FONTS:
        version = find(rf"{name}-v(\d+)", fonts / "fonts.css")
        assets.append(Asset(name, version, licence, (fonts / file).read_text(), registry=None))
        known.update(fonts.glob(f"{name}-*"))

    for path in sorted({*SITE.rglob("*.js"), *SITE.rglob("*.woff2")} - known):
        sys.exit(f"error: the origin and licence of {path} are unknown. Add them to {__file__}")
    return assets


def web_assets(verifier: Path) -> list[Asset]:
    """Returns the assets of the built verifier and the built manual."""
    return verifier_assets(verifier) + manual_assets()
