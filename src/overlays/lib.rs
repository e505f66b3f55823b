//! The gossip overlays, which connect the members on the certified list.
//!
//! An [`Overlay`] takes the list of members, tracks which of them are reachable, and broadcasts
//! messages to them. Overlays are state machines without I/O, and other crates can add their own
//! through [`OverlayRegistration`].
//!
//! Invariants:
//! - An overlay may suspect listed members, but it never adds a member to the list. Tested by
//!   `who_is_not_listed_is_neither_heard_nor_suspected_nor_sent_to`.
//! - Relayed messages are signed with their author's identity key and verified by each receiver.
//!   Tested by `a_message_is_delivered_once_and_only_for_its_signer`.

pub mod basalt;
pub mod brahms;
mod budget;
mod choice;
pub mod directory;
mod envelope;
mod full_gossip;
pub mod hyparview;
mod notice;
pub mod plumtree;
mod registry;
mod report;
pub mod sampling;
pub mod swim;
mod user_event;

use bytes::Bytes;
use consortium_committee::MemberId;
use consortium_crypto::{Digest, PublicKey, SecretKey, Verifier};
use consortium_machine::{Span, Time};
use consortium_membership::{Accusation, Liveness};

pub use self::choice::{OverlayChoice, OverlayChoiceError};
pub use self::envelope::{CONTENT_BYTES_MAX, ENVELOPE_BYTES_MAX};
pub use self::notice::{Notice, OverlayParameter, TAGS_BYTES_MAX, TAGS_MAX, Tags, TagsError};
pub use self::registry::{OverlayRegistration, OverlayRegistry, OverlayRegistryError, overlays};
pub use self::report::{Offers, OverlayReport, PeerReport};
pub use self::user_event::{UserEvent, UserEventError};

/// An input to an overlay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OverlayInput {
    /// The certified list of members. It is the first input, and is sent again on every change.
    Members(Vec<(MemberId, PublicKey)>),
    /// A new link to this member is up (`true`), or its last link went down (`false`). All links
    /// start as down. The overlay ignores this input for a member that is not on its list, so send
    /// it again once the member has been added.
    Reachable(MemberId, bool),
    /// Broadcast these bytes to every member on the membership list. They are not delivered
    /// locally.
    Broadcast(Bytes),
    /// A message arrived over a link or as a datagram.
    Message {
        /// The sender, as authenticated by the transport.
        from: MemberId,
        /// The message, which has not been validated.
        bytes: Bytes,
    },
    /// A timer expired. It is harmless to deliver this late.
    Timer(u64),
}

/// An action that an overlay requests. The program that runs the overlay (its host) performs
/// actions in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OverlayOutput {
    /// Send a message to one peer.
    Send {
        /// The recipient.
        to: MemberId,
        /// The encoded message.
        bytes: Bytes,
    },
    /// Start a timer, replacing any running timer with the same id.
    Arm {
        /// The timer's id, chosen by the overlay.
        timer: u64,
        /// The delay until the timer expires.
        after: Span,
    },
    /// Cancel the timer with this id.
    Cancel(u64),
    /// Deliver another member's broadcast to the caller. The author is on the membership list, the
    /// signature is valid, and each broadcast is delivered only once.
    Deliver {
        /// The member that made the broadcast.
        origin: MemberId,
        /// The broadcast's content.
        bytes: Bytes,
    },
    /// The overlay considers this member unreachable.
    Suspect(MemberId),
    /// A suspected member is reachable again.
    Trust(MemberId),
    /// A member violated the protocol. Reported at most once per [`FAULT_EVERY`] for each member.
    Fault(OverlayFault),
}

/// Misbehaviour that an overlay detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OverlayFault {
    /// The member at fault: the direct sender, or the message's author if the signature proves that
    /// the author is responsible.
    pub who: MemberId,
    /// The kind of misbehaviour.
    pub what: OverlayFaultKind,
}

/// The kinds of misbehaviour that overlays detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OverlayFaultKind {
    /// A message that no correct member would send.
    BadMessage,
    /// An invalid signature.
    BadSignature,
    /// The member exceeded a rate limit.
    Flood,
}

/// The minimum interval between fault reports about one member. Every fault is still counted.
pub const FAULT_EVERY: Span = Span::from_ms(10_000);

/// The maximum size of a message sent as a datagram. Larger messages use the TLS link.
pub const DATAGRAM_BYTES_MAX: usize = 1_300;

/// The maximum size of the state that an overlay persists. A larger state is not written.
pub const KEPT_BYTES_MAX: usize = 1 << 20;

/// Counters of an overlay's activity since it was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OverlayStats {
    /// Messages that the overlay has asked its caller to send.
    pub sent: u64,
    /// Broadcasts delivered locally.
    pub delivered: u64,
    /// Duplicate messages received.
    pub repeated: u64,
    /// Messages dropped because a limit was reached.
    pub dropped: u64,
    /// Messages rejected because they were invalid or their sender is not on the membership list.
    pub refused: u64,
}

/// The arguments for creating an overlay.
#[derive(Clone, Debug)]
pub struct OverlaySetup {
    /// The chain id, which every signature of the overlay covers.
    pub chain: Digest,
    /// This member's identity key.
    pub identity: SecretKey,
    /// The signature scheme used to verify messages.
    pub verifier: Verifier,
    /// The seed for all of the overlay's randomness, chosen by the program that runs it.
    pub seed: [u8; 32],
    /// The initial message counter. It must exceed every counter that this member has ever signed,
    /// because peers drop a reused counter as a duplicate. The node uses its start time, in
    /// milliseconds since the Unix epoch, shifted left by 20 bits. That needs no stored state, so
    /// it works even after the disk is lost.
    pub first_counter: u64,
}

/// A protocol that tracks which members are reachable and broadcasts messages to all listed
/// members.
///
/// The *host*, which is the program that runs the overlay, creates it, calls [`Overlay::set`] for
/// each configured parameter, passes any [`Notice`]s, and then passes the first list. The methods
/// with default implementations are optional.
pub trait Overlay: Send {
    /// Returns the name under which the overlay is registered.
    fn name(&self) -> &'static str;

    /// Processes one input at time `now` and appends the resulting actions to `out`.
    ///
    /// This must not fail or block. Invalid messages are dropped and counted.
    fn handle(&mut self, now: Time, input: OverlayInput, out: &mut Vec<OverlayOutput>);

    /// Returns the overlay's counters.
    fn stats(&self) -> OverlayStats;

    /// Returns the overlay's capabilities. They must not change after its parameters are set.
    fn offers(&self) -> Offers {
        Offers {
            broadcast: true,
            ..Offers::default()
        }
    }

    /// Returns the parameters that can be configured.
    fn parameters(&self) -> Vec<OverlayParameter> {
        Vec::new()
    }

    /// Sets one of [`Overlay::parameters`] to a value in its range. This is called before any input
    /// or notice.
    fn set(&mut self, _name: &str, _value: u64) {}

    /// Processes one notice at time `now`, in the same way as [`Overlay::handle`].
    fn notice(&mut self, _now: Time, _notice: Notice, _out: &mut Vec<OverlayOutput>) {}

    /// Returns whether this outgoing message may be sent as a datagram, which can be lost or
    /// reordered even while the link is up.
    ///
    /// The program that runs the overlay still uses the link if the message exceeds
    /// [`DATAGRAM_BYTES_MAX`] or if datagrams do not get through. That program authenticates each
    /// datagram's chain, sender and receiver, and drops replays. Messages from both transports
    /// arrive as [`OverlayInput::Message`].
    fn is_datagram(&self, _bytes: &[u8]) -> bool {
        false
    }

    /// Returns the overlay's knowledge of a member or observer, which may be this member. Returns
    /// `None` if the overlay does not track that peer.
    fn peer(&self, _id: &MemberId) -> Option<PeerReport> {
        None
    }

    /// Returns the overlay's current neighbours and its own metrics.
    fn report(&self) -> OverlayReport {
        OverlayReport::default()
    }

    /// Returns up to `count` distinct random peers that are believed to be alive, excluding this
    /// member.
    fn sample(&mut self, _count: usize) -> Vec<MemberId> {
        Vec::new()
    }

    /// Returns the state to persist, if it changed since the last call. The program that runs the
    /// overlay passes the state back as [`Notice::Kept`] after a restart. The state may be at most
    /// [`KEPT_BYTES_MAX`] bytes. This method is only called periodically, so a crash can lose the
    /// latest state.
    fn take_kept(&mut self) -> Option<Bytes> {
        None
    }

    /// Returns the signed accusations that the member `id` has not yet refuted. Each accusation
    /// states that `id` did not respond. The result has at most one accusation per accuser, and
    /// only from accusers on the membership list.
    fn accusations(&self, _id: &MemberId) -> Vec<Accusation> {
        Vec::new()
    }
}

/// An overlay that can be selected by name in a node's configuration.
#[derive(Debug)]
pub struct OverlayPlugin {
    /// The overlay's name, made of lower-case letters, digits and hyphens.
    pub name: &'static str,
    /// A one-line description for users.
    pub about: &'static str,
    /// Creates an instance of the overlay.
    pub make: fn(OverlaySetup) -> Box<dyn Overlay>,
}

#[cfg(test)]
mod tests;
