"""An agreement is open during every step. It then executes, or stops waiting if it cannot."""

from dataclasses import dataclass

from ..companies import Company, Key
from ..expect import require
from ..world import Feature

DAYS_OPEN = 60


@dataclass
class Proposal:
    id: str
    proposer: Key
    party: Company
    terms: str
    deadline_day: int
    #: The number of keys that had been retired when the agreement was proposed.
    retired_before: int


class Agreements(Feature):
    proposal: Proposal | None = None

    def work(self) -> None:
        if self.proposal:
            self._conclude(self.proposal)
        self.propose(self.life.random.choice(self.life.pick().all_keys))

    def propose(self, proposer: Key) -> None:
        life = self.life
        party, terms = life.pick(besides=proposer.company), life.unique("terms")
        options = ["--with", party.name, "--for", f"{DAYS_OPEN}days"]
        proposed = proposer.run("agreement", "propose", *options, "put", "contract", terms).json()
        deadline_day, retired = life.site.days_ahead + DAYS_OPEN, len(life.model.retired)
        self.proposal = Proposal(proposed["id"], proposer, party, terms, deadline_day, retired)

    def involve(self, key: Key) -> None:
        """Makes `key` the proposer of the open agreement, before a step takes its rights away."""
        if self.proposal:
            self._conclude(self.proposal)
        self.propose(key)
        self.life.await_level()

    def _conclude(self, proposal: Proposal) -> None:
        life = self.life
        if proposal.party not in life.companies:
            return
        retired = [it.former for it in life.model.retired[proposal.retired_before :]]
        is_valid = proposal.proposer not in retired and life.site.days_ahead < proposal.deadline_day
        life.await_level()
        pending = proposal.party.operate("member", "pending").json()["pending"]
        expected = [proposal.id] if is_valid else []
        problem = f"{proposal.party.name} should have to answer {expected}, but has {pending}"
        require([it["id"] for it in pending] == expected, problem)
        if is_valid:
            proposal.party.billing.run("agreement", "accept", proposal.id).succeeded()
            life.model.record("contract", proposal.terms)
