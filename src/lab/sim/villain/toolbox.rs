//! Lets a Byzantine member sign arbitrary votes and claims with its own key.
//!
//! Only the voter type in `committee::voter` can sign votes, and it refuses to contradict its
//! earlier votes. To get around that refusal, this module creates a new voter, with no history, for
//! every signature.

use consortium_blocks::Proposal;
use consortium_committee::{
    Ballot, Certificate, Claim, Height, Kind, MemberId, Regency, Seat, SeatSet, StopData, View,
    Vote, Voter,
};
use consortium_crypto::internal::vouch;
use consortium_crypto::{Digest, SecretKey};
use consortium_fsm as fsm;
use consortium_machine::To;
use consortium_replica::Message;

use super::Stage;
use crate::actors::member::Leaving;
use crate::rng::Rng;

/// Expands a destination into a list of receivers. A Byzantine member's broadcasts go only to the
/// other committee members.
pub(super) fn receivers(view: &View, me: MemberId, to: To<MemberId>) -> Vec<MemberId> {
    let seats = view.seats().iter().map(|seat| seat.member);
    match to {
        To::One(member) => vec![member],
        To::Committee | To::Members => seats.filter(|member| *member != me).collect(),
    }
}

/// Returns the output that sends `message` to one member.
pub(super) fn say(to: MemberId, message: Message) -> Leaving {
    Leaving::Send(To::One(to), message)
}

/// A Byzantine strategy that handles one message to one receiver at a time.
pub(super) trait Misbehaviour {
    /// Returns what to send instead when the replica sends a message to one member.
    fn twist(&mut self, tools: &mut Toolbox<'_>, to: MemberId, message: &Message) -> Vec<Leaving>;

    /// Returns what to send when the replica receives a message.
    fn on_message(&mut self, _: &mut Toolbox<'_>, _: &Message) -> Vec<Leaving> {
        Vec::new()
    }

    /// Returns what to send when the member starts or the strategy's timer fires.
    fn wake(&mut self, _: &mut Toolbox<'_>) -> Vec<Leaving> {
        Vec::new()
    }
}

/// A Byzantine member's view, key and random stream.
pub(super) struct Toolbox<'a> {
    pub(super) view: &'a View,
    pub(super) me: MemberId,
    pub(super) rng: &'a mut Rng,
    secret: &'a SecretKey,
}

impl<'a> Toolbox<'a> {
    pub(super) fn new(
        stage: &Stage<'a>,
        view: &'a View,
        secret: &'a SecretKey,
        rng: &'a mut Rng,
    ) -> Self {
        Self {
            view,
            me: stage.me,
            rng,
            secret,
        }
    }

    /// Returns all other members of the committee.
    pub(super) fn others(&self) -> Vec<MemberId> {
        receivers(self.view, self.me, To::Committee)
    }

    pub(super) fn other(&mut self) -> MemberId {
        let others = self.others();
        others[self.rng.index(others.len())]
    }

    pub(super) fn seat(&self) -> Seat {
        let seat = self.view.seat_of(&self.me);
        seat.expect("this Byzantine member must be on the committee")
    }

    pub(super) fn digest(&mut self) -> Digest {
        let words = [(); 4].map(|()| self.rng.next_u64().to_le_bytes());
        let mut digest = Digest::ZERO;
        digest.0.copy_from_slice(words.as_flattened());
        digest
    }

    /// Returns the Byzantine member's consensus key.
    pub(super) fn secret(&self) -> &SecretKey {
        self.secret
    }

    fn voter(&self) -> Voter {
        let voter = Voter::new(self.view, self.secret.clone());
        voter.expect("this Byzantine member must be on the committee")
    }

    /// Signs a vote with any contents.
    pub(super) fn vote(&self, of: Kind, regency: Regency, height: Height, digest: Digest) -> Vote {
        let mut voter = self.voter();
        let signed = match of {
            Kind::Propose => voter.propose(regency, height, digest),
            Kind::Write => voter.write(regency, height, digest),
            Kind::Accept => voter.accept(&vouch(self.writes(regency, height, digest))),
            Kind::Persist => voter.persist(height, digest),
        };
        let (_, vote) = signed.expect("a voter that has not voted yet must not refuse to sign");
        vote.into_inner()
    }

    /// Signs a copy of a vote, with the digest replaced by the given one.
    pub(super) fn revote(&self, vote: &Vote, digest: Digest) -> Vote {
        let Ballot {
            kind,
            regency,
            height,
            ..
        } = vote.ballot;
        self.vote(kind, regency, height, digest)
    }

    /// Returns a WRITE certificate without signatures. That is enough for signing an ACCEPT,
    /// because the signing code does not verify the certificate.
    pub(super) fn writes(&self, regency: Regency, height: Height, digest: Digest) -> Certificate {
        let ballot = Ballot {
            kind: Kind::Write,
            view: self.view.id(),
            regency,
            height,
            digest,
        };
        Certificate {
            ballot,
            signers: SeatSet::default(),
            signatures: Vec::new(),
        }
    }

    /// Signs a leader-change report (STOP-DATA). Returns `None` if its claims are not in canonical
    /// form, because the signing code rejects such claims.
    pub(super) fn stop_data(
        &self,
        regency: Regency,
        base: (Height, Digest),
        timeout_us: u64,
        claims: Vec<Claim>,
    ) -> Option<StopData> {
        let signed = self
            .voter()
            .stop(regency, base, timeout_us, claims, Vec::new());
        signed.ok().map(|(_, data)| data)
    }

    /// Signs `message` again if it carries the Byzantine member's own signature.
    pub(super) fn resigned(&self, message: Message) -> Message {
        let own = self.seat();
        let sign_again = |vote: Vote| {
            if vote.seat == own {
                self.revote(&vote, vote.ballot.digest)
            } else {
                vote
            }
        };

        match message {
            Message::Order(fsm::Message::Propose(vote, payload)) => {
                Message::Order(fsm::Message::Propose(sign_again(vote), payload))
            }
            Message::Order(fsm::Message::Vote(vote)) => {
                Message::Order(fsm::Message::Vote(sign_again(vote)))
            }
            Message::Persist(vote) => Message::Persist(sign_again(vote)),
            Message::Order(fsm::Message::StopData(data, proofs)) if data.seat == own => {
                let base = (data.base, data.base_digest);
                let claims = data.claims.clone();
                let signed = self.stop_data(data.regency, base, data.timeout_us, claims);
                Message::Order(fsm::Message::StopData(signed.unwrap_or(data), proofs))
            }
            other => other,
        }
    }
}

/// Returns another valid proposal for the same height, which is the same on every call.
pub(super) fn rival_of(payload: &fsm::Payload) -> Option<fsm::Payload> {
    let mut proposal = Proposal::from_bytes(&payload.bytes).ok()?;
    proposal.timestamp_us += 1;
    Some(fsm::Payload {
        digest: proposal.digest(),
        bytes: proposal.to_bytes(),
    })
}

/// Returns the vote in `message`, if it contains one.
pub(super) fn vote_of(message: &Message) -> Option<&Vote> {
    match message {
        Message::Order(fsm::Message::Propose(vote, _) | fsm::Message::Vote(vote)) => Some(vote),
        Message::Persist(vote) => Some(vote),
        _ => None,
    }
}

/// Wraps `vote` in a message. Returns `None` for a PROPOSE, which needs a payload.
pub(super) fn as_message(vote: Vote) -> Option<Message> {
    match vote.ballot.kind {
        Kind::Propose => None,
        Kind::Write | Kind::Accept => Some(Message::Order(fsm::Message::Vote(vote))),
        Kind::Persist => Some(Message::Persist(vote)),
    }
}

/// A fixed half of the committee members: those with an even index, or those with an odd one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Half(usize);

impl Half {
    pub(super) fn new(rng: &mut Rng) -> Self {
        Self(rng.index(2))
    }

    pub(super) fn has(self, view: &View, member: MemberId) -> bool {
        let seat = view.seat_of(&member);
        seat.is_some_and(|seat| seat.index() % 2 == self.0)
    }
}
