"""The package for auditors installs and verifies without the native module."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from .ledger import Ledger

SOURCE = Path(os.environ["TEST_PAGE"]).parents[2] / "clients/python"
PROGRAM = """
import sys
from consortium import Genesis, Key
print(Genesis.load("ledger/genesis.json").check(sys.stdin.read()).items[0].value)
try:
    Key(bytes(32))
except ImportError as error:
    print(error)
"""


class Verifier(Ledger):
    names = "alice"

    def test_the_verifier_needs_no_native_module(self) -> None:
        # Building leaves files beside the sources.
        for name in ("consortium", "verifier"):
            shutil.copytree(SOURCE / name, self.folder / "source" / name)
        install = "-m pip install -q --no-deps --no-build-isolation --target alone source/verifier"
        subprocess.run([sys.executable, *install.split()], cwd=self.folder, check=True)
        self.assertEqual([*(self.folder / "alone").rglob("*.so")], [])

        entries = self.client().entries()
        entries.write("audited", "paid")
        said = subprocess.check_output(
            [sys.executable, "-c", PROGRAM],
            input=entries.prove("audited").file,
            cwd=self.folder,
            env={"PYTHONPATH": "alone"},
            text=True,
        )
        self.assertRegex(said, "^b'paid'\nkeys and clients need the package consortium-client")
