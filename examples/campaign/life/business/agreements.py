"""Agreements are open during every step. They then execute, or stop waiting if they cannot."""

from dataclasses import dataclass

from ..companies import Company, Key
from ..expect import eventually, require
from ..model import Space
from ..questions import Question
from ..world import Feature

DAYS_OPEN = 60
#: The share of ordinary days on which the secret agreement is accepted. It otherwise stays open.
ACCEPTANCE_PERCENT = 25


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
        secret = life.feature(SecretAgreements).offer
        found = [it["id"] for it in pending if not secret or it["id"] != secret.id]
        require(found == expected, problem)
        if is_valid:
            proposal.party.billing.run("agreement", "accept", proposal.id).succeeded()
            life.model.record("contract", proposal.terms)


@dataclass
class Offer:
    id: str
    key: str
    value: str
    deadline_day: int


class SecretAgreements(Feature):
    """A proposed secret that can be erased is in no block, so the members must keep it apart."""

    offer: Offer | None = None
    _space: Space | None = None
    _is_restored = False

    def work(self) -> None:
        life = self.life
        if self.offer and self.offer.deadline_day <= life.site.days_ahead:
            self.offer = None
        if self._is_restored or life.random.randrange(100) < ACCEPTANCE_PERCENT:
            self._accept()
        self._is_restored = False
        if not self.offer:
            self._propose()

    def before_retirement(self, key: Key) -> None:
        # Without one of its readers the space starts a new epoch, which ends its agreements.
        if self._space and key in self._space.readers:
            self._accept()

    def on_successor(self) -> None:
        self._is_restored = True

    def _create_space(self) -> Space:
        company = self.life.pick()
        prefix = self.life.unique(f"_private/{company.name}/claims/offered") + "/"
        readers = [company.identity, company.billing]
        terms = ["--writers", "everybody", "--readers", ",".join(it.name for it in readers)]
        company.identity.run("space", "create", prefix, *terms, "--forgettable").succeeded()
        space = Space(prefix, company.identity, readers)
        self.life.model.spaces.append(space)
        return space

    def _propose(self) -> None:
        life = self.life
        if not (self._space and self._space.owner):
            self._space = self._create_space()
        assert self._space.owner
        owner, prefix = self._space.owner, self._space.prefix
        key, value = life.unique(prefix), life.model.new_secret(lambda _: False)
        options = ["--with", owner.company.billing.name, "--for", f"{DAYS_OPEN}days"]
        proposed = owner.run("agreement", "propose", *options, "put", key, value).json()
        self.offer = Offer(proposed["id"], key, value, life.site.days_ahead + DAYS_OPEN)

        question = Question("an open agreement", self.offer.id, value, "agreement", space=prefix)
        question.expiry_day = self.offer.deadline_day
        life.questions.remember(question)

    def _accept(self) -> None:
        life, offer = self.life, self.offer
        if not offer:
            return
        assert self._space
        assert self._space.owner
        company, prefix = self._space.owner.company, self._space.prefix
        accept = ["agreement", "accept", offer.id]
        # A member that has just restarted may still be fetching the proposed value.
        eventually(lambda: company.billing.run_through(company, *accept).succeeded())
        life.questions.announce(lambda it: it.key == offer.id)
        life.questions.remember(Question("an agreed secret", offer.key, offer.value, space=prefix))
        self.offer = None
