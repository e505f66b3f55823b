//! A client's list of members, together with what it has learned about each of them.
//!
//! Members are known by their position in the list, so an operation must use one [`KnownMembers`]
//! from start to end. When the membership changes, later operations get a new one.

use std::sync::Arc;

use consortium_crypto::PublicKey;

use super::route::MemberStats;
use crate::connect::hedge::Hedge;
use crate::read::prover::Prover;
use crate::{Shared, Transport, TrustRoot, lock};

/// The current members of a client.
pub struct KnownMembers {
    /// Reaches the members.
    pub transport: Arc<dyn Transport>,
    /// Requests their proofs.
    pub prover: Prover,
    /// Chooses the members for submissions.
    pub(crate) stats: MemberStats,
    /// Chooses the members for reads.
    pub hedge: Hedge,
}

impl KnownMembers {
    /// The key of the `client` selects the first member to submit to, which spreads the load.
    pub(crate) fn new(
        transport: Arc<dyn Transport>,
        rules: &TrustRoot,
        client: &PublicKey,
    ) -> Arc<Self> {
        let [a, b, c, d, e, f, g, h, ..] = *client.as_bytes();
        let seed = u64::from_le_bytes([a, b, c, d, e, f, g, h]);

        Arc::new(Self {
            stats: MemberStats::new(Arc::clone(&transport), seed),
            hedge: Hedge::new(transport.members_count()),
            prover: Prover::new(Arc::clone(&transport), rules.clone()),
            transport,
        })
    }

    /// Returns whether it is time to measure which members are near.
    pub fn needs_distances(&self) -> bool {
        self.stats.member_order().needs_distances()
    }
}

impl Shared {
    /// Returns the current members.
    pub fn known_members(&self) -> Arc<KnownMembers> {
        let mut members = lock(&self.known_members);
        if let Some(transport) = members.transport.successor() {
            *members = KnownMembers::new(transport, &self.rules, &self.secret.public());
        }
        Arc::clone(&members)
    }
}
