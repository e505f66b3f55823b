//! Counters for the payloads and connections of the network.
//!
//! Counters never decrease. Rejected connections are counted by reason, not by address or key, so
//! strangers cannot make the set of counters grow.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use super::PeerId;

/// The reason why a connection was not established.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Refusal {
    /// The other end presented a key that we did not expect.
    StrangerKey,
    /// The other end belongs to another chain, or uses another protocol version.
    WrongChain,
    /// The other end did not follow the protocol, which is TLS 1.3 with raw public keys.
    Malformed,
    /// The handshake timed out.
    Timeout,
    /// Too many handshakes were in progress, and this one was the oldest.
    Crowded,
    /// No TCP connection could be made to the address.
    Unreachable,
    /// The other end rejected our key.
    Denied,
    /// The other end closed the connection during the handshake.
    HungUp,
    /// Another process with the same identity is already connected.
    Twin,
}

impl Refusal {
    /// All variants.
    pub const ALL: [Refusal; 9] = [
        Refusal::StrangerKey,
        Refusal::WrongChain,
        Refusal::Malformed,
        Refusal::Timeout,
        Refusal::Crowded,
        Refusal::Unreachable,
        Refusal::Denied,
        Refusal::HungUp,
        Refusal::Twin,
    ];
}

/// One counter for each [`Refusal`].
#[derive(Debug, Default)]
pub(super) struct Refusals([AtomicU64; 9]);

impl Refusals {
    pub(super) fn count(&self, reason: Refusal) {
        self.0[reason as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn read(&self) -> BTreeMap<Refusal, u64> {
        Refusal::ALL
            .into_iter()
            .map(|reason| (reason, self.0[reason as usize].load(Ordering::Relaxed)))
            .collect()
    }
}

/// The live counters of one peer and lane (class of traffic).
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) sent: AtomicU64,
    pub(super) sent_bytes: AtomicU64,
    pub(super) received: AtomicU64,
    pub(super) received_bytes: AtomicU64,
    pub(super) dropped: AtomicU64,
    pub(super) connects: AtomicU64,
    pub(super) failures: AtomicU64,
    pub(super) faults: AtomicU64,
}

pub(super) fn add(counter: &AtomicU64, count: u64) {
    counter.fetch_add(count, Ordering::Relaxed);
}

impl Counters {
    pub(super) fn read(&self, queued: usize) -> LaneStats {
        let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        LaneStats {
            queued,
            sent: get(&self.sent),
            sent_bytes: get(&self.sent_bytes),
            received: get(&self.received),
            received_bytes: get(&self.received_bytes),
            dropped: get(&self.dropped),
            connects: get(&self.connects),
            failures: get(&self.failures),
            faults: get(&self.faults),
        }
    }
}

/// The counters of one peer on one lane (class of traffic).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LaneStats {
    /// The number of payloads that are currently queued.
    pub queued: usize,
    /// The number of payloads written to the socket.
    pub sent: u64,
    /// The size of the sent payloads, excluding frame headers.
    pub sent_bytes: u64,
    /// The number of payloads received.
    pub received: u64,
    /// The size of the received payloads, excluding frame headers.
    pub received_bytes: u64,
    /// The number of payloads dropped because the queue was full or a write failed.
    pub dropped: u64,
    /// The number of times that our connection to the peer was opened, including the first.
    pub connects: u64,
    /// The number of failed attempts to connect to the peer.
    pub failures: u64,
    /// The number of times that we closed the peer's connection because of an invalid frame.
    pub faults: u64,
}

/// The state and counters of one peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerStats {
    /// Whether the connections that carry votes are open in both directions.
    pub up: bool,
    /// The counters for votes and other small, urgent messages.
    pub votes: LaneStats,
    /// The counters for bulk data.
    pub bulk: LaneStats,
}

/// The network's counters since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// The counters of each peer. They are discarded when the peer is removed from the list.
    pub peers: BTreeMap<PeerId, PeerStats>,
    /// The number of rejected incoming connections, by reason. Reasons with a count of zero are
    /// included.
    pub refused: BTreeMap<Refusal, u64>,
    /// The number of failed outgoing connection attempts, by reason. Reasons with a count of zero
    /// are included.
    pub failed: BTreeMap<Refusal, u64>,
}
