//! Tells whether the epoch of an inherited field space began on this ledger.
//!
//! A successor lacks the predecessor's last blocks, in which an inherited epoch may have been
//! granted to a key that was removed later. A writer must therefore not continue that epoch. The
//! ledger does not show when an epoch began, and a writer may remember nothing, so the grants of a
//! new epoch are *marked*: their randomness is derived from the epoch's secret and the chain id. A
//! reader recognises the mark by computing its own grant again, and opens it like any other grant.
//!
//! Invariants:
//! - Only a new epoch, or one that is already marked, gets marked grants. Enforced by `first_step`
//!   and `grant_all`.

use consortium_confidential::EpochKeys;
use consortium_crypto::sha256;
use consortium_records::{ConfidentialSpace, FieldSpace, Grant};
use rand::SeedableRng;
use rand::rngs::ChaCha12Rng;

use super::opener::Seen;
use super::readers::grants;
use super::signatures::ReadingKeys;
use super::{ConfidentialError, Keyring};

const MARK_LABEL: &[u8] = b"consortium mark";
const MARK_NONCE: &[u8] = b"mark";

impl Keyring {
    /// Returns whether `space` was created on an earlier ledger.
    pub(super) fn is_inherited(&self, space: &ConfidentialSpace) -> bool {
        space.origin != self.client().shared.rules.chain().0
    }

    /// Returns whether writers use only marked epochs of `space`.
    pub(super) fn needs_mark(&self, space: &ConfidentialSpace) -> bool {
        self.is_inherited(space) && FieldSpace::of(&space.prefix).is_some()
    }

    /// Returns whether the keyring's own grant for the current epoch is marked for this ledger.
    #[crate::compiled_once]
    pub(super) async fn has_mark(&self, seen: &Seen) -> Result<bool, ConfidentialError> {
        let epoch = seen.space.epoch;
        let Some(stored) = self.0.opener.grant(seen, epoch).await? else {
            return Ok(false);
        };

        let keys = self.0.opener.keys(seen, epoch).await?;
        let key = self.own_reading_key(stored.grant.generation);
        let own = ReadingKeys::from([(self.client().public(), key)]);
        Ok(self.marked_grants(&keys, &own) == [stored.grant])
    }

    pub(super) fn marked_grants(&self, keys: &EpochKeys, readers: &ReadingKeys) -> Vec<Grant> {
        grants_marked_for(&self.client().shared.rules.chain().0, keys, readers)
    }
}

fn grants_marked_for(chain: &[u8; 32], keys: &EpochKeys, readers: &ReadingKeys) -> Vec<Grant> {
    let mut marked = Vec::new();
    for (reader, key) in readers {
        // This envelope is never sent, so the seed is as secret as what the grant contains. No
        // `Sealer` can produce it, because its signer is a hash and not the key of any client.
        let signer = sha256(&[MARK_LABEL, reader.as_bytes()]).0;
        let sealed = keys.seal(&keys.space().prefix, &signer, chain, MARK_NONCE);
        let sealed = sealed.expect("a space contains its own prefix");
        let seed = sha256(&[sealed.envelope.as_slice()]).0;

        let reader = ReadingKeys::from([(*reader, *key)]);
        marked.extend(grants(keys, &reader, &mut ChaCha12Rng::from_seed(seed)));
    }
    marked
}

#[cfg(test)]
mod tests {
    use consortium_confidential::{Names, ReadingSecret};
    use consortium_crypto::{Digest, PublicKey};

    use super::*;

    /// If this changed, writers of different releases would keep starting epochs.
    #[test]
    fn a_marked_grant_has_known_bytes() {
        let rng = &mut ChaCha12Rng::from_seed([1; 32]);
        let keys = EpochKeys::create([2; 32], b"_private/alice/deals/", Names::Visible, rng);
        let key = ReadingSecret::derive(&[3; 32], 0).public();
        let readers = ReadingKeys::from([(PublicKey(Digest([4; 32])), key)]);

        let marked = grants_marked_for(&[5; 32], &keys.unwrap(), &readers);
        let digest = sha256(&[marked[0].bytes.as_slice()]);
        let expected = "70d39c54138d637cef507226a91871d190deedaf6aef3231cd724f258e18ffd6";
        assert_eq!(digest.to_string(), expected);
    }
}
