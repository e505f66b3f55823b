"""One company archives the chain. When it goes, another one continues the same archive.

Once there are books, every company runs the job with an archive of its own. If the first company
then goes, one of those archives takes the place of its archive.
"""

import json
import shutil

from ..authority import start_authority
from ..companies import Company
from ..expect import eventually, require, require_equal
from ..machines import Machine, Service
from ..model import readable_entries
from ..world import Feature, Life

UNIT = "consortium-archive"


def is_directory(url: str) -> bool:
    return "://" not in url


class Archive(Feature):
    def __init__(self, life: Life) -> None:
        super().__init__(life)
        #: The archive that has time stamps, and from which the ledger is read and restored.
        self.url = life.options.archive or str(life.site.root / "archive" / "first")
        #: The archive of each company that runs the job.
        self.urls: dict[Company, str] = {}
        self._keeper: Company | None = None
        authority = Machine(life.site, "authority", life.options.program)
        self._stamp_url = start_authority(authority)
        self._stamp_root = str(authority.dir / "root.pem")

    @property
    def keeper(self) -> Company:
        assert self._keeper
        return self._keeper

    def start_job(self, company: Company) -> None:
        """Gives the company an archive of its own, unless it has one."""
        if company not in self.urls:
            self._start(company, str(self.life.site.root / "archive" / f"of-{company.name}"))

    def _start(self, company: Company, url: str) -> None:
        self.urls[company] = url
        options = ["--follow", "--dir", str(company.member_dir), "-o", "json"]
        Service(company, UNIT, lambda: [company.program, "archive", url, *options]).start()

    def work(self) -> None:
        if not self._keeper:
            self._appoint(self.life.pick())

        # An archive that nobody updates would keep the values that are erased later.
        for company in [it for it in self.urls if it not in self.life.companies]:
            url = self.urls.pop(company)
            if url != self.url and is_directory(url):
                shutil.rmtree(url)
        self._height = self.life.await_level()

    def _appoint(self, keeper: Company) -> None:
        self._keeper = keeper
        keeper.variables["CONSORTIUM_ARCHIVE_TIMESTAMP_URL"] = self._stamp_url
        keeper.variables["CONSORTIUM_ARCHIVE_TIMESTAMP_CA"] = self._stamp_root
        if keeper in self.urls:
            keeper.services[UNIT].stop()
            self.url = self.urls[keeper]
        self._start(keeper, self.url)

    def await_height(self, height: int, company: Company | None = None) -> None:
        service = (company or self.keeper).services[UNIT]

        def check() -> None:
            lines = service.lines()
            archived = json.loads(lines[-1])["height"] if lines else 0
            problem = f"the archive of {service.machine.name} stays at {archived}, below {height}"
            require(archived >= height, problem)

        eventually(check)

    def check(self) -> None:
        life, reader = self.life, self.life.pick().billing
        self.await_height(self._height)
        options = ["--archive", self.url, "--genesis", "genesis.json", "--key", "billing"]
        found = readable_entries(reader.machine.consortium("list", "", *options).listing())
        require_equal(f"as {reader.name} reads the archive", found, life.model.visible_to(reader))

    def audit(self) -> None:
        """Outages and jumps of the date delay stamps, so any delay is accepted."""
        reader = self.life.pick().billing.machine
        options = ["--timestamp-ca", self._stamp_root, "--timestamp-within", "100years"]
        options += ["--archive", self.url, "--genesis", "genesis.json"]
        stamps = reader.consortium("verify", *options).json()["time_stamps"]
        is_stamped = stamps["trusted"] == stamps["count"] and not stamps["warnings"]
        require(is_stamped, f"the archive's time stamps are not all trusted: {stamps}")

    def release(self, company: Company) -> None:
        if company in self.urls:
            company.services[UNIT].remove()
        if company is self._keeper:
            self._keeper = None
