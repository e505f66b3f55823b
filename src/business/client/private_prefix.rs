//! Recognises the keys that can be confidential, which even a client that cannot encrypt must do.

use consortium_confidential::PRIVATE;
pub use consortium_engine_client::unstable::may_have_confidential_spaces as is_possible;

/// Returns whether `key` lies under [`PRIVATE`].
pub fn is_private(key: &[u8]) -> bool {
    key.starts_with(PRIVATE.as_bytes())
}
