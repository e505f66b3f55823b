//! Classifies an untrusted hbbft message before the crate decodes it.
//!
//! A message's *topic* is its type, its round and the proposer that it concerns. A correct
//! participant sends one message per topic, which lets the `epoch` module detect duplicates and
//! equivocation. The types here mirror the serde format of `honey_badger::MessageContent` in hbbft
//! 0.1.1, but parsing them neither copies shards nor decodes curve points.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::group::Index;
use super::wire;

/// The height of a Merkle tree for the maximum number of participants.
const PATH_MAX: usize = super::PARTICIPANTS_MAX.ilog2() as usize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Topic {
    pub(super) proposer: Index,
    pub(super) kind: Kind,
    /// The round of binary agreement, or 0 for other messages.
    pub(super) round: u64,
}

/// The message types, named as in the paper and the crate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Value,
    Echo,
    Ready,
    BVal(bool),
    Aux,
    Conf,
    Term,
    Coin,
    Decryption,
}

impl Topic {
    /// Returns the topic of `message`, or `None` if no correct participant would send it.
    pub(super) fn of(message: &[u8], shard_bytes_max: usize) -> Option<Self> {
        let fits = |proof: &Proof| {
            (1..=shard_bytes_max).contains(&proof.shard.len()) && proof.path.len() <= PATH_MAX
        };

        let (proposer, kind, round) = match wire::decode(message)? {
            Message::Decryption(proposer, _) => (proposer, Kind::Decryption, 0),
            Message::Subset(proposer, Step::Broadcast(broadcast)) => match broadcast {
                Broadcast::Value(proof) if fits(&proof) => (proposer, Kind::Value, 0),
                Broadcast::Echo(proof) if fits(&proof) => (proposer, Kind::Echo, 0),
                Broadcast::Value(_) | Broadcast::Echo(_) => return None,
                Broadcast::Ready(_) => (proposer, Kind::Ready, 0),
            },
            Message::Subset(proposer, Step::Agreement(round, vote)) => {
                let kind = match vote {
                    Vote::Estimate(Estimate::BVal(value)) => Kind::BVal(value),
                    Vote::Estimate(Estimate::Aux(_)) => Kind::Aux,
                    Vote::Conf(1..=3) => Kind::Conf,
                    Vote::Term(_) if round == 0 => Kind::Term,
                    Vote::Conf(_) | Vote::Term(_) => return None,
                    Vote::Coin(_) => Kind::Coin,
                };
                (proposer, kind, round)
            }
        };

        Some(Self {
            proposer,
            kind,
            round,
        })
    }
}

/// Rewrites a `Term` message (the sender's final value in binary agreement) to round 0. Returns any
/// other message unchanged.
///
/// The hbbft crate holds back a `Term` until it reaches the round in the message. It may skip that
/// round, or be unable to reach it because the sender has stopped voting. Changing the round is
/// safe, because a decided value is valid in every round.
pub(super) fn with_early_term(message: Bytes) -> Bytes {
    if message.len() < wire::FRAME_BYTES
        && let Some(Message::Subset(proposer, Step::Agreement(_, term @ Vote::Term(_)))) =
            wire::decode(&message)
    {
        return wire::bytes_of(&Message::Subset(proposer, Step::Agreement(0, term)));
    }
    message
}

#[derive(Serialize, Deserialize)]
pub(super) enum Message<'a> {
    Subset(Index, #[serde(borrow)] Step<'a>),
    Decryption(Index, [u64; 6]),
}

#[derive(Serialize, Deserialize)]
pub(super) enum Step<'a> {
    Broadcast(#[serde(borrow)] Broadcast<'a>),
    Agreement(u64, Vote),
}

#[derive(Serialize, Deserialize)]
pub(super) enum Broadcast<'a> {
    Value(#[serde(borrow)] Proof<'a>),
    Echo(#[serde(borrow)] Proof<'a>),
    Ready([u64; 4]),
}

#[derive(Serialize, Deserialize)]
pub(super) struct Proof<'a> {
    #[serde(serialize_with = "serialize_bytes")]
    pub(super) shard: &'a [u8],
    pub(super) index: u64,
    pub(super) path: Vec<[u64; 4]>,
    pub(super) root: [u64; 4],
}

#[derive(Serialize, Deserialize)]
pub(super) enum Vote {
    Estimate(Estimate),
    Conf(u8),
    Term(bool),
    Coin([u64; 12]),
}

#[derive(Serialize, Deserialize)]
pub(super) enum Estimate {
    BVal(bool),
    Aux(bool),
}

fn serialize_bytes<S: serde::Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
    to.serialize_bytes(bytes)
}
