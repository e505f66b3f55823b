//! What an overlay says of itself and of others when it is asked.
//!
//! Out: what it offers, what it knows of each member, its neighbours and counters.
//! Holds: all of it is weakly consistent and decides nothing on the chain.
//! Elsewhere: what the chain certifies (`list`), signed evidence (`envelope`).

use super::Tags;
use crate::committee::MemberId;
use crate::machine::Span;

/// What an overlay can do. Outside this crate, begin with the default and set fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Offers {
    /// It probes members, and so notices one that is silent while its link stands.
    pub failure_detection: bool,
    /// It answers [`super::Overlay::sample`].
    pub peer_sampling: bool,
    /// It spreads [`super::OverlayInput::Broadcast`] to every listed member.
    pub broadcast: bool,
    /// Its broadcasts reach observers too, see [`super::Notice::Observers`].
    pub observers: bool,
    /// Some of its messages may travel as datagrams, so the host opens a socket for them.
    pub datagrams: bool,
}

impl Offers {
    /// Whether it does nothing but broadcast. Such an overlay is not named in handshakes, so it is
    /// heard by members of every release.
    pub(crate) fn is_plain(mut self) -> bool {
        self.broadcast = false;
        self == Self::default()
    }

    /// The names of the fields that are set.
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

/// How a member stands with an overlay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Liveness {
    /// Nothing was heard of it.
    #[default]
    Unknown,
    /// It answers.
    Alive,
    /// It did not answer, and has time to say that it lives.
    Suspect,
    /// That time is over.
    Dead,
    /// It said that it stops.
    Left,
}

impl Liveness {
    /// Every state.
    pub const ALL: &[Self] = &[
        Self::Unknown,
        Self::Alive,
        Self::Suspect,
        Self::Dead,
        Self::Left,
    ];

    /// Its word in lists and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Dead => "dead",
            Self::Left => "left",
        }
    }
}

/// What an overlay knows of one member. Outside this crate, begin with the default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PeerReport {
    /// How it stands.
    pub liveness: Liveness,
    /// The newest incarnation that it signed.
    pub incarnation: Option<u64>,
    /// What it says of itself.
    pub tags: Tags,
    /// The last round trip to it.
    pub round_trip: Option<Span>,
}

/// What an overlay says of itself. Outside this crate, begin with the default.
///
/// Names are lower-case words with underscores, the unit last; they become labels of metrics and
/// fields of the regular line of statistics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OverlayReport {
    /// Those whom it talks to by choice: an active view, a sampler's view. None where all are.
    pub neighbours: Vec<MemberId>,
    /// Numbers that only rise: `("probes", 17)`.
    pub counters: Vec<(&'static str, u64)>,
    /// Numbers of this moment: `("probe_timeout_us", 1_100)`.
    pub gauges: Vec<(&'static str, u64)>,
}
