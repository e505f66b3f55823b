"""One company rehearses a restore beside the running ledger, which must not notice anything."""

import shutil
from pathlib import Path

from ..business.archive import UNIT, Archive
from ..business.books import Books
from ..companies import Company
from ..expect import eventually
from ..machines import API_PORT
from ..world import Life


def rehearse(life: Life) -> None:
    """The rehearsal forgets a closed value, and is careless enough to use the real archives."""
    books, archive = life.feature(Books), life.feature(Archive)
    period = life.random.choice(books.erasable())
    owner = period.owner
    archive.await_height(life.await_level(), owner)
    rehearsal = _restore_alone(life, owner, archive.urls[owner])
    chain = rehearsal.ask("/v1/status")["chain"]

    # The real job is stopped, because it would repair the damage and so hide it.
    with owner.stopped(UNIT):
        forget = ["forget", min(period.entries), "--as", owner.name]
        eventually(lambda: rehearsal.operate(*forget).succeeded())
        # The command fails if it cannot get every book, which is the rehearsal's own problem.
        rehearsal.operate("archive", books.archive_of(owner))
        books.check_copy(period, owner)

        rehearsal.member.stop()
        shutil.rmtree(rehearsal.dir)
        _remove_chain(Path(books.archive_of(owner)), chain)
    life.is_thorough = True


def _remove_chain(archive: Path, chain: str) -> None:
    """Deletes what the rehearsal has stored, because no erasure of the real ledger reaches it."""
    claims = [it for it in archive.glob("books/*/chain") if it.read_text().strip() == chain]
    for folder in [*archive.rglob(f"{chain}*/"), *(it.parent for it in claims)]:
        shutil.rmtree(folder, ignore_errors=True)


def _restore_alone(life: Life, company: Company, archive: str) -> Company:
    """Starts a successor of one member, which has its own machine and address."""
    rehearsal = Company(life.site, life.unique("rehearsal"), life.options.program)
    rehearsal.member_dir.mkdir(mode=0o700)
    shutil.copy(company.member_dir / "identity.key", rehearsal.member_dir)
    own = ["--name", company.name, "--address", rehearsal.address, "--api-port", str(API_PORT)]
    (rehearsal.dir / "founder.json").write_text(rehearsal.operate("key", "generate", *own).output)

    source = ["--archive", archive, "--genesis", str(life.genesis)]
    output = ["--founder", "founder.json", "--out", "member/genesis.json"]
    rehearsal.consortium("restore", *source, *output).succeeded()
    rehearsal.operate("member", "join", "--genesis", "member/genesis.json").succeeded()
    rehearsal.member.start()
    rehearsal.await_ready()
    return rehearsal
