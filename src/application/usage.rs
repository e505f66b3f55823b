//! An application's report on the resources that it divides between the members.

use std::collections::BTreeMap;
use std::sync::Arc;

use consortium_blocks::quota::Resource;
use consortium_blocks::{Feature, LedgerRules, SEGMENT_BYTES_MAX};

/// The number of full segments above which a snapshot's segments grow. A manifest has room for four
/// times as many, because segments end at the boundaries of pages and are not full.
const FULL_SEGMENTS_MAX: u64 = 1 << 20;

/// The accounts' use of an application's resources. See [`consortium_blocks::quota`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Usage {
    /// Each resource that the application divides.
    pub resources: Vec<ResourceUse>,
    /// The number of removals that are being carried out over several blocks, and of totals that
    /// are being counted or cleared in the same way.
    pub removals: usize,
}

impl Usage {
    /// Creates a report.
    pub fn new(resources: Vec<ResourceUse>, removals: usize) -> Self {
        Self {
            resources,
            removals,
        }
    }

    /// Returns the size of the application's segments in a snapshot of this state, on a ledger
    /// whose genesis sets `segment_bytes`. From format 5, a large state gets larger segments, so
    /// that its manifest can list them. All members must compute the same size.
    pub fn segment_bytes(&self, rules: LedgerRules, segment_bytes: usize) -> usize {
        if !rules.has(Feature::LargeStates) {
            return segment_bytes;
        }

        let resources = self.resources.iter();
        let stored = resources.filter(|used| used.resource == Resource::StoredBytes);
        let stored_bytes: u64 = stored.flat_map(|used| used.accounts.values()).sum();

        // Snapshots share segments only while the size stays the same, so it changes in few steps.
        let needed = stored_bytes.div_ceil(FULL_SEGMENTS_MAX).next_power_of_two();
        segment_bytes.max(needed.min(SEGMENT_BYTES_MAX as u64) as usize)
    }
}

/// The use of one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ResourceUse {
    /// The resource.
    pub resource: Resource,
    /// How much of it the ledger has before format 5. See [`ResourceUse::limit_under`].
    pub limit: u64,
    large_limit: u64,
    /// How much each account uses. Accounts that use nothing are left out.
    pub accounts: Arc<BTreeMap<String, u64>>,
}

impl ResourceUse {
    /// Creates the report on a resource, of which the ledger has `large_limit` from format 5.
    pub fn new(
        resource: Resource,
        limit: u64,
        large_limit: u64,
        accounts: Arc<BTreeMap<String, u64>>,
    ) -> Self {
        Self {
            resource,
            limit,
            large_limit,
            accounts,
        }
    }

    /// Returns how much of the resource a ledger with these `rules` has.
    pub fn limit_under(&self, rules: LedgerRules) -> u64 {
        if rules.has(Feature::LargeStates) {
            self.large_limit
        } else {
            self.limit
        }
    }
}
