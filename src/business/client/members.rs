//! [`Members`], to which the later modules add the reads of the business ledger.

use std::ops::Deref;
use std::time::Duration;

use consortium_engine_client::{self as engine, Api};

/// A read-only client for several members of one ledger, with automatic failover.
///
/// Unlike a [`Client`](crate::Client), it needs no key. It dereferences to the
/// [engine's `Members`](engine::Members), which has `ask`, `events` and the other calls that every
/// ledger supports. Clones and conversions share what they have learned about the members.
#[derive(Clone, Debug)]
pub struct Members(engine::Members);

impl Members {
    /// Creates a client for the members' APIs in `apis`, which are tried in that order at first. A
    /// request fails if no member responds within `limit`.
    pub fn new(apis: impl IntoIterator<Item = Api>, limit: Duration) -> Self {
        Self(engine::Members::new(apis, limit))
    }
}

impl Deref for Members {
    type Target = engine::Members;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl From<engine::Members> for Members {
    fn from(members: engine::Members) -> Self {
        Self(members)
    }
}

impl From<Members> for engine::Members {
    fn from(members: Members) -> Self {
        members.0
    }
}
