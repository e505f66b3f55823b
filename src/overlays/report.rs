//! Types in which an overlay reports its capabilities, its peers and its metrics.
//!
//! Reports are one member's local, weakly consistent opinion. They never affect the chain.

use consortium_committee::MemberId;
use consortium_machine::Span;
use consortium_membership::Liveness;

use super::Tags;

/// An overlay's capabilities. Outside this crate, start from the default and set fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Offers {
    /// The overlay probes members, so it detects one that hangs while its link stays up.
    pub failure_detection: bool,
    /// The overlay implements [`super::Overlay::sample`].
    pub peer_sampling: bool,
    /// The overlay delivers [`super::OverlayInput::Broadcast`] to every listed member.
    pub broadcast: bool,
    /// Broadcasts also reach observers. See [`super::Notice::Observers`].
    pub observers: bool,
    /// Some messages may be sent as datagrams, so the node opens a UDP socket.
    pub datagrams: bool,
}

impl Offers {
    /// Returns whether the overlay has no capability other than broadcast. The connection handshake
    /// omits the name of such an overlay.
    pub fn is_plain(mut self) -> bool {
        self.broadcast = false;
        self == Self::default()
    }

    /// Returns the names of the capabilities that are set.
    pub fn names(self) -> Vec<&'static str> {
        let all = [
            ("failure_detection", self.failure_detection),
            ("peer_sampling", self.peer_sampling),
            ("broadcast", self.broadcast),
            ("observers", self.observers),
            ("datagrams", self.datagrams),
        ];
        let set = all.into_iter().filter(|(_, is_set)| *is_set);
        set.map(|(name, _)| name).collect()
    }
}

/// An overlay's knowledge of one peer. Outside this crate, start from the default and set fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerReport {
    /// The peer's state.
    pub liveness: Liveness,
    /// The latest incarnation that the peer signed.
    pub incarnation: Option<u64>,
    /// The tags that the peer published.
    pub tags: Tags,
    /// The most recent round-trip time to the peer.
    pub round_trip: Option<Span>,
}

/// An overlay's neighbours and metrics. Outside this crate, start from the default and set fields.
///
/// Metric names use `snake_case` and end in their unit. They become metric labels, and fields in
/// the periodic statistics log line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OverlayReport {
    /// The peers that the overlay has chosen to talk to, such as an active view. Empty if it talks
    /// to all members.
    pub neighbours: Vec<MemberId>,
    /// Values that only increase, for example `("probes", 17)`.
    pub counters: Vec<(&'static str, u64)>,
    /// Current values, for example `("probe_timeout_us", 1_100)`.
    pub gauges: Vec<(&'static str, u64)>,
    /// The distinct peers that a peer sampler holds, in the order in which the host should link to
    /// them. It is `None` if the overlay leaves the choice of links to its host.
    pub ranking: Option<Vec<MemberId>>,
}
