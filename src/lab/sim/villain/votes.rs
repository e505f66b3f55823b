//! Byzantine members that vote twice, for wrong digests, in old leader terms or in other members'
//! names.

use std::collections::BTreeMap;

use consortium_committee::{Ballot, Height, Kind, MemberId, Regency, Seat, Vote};
use consortium_crypto::Digest;
use consortium_fsm as fsm;
use consortium_replica::Message;

use super::toolbox::{Half, Misbehaviour, Toolbox, as_message, rival_of, say, vote_of};
use crate::actors::member::Leaving;
use crate::rng::Rng;

/// The number of alternative proposals that an [`Equivocator`] remembers.
const SECONDS_MAX: usize = 64;

/// Sends different proposals to the two halves of the committee, and votes accordingly in each
/// half.
pub(super) struct Equivocator {
    half: Half,
    /// Whether some members receive both proposals, which gives them proof of the equivocation.
    is_open: bool,
    seconds: BTreeMap<(Regency, Height), Digest>,
}

impl Equivocator {
    pub(super) fn new(rng: &mut Rng) -> Self {
        Self {
            half: Half::new(rng),
            is_open: rng.per_mille(500),
            seconds: BTreeMap::new(),
        }
    }

    /// Returns an equivocator that lets some members receive both proposals.
    #[cfg(test)]
    pub(super) fn telling_both() -> Self {
        Self {
            is_open: true,
            ..Self::new(&mut Rng::new(0, 0))
        }
    }

    fn second(
        &mut self,
        tools: &Toolbox<'_>,
        vote: &Vote,
        payload: &fsm::Payload,
    ) -> Option<Message> {
        let payload = rival_of(payload)?;
        if self.seconds.len() == SECONDS_MAX {
            self.seconds.pop_first();
        }
        let place = (vote.ballot.regency, vote.ballot.height);
        self.seconds.insert(place, payload.digest);

        let vote = tools.revote(vote, payload.digest);
        Some(Message::Order(fsm::Message::Propose(vote, payload)))
    }

    /// Returns the conflicting version of a message, for the other half of the members.
    fn other_face(&mut self, tools: &Toolbox<'_>, message: &Message) -> Option<Message> {
        match message {
            Message::Order(fsm::Message::Propose(vote, payload)) if vote.seat == tools.seat() => {
                self.second(tools, vote, payload)
            }
            Message::Order(fsm::Message::Vote(vote)) => {
                let place = (vote.ballot.regency, vote.ballot.height);
                let digest = self.seconds.get(&place)?;
                as_message(tools.revote(vote, *digest))
            }
            _ => None,
        }
    }
}

impl Misbehaviour for Equivocator {
    fn twist(&mut self, tools: &mut Toolbox<'_>, to: MemberId, message: &Message) -> Vec<Leaving> {
        // This also records the second proposal, so it runs for the receivers in both halves.
        let other_face = self.other_face(tools, message);
        let tells_both = self.is_open && tools.rng.per_mille(500);

        let Some(second) = other_face else {
            return vec![say(to, message.clone())];
        };
        if !self.half.has(tools.view, to) {
            vec![say(to, message.clone())]
        } else if tells_both {
            vec![say(to, second), say(to, message.clone())]
        } else {
            vec![say(to, second)]
        }
    }
}

/// Signs each WRITE, ACCEPT and PERSIST vote for two different digests. It either sends one version
/// to each half of the committee, or sends both versions to every member.
pub(super) struct DoubleVoter {
    half: Half,
    tells_both: bool,
}

impl DoubleVoter {
    pub(super) fn new(rng: &mut Rng) -> Self {
        Self {
            half: Half::new(rng),
            tells_both: rng.per_mille(500),
        }
    }
}

impl Misbehaviour for DoubleVoter {
    fn twist(&mut self, tools: &mut Toolbox<'_>, to: MemberId, message: &Message) -> Vec<Leaving> {
        let vote = vote_of(message).filter(|vote| vote.seat == tools.seat());
        // Derive the second digest from the first, so that it is the same for all receivers.
        let another =
            |vote: &Vote| Digest::of(consortium_crypto::Domain::Audit, &vote.ballot.digest.0);
        let second = vote.and_then(|vote| as_message(tools.revote(vote, another(vote))));
        let Some(second) = second else {
            return vec![say(to, message.clone())];
        };

        if self.tells_both {
            vec![say(to, message.clone()), say(to, second)]
        } else if self.half.has(tools.view, to) {
            vec![say(to, second)]
        } else {
            vec![say(to, message.clone())]
        }
    }
}

/// Votes for random digests.
pub(super) struct WrongDigest;

impl Misbehaviour for WrongDigest {
    fn twist(&mut self, tools: &mut Toolbox<'_>, to: MemberId, message: &Message) -> Vec<Leaving> {
        let digest = tools.digest();
        let own = tools.seat();
        let vote = vote_of(message).filter(|vote| vote.seat == own);
        let wrong = vote.and_then(|vote| as_message(tools.revote(vote, digest)));
        vec![say(to, wrong.unwrap_or_else(|| message.clone()))]
    }
}

/// Relabels its votes, STOPs, STOP-DATA and statuses with earlier leader terms.
pub(super) struct Stale;

impl Misbehaviour for Stale {
    fn twist(&mut self, tools: &mut Toolbox<'_>, to: MemberId, message: &Message) -> Vec<Leaving> {
        let back = tools.rng.within(1, 3);
        let old = |regency: Regency| Regency(regency.0.saturating_sub(back));

        let stale = match message {
            Message::Order(fsm::Message::Vote(vote)) => {
                let Ballot {
                    kind,
                    regency,
                    height,
                    digest,
                    ..
                } = vote.ballot;
                as_message(tools.vote(kind, old(regency), height, digest))
            }
            Message::Order(fsm::Message::Stop(stop)) => {
                let regency = old(stop.regency);
                let stop = fsm::Stop { regency, ..*stop };
                Some(Message::Order(fsm::Message::Stop(stop)))
            }
            Message::Order(fsm::Message::StopData(data, proofs)) => {
                let base = (data.base, data.base_digest);
                let claims = data.claims.clone();
                let data = tools.stop_data(old(data.regency), base, data.timeout_us, claims);
                data.map(|data| Message::Order(fsm::Message::StopData(data, proofs.clone())))
            }
            Message::Order(fsm::Message::Status(status)) => {
                let status = fsm::Status {
                    regency: old(status.regency),
                    decided: status.decided.minus(back),
                    certified: status.certified.minus(back),
                    is_question: true,
                    ..*status
                };
                Some(Message::Order(fsm::Message::Status(status)))
            }
            _ => None,
        };

        vec![say(to, stale.unwrap_or_else(|| message.clone()))]
    }
}

/// Sends messages in the names of other committee members, with signatures copied from other
/// messages.
#[derive(Default)]
pub(super) struct Forger {
    /// The latest vote that this member received from another committee member.
    heard: Option<Vote>,
}

impl Forger {
    fn forged(&self, tools: &mut Toolbox<'_>, vote: &Vote) -> Vec<Message> {
        let seat = tools.rng.index(tools.view.seats().len());
        let seat = Seat(u16::try_from(seat).expect("a committee index must fit in u16"));
        let in_name = Vote { seat, ..*vote };

        // Forge two votes. One has the contents of our vote with another member's signature. The
        // other has the contents of that member's vote with our signature.
        let borrowed = self.heard.map(|heard| Vote {
            ballot: vote.ballot,
            ..heard
        });
        let stolen = self.heard.map(|heard| Vote {
            ballot: heard.ballot,
            ..*vote
        });
        let votes = [Some(in_name), borrowed, stolen, self.heard];
        let messages = votes.into_iter().flatten().filter_map(as_message);
        let mut messages: Vec<Message> = messages.collect();

        // Forge a certificate that repeats our signature for every signer.
        let mut certificate =
            tools.writes(vote.ballot.regency, vote.ballot.height, vote.ballot.digest);
        certificate.ballot.kind = Kind::Persist;
        certificate.ballot.regency = Regency(0);
        certificate.signers = (0..tools.view.sizes().q).map(|n| Seat(n as u16)).collect();
        certificate.signatures = vec![vote.signature; tools.view.sizes().q];
        messages.push(Message::Certificate(certificate));

        let regency = vote.ballot.regency.next();
        let view = tools.view.id();
        let stop = fsm::Stop {
            view,
            regency,
            seat,
        };
        messages.push(Message::Order(fsm::Message::Stop(stop)));
        messages
    }
}

impl Misbehaviour for Forger {
    fn twist(&mut self, tools: &mut Toolbox<'_>, to: MemberId, message: &Message) -> Vec<Leaving> {
        let mut said = vec![say(to, message.clone())];
        if let Some(vote) = vote_of(message) {
            let forged = self.forged(tools, vote);
            said.extend(forged.into_iter().map(|message| say(to, message)));
        }
        said
    }

    fn on_message(&mut self, tools: &mut Toolbox<'_>, message: &Message) -> Vec<Leaving> {
        if let Some(vote) = vote_of(message)
            && vote.seat != tools.seat()
        {
            self.heard = Some(*vote);
        }
        Vec::new()
    }
}
