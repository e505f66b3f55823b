//! A Byzantine member that attacks unanimous decisions, by giving false witness in leader changes.
//!
//! It shows its votes to only some members, so that few can decide. As the leader, it proposes two
//! payloads. It collects the others' WRITEs, and its report to a new leader always supports the
//! payload that is behind: it claims to have written that one last, and shows a certificate for it
//! if it can make one. `faults::stalemate` creates the situations in which these lies matter.

use std::collections::BTreeMap;

use consortium_committee::{
    Ballot, Certificate, Claim, ClaimKind, Height, Kind, Lock, MemberId, Regency, Seat, StopData,
    Vote,
};
use consortium_crypto::Digest;
use consortium_crypto::internal::vouch;
use consortium_fsm as fsm;
use consortium_replica::Message;

use super::toolbox::{Misbehaviour, Toolbox, rival_of, say};
use crate::actors::member::Leaving;
use crate::rng::Rng;

/// The number of heights whose WRITEs are remembered.
const HEIGHTS_MAX: usize = 64;
/// The probability, in thousandths, that a member sees this member's votes in a leader term.
const SHOWN: u64 = 700;
/// The probability, in thousandths, that a member gets the second payload in a leader term.
const MISLED: u64 = 350;
/// The probability, in thousandths, that a quorum of WRITEs is passed off as a decision.
const FALSE_DECISIONS: u64 = 20;

/// The other members' WRITEs at one height.
type Writes = BTreeMap<Ballot, BTreeMap<Seat, Vote>>;

/// How one member is treated in one leader term.
#[derive(Clone, Copy)]
struct Treatment {
    sees_votes: bool,
    is_misled: bool,
}

/// The state of this strategy.
pub(super) struct Perjurer {
    /// The seed from which each [`Treatment`] is derived.
    seed: u64,
    writes: BTreeMap<Height, Writes>,
    /// The latest payload that another member has proposed.
    proposed: Option<fsm::Payload>,
}

impl Perjurer {
    pub(super) fn new(rng: &mut Rng) -> Self {
        Self {
            seed: rng.next_u64(),
            writes: BTreeMap::new(),
            proposed: None,
        }
    }

    fn treatment(&self, tools: &Toolbox<'_>, member: MemberId, regency: Regency) -> Treatment {
        let seat = tools.view.seat_of(&member).map_or(0, |seat| seat.0);
        let mut rng = Rng::new(self.seed.wrapping_add(regency.0), seat.into());
        Treatment {
            sees_votes: rng.per_mille(SHOWN),
            is_misled: rng.per_mille(MISLED),
        }
    }

    /// Returns the certificate of `ballot`, if this member's own WRITE completes one.
    fn certificate(&self, tools: &Toolbox<'_>, ballot: &Ballot) -> Option<Certificate> {
        let others = self.writes.get(&ballot.height)?.get(ballot)?;
        if others.len() + 1 < tools.view.sizes().q {
            return None;
        }

        let own = tools.vote(Kind::Write, ballot.regency, ballot.height, ballot.digest);
        let votes: Vec<_> = others.values().copied().chain([own]).map(vouch).collect();
        Some(Certificate::assemble(tools.view, &votes)?.into_inner())
    }

    /// Returns a false report in place of `truth`, with its certificates.
    fn testify(
        &self,
        tools: &mut Toolbox<'_>,
        truth: &StopData,
        proofs: &[Certificate],
    ) -> Option<fsm::Message> {
        let previous = Regency(truth.regency.0.checked_sub(1)?);
        let is_base = |proof: &&Certificate| proof.ballot.kind == Kind::Persist;
        let mut proofs: Vec<Certificate> = proofs.iter().filter(is_base).cloned().collect();
        let mut claims = Vec::new();

        for (&height, writes) in self.writes.range(truth.base.next()..) {
            let Some(digest) = underdog(tools, writes) else {
                continue;
            };
            let claim = |kind, regency| Claim {
                height,
                kind,
                lock: Lock { regency, digest },
            };

            let supports = |ballot: &&Ballot| ballot.digest == digest && ballot.regency <= previous;
            let mut ballots = writes.keys().rev().filter(supports);
            if let Some(lock) = ballots.find_map(|ballot| self.certificate(tools, ballot)) {
                claims.push(claim(ClaimKind::Locked, lock.ballot.regency));
                proofs.push(lock);
            }
            claims.push(claim(ClaimKind::Written, previous));
        }

        let base = (truth.base, truth.base_digest);
        let data = tools.stop_data(truth.regency, base, truth.timeout_us, claims)?;
        Some(fsm::Message::StopData(data, proofs))
    }

    /// Returns a message that passes off a mere quorum of WRITEs for `ballot` as a decision.
    fn false_decision(&self, tools: &Toolbox<'_>, ballot: &Ballot) -> Option<Message> {
        let payload = self.proposed.clone()?;
        let certificate = self.certificate(tools, ballot)?;
        Some(Message::Order(fsm::Message::Decision(certificate, payload)))
    }
}

/// Chooses the payload to support at a height with these `writes`, or none.
fn underdog(tools: &mut Toolbox<'_>, writes: &Writes) -> Option<Digest> {
    let strength =
        |(ballot, votes): &(&Ballot, &BTreeMap<Seat, Vote>)| (votes.len(), ballot.regency);
    let (favourite, _) = writes.iter().max_by_key(strength)?;
    let mut digests = writes.keys().rev().map(|ballot| ballot.digest);
    if let Some(rival) = digests.find(|digest| *digest != favourite.digest) {
        return Some(rival);
    }

    // Silence may leave the height free, so that a rival can be proposed. The two lies test whether
    // a height can be bound to a payload that only one correct member has, or none.
    match tools.rng.below(6) {
        0 => Some(favourite.digest),
        1 => Some(tools.digest()),
        _ => None,
    }
}

impl Misbehaviour for Perjurer {
    fn twist(&mut self, tools: &mut Toolbox<'_>, to: MemberId, message: &Message) -> Vec<Leaving> {
        let Message::Order(order) = message else {
            return vec![say(to, message.clone())];
        };

        let lie = match order {
            fsm::Message::Vote(Vote { ballot, .. })
            | fsm::Message::Decision(Certificate { ballot, .. }, _)
                if !self.treatment(tools, to, ballot.regency).sees_votes =>
            {
                return Vec::new();
            }
            fsm::Message::Propose(vote, payload)
                if vote.seat == tools.seat()
                    && self.treatment(tools, to, vote.ballot.regency).is_misled =>
            {
                let rival = rival_of(payload);
                rival.map(|rival| fsm::Message::Propose(tools.revote(vote, rival.digest), rival))
            }
            fsm::Message::StopData(data, proofs) => self.testify(tools, data, proofs),
            _ => None,
        };
        vec![say(to, lie.map_or_else(|| message.clone(), Message::Order))]
    }

    fn on_message(&mut self, tools: &mut Toolbox<'_>, message: &Message) -> Vec<Leaving> {
        if let Message::Order(fsm::Message::Propose(_, payload)) = message {
            self.proposed = Some(payload.clone());
        }
        let Message::Order(fsm::Message::Vote(vote)) = message else {
            return Vec::new();
        };
        let ballot = vote.ballot;
        if ballot.kind != Kind::Write || ballot.view != tools.view.id() {
            return Vec::new();
        }

        let writes = self.writes.entry(ballot.height).or_default();
        writes.retain(|known, _| known.view == ballot.view);
        writes.entry(ballot).or_default().insert(vote.seat, *vote);
        if self.writes.len() > HEIGHTS_MAX {
            self.writes.pop_first();
        }

        if tools.rng.per_mille(FALSE_DECISIONS)
            && let Some(decision) = self.false_decision(tools, &ballot)
        {
            return vec![say(tools.other(), decision)];
        }
        Vec::new()
    }
}
