//! The server-side limits for bootstrap: bandwidth quotas and snapshot leases.
//!
//! [`Quota`] gives each newcomer a token bucket, so that serving snapshots cannot exhaust a
//! member's disk or network. [`Leases`] prevents a snapshot and the blocks above it from being
//! pruned during a download. Leases expire, and their total duration for one snapshot is limited,
//! so faulty members cannot prevent pruning indefinitely.

use std::collections::{BTreeMap, BTreeSet};

use consortium_committee::{Height, MemberId};
use consortium_machine::{Span, Time};

/// The maximum number of joining members that are served at once, each with its own token bucket.
/// Others must wait until a bucket is released.
pub const QUOTA_PEERS_MAX: usize = 256;
/// The maximum number of leases, which protect a snapshot from pruning during a download. Further
/// joining members are served without a lease, so their snapshot may be pruned.
pub const LEASES_MAX: usize = 64;
/// The minimum time for which a snapshot is protected from pruning after a joining member's last
/// request. Large snapshots get additional time for restoring.
pub const LEASE: Span = Span::from_ms(60_000);
/// The assumed minimum speed at which a joining member restores a snapshot, in bytes per second.
const RESTORED_PER_SECOND: u64 = 16 << 20;
/// The maximum total time for which one snapshot can be protected from pruning for joining members.
pub const LEASE_TOTAL_MAX: Span = Span::from_ms(6 * 3_600_000);

/// The minimum charge for each requested item, because even a request for missing data causes work.
pub const ASK_BYTES: usize = 4 << 10;

/// The bandwidth limits for serving joining members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaOptions {
    /// The approximate limit for one joining member, in bytes per second.
    pub bytes_per_second: u64,
    /// The approximate limit for all joining members together, in bytes per second. The active ones
    /// share it equally.
    pub total_bytes_per_second: u64,
    /// The capacity of each token bucket in bytes. It is capped at a quarter of
    /// `total_bytes_per_second`.
    pub burst_bytes: u64,
}

impl Default for QuotaOptions {
    fn default() -> Self {
        Self {
            bytes_per_second: 64 << 20,
            total_bytes_per_second: 256 << 20,
            burst_bytes: 16 << 20,
        }
    }
}

/// A joining member's token bucket. A large response can make the balance negative.
#[derive(Clone, Copy, Debug)]
struct Share {
    bytes: i64,
    at: Time,
}

/// The token buckets of all active joining members.
#[derive(Debug)]
pub struct Quota {
    options: QuotaOptions,
    /// The buckets that are not full.
    shares: BTreeMap<MemberId, Share>,
}

impl Quota {
    /// Creates a quota with no active joining members.
    pub fn new(options: QuotaOptions) -> Self {
        Self {
            options,
            shares: BTreeMap::new(),
        }
    }

    /// Checks whether `who` may be served now. The error is the time to wait. The caller may delay
    /// the request or drop it, because the joining member retries.
    pub fn admit(&mut self, now: Time, who: MemberId) -> Result<(), Span> {
        self.refill(now);
        if !self.shares.contains_key(&who) && self.shares.len() >= QUOTA_PEERS_MAX {
            return Err(Span::from_ms(1_000));
        }

        let fresh = Share {
            bytes: self.full(),
            at: now,
        };
        let share = self.shares.entry(who).or_insert(fresh);
        if share.bytes > 0 {
            return Ok(());
        }

        let owed = share.bytes.unsigned_abs() + 1;
        let wait = u128::from(owed) * 1_000_000 / u128::from(self.rate());
        Err(Span(u64::try_from(wait).unwrap_or(u64::MAX).max(1)))
    }

    /// Charges the member `who` for a response. `things` is the number of items that it requested.
    pub fn spend(&mut self, who: &MemberId, things: usize, bytes: usize) {
        if let Some(share) = self.shares.get_mut(who) {
            let price = bytes.max(things.max(1).saturating_mul(ASK_BYTES));
            let price = i64::try_from(price).unwrap_or(i64::MAX);
            share.bytes = share.bytes.saturating_sub(price);
        }
    }

    /// Returns the number of joining members that have a token bucket.
    pub fn count(&self) -> usize {
        self.shares.len()
    }

    /// Returns the refill rate of each bucket in bytes per second. It is an equal share, so a
    /// greedy joining member cannot starve the others.
    fn rate(&self) -> u64 {
        let part = self.options.total_bytes_per_second / self.shares.len().max(1) as u64;
        part.min(self.options.bytes_per_second).max(1)
    }

    fn full(&self) -> i64 {
        let most = self.options.total_bytes_per_second / 4;
        i64::try_from(self.options.burst_bytes.min(most).max(1)).unwrap_or(i64::MAX)
    }

    /// Refills the buckets and releases those that are full.
    fn refill(&mut self, now: Time) {
        let rate = self.rate();
        let full = self.full();
        self.shares.retain(|_, share| {
            let grown = u128::from((now - share.at).0) * u128::from(rate) / 1_000_000;
            if grown > 0 {
                let grown = i64::try_from(grown).unwrap_or(i64::MAX);
                share.bytes = share.bytes.saturating_add(grown).min(full);
                share.at = now;
            }
            share.bytes < full
        });
    }
}

/// Returns how long a snapshot of size `bytes` is protected from pruning after a joining member's
/// last request. The duration includes the time needed to restore the snapshot. During that time
/// the member sends no requests that would renew the protection, but afterwards it needs the blocks
/// that follow the snapshot.
fn lasting(bytes: u64) -> Span {
    let restored = Span::from_ms(bytes.saturating_mul(1_000) / RESTORED_PER_SECOND);
    Span(LEASE.0.saturating_add(restored.0)).min(LEASE_TOTAL_MAX)
}

/// A promise to one joining member that the snapshot it is downloading will not be pruned.
#[derive(Clone, Copy, Debug)]
struct Lease {
    height: Height,
    since: Time,
    last: Time,
    /// How long the snapshot is retained after the member's last request.
    lasts: Span,
}

impl Lease {
    fn is_alive(&self, now: Time) -> bool {
        now - self.last < self.lasts && now - self.since < LEASE_TOTAL_MAX
    }
}

/// The snapshots that must be retained for joining members.
#[derive(Debug, Default)]
pub struct Leases {
    held: BTreeMap<MemberId, Lease>,
    /// The time at which each snapshot was first protected from pruning, by snapshot height.
    /// [`LEASE_TOTAL_MAX`] counts from that time, so joining members cannot protect a snapshot for
    /// longer by taking turns.
    first: BTreeMap<Height, Time>,
    /// The highest snapshot height that was evicted from the table `first`. Snapshots up to this
    /// height cannot be added to the table again, because we no longer know how long they have
    /// already been protected from pruning.
    spent: Height,
}

impl Leases {
    /// Creates an empty set of leases.
    pub fn new() -> Self {
        Self::default()
    }

    /// Takes or renews a lease for the joining member `who`. The lease protects the local snapshot
    /// with the given height and size from pruning. Returns whether the lease is in force. A member
    /// has at most one lease, so a lease on a newer snapshot replaces its previous one.
    pub fn hold(&mut self, now: Time, who: MemberId, snapshot: (Height, u64)) -> bool {
        let (height, bytes) = snapshot;

        // Remove only the leases that were not renewed in time. A lease that has reached
        // `LEASE_TOTAL_MAX` no longer prevents pruning, but it stays in the table as long as its
        // holder renews it.
        self.held.retain(|_, lease| now - lease.last < lease.lasts);

        let is_open = match self.held.get(&who) {
            Some(lease) => lease.height <= height,
            None => self.held.len() < LEASES_MAX,
        };
        if !is_open {
            return false;
        }

        let Some(since) = self.since(now, height) else {
            return false;
        };
        let lease = Lease {
            height,
            since,
            last: now,
            lasts: lasting(bytes),
        };
        self.held.insert(who, lease);
        lease.is_alive(now)
    }

    /// Returns when the snapshot at `height` was first protected from pruning. For a new snapshot,
    /// it records and returns `now`. Returns `None` if the snapshot's entry was evicted or the
    /// table has no room for it.
    fn since(&mut self, now: Time, height: Height) -> Option<Time> {
        if let Some(since) = self.first.get(&height) {
            return Some(*since);
        }

        if self.first.len() >= LEASES_MAX {
            let held: BTreeSet<Height> = self.held.values().map(|lease| lease.height).collect();
            let gone = *self.first.keys().find(|height| !held.contains(*height))?;
            self.first.remove(&gone);
            self.spent = self.spent.max(gone);
        }

        if height <= self.spent {
            return None;
        }

        self.first.insert(height, now);
        assert!(
            self.first.len() <= LEASES_MAX,
            "the number of leased snapshots must not exceed LEASES_MAX"
        );
        Some(now)
    }

    /// Returns the height of the lowest snapshot that a joining member still needs. That snapshot
    /// and all later blocks must not be pruned.
    pub fn floor(&self, now: Time) -> Option<Height> {
        let alive = self.held.values().filter(|lease| lease.is_alive(now));
        alive.map(|lease| lease.height).min()
    }

    /// Returns the number of leases in the table, which may include expired ones.
    pub fn count(&self) -> usize {
        self.held.len()
    }
}
