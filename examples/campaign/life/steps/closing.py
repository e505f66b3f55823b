"""A company closes a period, and every member makes its own copy before the entries are dropped."""

from ..business.archive import Archive
from ..business.books import Books, Period
from ..expect import eventually, require
from ..world import Life


def close_books(life: Life) -> None:
    books, owner = life.feature(Books), life.pick()
    space = life.unique("closed/") + "/"
    terms = ["--writers", "everybody"]
    value = life.unique("total")
    if life.random.random() < 0.5:
        terms.append("--forgettable")
        value = life.model.new_secret(lambda path: "forgettable" in path.parts)
    owner.operate("space", "create", space, *terms).succeeded()
    prefix = f"{space}2026/"
    owner.billing.run_through(life.pick(), "submit", "put", f"{prefix}1", value).succeeded()
    if life.random.random() < 0.5:
        life.feature(Archive).await_height(life.await_level())

    phase = books.close_at(owner, prefix)
    for company in life.partners(owner):
        require(phase == "copying", f"{prefix} is {phase} before {company.name} has its copy")
        company.await_warning("space close")
        eventually(company.require_alert, "closing")
        phase = books.close_at(company, prefix)
    require(phase == "closed", f"{prefix} is {phase}, although every member has a copy")
    if value in life.model.secrets and life.random.random() < 0.5:
        owner.identity.run("forget", f"{prefix}1").succeeded()
        for company in life.companies:
            books.close_at(company, prefix)
        life.model.secrets[value] = lambda _: False
        return
    books.periods.append(Period(prefix, value, list(life.companies)))
    if value in life.model.secrets:
        # The archive of blocks keeps the value too, if it has copied it before the closing.
        archive = life.site.root / "archive"
        life.model.secrets[value] = lambda path: (
            path.is_relative_to(archive) and "forgettable" in path.parts
        )
