//! The response of `GET /v1/usage`: how much of each shared resource the members use.

use std::collections::BTreeMap;

use consortium_committee::Height;
use consortium_crypto::Digest;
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
    /// The open ballots that would change shares.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub share_ballots: Vec<ShareBallot>,
}

/// An open ballot on the shares of one account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShareBallot {
    /// The ID by which votes refer to the ballot.
    pub id: Digest,
    /// The member's name, or `None` for the keys without a name.
    pub member: Option<String>,
    /// The proposed share of each resource that changes, or `None` for the default share.
    pub shares: BTreeMap<String, Option<u64>>,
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
    /// The day (`YYYY-MM-DD`, in UTC) on which the room runs out if the recent growth continues.
    /// It is `None` if the use does not grow steadily, or the member has not seen enough of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runs_out: Option<String>,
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
