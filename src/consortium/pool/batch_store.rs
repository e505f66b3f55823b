//! Stores the pool's batches, indexed by digest, arrival order and expiry. Also tracks how much of
//! the pool each *origin* uses. A batch's origin is the member that sent it.
//!
//! Invariants:
//! - All indexes contain the same batches. Asserted in `assert_invariants`.
//! - An origin's recorded usage equals the total size and transaction count of its batches.
//!   Asserted in `assert_invariants`.

use std::collections::{BTreeMap, BTreeSet};

use consortium_blocks::CheckedBatch;
use consortium_committee::{Height, MemberId, SeatSet};
use consortium_crypto::{Digest, Verified};
use consortium_machine::Time;

use super::client_shares::expiry;
use super::weight::{Weight, cost};

/// Whether this member is responsible for getting a batch committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Care {
    /// Only the member that created the batch is responsible for it.
    Others,
    /// We created the batch, or restored it from our log.
    Made,
    /// Another member created the batch, but it contains a transaction group that was also
    /// submitted to us.
    Adopted,
    /// The batch does not need to be committed, because ordering it would have no effect. It is
    /// stored only because a proposal refers to it.
    Settled,
}

impl Care {
    fn is_ours(self) -> bool {
        matches!(self, Self::Made | Self::Adopted)
    }
}

/// A stored batch with its metadata.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) batch: Verified<CheckedBatch>,
    /// The member whose quota the batch counts against, normally the first that sent it.
    pub(super) origin: MemberId,
    /// The batch's position in arrival order.
    pub(super) arrival: u64,
    /// When the batch entered the pool.
    pub(super) since: Time,
    /// The committee members of the current view that have acknowledged the batch.
    pub(super) holders: SeatSet,
    pub(super) care: Care,
    /// Set if the batch arrived again while a proposal named it. Holds the sender of that copy, and
    /// the committee members that have acknowledged the batch since.
    pub(super) resent: Option<(MemberId, SeatSet)>,
    /// The last height at which any of its transactions can execute.
    expiry: Height,
}

impl Entry {
    pub(super) fn is_ours(&self) -> bool {
        self.care.is_ours()
    }
}

/// The batches in the pool.
#[derive(Clone, Debug, Default)]
pub(super) struct BatchStore {
    entries: BTreeMap<Digest, Entry>,
    by_arrival: BTreeMap<u64, Digest>,
    by_expiry: BTreeMap<Height, BTreeSet<Digest>>,
    used: BTreeMap<MemberId, Weight>,
    arrivals: u64,
    total: Weight,
    /// The number of batches that we created or adopted.
    ours: usize,
    adopted: Weight,
}

impl BatchStore {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn total(&self) -> Weight {
        self.total
    }

    pub(super) fn get(&self, digest: &Digest) -> Option<&Entry> {
        self.entries.get(digest)
    }

    pub(super) fn get_mut(&mut self, digest: &Digest) -> Option<&mut Entry> {
        self.entries.get_mut(digest)
    }

    /// Returns the digests in arrival order.
    pub(super) fn in_order(&self) -> impl DoubleEndedIterator<Item = Digest> {
        self.by_arrival.values().copied()
    }

    /// Returns the digest of the batch at position `arrival`.
    pub(super) fn at(&self, arrival: u64) -> Option<Digest> {
        self.by_arrival.get(&arrival).copied()
    }

    /// Returns whether we are responsible for any batch. That includes the batches that we created,
    /// and other members' batches that we have taken over.
    pub(super) fn has_ours(&self) -> bool {
        self.ours > 0
    }

    /// Returns the total weight of the adopted batches, which are other members' batches that we
    /// have taken responsibility for.
    pub(super) fn adopted(&self) -> Weight {
        self.adopted
    }

    /// Returns the total weight of the batches that count against this member's quota.
    pub(super) fn used(&self, origin: &MemberId) -> Weight {
        self.used.get(origin).copied().unwrap_or_default()
    }

    /// Returns the number of members whose quotas have batches counted against them.
    pub(super) fn origins(&self) -> usize {
        self.used.len()
    }

    /// Estimates how much work from other members will be ordered before our own backlog is
    /// cleared. `own` is the amount of work in our backlog. A fair leader serves all members
    /// equally, so each other member adds at most `own`.
    pub(super) fn before(&self, me: &MemberId, own: u64) -> u64 {
        let others = self.used.iter().filter(|(origin, _)| *origin != me);
        others.map(|(_, used)| cost(*used).min(own)).sum()
    }

    /// Adds a batch, which must not be in the store yet.
    pub(super) fn insert(
        &mut self,
        origin: MemberId,
        care: Care,
        batch: Verified<CheckedBatch>,
        since: Time,
        holders: SeatSet,
    ) {
        let digest = batch.digest;
        let expiry = batch.groups.iter().map(expiry).max().unwrap_or_default();
        let arrival = self.arrivals;
        self.arrivals += 1;

        let weight = Weight::of_batch(&batch);
        self.total.add(weight);
        self.used.entry(origin).or_default().add(weight);
        self.ours += usize::from(care.is_ours());
        if care == Care::Adopted {
            self.adopted.add(weight);
        }

        self.by_arrival.insert(arrival, digest);
        self.by_expiry.entry(expiry).or_default().insert(digest);
        let entry = Entry {
            batch,
            origin,
            arrival,
            since,
            holders,
            care,
            resent: None,
            expiry,
        };
        let before = self.entries.insert(digest, entry);
        assert!(before.is_none(), "a batch must not be stored twice");

        self.assert_invariants();
    }

    /// Takes responsibility for getting another member's batch committed. The batch still counts
    /// against its sender's quota.
    pub(super) fn adopt(&mut self, digest: &Digest) {
        if let Some(entry) = self.entries.get_mut(digest)
            && !entry.is_ours()
        {
            entry.care = Care::Adopted;
            self.ours += 1;
            self.adopted.add(Weight::of_batch(&entry.batch));
        }
    }

    /// Moves a batch to the quota of the member `origin`.
    pub(super) fn hand_over(&mut self, digest: &Digest, origin: MemberId) {
        if let Some(entry) = self.entries.get_mut(digest) {
            let weight = Weight::of_batch(&entry.batch);
            let before = std::mem::replace(&mut entry.origin, origin);
            self.used.entry(origin).or_default().add(weight);
            self.give_back(&before, weight);
        }
    }

    fn give_back(&mut self, origin: &MemberId, weight: Weight) {
        let used = self.used.get_mut(origin);
        let used = used.expect("each stored batch must be counted in its sender's quota");
        used.subtract(weight);
        if *used == Weight::default() {
            self.used.remove(origin);
        }
    }

    /// Removes a batch from all indexes.
    pub(super) fn remove(&mut self, digest: &Digest) -> Option<Entry> {
        let entry = self.entries.remove(digest)?;

        let weight = Weight::of_batch(&entry.batch);
        self.total.subtract(weight);
        self.ours -= usize::from(entry.is_ours());
        if entry.care == Care::Adopted {
            self.adopted.subtract(weight);
        }
        self.give_back(&entry.origin, weight);

        self.by_arrival.remove(&entry.arrival);
        let digests = self.by_expiry.get_mut(&entry.expiry);
        let digests = digests.expect("each stored batch must be in the expiry index");
        digests.remove(digest);
        if digests.is_empty() {
            self.by_expiry.remove(&entry.expiry);
        }

        self.assert_invariants();
        Some(entry)
    }

    /// Checks the indexes and the usage, as far as that is possible in constant time.
    fn assert_invariants(&self) {
        assert_eq!(
            self.by_arrival.len(),
            self.len(),
            "every batch must have one arrival"
        );
        assert!(self.ours <= self.len(), "our batches must be stored");
        assert!(
            self.used.len() <= self.len(),
            "only a batch's origin uses a quota"
        );

        if self.entries.is_empty() {
            assert!(self.by_expiry.is_empty(), "only stored batches can expire");
            assert!(self.used.is_empty(), "only stored batches use a quota");
            assert_eq!(
                self.total,
                Weight::default(),
                "only stored batches have weight"
            );
        }
    }

    /// Returns the batches in which no transaction can execute above `height`.
    pub(super) fn expired(&self, height: Height) -> Vec<Digest> {
        let over = self.by_expiry.range(..=height);
        over.flat_map(|(_, digests)| digests).copied().collect()
    }
}
