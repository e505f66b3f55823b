//! Remembers which keys have used ids under each name, for as long as it remembers the ids.
//!
//! A retry that a name's next key signs is found only under the key of the first attempt (see
//! `names`). The register retains a limited number of former names, but from format 7 an id stays
//! for good. So the first id that a key uses under a name also adds that key to the id's chunk.
//!
//! The account of that id pays for the entry from its room for ids. That bounds the entries, with
//! a share for each member, and neither naming a key nor revoking one needs any room.
//!
//! Invariants:
//! - From format 7, a key that has used an id under a name stays among that name's earlier keys.
//!   Tested by `from_format_7_a_key_with_ids_stays_listed_when_the_register_drops_it`.
//! - A name gets no further entry only if its list of earlier keys is full, for which its writes
//!   with an id are refused. Tested by `a_name_takes_each_key_once_until_its_list_is_full`.

use std::collections::BTreeMap;

use consortium_crypto::{Digest, PublicKey};
use consortium_util::Reader;

use super::chunk::Account;
use super::names::EARLIER_KEYS_MAX;
use super::records::Fingerprint;

pub(super) const SIGNER_BYTES: usize = 48;
/// The number of ids that an entry counts as, because those take about as much memory.
pub(super) const IDS_PER_SIGNER: u64 = 64;

/// A key that has used an id under a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IdSigner {
    pub(super) name: Fingerprint,
    pub(super) key: PublicKey,
    pub(super) account: Account,
}

impl IdSigner {
    pub(super) fn write(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.name);
        bytes.extend_from_slice(self.key.as_bytes());
        bytes.extend_from_slice(&self.account.to_le_bytes());
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Option<Self> {
        Some(Self {
            name: reader.array().ok()?,
            key: PublicKey(Digest(reader.array().ok()?)),
            account: reader.u32().ok()?,
        })
    }
}

/// The keys of each name, in the order of their first ids.
#[derive(Clone, Debug, Default)]
pub(super) struct SignerIndex(BTreeMap<Fingerprint, Vec<PublicKey>>);

impl SignerIndex {
    pub(super) fn keys_of(&self, name: &Fingerprint) -> &[PublicKey] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// Returns whether `signer` needs an entry.
    pub(super) fn lacks(&self, signer: &IdSigner) -> bool {
        // The key that signs is nearly always the newest.
        let keys = self.keys_of(&signer.name);
        keys.len() <= EARLIER_KEYS_MAX && keys.iter().rev().all(|key| *key != signer.key)
    }

    pub(super) fn insert(&mut self, signer: &IdSigner) {
        self.0.entry(signer.name).or_default().push(signer.key);
    }
}

#[cfg(test)]
mod tests {
    use consortium_crypto::Domain;

    use super::*;

    #[test]
    fn a_name_takes_each_key_once_until_its_list_is_full() {
        let signer = |name: u8, key: usize| IdSigner {
            name: [name; 12],
            key: PublicKey(Digest::of(Domain::Member, &key.to_le_bytes())),
            account: 0,
        };

        let mut index = SignerIndex::default();
        for key in 0..EARLIER_KEYS_MAX {
            index.insert(&signer(0, key));
        }
        assert!(!index.lacks(&signer(0, 0)));

        // A key is not among its own earlier keys, so a full list takes one entry more.
        let last = signer(0, EARLIER_KEYS_MAX);
        assert!(index.lacks(&last));
        index.insert(&last);
        assert!(!index.lacks(&signer(0, EARLIER_KEYS_MAX + 1)));
        assert!(index.lacks(&signer(1, 0)));
    }
}
