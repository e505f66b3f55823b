"""The `archive` jobs keep the books right through an erasure and through the loss of a bucket."""

import shutil
from pathlib import Path

from ..business.archive import UNIT, Archive, is_directory
from ..business.books import Books
from ..companies import Company
from ..expect import Violation, eventually, require
from ..questions import FORGOTTEN, Question
from ..world import Life


def erase_closed(life: Life) -> None:
    books = life.feature(Books)
    period = life.random.choice(books.erasable())
    key = life.random.choice(sorted(period.entries))
    period.owner.identity.run("forget", key).succeeded()
    value = period.entries.pop(key)["value"]
    life.model.secrets[value] = lambda _: False
    life.questions.replace(Question("an erased closed key", key, FORGOTTEN))

    for keeper in life.companies:
        eventually(_require_erased, keeper, Path(books.archive_of(keeper)), value)
        books.await_copy(period, keeper)


def _require_erased(keeper: Company, archive: Path, value: str) -> None:
    holders = [str(it) for it in archive.rglob("*") if value.encode() in _content(it)]
    require(not holders, f"the archive of {keeper.name} still has an erased value in {holders}")


def _content(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except (FileNotFoundError, IsADirectoryError):
        return b""


def lose_bucket(life: Life) -> None:
    books, archive = life.feature(Books), life.feature(Archive)
    keeper = life.random.choice([it for it in life.companies if is_directory(archive.urls[it])])

    # A job that keeps running checks its copies only every five minutes, but each start does.
    with keeper.stopped(UNIT):
        shutil.rmtree(books.archive_of(keeper), ignore_errors=True)
        Path(books.archive_of(keeper)).mkdir()
    archive.await_height(life.await_level(), keeper)

    for period in books.periods:
        try:
            books.await_copy(period, keeper)
        except Violation as violation:
            # The others have their copies, so a warning alone is not enough.
            status = keeper.operate("status", "--check").status
            raise Violation(f"`status --check` exits with {status}, and {violation}") from None
