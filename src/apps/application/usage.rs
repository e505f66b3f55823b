//! An application's report on the resources that it divides between the members.

use std::collections::BTreeMap;
use std::sync::Arc;

use consortium_blocks::quota::Resource;

/// The accounts' use of an application's resources. See [`consortium_blocks::quota`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Usage {
    /// Each resource that the application divides.
    pub resources: Vec<ResourceUse>,
    /// The number of removals that are being carried out over several blocks.
    pub removals: usize,
}

/// The use of one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ResourceUse {
    /// The resource.
    pub resource: Resource,
    /// How much of it the ledger has.
    pub limit: u64,
    /// How much each account uses. Accounts that use nothing are left out.
    pub accounts: Arc<BTreeMap<String, u64>>,
}
