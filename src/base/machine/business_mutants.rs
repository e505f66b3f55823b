//! Deliberate bugs that the business simulator must find. Each one undoes a real fix.
//!
//! A simulated business spans many threads, and with real programs also many processes, so an
//! environment variable selects the bug. Only a build with the `plants` feature reads it.
//!
//! This module is unstable, and is not part of the public API.

/// The environment variable that holds the name of the active bug.
pub const VARIABLE: &str = "CONSORTIUM_PLANT";

/// A bug that can be planted in the code above consensus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// An import asks the members about its keys before it checks that they are not private.
    ImportAsksFirst,
    /// A client replaces a part that holds a former field, although it cannot read that field.
    FormerFieldLost,
    /// A follower does not notice that its key has been replaced.
    ReplacedKeyIgnored,
    /// A desk derives the id of a write from the time at which it first saw the request.
    IdFromClock,
    /// An archive job does not notice that its storage has gone back to an earlier copy.
    ArchiveHole,
    /// `apply` reports a reconnection as progress.
    ReconnectIsProgress,
}

impl Bug {
    /// All bugs.
    pub const ALL: [Self; 6] = [
        Self::ImportAsksFirst,
        Self::FormerFieldLost,
        Self::ReplacedKeyIgnored,
        Self::IdFromClock,
        Self::ArchiveHole,
        Self::ReconnectIsProgress,
    ];

    /// Returns the name that selects this bug in [`VARIABLE`].
    pub fn name(self) -> &'static str {
        match self {
            Self::ImportAsksFirst => "import-asks-first",
            Self::FormerFieldLost => "former-field-lost",
            Self::ReplacedKeyIgnored => "replaced-key-ignored",
            Self::IdFromClock => "id-from-clock",
            Self::ArchiveHole => "archive-hole",
            Self::ReconnectIsProgress => "reconnect-is-progress",
        }
    }

    /// Returns whether this bug is active in this process.
    #[cfg(feature = "plants")]
    pub fn is_planted(self) -> bool {
        std::env::var_os(VARIABLE).is_some_and(|name| name == self.name())
    }

    /// Returns `false`, because the bugs are compiled out of this build.
    #[cfg(not(feature = "plants"))]
    #[inline(always)]
    pub const fn is_planted(self) -> bool {
        false
    }
}
