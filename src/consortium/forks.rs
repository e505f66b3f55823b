//! Detects forks, meaning two certified blocks at one height, and identifies the committee members
//! that signed both.
//!
//! To find forks, we compare every verified certificate of the view with the recent ones. A fork
//! proves that more than f committee members are faulty. The first fork is reported as
//! [`crate::Change::Forked`], and this member halts.
//!
//! Some ledgers also run a finality protocol among all members (see the `gate` module). That
//! protocol can still choose one of the two blocks, so this member then halts only after one of
//! them is final.

use std::collections::BTreeMap;

use consortium_committee::{Certificate, Height};
use consortium_consensus::RECENT_PLACES_MAX;
use consortium_crypto::Digest;

use crate::blocks::seals::AHEAD_MAX;

/// A block's height and header digest, which identify it even across a fork.
pub(crate) type BlockId = (Height, Digest);

/// Returns the block that `certificate` certifies.
pub(crate) fn block_of(certificate: &Certificate) -> BlockId {
    (certificate.ballot.height, certificate.ballot.digest)
}

/// The recent certificates of the view, whether or not they are final.
#[derive(Debug, Default)]
pub(crate) struct Witnessed {
    /// At most [`AHEAD_MAX`] certificates. The lowest is evicted first.
    certificates: BTreeMap<BlockId, Certificate>,
    fork: Option<[Certificate; 2]>,
}

impl Witnessed {
    pub(crate) fn get(&self, block: BlockId) -> Option<&Certificate> {
        self.certificates.get(&block)
    }

    /// Returns the certificates above `height`, in ascending order.
    pub(crate) fn above(&self, height: Height) -> impl DoubleEndedIterator<Item = &Certificate> {
        let above = self.certificates.range((height.next(), Digest::ZERO)..);
        above.map(|(_, certificate)| certificate)
    }

    /// Returns a certificate for a different block at the same height.
    pub(crate) fn rival(&self, block: BlockId) -> Option<&Certificate> {
        let (height, digest) = block;
        self.above(height.minus(1))
            .take_while(|held| held.ballot.height == height)
            .find(|held| held.ballot.digest != digest)
    }

    /// Stores `certificate`, and evicts those far below the height `certified`.
    pub(crate) fn keep(&mut self, certificate: &Certificate, certified: Height) {
        let all = &mut self.certificates;
        all.insert(block_of(certificate), certificate.clone());

        let lowest = certified.minus(RECENT_PLACES_MAX as u64);
        while all.len() > AHEAD_MAX || all.keys().next().is_some_and(|(at, _)| *at < lowest) {
            all.pop_first();
        }
    }

    /// Returns the first two conflicting certificates that were seen.
    pub(crate) fn fork(&self) -> Option<&[Certificate; 2]> {
        self.fork.as_ref()
    }

    /// Stores a new certificate. If it reveals the first fork, returns both certificates.
    pub(crate) fn witness(
        &mut self,
        certificate: &Certificate,
        certified: Height,
    ) -> Option<[Certificate; 2]> {
        let rival = self.rival(block_of(certificate)).cloned();
        self.keep(certificate, certified);

        if self.fork.is_some() {
            return None;
        }
        self.fork = Some([rival?, certificate.clone()]);
        self.fork.clone()
    }
}
