"""A company closes a period, and every member makes its own copy before the entries are dropped."""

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

    phase = books.close_at(owner, prefix)
    for company in life.partners(owner):
        require(phase == "copying", f"{prefix} is {phase} before {company.name} has its copy")
        company.await_warning("space close")
        eventually(company.require_alert, "closing")
        phase = books.close_at(company, prefix)
    require(phase == "closed", f"{prefix} is {phase}, although every member has a copy")
    books.periods.append(Period(prefix, value, list(life.companies)))
    if value in life.model.secrets:
        life.model.secrets[value] = lambda path: "books" in path.parts
