"""The spaces in which all companies write, even after the founder that owns them has gone."""

from ..companies import Company
from ..world import Feature

PREFIXES = ("audited", "ballast", "contract", "late", "notice", "orders/", "scans/", "till/")


class CommonSpaces(Feature):
    def welcome(self, company: Company) -> None:
        if company is self.life.companies[0]:
            for prefix in PREFIXES:
                company.operate("space", "create", prefix, "--writers", "everybody").succeeded()
