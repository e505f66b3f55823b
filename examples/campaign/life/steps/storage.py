"""The members prune their blocks, while the archive is either running or down."""

import json

from .. import manual
from ..business.archive import UNIT, Archive
from ..companies import Company
from ..expect import eventually, require
from ..world import Life
from .credentials import BACK_UP

RESTART, CHECKPOINT = manual.blocks("Free disk space")
RESUME, VERIFY = manual.blocks("Resume an archive")

#: The ledger takes no checkpoint sooner than this after the previous one.
CHECKPOINT_DISTANCE_BLOCKS = 8


def _shorten_retention(life: Life, watched: Company) -> None:
    """Always restarts `watched`, which would keep a snapshot that it has served for a minute."""
    for company in life.companies:
        if company is watched or company.settings().get("keep_hours") != 0:
            company.configure(keep_hours=0, keep_checkpoints=1)
            life.follow(RESTART, company)
            company.await_ready()
            life.follow(BACK_UP, company)


def _add_blocks(life: Life, company: Company, value_bytes: int) -> None:
    """Submits rejected writes, which fill the log but not the state."""
    # Lines that have an id and name the same key get a block each.
    lines = f"cas ballast absent {'x' * value_bytes}\n" * CHECKPOINT_DISTANCE_BLOCKS
    name = f"ballast{life.await_level()}"
    company.identity.run("submit", "--id", name, "-", stdin=lines).failed_with("changed nothing")


def prune(life: Life) -> None:
    company, height = life.pick(), life.await_level()
    _shorten_retention(life, company)
    _add_blocks(life, company, value_bytes=1)
    life.follow(CHECKPOINT, company)

    def check() -> None:
        first = company.ask("/v1/status")["first_block"]
        require(first > height, f"{company.name} still has block {height}")

    eventually(check)


def archive_outage(life: Life) -> None:
    archive = life.feature(Archive)
    keeper = archive.keeper
    _shorten_retention(life, keeper)
    service = keeper.services[UNIT]
    archived = json.loads(service.lines()[-1])["height"]
    service.kill()
    keeper.await_warning("archive")
    eventually(keeper.require_alert, "archive")

    # The log is pruned in whole files, so the file with the next block has to fill up first.
    _add_blocks(life, keeper, value_bytes=1)
    log = keeper.member_dir / "data" / "log"
    needed = max(log.glob("*.log"))
    while max(log.glob("*.log")) == needed:
        _add_blocks(life, keeper, value_bytes=120_000)
    _add_blocks(life, keeper, value_bytes=1)
    checkpoint = life.follow(CHECKPOINT, keeper).json()["height"]
    eventually(lambda: require(not needed.exists(), f"{needed} is not pruned"))

    life.follow(RESUME, keeper)
    archive.await_height(life.await_level())
    gaps = life.follow(VERIFY, keeper, ARCHIVE=archive.url).json()["gaps"]
    is_reported = gaps and gaps[-1]["first"] > archived and gaps[-1]["last"] == checkpoint
    require(is_reported, f"blocks between {archived} and {checkpoint} are missing, not {gaps}")
