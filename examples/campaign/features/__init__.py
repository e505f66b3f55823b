"""Times each main feature through each interface, at a usual size and at ten times that size.

Each interface gets a new ledger of four members for each size, with the same seeded records, so
that the figures can be compared. Every result is checked after its time has been taken.
"""

import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[3] / "clients/python"))
