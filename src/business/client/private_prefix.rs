//! Recognises the keys that can be confidential, which even a client that cannot encrypt must do.

use consortium_blocks::Feature;
use consortium_confidential::PRIVATE;
use consortium_engine_client::TrustRoot;
pub use consortium_engine_client::unstable::may_have_confidential_spaces as is_possible;

/// Returns whether `key` lies under [`PRIVATE`].
pub fn is_private(key: &[u8]) -> bool {
    key.starts_with(PRIVATE.as_bytes())
}

/// Returns whether the ledger may have data from before format 3, when a value under `_private/`
/// could be plain and any value could look like a salted digest.
pub(crate) fn has_older_data(trust: &TrustRoot) -> bool {
    trust.genesis().is_none_or(|genesis| {
        !genesis.rules().has(Feature::ConfidentialSpaces) || genesis.successor_of.is_some()
    })
}
