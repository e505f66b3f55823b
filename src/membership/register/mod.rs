//! The register: the on-chain record of the members, and the operations that change it.
//!
//! The register is a deterministic state machine inside the ledger. It starts from the genesis
//! document and applies ledger operations (joins, departures and votes) and reconfiguration blocks
//! in chain order. It yields an outcome for each operation, and the members and candidates of the
//! next view.
//!
//! Invariants:
//! - The state depends only on the decided blocks. Enforced by `Register`.
//! - Every part of the state has a size limit. Tested by
//!   `any_sequence_of_operations_and_views_keeps_the_bounds`.
//! - A rejected operation changes nothing. Tested by
//!   `any_sequence_of_operations_and_views_keeps_the_bounds`.
//! - At least one member is always eligible for a committee. Enforced by `check_rest`.
//! - No two members share a key, and no identity key is also a consensus key. Tested by
//!   `any_sequence_of_operations_and_views_keeps_the_bounds`.
//! - A tally counts only members that currently have a vote. Tested by
//!   `votes_of_those_who_left_do_not_count`.
//! - From format 7, a member gets its vote by catching up, and loses it only by leaving or by being
//!   excluded. Tested by `a_newcomer_counts_from_when_it_catches_up_and_then_for_good`.

mod absence;
mod act;
mod apply_operation;
mod audit;
mod ballot;
mod deadlines;
pub mod describe;
mod draft;
mod invitation;
mod marks;
mod member;
mod names;
mod next_view;
mod operation;
mod partners;
mod present_names;
mod quotas;
mod refusal;
mod requests;
mod roster;
mod rows;
mod slate;
mod text;
mod threshold_key;
mod times_and_limits;
pub mod upgrade;
mod view_allowance;
mod vote;
pub mod words;
mod write_limits;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::{Bounds, Clients, Feature, Genesis, LedgerRules, Outcome, ViewRules};
use consortium_committee::{Height, KeyProof, MemberId, SeatKey, ViewId};
use consortium_crypto::{Digest, PublicKey, Verifier};

pub use self::absence::{ACCUSERS_MAX, ACCUSERS_MIN, Absence};
pub use self::act::{Act, ClientRefusal, MOVED_BYTES_MAX, NameRequest};
pub use self::audit::{AUDIT_MAX, Audit, Deed, Entry, PartnerEvent, Say};
pub use self::ballot::{
    BALLOT_BLOCKS_MAX, BALLOTS_MAX, BALLOTS_PER_MEMBER_MAX, Ballot, Majority, REQUESTS_MAX,
};
pub use self::deadlines::BALLOT_LIFETIME_US;
pub use self::draft::{Course, Draft, Drafted};
pub use self::invitation::Invitation;
pub use self::marks::{MARK_EVERY, MARKS_MAX, Marks};
pub use self::member::{Certified, Member, Status};
pub use self::names::{
    CLIENTS_PER_MEMBER_MAX, FORMER_NAMES_MAX, NAMED_CLIENTS_MAX, NameChange, NameHolder, Named,
    is_signer_name,
};
use self::times_and_limits::TimesAndLimits;
use consortium_util::Reader;

use self::names::{Founders, Names};
pub use self::operation::{
    Complaint, EVIDENCE_MAX, MalformedError, Motion, OWN, Operation, Request, Step, is_own,
};
pub use self::partners::{
    Inheritance, PARTNER_CLIENTS_MAX, PARTNER_INVITATIONS_MAX, PARTNER_KEYS_MAX, PARTNERS_MAX,
    Partner, PartnerAct, UNSPONSORED,
};
pub use self::present_names::names_visited_in_thread;
pub use self::quotas::Charge;
use self::quotas::Quotas;
pub use self::quotas::{ShareChange, VOTED_SHARES_MAX};
pub use self::refusal::{LimitRefusal, Refusal};
pub use self::roster::ApplicationBallot;
use self::roster::Roster;
pub use self::rows::{CONTINUED_KEYS, FURTHER_KEYS};
pub use self::rows::{ROW_KEYS, RowsError};
pub use self::slate::{CommitteeError, Footing, Slate, Stake};
pub use self::text::{TAG_BYTES_MAX, TAGS_MAX, is_tags};
pub use self::threshold_key::{DEALINGS_BYTES_MAX, Generation, Stage, ThresholdKey};

/// The maximum size of the member list in a reconfiguration block, counting tags too. The list must
/// fit in a proposal together with a committee of 256 members and a certificate. An operation that
/// would exceed it is rejected.
pub const LIST_BYTES_MAX: usize = 768 << 10;

/// The context in which an operation executes.
#[derive(Clone, Copy, Debug)]
pub struct Place<'a> {
    /// The height of the operation's block.
    pub height: Height,
    /// The digests of recent blocks. A joining member must cite one of them to show that it has
    /// caught up.
    pub marks: &'a Marks,
    /// The size limits of proposals. They are needed to verify evidence that a member misbehaved.
    pub bounds: &'a Bounds,
    /// Each proposal carries the certificate of an earlier block. This is the maximum number of
    /// blocks by which the proposal may be ahead of that certificate. It is needed to verify
    /// evidence that a member misbehaved.
    pub ahead_max: u32,
    /// The scheme used to verify signatures.
    pub verifier: &'a Verifier,
}

/// The result of an accepted operation. Its encoding is stored in the transaction's outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Done {
    /// The operation took effect.
    Effective,
    /// The operation's ballot needs more votes.
    Open {
        /// The ballot's id.
        ballot: Digest,
        /// The number of approvals that currently count.
        approvals: u32,
        /// The number of approvals needed to pass.
        needed: u32,
    },
    /// The ballot failed, or the signer's contribution to generating a threshold key was invalid.
    /// The operation itself was still accepted and recorded.
    Fell,
}

impl Done {
    /// Encodes the result. `Effective` is `00` and `Fell` is `02`. `Open` is `01` followed by the
    /// ballot id and the two counts.
    pub fn to_bytes(&self) -> Bytes {
        match self {
            Done::Effective => Bytes::from_static(&[0]),
            Done::Fell => Bytes::from_static(&[2]),
            Done::Open {
                ballot,
                approvals,
                needed,
            } => {
                let mut bytes = vec![1];
                bytes.extend_from_slice(ballot.as_bytes());
                bytes.extend_from_slice(&approvals.to_le_bytes());
                bytes.extend_from_slice(&needed.to_le_bytes());
                bytes.into()
            }
        }
    }

    /// Decodes the output of [`Done::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [0] => Some(Done::Effective),
            [2] => Some(Done::Fell),
            [1, rest @ ..] => {
                let mut reader = Reader::new(rest);
                let open = Done::Open {
                    ballot: Digest(reader.array().ok()?),
                    approvals: reader.u32().ok()?,
                    needed: reader.u32().ok()?,
                };
                reader.is_empty().then_some(open)
            }
            _ => None,
        }
    }
}

/// A prospective member's request to join that is waiting for approval.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct Asked {
    identity: PublicKey,
    height: Height,
    request: Request,
}

/// The membership state of a ledger: members, ballots, clients and the rules for committees.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Register {
    chain: Digest,
    /// The current view, whose committee is in `seats`.
    view: ViewId,
    seats: Vec<SeatKey>,
    members: BTreeMap<MemberId, Member>,
    /// The serial number for the next member that is admitted.
    number: u32,
    requests: BTreeMap<MemberId, Asked>,
    ballots: BTreeMap<Digest, Ballot>,
    /// The clients that may submit, or `None` if any client may.
    clients: Option<BTreeSet<PublicKey>>,
    /// The rules for the next view.
    rules: ViewRules,
    /// The candidates and rules from which the current committee was drawn.
    base: Footing,
    /// The snapshot of the membership list from which the next committee will be drawn, once it has
    /// been taken.
    frozen: Option<Slate>,
    /// The threshold key generation in progress for the next committee.
    generation: Option<Generation>,
    /// The current committee's threshold key.
    threshold: Option<ThresholdKey>,
    /// The committee members that have requested a new consensus key during the current view.
    renewals: BTreeSet<MemberId>,
    audit: Audit,
    /// The names of members and clients, and the ballots on application operations. `None` on a
    /// version 1 ledger.
    roster: Option<Arc<Roster>>,
    founders: Founders,
    /// The format and application revision under which the next block executes.
    rules_in_effect: LedgerRules,
    /// The first height under `rules_in_effect`, or 0 if the ledger was founded with them.
    since: Height,
    /// The first view that began under a format with unanimous decisions.
    unanimous_from: Option<ViewId>,
}

impl Register {
    /// Returns the register at height 0, in which every founder is on the committee.
    pub fn genesis(genesis: &Genesis) -> Self {
        let founders = (0..).zip(&genesis.founders).map(|(number, founder)| {
            let member = Member {
                name: founder.name.clone(),
                address: founder.address.clone(),
                key: founder.consensus.map(Certified::admitted),
                status: Status::Seated,
                is_seated: true,
                ..Member::invited(founder.identity, number, Height(0))
            };
            (MemberId::of(&founder.identity), member)
        });
        let seats = genesis.founders.iter().map(|founder| SeatKey {
            member: MemberId::of(&founder.identity),
            key: founder.consensus.as_ref().map(|proof| proof.key),
        });
        let clients = match &genesis.parameters.clients {
            Clients::Open => None,
            Clients::Listed(keys) => Some(keys.iter().copied().collect()),
        };

        let mut register = Self {
            chain: genesis.chain(),
            view: ViewId(0),
            seats: seats.collect(),
            members: founders.collect(),
            number: u32::try_from(genesis.founders.len()).unwrap_or(u32::MAX),
            requests: BTreeMap::new(),
            ballots: BTreeMap::new(),
            clients,
            rules: genesis.parameters.views,
            base: Footing::default(),
            frozen: None,
            generation: None,
            threshold: None,
            renewals: BTreeSet::new(),
            audit: Audit::default(),
            roster: None,
            founders: Founders::default(),
            rules_in_effect: genesis.rules(),
            since: Height(0),
            unanimous_from: None,
        };

        register.recall(genesis);
        register.adopt_ordering_rules();
        if genesis.knows_acts() {
            register.roster = Some(Arc::new(Roster {
                names: Arc::new(Names::genesis(&register.members)),
                ballots: BTreeMap::new(),
                quotas: Quotas::default(),
                invitations: BTreeMap::new(),
                times_and_limits: TimesAndLimits::default(),
            }));
        }
        register.base = register.footing();
        register
    }

    /// Executes one ledger operation signed by `signer`.
    ///
    /// An accepted operation has code 0 and an encoded [`Done`]. A rejected one has a [`Refusal`]
    /// code and no bytes, and changes nothing. Execution may verify the signatures of a key proof
    /// or of evidence. An [`Act`] that does not change the membership is rejected as malformed
    /// here, because the ledger executes those before the application runs. Deadlines and
    /// the allowance of views need the block's time, so the ledger applies those too.
    pub fn execute(&mut self, place: &Place<'_>, signer: &PublicKey, operation: &[u8]) -> Outcome {
        let noted = self.audit.count();
        let holders = self.name_claims();
        let done = match Operation::from_bytes(operation) {
            Ok(operation) => match self.other_address(signer, &operation) {
                Some(rejection) => return rejection,
                None => self.act(place, signer, operation),
            },
            Err(MalformedError) => match Act::from_bytes(operation) {
                Ok(act) if act.first_format() > self.rules_in_effect.format() => {
                    Err(Refusal::Malformed)
                }
                Ok(Act::MoveAbsence(absence)) => self.move_absence(place, signer, &absence),
                Ok(Act::MoveInvitation(invitation)) => {
                    self.move_invitation(place, signer, invitation)
                }
                Ok(_) | Err(_) => Err(Refusal::Malformed),
            },
        };

        if done.is_ok() {
            self.drop_ended_invitations();
        }

        // Every change of membership adds an audit entry, so the names of members need updating
        // only if the audit trail has grown. That copies all names, so from format 7 a vote or a
        // request for new keys does not do it.
        if self.audit.count() > noted
            && (holders.is_none() || holders != self.name_claims())
            && let Some(roster) = &mut self.roster
        {
            let names = Arc::make_mut(roster).names_mut();
            names.follow(&self.members, place.height.next(), self.rules_in_effect);
        }

        match done {
            Ok(done) => Outcome {
                code: 0,
                bytes: done.to_bytes(),
            },
            Err(refusal) => Outcome {
                code: refusal.code(),
                bytes: Bytes::new(),
            },
        }
    }

    /// Like [`Register::execute`], but rejects an operation that would result in more than
    /// `members_max` members.
    pub fn execute_within(
        &mut self,
        members_max: usize,
        place: &Place<'_>,
        signer: &PublicKey,
        operation: &[u8],
    ) -> Outcome {
        // One vote may decide several ballots, so the resulting number of members is hard to
        // predict. Execute the operation first, and undo it if there are then too many members.
        let is_near = self.members.len() + self.ballots.len() >= members_max;
        let before = is_near.then(|| self.clone());
        let outcome = self.execute(place, signer, operation);

        if let Some(before) = before
            && self.members.len() > members_max
        {
            *self = before;
            return Outcome {
                code: Refusal::Full.code(),
                bytes: Bytes::new(),
            };
        }
        outcome
    }

    /// Returns whether an executed ledger operation was an accepted request for a snapshot.
    pub fn asks_snapshot(operation: &[u8], outcome: &Outcome) -> bool {
        outcome.code == 0 && Operation::from_bytes(operation) == Ok(Operation::Snapshot)
    }

    /// Returns the chain id.
    pub fn chain(&self) -> &Digest {
        &self.chain
    }

    /// Returns the format and application revision under which the next block executes. Everything
    /// that depends on the format asks here, and not in the genesis document.
    pub fn rules_in_effect(&self) -> LedgerRules {
        self.rules_in_effect
    }

    /// Puts `rules` into effect for the blocks from the height `since`.
    pub fn switch_to(&mut self, rules: LedgerRules, since: Height) {
        self.rules_in_effect = rules;
        self.since = since;
    }

    /// Returns the current view.
    pub fn view(&self) -> ViewId {
        self.view
    }

    /// Returns the members of the current committee, with their consensus keys.
    pub fn seats(&self) -> &[SeatKey] {
        &self.seats
    }

    /// Iterates over all entries in order of id, including invited, leaving and excluded members.
    pub fn members(&self) -> impl ExactSizeIterator<Item = (&MemberId, &Member)> {
        self.members.iter()
    }

    /// Looks up a member by id.
    pub fn get(&self, id: &MemberId) -> Option<&Member> {
        self.members.get(id)
    }

    /// Iterates over the pending requests to join. Each item is the applicant's id, its identity
    /// key, its request and the height of the request.
    pub fn requests(&self) -> impl Iterator<Item = (&MemberId, &PublicKey, &Request, Height)> {
        self.requests
            .iter()
            .map(|(id, asked)| (id, &asked.identity, &asked.request, asked.height))
    }

    /// Iterates over the ballots and their ids. Expired ballots are included until another ballot
    /// is opened.
    pub fn ballots(&self) -> impl Iterator<Item = (&Digest, &Ballot)> {
        self.ballots.iter()
    }

    /// Returns the members that approved `ballot` and still have a vote.
    pub fn approvals(&self, ballot: &Ballot) -> Vec<MemberId> {
        self.of_numbers(&ballot.approvals)
    }

    /// Returns the members that rejected `ballot` and still have a vote.
    pub fn rejections(&self, ballot: &Ballot) -> Vec<MemberId> {
        self.of_numbers(&ballot.rejections)
    }

    fn of_numbers(&self, numbers: &BTreeSet<u32>) -> Vec<MemberId> {
        let counts = |member: &Member| member.has_vote() && numbers.contains(&member.number);
        let found = self.members.iter().filter(|(_, member)| counts(member));
        found.map(|(id, _)| *id).collect()
    }

    /// Returns the number of voting members and the number of approvals that a motion needs.
    pub fn majority(&self) -> Majority {
        let voters = self.members.values().filter(|member| member.has_vote());
        Majority::of(voters.count())
    }

    /// Returns whether the key `client` may submit application operations. On a version 2 ledger,
    /// the identity key of a company is always allowed to submit them. A named client is
    /// allowed to only if it is listed, or if [`Register::admits_named_clients`].
    pub fn is_client(&self, client: &PublicKey) -> bool {
        let is_named = |roster: &Arc<Roster>| roster.names.present.contains_key(client);
        let listed = self.clients.as_ref();
        listed.is_none_or(|keys| keys.contains(client))
            || self.knows_acts() && self.joined(client).is_ok()
            || self.partner_name(client).is_some()
            || self.admits_named_clients() && self.roster.as_ref().is_some_and(is_named)
    }

    /// Returns whether the list of clients admits every client that a member has named.
    pub fn admits_named_clients(&self) -> bool {
        let listed = self.clients.as_ref();
        self.rules_in_effect.has(Feature::NamedClients)
            && listed.is_some_and(|keys| keys.contains(&Clients::MEMBERS))
    }

    /// Returns the number of client keys that may submit, or `None` if any key may.
    pub fn clients_count(&self) -> Option<usize> {
        let listed = self.clients.as_ref()?;
        if self.admits_named_clients()
            && let Some(roster) = &self.roster
        {
            // The entry `Clients::MEMBERS` stands for the named clients and is not a key itself.
            let present = &roster.names.present;
            let is_named = |key: &&PublicKey| {
                present
                    .get(key)
                    .is_some_and(|holder| holder.client.is_some())
            };
            let named = present.client_count();
            let unlisted = named - listed.iter().filter(is_named).count();
            return Some(listed.len() - 1 + unlisted);
        }
        Some(listed.len())
    }

    /// Returns the clients that may submit, or `None` if any client may.
    pub fn clients(&self) -> Option<&BTreeSet<PublicKey>> {
        self.clients.as_ref()
    }

    /// Returns whether `key` may submit ledger operations. It must be the identity key of a member
    /// or an applicant. Members include those that are invited, leaving or excluded. An applicant
    /// has asked to join, is the subject of an open ballot to admit it, or is invited as a partner.
    pub fn knows(&self, key: &PublicKey) -> bool {
        let id = MemberId::of(key);
        let is_newcomer = |ballot: &Ballot| ballot.motion.newcomer() == Some(key);
        self.members.contains_key(&id)
            || self.requests.contains_key(&id)
            || self.ballots.values().any(is_newcomer)
            || self.is_invited_partner(key)
    }

    /// Returns the rules for the next view.
    pub fn rules(&self) -> &ViewRules {
        &self.rules
    }

    /// Returns the rules of the current view.
    pub fn present_rules(&self) -> &ViewRules {
        &self.base.rules
    }

    /// Returns the most recent entries of the audit trail.
    pub fn audit(&self) -> &Audit {
        &self.audit
    }

    /// Returns whether the register has changed since genesis.
    pub fn is_touched(&self) -> bool {
        let has_named = |roster: &Arc<Roster>| {
            roster.names.is_touched()
                || !roster.quotas.is_empty()
                || roster.times_and_limits.is_used
        };
        self.audit.count() > 0
            || self.since > Height(0)
            || !self.requests.is_empty()
            || self.frozen.is_some()
            || self.roster.as_ref().is_some_and(has_named)
    }

    fn note(&mut self, height: Height, by: Option<MemberId>, member: Option<MemberId>, deed: Deed) {
        self.record(Entry {
            height,
            by,
            member,
            deed,
        });
    }

    /// Returns whether `key` is in use as an identity or consensus key by a member, the current
    /// committee or a pending request to join.
    pub fn uses(&self, key: &PublicKey) -> bool {
        let is_members =
            |member: &Member| member.identity == *key || member.consensus() == Some(*key);
        let is_asked = |asked: &Asked| asked.identity == *key || asked.request.key.key == *key;
        self.members.values().any(is_members)
            || self.requests.values().any(is_asked)
            || self.seats.iter().any(|seat| seat.key == Some(*key))
    }

    /// Verifies the proofs of a consensus key that is given at admission.
    fn is_proved(&self, place: &Place<'_>, identity: &PublicKey, proof: &KeyProof) -> bool {
        let checks = proof.checks(&self.chain, ViewId(0), &Digest::ZERO, identity);
        place.verifier.all_valid(&checks)
    }

    /// Returns the encoded size of the membership list, including tags and invited members.
    fn list_bytes(&self) -> usize {
        self.members.values().map(Member::bytes).sum()
    }

    /// Returns the total weight, counting invited members too.
    fn positions(&self) -> usize {
        self.members
            .values()
            .map(|member| member.weight as usize)
            .sum()
    }
}
