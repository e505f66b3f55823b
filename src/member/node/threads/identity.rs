//! The identity under which a running member signs.

use std::path::Path;

use consortium_blocks::Genesis;
use consortium_committee::MemberId;
use consortium_crypto::{Digest, Domain, Hasher, SecretKey};
use consortium_datadir::keys::{self, KeyError};

/// The member's identity and ledger.
#[derive(Clone)]
pub(crate) struct MemberIdentity {
    pub(crate) genesis: Genesis,
    /// The digest of `genesis`, which is too costly to compute for each request.
    pub(crate) chain: Digest,
    pub(crate) identity: SecretKey,
    pub(crate) me: MemberId,
    pub(crate) name: String,
    /// The key that signs callers' operations, if `signs_operations` is set.
    pub(crate) client: Option<SecretKey>,
}

/// Returns the key with which the member in `dir` signs for its callers. This is the shared client
/// key if the member has one, and otherwise a key of its own.
///
/// # Errors
///
/// Returns a [`KeyError`] if the shared key exists but cannot be loaded.
pub(crate) fn client_key(dir: &Path, identity: &SecretKey) -> Result<SecretKey, KeyError> {
    if let Some(shared) = keys::client(dir)? {
        return Ok(shared);
    }

    // Derive the key from the identity, so that it survives restarts without needing its own file.
    let mut hasher = Hasher::new(Domain::Operation);
    hasher.update(b"client of member\0").update(identity.seed());
    Ok(SecretKey::from_seed(hasher.finish().0))
}
