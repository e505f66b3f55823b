//! `/v1/overlay` and `/v1/overlay/events`: the state of the gossip overlay, and user events.
//!
//! A *user event* is a short message that an operator broadcasts to all members, outside the
//! ledger.
//!
//! The responses of both routes are one member's own observations, and a client cannot verify them.
//! The exception is an *accusation*, in which a member signs that a peer did not respond. No
//! response contains a secret key.

use std::collections::BTreeMap;

use consortium_committee::MemberId;
use consortium_crypto::Signature;
use serde::{Deserialize, Serialize};

/// What one member knows about its peers through the gossip overlay.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OverlayStatus {
    /// The member that reports this status.
    pub member: MemberId,
    /// The name of the overlay, for example `swim`.
    pub name: String,
    /// The overlay's capabilities, out of `failure_detection`, `peer_sampling`, `broadcast`,
    /// `observers` and `datagrams`.
    pub offers: Vec<String>,
    /// The keyring for datagrams. The first key is used for encryption.
    pub keys: Vec<KeyEntry>,
    /// This member and all of its peers, in ascending order of ID.
    pub members: Vec<OverlayMember>,
}

impl OverlayStatus {
    /// Creates the value, and leaves its other fields empty.
    pub fn new(member: MemberId, name: String) -> Self {
        Self {
            member,
            name,
            offers: Vec::new(),
            keys: Vec::new(),
            members: Vec::new(),
        }
    }
}

/// Usage statistics for one key of the keyring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct KeyEntry {
    /// The key's ID, as 16 hex digits.
    pub id: String,
    /// The number of datagrams encrypted since the key was installed or the member started.
    pub encrypted: u64,
    /// The number of datagrams decrypted since the key was installed or the member started.
    pub decrypted: u64,
}

impl KeyEntry {
    /// Creates the value from its fields.
    pub fn new(id: String, encrypted: u64, decrypted: u64) -> Self {
        Self {
            id,
            encrypted,
            decrypted,
        }
    }
}

/// A member or an observer, as the overlay sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OverlayMember {
    /// The peer's ID.
    pub id: MemberId,
    /// The peer's display name.
    pub name: String,
    /// The peer's liveness: `unknown`, `alive`, `suspect`, `dead` or `left`.
    pub state: String,
    /// How small messages reach the peer: `datagrams`, `link`, `down`, `other_overlay` or `self`.
    pub route: String,
    /// Whether the overlay has chosen the peer as a neighbour.
    pub neighbour: bool,
    /// The newest incarnation number that the peer has signed.
    pub incarnation: Option<u64>,
    /// The latest round-trip time to the peer, in microseconds.
    pub round_trip_us: Option<u64>,
    /// The tags that the peer publishes about itself.
    pub tags: BTreeMap<String, String>,
    /// The key IDs in the peer's keyring, if it accepts datagrams and has reported them.
    pub keys: Option<Vec<String>>,
    /// Signed statements in which other members report this peer as unresponsive.
    pub accusations: Vec<AccusationEntry>,
}

impl OverlayMember {
    /// Creates the value, and leaves its other fields empty.
    pub fn new(id: MemberId, name: String) -> Self {
        Self {
            id,
            name,
            state: String::new(),
            route: String::new(),
            neighbour: false,
            incarnation: None,
            round_trip_us: None,
            tags: BTreeMap::new(),
            keys: None,
            accusations: Vec::new(),
        }
    }
}

/// A member's signed statement that another member did not respond.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccusationEntry {
    /// The member that made the accusation.
    pub accuser: MemberId,
    /// The incarnation number of the accused member.
    pub incarnation: u64,
    /// The signature of the accuser's identity key.
    pub signature: Signature,
}

/// The most recent user events that a member has received.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UserEvents {
    /// The events in order of arrival.
    pub events: Vec<UserEventEntry>,
    /// The number that the next event will get.
    pub next: u64,
}

impl UserEvents {
    /// Creates the value from its fields.
    pub fn new(events: Vec<UserEventEntry>, next: u64) -> Self {
        Self { events, next }
    }
}

/// A user event that a member has received.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UserEventEntry {
    /// The event's number on the responding member. Numbering restarts at 0 when that member
    /// restarts.
    pub number: u64,
    /// The member that sent the event.
    pub member: MemberId,
    /// The sender's display name.
    pub member_name: String,
    /// The time that the sender claims, in microseconds since the Unix epoch.
    pub time_us: u64,
    /// The name of the event.
    pub name: String,
    /// The payload of the event.
    pub text: String,
}

impl UserEventEntry {
    /// Creates the value, and leaves its other fields empty.
    pub fn new(number: u64, member: MemberId, time_us: u64) -> Self {
        Self {
            number,
            member,
            member_name: String::new(),
            time_us,
            name: String::new(),
            text: String::new(),
        }
    }
}

/// An operator's signed request, which asks a member to broadcast a user event by gossip.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UserEventOrder {
    /// The current time, in microseconds since the Unix epoch.
    pub time_us: u64,
    /// The name of the event.
    pub name: String,
    /// The payload of the event.
    pub text: String,
    /// The signature over the request. The operator must sign with the identity key of the member
    /// that is asked to broadcast the event.
    pub signature: Signature,
}
