//! Proposes a plan, approves it, and does what else it asks of one member.
//!
//! A confidential space needs its readers' keys before its owner can approve, and an added reader
//! gets the secrets only once the ledger has confirmed it. The same procedure does all of that, so
//! a member repeats one command whenever something waits for it.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::Wait;
use consortium_client::confidential::{Change, Keyring};
use consortium_crypto::{Digest, SecretKey};
use consortium_records::unstable::INCOMPLETE_TOTALS;
use consortium_records::{
    MissingApprovals, OpenRulebook, Operation, Query, Range, RulebookAnswer, SpaceTransition, Who,
};
use consortium_rulebook::{Rulebook, Space};

use super::approved::LastApproval;
use super::state::{Adopted, Proposed, Records};
use super::{Error, Plan};
use crate::home::{self, Home};
use crate::ledger::{Clients, Ledger, RequestError, empty_operation};
use crate::procedure::{self, Procedure, Reporter};
use crate::{rejection, survey};

type History = procedure::History<Step, !>;
type Next = procedure::Next<Step, !, Outcome>;

/// One member's part in putting a plan into effect.
pub struct Approval<'a> {
    ledger: &'a Ledger,
    home: &'a Home,
    identity: SecretKey,
    member: String,
    plan: &'a Plan,
    /// The proposal to approve. Without one, the member proposes the plan itself, unless another
    /// member has already done so.
    id: Option<Digest>,
    /// The proposal as it was last observed.
    open: Option<OpenRulebook>,
}

#[derive(Clone, Debug, Default)]
pub struct State {
    /// The number of the version in effect, if that is the plan's.
    pub(super) in_effect: Option<u64>,
    /// The id of the plan's open proposal, and the approvals that it lacks.
    pub(super) proposal: Option<(Digest, MissingApprovals)>,
    pub(super) may_propose: bool,
    /// Whether the plan makes the member a reader, although it has announced no reading key.
    pub(super) lacks_reading_key: bool,
    /// The other readers without a reading key, in the spaces whose secrets the member must make.
    pub(super) unannounced: BTreeSet<Who>,
    /// The member's spaces with readers that have no grant.
    pub(super) ungranted: Vec<(Bytes, Vec<Who>)>,
    /// Whether the members have yet to count a new total, or to remove a dropped one.
    pub(super) has_incomplete_totals: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    AnnounceReadingKey,
    Propose,
    Approve,
    Grant(Bytes, Vec<Who>),
    CompleteTotals,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    InEffect {
        number: u64,
    },
    Waiting {
        id: Digest,
        missing: MissingApprovals,
    },
    /// The member cannot approve before these readers have announced their reading keys.
    Deferred {
        id: Digest,
        readers: BTreeSet<Who>,
    },
}

impl<'a> Approval<'a> {
    /// Prepares the approval of `plan`. It is that of the proposal with the `id`, or else the
    /// member proposes it first.
    pub fn new(
        records: &Records<'a>,
        home: &'a Home,
        identity: SecretKey,
        plan: &'a Plan,
        id: Option<Digest>,
    ) -> Result<Self, Error> {
        if let Some(reason) = plan.obstacle() {
            let reason = reason.to_owned();
            return Err(Error::Impossible { reason });
        }

        Ok(Self {
            ledger: records.ledger,
            home,
            member: records.member_of(&identity)?,
            identity,
            plan,
            id,
            open: None,
        })
    }

    fn is_target(&self, proposed: &Proposed) -> bool {
        let open = &proposed.open;
        let is_chosen = match self.id {
            Some(id) => open.id == id,
            // A proposal needs its proposer's approval, so joining it could give that one a veto.
            None => {
                open.proposer == self.member
                    || proposed.approved.contains(&open.proposer)
                    || self.plan.needed.required.contains(&open.proposer)
            }
        };

        // A proposer replaces a proposal that needs a vote by now.
        let is_vote_included = open.needed.needs_vote || !self.plan.needed.needs_vote;
        is_chosen
            && open.proposal == self.plan.proposal
            && is_vote_included
            && !proposed.is_outdated
    }

    /// Returns the changes for which the member must make secrets.
    fn held(&self) -> impl Iterator<Item = &SpaceTransition> {
        self.plan.transitions.iter().filter(|transition| {
            let holder = transition.declared.key_holder(transition.current.as_ref());
            holder == Some(&self.member)
        })
    }

    /// Returns those of `readers` that have no reading key.
    async fn without_reading_key(
        &self,
        records: &Records<'_>,
        readers: BTreeSet<&Who>,
    ) -> Result<BTreeSet<Who>, Error> {
        let mut lacking = BTreeSet::new();
        for who in readers {
            let has_key = match records.names.key_of(&who.to_string()) {
                Some(key) => survey::has_reading_key(self.ledger, key).await?,
                None => false,
            };
            if !has_key {
                lacking.insert(who.clone());
            }
        }
        Ok(lacking)
    }

    async fn keyring(&self) -> Result<Keyring, Error> {
        Ok(home::keyring(self.home, self.ledger, &self.identity).await?)
    }

    async fn approve(&self) -> Result<(), Error> {
        let open = self.open.as_ref().ok_or(Error::Outdated)?;
        let mut answer = RulebookAnswer::approval(open);

        let mut prepared = Vec::new();
        for transition in self.held() {
            let keyring = self.keyring().await?;
            let current = transition.current.as_ref();
            let readers = keyring
                .prepare_readers(&transition.declared, current)
                .await?;

            let prefix = transition.declared.prefix.clone();
            answer
                .secrets
                .insert(prefix.clone(), readers.secrets.clone());
            prepared.push((keyring, prefix, readers));
        }

        // The record comes first, because the approval may count even if its result never arrives.
        let chain = self.ledger.chain().await?;
        LastApproval::of(self.home, &chain, &self.member)?.approve(open)?;

        let operation = Operation::AnswerRulebook(Box::new(answer));
        submit(self.ledger, &self.identity, &operation).await?;
        for (keyring, prefix, readers) in &prepared {
            keyring.expect_readers(readers)?;
            // If this was the last approval, the keyring pins the new readers, so that it can
            // repeat a removal after a restore. The approval counts even if this fails.
            Box::pin(keyring.sealer(prefix)).await.ok();
        }
        Ok(())
    }
}

impl Records<'_> {
    /// Returns the name of the company whose identity key this is.
    pub fn member_of(&self, identity: &SecretKey) -> Result<String, Error> {
        let entry = self.names.entry_of(&identity.public());
        let entry = entry.filter(|entry| entry.client.is_none());
        Ok(entry.ok_or(Error::NotAMember)?.member.clone())
    }
}

pub(super) fn next_step(state: &State, history: &History) -> Result<Next, Error> {
    if let Some(number) = state.in_effect {
        if state.lacks_reading_key {
            return Ok(Next::Step(Step::AnnounceReadingKey));
        }
        return Ok(match state.ungranted.first() {
            Some((prefix, readers)) => Next::Step(Step::Grant(prefix.clone(), readers.clone())),
            None if state.has_incomplete_totals => Next::Step(Step::CompleteTotals),
            None => Next::Done(Outcome::InEffect { number }),
        });
    }

    let Some((id, missing)) = state.proposal.clone() else {
        // The proposal can have been outdated, withdrawn or replaced while this run waited.
        if !state.may_propose || history.has_taken(&Step::Propose) {
            return Err(Error::Outdated);
        }
        return Ok(Next::Step(Step::Propose));
    };

    if state.lacks_reading_key {
        return Ok(Next::Step(Step::AnnounceReadingKey));
    }
    if !state.unannounced.is_empty() {
        let readers = state.unannounced.clone();
        return Ok(Next::Done(Outcome::Deferred { id, readers }));
    }

    // Each run approves, because that also renews secrets and retries a failed last approval.
    if !history.has_taken(&Step::Approve) {
        return Ok(Next::Step(Step::Approve));
    }
    Ok(Next::Done(Outcome::Waiting { id, missing }))
}

impl Procedure for Approval<'_> {
    type State = State;
    type Step = Step;
    type Wait = !;
    type Event = !;
    type Outcome = Outcome;
    type Error = Error;

    async fn observe(&mut self, _: &History, _: Reporter<'_, !>) -> Result<State, Error> {
        let records = Records::open(self.ledger).await?;
        let plan = self.plan;

        // The proposals come first, so that one which takes effect meanwhile is not missed.
        let mut proposals = records.proposals().await?;
        proposals.retain(|proposed| self.is_target(proposed));
        let current = records.current().await?;

        let replaced = plan.replaces.as_ref().map(|old| old.number);
        let current = current.filter(|current| {
            let is_new = Some(current.number) != replaced;
            current.text == plan.proposal.text && (is_new || plan.already_in_effect().is_some())
        });
        let own = Who::Member(self.member.clone());
        let has_private_fields = plan.rulebook.spaces().iter().any(Space::has_private_fields);
        if let Some(current) = current {
            let readers = BTreeSet::from_iter(has_private_fields.then_some(&own));
            let unannounced = self.without_reading_key(&records, readers).await?;
            return Ok(State {
                lacks_reading_key: !unannounced.is_empty(),
                in_effect: Some(current.number),
                ungranted: records.ungranted(&plan.rulebook, &self.member).await?,
                has_incomplete_totals: has_incomplete_totals(&records).await?,
                ..State::default()
            });
        }

        let declared = plan.transitions.iter().map(|each| &each.declared);
        let mut readers = BTreeSet::from_iter(declared.flat_map(|terms| &terms.readers).flatten());
        readers.retain(|who| **who == own);
        readers.extend(has_private_fields.then_some(&own));
        readers.extend(
            self.held()
                .flat_map(|each| &each.declared.readers)
                .flatten(),
        );
        let mut unannounced = self.without_reading_key(&records, readers).await?;

        // Companies that propose one text at the same time all approve the oldest proposal.
        let proposed = proposals.into_iter().min_by_key(|each| each.proposed_us);
        self.open = proposed.as_ref().map(|proposed| proposed.open.clone());
        Ok(State {
            proposal: proposed.map(|proposed| (proposed.open.id, proposed.missing)),
            may_propose: self.id.is_none(),
            lacks_reading_key: unannounced.remove(&own),
            unannounced,
            ..State::default()
        })
    }

    fn next_step(state: &State, history: &History) -> Result<Next, Error> {
        next_step(state, history)
    }

    async fn execute(&mut self, step: &Step, _: Reporter<'_, !>) -> Result<(), Error> {
        match step {
            Step::AnnounceReadingKey => _ = self.keyring().await?.announce().await?,
            Step::Propose => {
                let operation = Operation::ProposeRulebook(Box::new(self.plan.proposal.clone()));
                submit(self.ledger, &self.identity, &operation).await?;
            }
            Step::Approve => self.approve().await?,
            Step::Grant(prefix, readers) => {
                grant_space(&self.keyring().await?, prefix, readers).await?;
            }
            Step::CompleteTotals => {
                complete_totals(&Records::open(self.ledger).await?, &self.identity).await?;
            }
        }
        Ok(())
    }

    fn timeout(&self) -> Duration {
        self.ledger.limit
    }
}

/// Gives the secrets of the member's spaces to the readers that the `current` rulebook has added.
/// Returns those readers by the prefix of their space. If the rulebook has private fields, this
/// also announces the member's reading key. It returns once the rulebook's totals are complete.
pub async fn grant(
    records: &Records<'_>,
    home: &Home,
    identity: &SecretKey,
    current: &Adopted,
) -> Result<Vec<(Bytes, Vec<Who>)>, Error> {
    let rulebook = Rulebook::parse(&current.text)?;
    let ungranted = records
        .ungranted(&rulebook, &records.member_of(identity)?)
        .await?;
    if rulebook.spaces().iter().any(Space::has_private_fields) {
        let keyring = home::keyring(home, records.ledger, identity).await?;
        keyring.announce().await?;
    }

    for (prefix, readers) in &ungranted {
        let keyring = home::keyring(home, records.ledger, identity).await?;
        grant_space(&keyring, prefix, readers).await?;
    }
    complete_totals(records, identity).await?;
    Ok(ungranted)
}

async fn has_incomplete_totals(records: &Records<'_>) -> Result<bool, Error> {
    let query = Query::List(Range::of(INCOMPLETE_TOTALS), None).limited(1);
    Ok(!records.scan.answer(query).await?.entries.is_empty())
}

/// Makes the ledger produce blocks while a total is incomplete, because only blocks advance it.
async fn complete_totals(records: &Records<'_>, identity: &SecretKey) -> Result<(), Error> {
    while has_incomplete_totals(records).await? {
        records
            .ledger
            .records_submit(identity.clone(), empty_operation())
            .await?;
    }
    Ok(())
}

async fn grant_space(keyring: &Keyring, prefix: &[u8], readers: &[Who]) -> Result<(), Error> {
    let change = readers.iter().cloned().fold(Change::default(), Change::add);
    let submitted = keyring.change_readers(prefix, &change).await?;
    let judged = rejection::judge(keyring.client(), &[], &submitted).await;
    judged.map_err(|rejection| Error::Rejected(Box::new(rejection)))
}

/// Records that the member with `identity` rejects `open`. For the proposer, that withdraws it.
pub async fn reject(
    records: &Records<'_>,
    home: &Home,
    identity: &SecretKey,
    open: &OpenRulebook,
) -> Result<(), Error> {
    let operation = Operation::AnswerRulebook(Box::new(RulebookAnswer::rejection(open)));
    submit(records.ledger, identity, &operation).await?;

    let chain = records.ledger.chain().await?;
    LastApproval::of(home, &chain, &records.member_of(identity)?)?.reject(open)
}

async fn submit(ledger: &Ledger, identity: &SecretKey, operation: &Operation) -> Result<(), Error> {
    let operation = Bytes::from(operation.to_bytes()?);
    let client = ledger.records_client(identity.clone()).await?;
    let submitted = client.submit(operation.clone(), Wait::Durable).await;
    let submitted = submitted.map_err(RequestError::from)?;

    let judged = rejection::judge(&client, &operation, &submitted).await;
    judged.map_err(|rejection| Error::Rejected(Box::new(rejection)))
}
