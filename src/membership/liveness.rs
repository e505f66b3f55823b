//! What an overlay believes about a member, which clients also use to choose whom to ask.

/// A member's state according to an overlay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Liveness {
    /// The overlay has no information about the member.
    #[default]
    Unknown,
    /// The member responds.
    Alive,
    /// The member did not respond, but still has time to refute the suspicion.
    Suspect,
    /// The member did not refute a suspicion in time.
    Dead,
    /// The member announced that it was shutting down.
    Left,
}

impl Liveness {
    /// All states.
    pub const ALL: &[Self] = &[
        Self::Unknown,
        Self::Alive,
        Self::Suspect,
        Self::Dead,
        Self::Left,
    ];

    /// Returns the state's name in listings and metrics.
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
