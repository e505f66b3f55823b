//! Pluggable consensus: the [`Engine`] trait, its registry and the built-in engines.
//!
//! A committee orders and certifies blocks, and a *group engine* then lets the whole membership
//! confirm them. The *host*, usually the replica, submits [`Item`]s, each at a *place* (a block
//! height). The engine exchanges messages with its peers and *emits* the items that are agreed.
//!
//! An engine is a state machine without I/O. The host performs its outputs in order, and makes a
//! saved record durable before it performs any later output. After a restart, the engine emits
//! again whatever was agreed above [`EngineSetup::emitted`].
//!
//! Every engine must guarantee the following:
//! - Items are emitted in ascending order of place. An emitted item also finalizes any places
//!   skipped before it, so each place is finalized exactly once.
//! - An emission is never revoked.
//! - Every emitted item was submitted by some host.
//!
//! An engine that [agrees](Engine::agrees) runs for one view (epoch). The last item that it emits
//! is the block that ends the view, and the next engine starts above that block with the new member
//! list. [`EngineSetup::chain`] identifies the view. The engine signs with identity keys, because
//! only committee members have current consensus keys. Its host guarantees the following:
//! - All items that a correct host submits lie on one chain, even across restarts. Places may have
//!   gaps, which can differ between hosts. The newest item eventually reaches every correct host,
//!   and is submitted again after a restart.
//! - Messages can be lost, so the engine must retransmit while a place is undecided.
//! - The engine need not help a member that lags. Once more than f members report that they emitted
//!   an item, the host creates a new engine above it, with the existing journal.

mod certified;
mod choice;
#[cfg(any(test, feature = "lab"))]
pub mod conformance;
#[cfg(feature = "hbbft")]
pub mod honeybadger;
mod mod_smart;
mod quorum_broadcast;
mod registry;
pub mod snowball;
mod voting;

use std::sync::Arc;

use bytes::Bytes;
use consortium_committee::MemberId;
use consortium_crypto::{Digest, PublicKey, SecretKey, Verifier};
use consortium_machine::{Span, Time, To};

pub use self::certified::{Conflict, PAYLOAD_BYTES_MAX, RECENT_PLACES_MAX};
pub use self::choice::{ChoiceError, EngineChoice};
pub use self::quorum_broadcast::FinishedRound;
pub use self::registry::{EngineRegistration, EngineRegistry, EngineRegistryError, engines};

/// A value to agree on. It consists of an opaque payload, such as a block's certificate, and a
/// digest that identifies the value, such as the block's digest.
///
/// An engine treats two payloads with the same digest as the same item, because one block can have
/// several valid certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The item's position in the sequence, which is a block height.
    pub place: u64,
    /// The digest of what the payload represents. For a certificate, this is the block's digest.
    pub digest: Digest,
    /// The payload, which the engine does not interpret.
    pub payload: Bytes,
}

/// An input to an engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EngineInput {
    /// The host (the replica that drives the engine) is ready. The engine starts, or resumes from
    /// its journal.
    Start,
    /// The replica has validated this item, usually a certified block, and wants it to be agreed.
    Submit(Item),
    /// A message from another participant.
    Message {
        /// The sender, as authenticated by the link.
        from: MemberId,
        /// The message, which has not been validated.
        bytes: Bytes,
    },
    /// A timer expired. It is harmless to deliver this late.
    Timer(u64),
}

/// An action that an engine requests. The replica performs actions in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EngineOutput {
    /// Append a record to the journal, and make it durable before performing any later action.
    Save(JournalRecord),
    /// Send a message.
    Send {
        /// One participant, or [`To::Members`] for all others.
        to: To<MemberId>,
        /// The encoded message.
        bytes: Bytes,
    },
    /// Start a timer, replacing any running timer with the same id.
    Arm {
        /// The timer's id, chosen by the engine.
        timer: u64,
        /// The delay until the timer expires.
        after: Span,
    },
    /// Cancel the timer with this id.
    Cancel(u64),
    /// An item is irrevocably agreed.
    Emit(Agreed),
    /// The engine detected a protocol violation.
    Fault(EngineFault),
}

/// A record in an engine's journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalRecord {
    /// The replica may delete the record once it has durably stored an agreed item at this height
    /// or above. Use `u64::MAX` to keep the record forever.
    pub place: u64,
    /// The data that the engine gets back in [`EngineSetup::journal`] after a restart.
    pub bytes: Bytes,
}

/// The engine's output: an agreed item, usually a certified block. It also finalizes every height
/// between the previous agreed item and this one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Agreed {
    /// The lowest block height that this item finalizes, which is one above the previous agreed
    /// item.
    pub from: u64,
    /// The agreed item. Its height is the highest one that is finalized.
    pub item: Item,
}

/// Misbehaviour that an engine detected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineFault {
    /// The participant at fault. It is `None` if the evidence shows that several participants are
    /// faulty, as with a fork.
    pub who: Option<MemberId>,
    /// The kind of misbehaviour.
    pub what: EngineFaultKind,
    /// A proof in the engine's own format, or empty if there is none.
    pub evidence: Bytes,
}

/// The kinds of misbehaviour that engines detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EngineFaultKind {
    /// Two different items exist at one height, so more than f committee members are faulty and the
    /// view cannot continue. The engine emits nothing above that height.
    DeadView,
    /// A participant sent contradictory messages.
    Equivocation,
    /// A message that no correct participant would send.
    BadMessage,
}

/// The finality guarantee of an engine's decisions. It affects only the responses and proofs that
/// clients get, and how a new member bootstraps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finality {
    /// Deterministic finality: the certificate proves the decision to anyone.
    Certificate,
    /// The decision is wrong with a bounded probability.
    Probabilistic {
        /// The probability is at most `2^-error_bits`.
        error_bits: u32,
    },
}

/// A member that takes part in an engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Participant {
    /// The member's id.
    pub id: MemberId,
    /// The key that the member signs with. Without one it cannot vote, but still counts towards n.
    pub key: Option<PublicKey>,
}

/// The last agreed item that the replica has durably stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The item's block height. Height 0 is the genesis block.
    pub place: u64,
    /// The digest of the emitted item.
    pub digest: Digest,
}

/// The arguments for creating an engine.
#[derive(Clone, Debug)]
pub struct EngineSetup {
    /// Identifies the chain and view. Every signature of the engine must cover it.
    pub chain: Digest,
    /// The participants, sorted by id and without duplicates.
    pub participants: Vec<Participant>,
    /// This participant, or `None` for an engine that only observes and does not vote.
    pub me: Option<MemberId>,
    /// This participant's signing key, for engines that sign.
    pub secret: Option<SecretKey>,
    /// The scheme used to verify signatures.
    pub verifier: Verifier,
    /// The seed for all of the engine's randomness, chosen by the replica.
    pub seed: [u8; 32],
    /// The last agreed item that the replica has durably stored. The engine resumes above it.
    pub emitted: Mark,
    /// Every saved record that the replica has not deleted, in order.
    pub journal: Vec<Bytes>,
}

/// A failure to create an engine.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MakeError {
    /// The engine is built into the replica and can only order within the committee.
    #[error("engine '{name}' is built into the replica and can only be the committee engine")]
    BuiltIn {
        /// The engine's name.
        name: &'static str,
    },
    /// The participants are not sorted by id, or contain a duplicate.
    #[error("participants must be sorted by id, without duplicates")]
    Participants,
    /// The setup does not meet a requirement of the engine.
    #[error("engine '{name}' needs {what}")]
    Missing {
        /// The engine's name.
        name: &'static str,
        /// The requirement.
        what: &'static str,
    },
    /// A journal record cannot be decoded.
    #[error("cannot decode record {index} of the engine's journal")]
    Journal {
        /// The record's index in the journal.
        index: usize,
    },
}

/// A consensus protocol that turns submitted items into one sequence on which all participants
/// agree. The [module documentation](self) describes the contract.
pub trait Engine: Send {
    /// Returns the name under which the engine is registered.
    fn name(&self) -> &'static str;

    /// Returns the finality guarantee of the engine's decisions.
    fn finality(&self) -> Finality;

    /// Returns whether the engine is CPU-intensive, in which case the node runs it on its own
    /// thread.
    fn is_heavy(&self) -> bool {
        false
    }

    /// Processes one input at time `now` and appends the resulting actions to `out`.
    ///
    /// This must not fail or block. An invalid message is ignored and counted, or reported as a
    /// fault.
    fn handle(&mut self, now: Time, input: EngineInput, out: &mut Vec<EngineOutput>);

    /// Returns the number of inputs that were ignored.
    fn ignored(&self) -> u64;

    /// Gives the engine a function that validates items from other participants. This is called
    /// before the engine starts.
    ///
    /// The local replica validates its own items before it submits them. An engine that never
    /// outputs an item received from a peer can therefore keep the default implementation.
    fn judge_by(&mut self, judge: ItemJudge) {
        drop(judge);
    }

    /// Returns whether the engine reaches agreement with its peers before it emits. If so, the
    /// replica follows the contract in the module documentation.
    ///
    /// Otherwise the replica creates the engine only once, when the process starts. The engine gets
    /// the founders as its participants, and no signing key. The replica then submits the
    /// certificate of each block that it has executed.
    fn agrees(&self) -> bool {
        false
    }

    /// Passes the engine its parameters before it starts. They follow the engine's name in the
    /// genesis document. For example, `snowball:k=20,beta=12` gives two pairs.
    ///
    /// # Errors
    ///
    /// Returns a message that names the invalid parameter and its allowed values.
    fn configure(&mut self, parameters: &[(&str, &str)]) -> Result<(), String> {
        match parameters.first() {
            Some((name, _)) => Err(format!("it has no parameters, so remove '{name}'")),
            None => Ok(()),
        }
    }

    /// Returns a description of the engine's assumptions, guarantees and costs for users.
    fn profile(&self) -> Option<EngineProfile> {
        None
    }

    /// Estimates the memory used for undecided heights. The conformance suite checks that it is
    /// bounded.
    fn held_bytes(&self) -> usize {
        0
    }
}

/// A short description of an engine, as printed by `consortium engines`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EngineProfile {
    /// The engine's assumptions about members and the network.
    pub needs: &'static str,
    /// What happens if a committee certifies two blocks at one height.
    pub gives: &'static str,
    /// The messages and communication steps per block.
    pub costs: &'static str,
}

/// Decides whether a correct replica could have submitted an item. The result must depend only on
/// the item, so that all participants get the same one.
pub type ItemJudge = Arc<dyn Fn(&Item) -> bool + Send + Sync>;

/// The roles for which an engine can be chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EngineRoles {
    /// Whether the engine can be used to confirm the committee's blocks for all members (as the
    /// group engine).
    pub gates_group: bool,
    /// Whether the engine can be used to order proposals within the committee (as the committee
    /// engine).
    pub orders_committee: bool,
}

/// An engine that a genesis document can select by name.
#[derive(Debug)]
pub struct EnginePlugin {
    /// The engine's name, made of lower-case letters, digits and hyphens.
    pub name: &'static str,
    /// A one-line description for users.
    pub about: &'static str,
    /// The roles for which it can be chosen.
    pub roles: EngineRoles,
    /// Returns the finality for a number of participants, with default parameters.
    pub finality: fn(usize) -> Finality,
    /// Creates an instance of the engine.
    pub make: fn(EngineSetup) -> Result<Box<dyn Engine>, MakeError>,
}

#[cfg(test)]
mod tests;
