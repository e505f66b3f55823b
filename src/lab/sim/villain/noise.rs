//! Byzantine members that send nonsensical, far-future or mutated messages.
//!
//! They give these messages valid signatures whenever they can, so that the messages pass the
//! signature check and exercise the protocol code.

use consortium_blocks::body::BLOCK_BATCHES_MAX;
use consortium_blocks::codec::{self, ENCODED_BYTES_MAX};
use consortium_blocks::{BatchRef, Body, FORMAT_VERSION, Proposal};
use consortium_committee::{Height, Kind, MemberId, Regency};
use consortium_fsm as fsm;
use consortium_machine::{Span, To};
use consortium_replica::{DIGESTS_MAX, Message};

use super::toolbox::{Misbehaviour, Toolbox, as_message, say, vote_of};
use crate::actors::member::Leaving;

/// How far in the future a flooding member's messages can be. Their heights and leader terms exceed
/// the current ones by at most this number.
const FAR: u64 = 1_000_000_000;
/// The interval between floods.
const EVERY: Span = Span::from_ms(50);

/// Accompanies each vote with a message that has extreme or invalid fields.
pub(super) struct Garbler;

impl Garbler {
    fn height(tools: &mut Toolbox<'_>, near: Height) -> Height {
        let edges = [1, u64::MAX, u64::MAX - 1, near.0, near.0.saturating_add(1)];
        Height(edges[tools.rng.index(edges.len())])
    }

    fn proposal(tools: &mut Toolbox<'_>, regency: Regency, height: Height) -> Message {
        let named = BatchRef::Named(tools.digest());
        let batches = match tools.rng.below(4) {
            0 => Vec::new(),
            1 => vec![named.clone(), named],
            2 => vec![BatchRef::Inline(vec![7; 40].into())],
            _ => vec![named; BLOCK_BATCHES_MAX + 1],
        };
        let proposal = Proposal {
            version: [FORMAT_VERSION, 0, u8::MAX][tools.rng.index(3)],
            chain: *tools.view.chain(),
            view: tools.view.id(),
            height,
            timestamp_us: [0, 1, u64::MAX][tools.rng.index(3)],
            is_sealed: tools.rng.per_mille(500),
            body: Body::Transactions(batches),
            carried: None,
        };

        let payload = fsm::Payload {
            digest: proposal.digest(),
            bytes: proposal.to_bytes(),
        };
        let vote = tools.vote(Kind::Propose, regency, height, payload.digest);
        Message::Order(fsm::Message::Propose(vote, payload))
    }

    fn garbage(tools: &mut Toolbox<'_>, regency: Regency, near: Height) -> Message {
        let height = Self::height(tools, near);
        let digest = tools.digest();
        match tools.rng.below(9) {
            0 | 1 => Self::proposal(tools, regency, height),
            2 => Self::proposal(tools, regency, near.next()),
            3 => {
                let kind = [Kind::Propose, Kind::Write, Kind::Accept][tools.rng.index(3)];
                let vote = tools.vote(kind, Regency(u64::MAX), height, digest);
                Message::Order(fsm::Message::Vote(vote))
            }
            4 => Message::Persist(tools.vote(Kind::Persist, Regency(0), height, digest)),
            5 => Message::Held(Vec::new()),
            6 => Message::Fetch(vec![digest; DIGESTS_MAX + 1]),
            7 => Message::Order(fsm::Message::Fetch(height, digest)),
            _ => {
                let claims = (1..=100).map(|height| consortium_committee::Claim {
                    height: Height(height),
                    kind: consortium_committee::ClaimKind::Decided,
                    lock: consortium_committee::Lock { regency, digest },
                });
                let next = regency.next();
                let none = (Height(0), digest);
                let data = tools.stop_data(next, none, u64::MAX, claims.collect());
                let data = data
                    .expect("the reported votes must be sorted and from an earlier leader term");
                Message::Order(fsm::Message::StopData(data, Vec::new()))
            }
        }
    }
}

impl Misbehaviour for Garbler {
    fn twist(&mut self, tools: &mut Toolbox<'_>, to: MemberId, message: &Message) -> Vec<Leaving> {
        let mut said = vec![say(to, message.clone())];
        if let Some(vote) = vote_of(message) {
            let garbage = Self::garbage(tools, vote.ballot.regency, vote.ballot.height);
            said.push(say(to, garbage));
        }
        said
    }
}

/// Tries to exhaust the receivers' memory. It sends votes for distant heights and leader terms, and
/// requests and acknowledgements for data that does not exist.
#[derive(Default)]
pub(super) struct Flooder {
    /// The leader term and height of its replica's latest vote.
    place: (Regency, Height),
}

impl Flooder {
    fn flood(&self, tools: &mut Toolbox<'_>) -> Vec<Message> {
        let (regency, height) = self.place;
        let far = tools.rng.within(1, FAR);
        let above = height.plus(far);
        let later = Regency(regency.0.saturating_add(far));
        let digest = tools.digest();

        let votes = [
            tools.vote(Kind::Write, regency, above, digest),
            tools.vote(Kind::Accept, later, height.next(), digest),
            tools.vote(Kind::Accept, later, above, digest),
            tools.vote(Kind::Write, later, height.next(), digest),
            tools.vote(Kind::Persist, Regency(0), above, digest),
        ];
        let mut flood: Vec<Message> = votes.into_iter().filter_map(as_message).collect();

        let view = tools.view.id();
        let seat = tools.seat();
        let stop = fsm::Stop {
            view,
            regency: later,
            seat,
        };
        let status = fsm::Status {
            view,
            regency: later,
            is_synchronised: tools.rng.per_mille(500),
            decided: above,
            certified: Height(u64::MAX),
            is_question: tools.rng.per_mille(500),
        };
        let none = (Height(0), digest);
        let data = tools.stop_data(later, none, u64::MAX, Vec::new());
        let data = data.expect("a leader-change message that reports no blocks must be valid");

        flood.extend([
            Message::Order(fsm::Message::Stop(stop)),
            Message::Order(fsm::Message::Status(status)),
            Message::Order(fsm::Message::StopData(data, Vec::new())),
            Message::Order(fsm::Message::Fetch(above, digest)),
            Message::Request(above),
            Message::Held((0..8).map(|_| tools.digest()).collect()),
            Message::Fetch((0..8).map(|_| tools.digest()).collect()),
        ]);
        flood
    }
}

impl Misbehaviour for Flooder {
    fn twist(&mut self, _: &mut Toolbox<'_>, to: MemberId, message: &Message) -> Vec<Leaving> {
        if let Some(vote) = vote_of(message) {
            self.place = (vote.ballot.regency, vote.ballot.height);
        }
        vec![say(to, message.clone())]
    }

    fn wake(&mut self, tools: &mut Toolbox<'_>) -> Vec<Leaving> {
        let mut said = vec![Leaving::Wake(EVERY, 0)];
        for other in tools.others() {
            let flood = self.flood(tools);
            said.extend(flood.into_iter().map(|message| say(other, message)));
        }
        said
    }
}

/// Changes a few bytes of its messages, and signs them again if the signature is its own.
pub(super) struct Mutator;

impl Mutator {
    fn mutated(tools: &mut Toolbox<'_>, message: &Message) -> Vec<u8> {
        let mut bytes = message.to_bytes().to_vec();
        for _ in 0..tools.rng.within(1, 3) {
            // Prefer to change bytes near the start of the message, where its numeric fields are.
            let reach = if tools.rng.per_mille(700) {
                bytes.len().min(120)
            } else {
                bytes.len()
            };
            let index = tools.rng.index(reach);
            bytes[index] = match tools.rng.below(4) {
                0 => bytes[index].wrapping_add(1),
                1 => bytes[index].wrapping_sub(1),
                2 => bytes[index] ^ (1 << tools.rng.below(8)),
                _ => u8::try_from(tools.rng.below(256)).expect("a number below 256 must fit in u8"),
            };
        }
        bytes
    }
}

impl Misbehaviour for Mutator {
    fn twist(&mut self, tools: &mut Toolbox<'_>, to: MemberId, message: &Message) -> Vec<Leaving> {
        let mut said = Vec::new();
        let is_mutated = tools.rng.per_mille(400);
        if is_mutated {
            let bytes = Self::mutated(tools, message);
            said.push(match codec::decode(&bytes, ENCODED_BYTES_MAX) {
                Ok(mutated) => say(to, tools.resigned(mutated)),
                Err(_) => Leaving::Bytes(To::One(to), message.lane(), bytes.into()),
            });
        }

        if !is_mutated || tools.rng.per_mille(500) {
            said.push(say(to, message.clone()));
        }
        said
    }
}
