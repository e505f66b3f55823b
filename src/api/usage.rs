//! The response of `GET /v1/usage`: how much of each shared resource the members use.

use consortium_committee::Height;
use serde::{Deserialize, Serialize};

/// The use of the ledger's shared resources, as one member reports it. It comes without a proof.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Usage {
    /// The height of the state that was read.
    pub height: Height,
    /// Whether the members have shares, which requires format 3. If not, only the limits apply.
    pub has_shares: bool,
    /// Each resource that the ledger or its application divides.
    pub resources: Vec<ResourceUsage>,
    /// The number of removals that are being carried out over several blocks.
    pub removals: u64,
    /// The limits that are near, each with a remedy.
    pub warnings: Vec<String>,
}

/// The use of one resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ResourceUsage {
    /// The resource: `key_bytes`, `stored_bytes`, `spaces` or `transactions`.
    pub resource: String,
    /// How much of it the ledger has.
    pub limit: u64,
    /// How much all accounts use together.
    pub used: u64,
    /// The size of the common room, which any account may use beyond its share.
    pub common: u64,
    /// The unused part of the common room.
    pub common_free: u64,
    /// The unnamed keys, the voting members, and the former members that still use some of the
    /// resource.
    pub accounts: Vec<AccountUsage>,
}

/// One account's use of a resource.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AccountUsage {
    /// The member's name, or `None` for the keys without a name.
    pub member: Option<String>,
    /// How much the account uses.
    pub used: u64,
    /// How much it may use whatever the other accounts do.
    pub share: u64,
    /// How much more it could use now, from its share and the common room together.
    pub available: u64,
}
