//! Time stamps for an archive, which keep its proofs good after the signing keys have leaked.
//!
//! A certificate shows that a quorum's keys signed a block, but not when. A [`Stamper`] therefore
//! has an RFC 3161 authority stamp a short *statement* every hour. The statement has SHA-256
//! digests of the new blocks, and of earlier stamps, which it thereby *renews*. A forger with old
//! keys can obtain a stamp too, but only with the date of the forgery. Each member writes its own
//! chain of stamps, so writers need no coordination. `docs/reference/archive.md` has the format.
//!
//! [`covering_stamp`] finds the stamp of one block, and [`audit_stamps`] checks all of them. Both
//! trust nothing in the archive. Names only tell them where to look.
//!
//! Invariants:
//! - A time is reported only for a token under the verifier's roots. Tested by
//!   `a_stamp_from_another_authority_proves_nothing`.
//! - A time is reported only if the statement's digest covers the given header. Tested by
//!   `the_stamps_of_one_history_do_not_cover_another`.

mod audit;
mod authority;
mod blocks;
mod covering;
mod pace;
mod renewal;
mod statement;
mod stored;
#[cfg(test)]
mod tests;
mod timely;
mod writer;

use std::time::Duration;

use consortium_committee::Height;
use consortium_storage::ObjectsError;
use consortium_timestamps::{Roots, TokenError};
use hyper::StatusCode;

pub use self::audit::{Audit, audit_stamps};
pub use self::authority::Authority;
pub use self::covering::{Coverage, Covering, covering_stamp};
pub use self::pace::Pace;
pub use self::writer::{Newest, STAMP_INTERVAL, Stamper};

/// What a verifier demands of time stamps.
#[derive(Clone, Debug)]
pub struct Policy {
    /// The roots of the authorities that the verifier trusts.
    pub roots: Roots,
    /// How long after a block's own time its first stamp may have been made.
    pub delay_max: Duration,
    /// The verifier's time, in seconds since the Unix epoch.
    pub now_seconds: u64,
}

impl Policy {
    /// Returns whether a stamp at `stamp_seconds` is early enough for a block from `block_seconds`.
    fn is_timely(&self, block_seconds: u64, stamp_seconds: u64) -> bool {
        stamp_seconds.saturating_sub(block_seconds) <= self.delay_max.as_secs()
    }

    /// Returns whether a block is so new that it may still get a stamp in time. A forged date in
    /// the far future must not excuse a block until then.
    fn is_recent(&self, block_seconds: u64) -> bool {
        block_seconds.abs_diff(self.now_seconds) <= self.delay_max.as_secs()
    }
}

/// The reason why no stamp was stored. The blocks are archived regardless.
#[derive(Debug, thiserror::Error)]
pub enum StampError {
    /// The archive cannot be read or written.
    #[error(transparent)]
    Objects(#[from] ObjectsError),
    /// The authority cannot be reached.
    #[error("the request to the authority has failed: {what}")]
    Request {
        /// The cause. It contains nothing from the URL, which may have a password.
        what: String,
    },
    /// The authority has responded with an HTTP error.
    #[error("the request to the authority has failed: it responded with {status} ({route})")]
    Status {
        /// The status of the response.
        status: StatusCode,
        /// Names the proxy, if any, because the response may be its own.
        route: String,
        /// The pause that the authority has asked for.
        retry_after: Option<Duration>,
    },
    /// The authority's response is not a token that a verifier would accept.
    #[error("the authority's response cannot be used: {0}")]
    Token(#[from] TokenError),
    /// One of the two clocks is wrong.
    #[error("the clocks of the authority and of this machine differ by {seconds} s")]
    Clock {
        /// The difference.
        seconds: u64,
    },
    /// The archive does not have the member's history.
    #[error("block {height} in the archive is missing or differs from this member's")]
    Differs {
        /// The newest height at which they differ.
        height: Height,
    },
    /// The member has lost blocks, or the stamp is not its own.
    #[error("{object} is for height {height}, which this member has not reached")]
    Ahead {
        /// The statement of the newest stamp.
        object: String,
        /// The height in that statement.
        height: Height,
    },
    /// Another process has just stored a stamp under the same name.
    #[error("{object} already exists, so another process may be archiving for this member")]
    Taken {
        /// The name of the object.
        object: String,
    },
    /// A statement would exceed a limit of the format.
    #[error("the archive has too many gaps, or a stamp with the highest possible number")]
    Full,
}
