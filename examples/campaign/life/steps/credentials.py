"""A certificate or a token is renewed, either early or because the member warns about it."""

import ssl

from .. import manual
from ..companies import Company
from ..expect import eventually, require
from ..machines import API_PORT
from ..world import Life

(BACK_UP,) = manual.blocks("Back up a member")
RENEW_CERTIFICATE, RESTART = manual.blocks("Renew a certificate")
ADD_TOKEN, REVOKE_TOKEN = manual.blocks("Renew a token")

CERTIFICATE_DAYS, TOKEN_DAYS, WARNING_DAYS = 730, 90, 14


def renew_certificate(life: Life) -> None:
    renew_certificate_of(life, life.pick())


def renew_certificate_of(life: Life, company: Company) -> None:
    file = company.member_dir / "api.crt"
    is_first = not file.exists()
    life.follow(RENEW_CERTIFICATE, company, HOST=company.host)
    if is_first:
        life.follow(RESTART, company)

    def check() -> None:
        company.await_ready()
        served = ssl.get_server_certificate((company.host, API_PORT))
        require(served.split() == file.read_text().split(), "the old certificate is still in use")

    eventually(check)
    company.expiry_days["certificate"] = life.site.days_ahead + CERTIFICATE_DAYS
    life.follow(BACK_UP, company)


def renew_token(life: Life) -> None:
    company = life.pick()
    if not company.tokens_issued:
        _renew_token_of(life, company)
    _renew_token_of(life, company)


def _renew_token_of(life: Life, company: Company) -> None:
    life.follow(ADD_TOKEN, company, NEW=f"monitor-{company.tokens_issued + 1}")
    if company.tokens_issued:
        life.follow(REVOKE_TOKEN, company, OLD=f"monitor-{company.tokens_issued}")
    company.tokens_issued += 1
    company.expiry_days["token"] = life.site.days_ahead + TOKEN_DAYS
    life.follow(BACK_UP, company)


def renew_expiring(life: Life) -> None:
    renewals = {"certificate": renew_certificate_of, "token": _renew_token_of}
    for company in life.companies:
        for kind, day in sorted(company.expiry_days.items()):
            if day - life.site.days_ahead < WARNING_DAYS:
                if kind == "token":
                    # An expired token needs a person only if its holder still uses it.
                    company.monitor_with(company.tokens_issued)
                company.await_warning(kind)
                renewals[kind](life, company)
