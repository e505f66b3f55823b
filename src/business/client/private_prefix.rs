//! Recognises the keys that can be confidential, which even a client that cannot encrypt must do.

use consortium_application::{Service, offers};
use consortium_blocks::Genesis;
use consortium_confidential::PRIVATE;

/// Returns whether `key` lies under [`PRIVATE`].
pub fn is_private(key: &[u8]) -> bool {
    key.starts_with(PRIVATE.as_bytes())
}

/// Returns whether a ledger with this genesis file can have confidential spaces. Only the file can
/// rule that out, because a member could lie.
pub fn is_possible(genesis: Option<&Genesis>) -> bool {
    genesis.is_none_or(|genesis| {
        let name = genesis.parameters.application_name();
        offers(name, Service::ConfidentialSpaces)
    })
}
