//! Collects PERSIST votes into block certificates (the PERSIST phase of SmartChain, Bessani et al.,
//! 2020).
//!
//! Some blocks are marked for certification (*sealed*). After a committee member has applied such a
//! block, it signs the header and sends the signature as a PERSIST vote. A quorum of matching votes
//! is a certificate.

use std::collections::BTreeMap;

use consortium_blocks::evidence::Evidence;
use consortium_committee::{Certificate, Height, Seat, View, Vote};
use consortium_crypto::{Digest, Verified};

/// The PERSIST votes for uncertified heights, and the certificates above our tip.
#[derive(Debug, Default)]
pub(crate) struct Seals {
    votes: BTreeMap<Height, BTreeMap<Seat, Verified<Vote>>>,
    /// The certificates of blocks that we have not applied yet. We keep more than just the newest,
    /// because every fetched range of blocks must be saved with its certificate. Each certificate
    /// is processed when we reach its height.
    ahead: BTreeMap<Height, Verified<Certificate>>,
}

/// The maximum number of stored certificates for blocks that we have not applied yet. At the limit,
/// a certificate that is higher than all stored ones replaces the highest of them. Any other new
/// certificate is dropped.
pub(crate) const AHEAD_MAX: usize = 1024;

impl Seals {
    /// Returns the height of the newest certificate above our tip.
    pub(crate) fn ahead(&self) -> Option<Height> {
        self.ahead.last_key_value().map(|(height, _)| *height)
    }

    /// Returns the number of heights that have votes.
    pub(crate) fn heights(&self) -> usize {
        self.votes.len()
    }

    /// Returns the number of certificates above our tip.
    pub(crate) fn kept(&self) -> usize {
        self.ahead.len()
    }

    /// Keeps a certificate for later, and returns whether it is the newest.
    pub(crate) fn keep(&mut self, certificate: Verified<Certificate>) -> bool {
        let height = certificate.ballot.height;
        let is_newest = self.ahead().is_none_or(|newest| height > newest);

        if self.ahead.len() >= AHEAD_MAX {
            if !is_newest {
                return false;
            }
            self.ahead.pop_last();
        }

        self.ahead.entry(height).or_insert(certificate);
        is_newest
    }

    /// Removes and returns the lowest certificate, if it is at or below `height`.
    pub(crate) fn reached(&mut self, height: Height) -> Option<Verified<Certificate>> {
        let first = self.ahead.first_entry()?;
        if *first.key() > height {
            return None;
        }
        Some(first.remove())
    }

    /// Stores a PERSIST vote. Returns evidence if its signer has already voted for a different
    /// header at that height.
    pub(crate) fn add_vote(&mut self, vote: Verified<Vote>) -> Option<Evidence> {
        let votes = self.votes.entry(vote.ballot.height).or_default();
        let held = **votes.entry(vote.seat).or_insert(vote.clone());
        (held.ballot != vote.ballot).then(|| Evidence::Votes(held, *vote))
    }

    /// Returns a certificate for `height`, if a quorum has voted for the same header.
    pub(crate) fn assemble(&self, view: &View, height: Height) -> Option<Verified<Certificate>> {
        let mut tally: BTreeMap<Digest, Vec<&Verified<Vote>>> = BTreeMap::new();
        for vote in self.votes.get(&height)?.values() {
            tally.entry(vote.ballot.digest).or_default().push(vote);
        }

        let need = view.sizes().q;
        let votes = tally.into_values().find(|votes| votes.len() >= need)?;
        Certificate::assemble(view, votes)
    }

    /// Discards the votes that `certificate` has made obsolete. Returns evidence against each
    /// committee member that voted for a different header at its height.
    pub(crate) fn close(&mut self, certificate: &Certificate) -> Vec<Evidence> {
        let height = certificate.ballot.height;
        let open = self.votes.split_off(&height.next());
        let closed = std::mem::replace(&mut self.votes, open);

        closed
            .get(&height)
            .into_iter()
            .flat_map(BTreeMap::values)
            .filter(|vote| vote.ballot.digest != certificate.ballot.digest)
            .map(|vote| Evidence::Header(**vote, certificate.clone()))
            .collect()
    }

    /// Returns the votes of the committee member `seat` above `height`.
    pub(crate) fn votes_above(&self, seat: Seat, height: Height) -> impl Iterator<Item = Vote> {
        let above = self.votes.range(height.next()..);
        above.filter_map(move |(_, votes)| votes.get(&seat).map(|vote| **vote))
    }
}
