//! A first pass over a block's transactions, which the membership register makes before the
//! application executes them.
//!
//! The application must know who signed each operation, and it must also execute an operation when
//! the members' vote on that operation passes. A [`Draft`] therefore walks through the block's
//! transactions first, resolves signers and applies [`Act`]s. All other ledger operations run after
//! the application. See `docs/reference/ledger-operations.md`.
//!
//! Invariants:
//! - Each transaction sees the members as of the start of the block, and the clients and votes as
//!   the previous transaction left them. Enforced by `Draft`.
//! - A rejected operation changes nothing. Tested by
//!   `nobody_lists_a_key_that_did_not_request_its_name_or_is_somebody_else`.
//! - The register is not modified until [`Register::install`]. Enforced by `Draft`.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::{Feature, Outcome, Signer};
use consortium_committee::{Height, MemberId};
use consortium_crypto::{Digest, PublicKey, Verifier};

use super::act::{Act, ClientRefusal, NameRequest};
use super::names::{
    ALL_FIRST_CLIENTS_MAX, ALL_FURTHER_CLIENTS_MAX, CLIENTS_PER_MEMBER_MAX, FIRST_CLIENTS_MAX,
    Holder, Moment,
};
use super::partners::{Change, Context, PartnerAct};
use super::quotas::RETIRED_KEYS_MAX;
use super::roster::{ApplicationBallot, Roster};
use super::{
    BALLOTS_MAX, BALLOTS_PER_MEMBER_MAX, Deed, Done, Entry, LimitRefusal, Operation, Refusal,
    Register, Say, is_own,
};

/// How a transaction is to be executed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Course {
    /// The application executes this operation for this signer and determines the outcome.
    Application(Bytes, Signer),
    /// The transaction was already executed in the pass before the application, with this outcome.
    Settled(Outcome),
    /// The membership register executes the transaction after the application has run.
    Register,
}

/// The first pass over a block, which runs before the application. It collects changes to the names
/// of members and clients, and to the ballots on application operations.
pub struct Draft<'a> {
    register: &'a Register,
    verifier: &'a Verifier,
    /// The position of the next transaction.
    next: Moment,
    drafted: Drafted,
    /// The signer of the previous transaction. It is cached because most blocks contain many
    /// consecutive transactions from the same client.
    last: Option<Signer>,
    /// The result of [`Register::retired_keys`], which does not change during a block.
    retired_keys: OnceCell<u64>,
}

/// The changes to names and ballots that the first pass over a block has produced. They have not
/// yet been applied to the membership state.
#[derive(Clone, Debug)]
pub struct Drafted {
    roster: Option<Arc<Roster>>,
    notes: Vec<Entry>,
}

/// A rejection code.
pub(super) struct Refused(u16);

impl From<Refusal> for Refused {
    fn from(refusal: Refusal) -> Self {
        Self(refusal.code())
    }
}

impl From<ClientRefusal> for Refused {
    fn from(refusal: ClientRefusal) -> Self {
        Self(refusal.code())
    }
}

impl<'a> Draft<'a> {
    /// Starts the first pass over the block at `height`. `register` must be the membership state
    /// after the previous block.
    pub fn new(register: &'a Register, height: Height, verifier: &'a Verifier) -> Self {
        Self {
            register,
            verifier,
            next: Moment { height, index: 0 },
            drafted: Drafted {
                roster: register.roster.clone(),
                notes: Vec::new(),
            },
            last: None,
            retired_keys: OnceCell::new(),
        }
    }

    /// Processes the block's next transaction and returns how it is to be executed.
    pub fn take(&mut self, key: &PublicKey, operation: &Bytes) -> Course {
        self.next.index += 1;

        if self.is_limited(key, operation) {
            return Course::Settled(LimitRefusal::Limited.with(Bytes::new()));
        }
        if !is_own(operation) {
            if self.is_new_partner(key) {
                return rejected(Refusal::NoSponsor.into());
            }
            return Course::Application(operation.clone(), self.signer(key));
        }
        if self.drafted.roster.is_none() {
            return Course::Register;
        }

        self.last = None;
        let course = match Act::from_bytes(operation) {
            Ok(act) if act.first_format() > self.register.rules_in_effect().format() => {
                Ok(Course::Register)
            }
            Ok(act) => self.act(key, act),
            Err(_) => match Operation::from_bytes(operation) {
                Ok(Operation::Approve(id)) if self.open(&id).is_some() => self.vote(key, &id, true),
                Ok(Operation::Reject(id)) if self.open(&id).is_some() => self.vote(key, &id, false),
                Ok(_) | Err(_) => Ok(Course::Register),
            },
        };

        course.unwrap_or_else(rejected)
    }

    /// Returns the changes, if any, to pass to [`Register::install`] once the block has its
    /// results.
    pub fn finish(self) -> Option<Drafted> {
        let new = self.drafted.roster.as_ref()?;
        let old = self.register.roster.as_ref()?;
        if Arc::ptr_eq(new, old) {
            return None;
        }
        Some(self.drafted)
    }

    /// Returns whether `key` has a limit that rejects `operation` whatever the application says.
    fn is_limited(&self, key: &PublicKey, operation: &[u8]) -> bool {
        let Some(roster) = &self.drafted.roster else {
            return false;
        };
        let Some(before) = &self.register.roster else {
            return false;
        };
        if roster.times_and_limits.limits.is_empty()
            || !is_own(operation) && Arc::ptr_eq(roster, before)
        {
            return false;
        }
        let Some(holder) = roster.names.present.get(key) else {
            return false;
        };

        // The application gets the limits from the start of the block, so a key that has received
        // both its name and its limit since then must wait for the next block.
        let limit = roster.limit_of(holder);
        let is_new = holder.since.height == self.next.height && limit != before.limit_of(holder);
        limit.is_some() && (is_own(operation) || is_new)
    }

    /// Returns whether `key` belongs to a partner that has joined in this block. The application
    /// knows the sponsors only as of the start of the block.
    fn is_new_partner(&self, key: &PublicKey) -> bool {
        let (Some(roster), Some(before)) = (&self.drafted.roster, &self.register.roster) else {
            return false;
        };
        let is_checked = self
            .last
            .as_ref()
            .is_some_and(|last| last.key() == Some(key));
        if is_checked || Arc::ptr_eq(roster, before) {
            return false;
        }

        let holder = roster.names.present.get(key);
        holder.is_some_and(|holder| {
            holder.is_of_partner() && before.names.present.partner(&holder.member).is_none()
        })
    }

    fn signer(&mut self, key: &PublicKey) -> Signer {
        if let Some(last) = &self.last
            && last.key() == Some(key)
        {
            return last.clone();
        }

        let signer = match &self.drafted.roster {
            Some(roster) => {
                let holder = roster.names.present.get(key);
                holder.map_or(Signer::Key(*key), |holder| holder.signer(key))
            }
            None => self.register.signer(key, self.next.height),
        };
        self.last.insert(signer).clone()
    }

    fn roster(&self) -> &Roster {
        let roster = self.drafted.roster.as_ref();
        roster.expect("client names and application ballots require ledger format 2")
    }

    fn roster_mut(&mut self) -> &mut Roster {
        let roster = self.drafted.roster.as_mut();
        Arc::make_mut(roster.expect("client names and application ballots require ledger format 2"))
    }

    /// Returns the member whose identity key is `key`, if it has a vote.
    fn voter(&self, key: &PublicKey) -> Result<Holder, Refusal> {
        self.context().voter(key).cloned()
    }

    /// Returns the member or partner whose identity key is `key`.
    fn company(&self, key: &PublicKey) -> Result<Holder, Refusal> {
        self.context().company(key).cloned()
    }

    fn context(&self) -> Context<'_> {
        Context {
            register: self.register,
            names: &self.roster().names,
            verifier: self.verifier,
            height: self.next.height,
        }
    }

    fn act(&mut self, key: &PublicKey, act: Act) -> Result<Course, Refused> {
        let ballot = act.ballot();

        match act {
            Act::Partner(act) => return self.act_on_partner(key, &act),
            Act::ListClient(name, name_request) => {
                self.list(self.company(key)?, name, &name_request)?
            }
            Act::StrikeClient(name) => {
                let member = self.company(key)?;
                let client = self.client(&member, &name).ok_or(ClientRefusal::NoClient)?;
                let until = self.next;
                let rules = self.register.rules_in_effect();
                self.roster_mut().names_mut().end(&client, until, rules);
            }
            Act::LimitClient(name, limit) => {
                let company = self.company(key)?;
                let rules = self.register.rules_in_effect();
                self.roster_mut().set_limit(&company, name, limit, rules)?;
            }
            Act::MoveApplication(operation) => {
                let member = self.voter(key)?;
                let id = ballot
                    .expect("a proposal to vote on an application operation must have a ballot id");
                if self.open(&id).is_none() {
                    self.propose(member.number, id, operation)?;
                    self.note(key, id, Say::Opened);
                }
                return self.vote(key, &id, true);
            }
            Act::MoveShares(change) => {
                let member = self.voter(key)?;
                let id = ballot.expect("a proposal to change shares must have a ballot id");
                if self.open(&id).is_none() {
                    // Reject a change that would already fail now, before a ballot is opened.
                    let roster = self.roster();
                    roster.quotas.changed(&change, &roster.names)?;

                    let operation = Act::MoveShares(change).to_bytes();
                    self.propose(member.number, id, operation.into())?;
                    self.note(key, id, Say::Opened);
                }
                return self.vote(key, &id, true);
            }
            // These change the membership, so they run after the application like other motions.
            Act::MoveAbsence(_) | Act::MoveInvitation(_) => {
                self.voter(key)?;
                return Ok(Course::Register);
            }
        }
        Ok(settled(Done::Effective))
    }

    fn act_on_partner(&mut self, key: &PublicKey, act: &PartnerAct) -> Result<Course, Refused> {
        let id = act.ballot();
        if self.open(&id).is_some() {
            return self.vote(key, &id, true);
        }

        let context = self.context();
        context.check_signer(key, act)?;
        let change = context.decide(Some(key), act)?;
        if !context.needs_ballot(act) {
            self.change_partners(change);
            return Ok(settled(Done::Effective));
        }

        let operation = Act::Partner(act.clone()).to_bytes();
        self.propose(self.voter(key)?.number, id, operation.into())?;
        self.note(key, id, Say::Opened);
        self.vote(key, &id, true)
    }

    fn change_partners(&mut self, change: Change) {
        let now = self.next;
        let rules = self.register.rules_in_effect();
        let entry = self.context().audit_entry(&change);
        self.drafted.notes.extend(entry);
        self.roster_mut().change_partners(change, now, rules);
    }

    /// Returns the key of `member`'s client called `name`.
    fn client(&self, member: &Holder, name: &str) -> Option<PublicKey> {
        let present = &self.roster().names.present;
        present.client(member.number, name).copied()
    }

    /// Returns whether the member with this serial number may name another client.
    fn has_room(&self, member: u32) -> bool {
        let present = &self.roster().names.present;
        let own = present.clients_of(member);
        if own < FIRST_CLIENTS_MAX {
            let first = present
                .client_counts()
                .map(|count| count.min(FIRST_CLIENTS_MAX));
            return first.sum::<usize>() < ALL_FIRST_CLIENTS_MAX;
        }
        if own >= CLIENTS_PER_MEMBER_MAX
            || !self.register.rules_in_effect().has(Feature::ManyClients)
        {
            return false;
        }

        // The marks of revoked keys use this room too. Otherwise one member after another could
        // fill it and revoke all its clients, and their marks would grow with the members.
        let retired = self
            .retired_keys
            .get_or_init(|| self.register.retired_keys(self.next.height));
        let further = present
            .client_counts()
            .map(|count| count.saturating_sub(FIRST_CLIENTS_MAX));
        retired.saturating_add(further.sum::<usize>() as u64) < ALL_FURTHER_CLIENTS_MAX as u64
    }

    fn list(
        &mut self,
        member: Holder,
        name: String,
        name_request: &NameRequest,
    ) -> Result<(), Refused> {
        let names = &self.roster().names;
        let NameRequest { key, signature } = name_request;
        match self.client(&member, &name) {
            Some(listed) if listed == *key => return Err(Refusal::NoChange.into()),
            Some(_) => return Err(ClientRefusal::NameTaken.into()),
            None => {}
        }
        if names.present.contains_key(key) || self.register.uses(key) {
            return Err(Refusal::KeyUsed.into());
        }

        if member.is_of_partner() {
            self.context().check_room_for_client(&member)?;
        } else if !self.has_room(member.number) {
            return Err(Refusal::Full.into());
        }
        let marks = names.retirement(&member);
        self.register
            .check_retired_keys(marks, self.next.height, RETIRED_KEYS_MAX)?;

        let statement = NameRequest::statement(&self.register.chain, &member.member, &name);
        if !self.verifier.is_valid(key, &statement, signature) {
            return Err(ClientRefusal::NoConsent.into());
        }

        let client = Holder {
            client: Some(name),
            since: self.next,
            ..member
        };
        self.roster_mut().names_mut().present.insert(*key, client);
        Ok(())
    }

    fn open(&self, id: &Digest) -> Option<&ApplicationBallot> {
        let ballot = self.roster().ballots.get(id);
        let aged = self.register.aged_height(self.next.height);
        ballot.filter(|ballot| !ballot.is_over(aged))
    }

    fn propose(&mut self, by: u32, id: Digest, operation: Bytes) -> Result<(), Refusal> {
        let opened = self.next.height;
        let aged = self.register.aged_height(opened);
        let ballots = self.roster().ballots.values();
        let open = ballots.filter(|ballot| !ballot.is_over(aged));
        if open.clone().filter(|ballot| ballot.by == by).count() >= BALLOTS_PER_MEMBER_MAX {
            return Err(Refusal::TooManyBallots);
        }
        if open.count() >= BALLOTS_MAX {
            return Err(Refusal::Full);
        }

        let ballot = ApplicationBallot {
            operation,
            opened,
            by,
            approvals: BTreeSet::new(),
            rejections: BTreeSet::new(),
        };

        let ballots = &mut self.roster_mut().ballots;
        ballots.retain(|_, ballot| !ballot.is_over(aged));
        ballots.insert(id, ballot);
        Ok(())
    }

    /// Records a vote on an application ballot, by the same rules as [`Register::vote`].
    fn vote(&mut self, key: &PublicKey, id: &Digest, is_approval: bool) -> Result<Course, Refused> {
        let number = self.voter(key)?.number;
        let mut ballot = self.open(id).ok_or(Refusal::NoBallot)?.clone();

        let (side, other, say) = if is_approval {
            (&mut ballot.approvals, &ballot.rejections, Say::Approved)
        } else {
            (&mut ballot.rejections, &ballot.approvals, Say::Rejected)
        };
        let is_new = side.insert(number);
        let votes = self.register.of_numbers(side);
        let majority = self.register.majority();
        let is_over = if is_approval {
            votes.len() >= majority.needed
        } else {
            majority.is_blocked_by(votes.len())
        };
        if other.contains(&number) || !is_new && !is_over {
            return Err(Refusal::AlreadyVoted.into());
        }

        // What the ledger executes itself is checked again, before anything changes.
        let mut quotas = None;
        let mut partners = None;
        match Act::from_bytes(&ballot.operation) {
            Ok(Act::MoveShares(change)) if is_over && is_approval => {
                let roster = self.roster();
                quotas = Some(roster.quotas.changed(&change, &roster.names)?);
            }
            Ok(Act::Partner(act)) if is_over && is_approval => {
                partners = Some(self.context().decide(None, &act)?);
            }
            Ok(_) | Err(_) => {}
        }

        if is_new {
            self.note(key, *id, say);
        }

        if !is_over {
            let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
            let open = Done::Open {
                ballot: *id,
                approvals: count(self.register.of_numbers(&ballot.approvals).len()),
                needed: count(majority.needed),
            };
            self.roster_mut().ballots.insert(*id, ballot);
            return Ok(settled(open));
        }

        self.roster_mut().ballots.remove(id);
        self.note(key, *id, if is_approval { Say::Passed } else { Say::Fell });
        if let Some(quotas) = quotas {
            self.roster_mut().quotas = quotas;
            return Ok(settled(Done::Effective));
        }
        if let Some(change) = partners {
            self.change_partners(change);
            return Ok(settled(Done::Effective));
        }

        Ok(if is_approval {
            Course::Application(ballot.operation, Signer::Vote)
        } else {
            settled(Done::Fell)
        })
    }

    fn note(&mut self, key: &PublicKey, ballot: Digest, say: Say) {
        self.drafted.notes.push(Entry {
            height: self.next.height,
            by: Some(MemberId::of(key)),
            member: None,
            deed: Deed::Ballot(ballot, say),
        });
    }
}

fn rejected(Refused(code): Refused) -> Course {
    let bytes = Bytes::new();
    Course::Settled(Outcome { code, bytes })
}

fn settled(done: Done) -> Course {
    let bytes = done.to_bytes();
    Course::Settled(Outcome { code: 0, bytes })
}

impl Register {
    /// Applies the changes to names and ballots that the first pass over a block (a [`Draft`]) has
    /// collected. Call this before executing the block's other ledger operations.
    pub fn install(&mut self, drafted: Drafted) {
        self.roster = drafted.roster;
        for entry in drafted.notes {
            self.record(entry);
        }
    }
}
