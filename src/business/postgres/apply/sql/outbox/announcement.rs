//! Lets a restored database learn which keys its outbox has had since the backup.
//!
//! Once an outbox has had another key, it *announces* its present one before it signs a request.
//! The announcement is an empty transaction whose sequence number follows from the key and from the
//! outbox's secret identity. Every copy of the database can therefore recognise it among the
//! events, and no other key can imitate it.

use consortium_client::crypto::{PublicKey, sha256};

/// The bits of a sequence number that hold the first byte of the outbox's identity.
const TAG_SHIFT: u32 = 2;
const TAG_MASK: u64 = 0xff << TAG_SHIFT;

/// The random bytes that keep the sequence numbers of one outbox apart from all others.
pub(super) struct Identity(pub(super) Vec<u8>);

impl Identity {
    /// Returns whether `sequence` may be one of this outbox. That excludes most other transactions.
    pub(super) fn has_tagged(&self, sequence: u64) -> bool {
        sequence & TAG_MASK == self.tag()
    }

    /// Returns the sequence number with which the outbox announces `key`.
    pub(super) fn announcement_of(&self, key: &PublicKey) -> u64 {
        let digest = sha256(&[b"outbox key", &self.0, key.as_bytes()]);
        let first = digest.0.first_chunk().expect("a digest must have 8 bytes");
        u64::from_be_bytes(*first) & !TAG_MASK | self.tag()
    }

    fn tag(&self) -> u64 {
        let first = self.0.first().expect("a UUID must have 16 bytes");
        u64::from(*first) << TAG_SHIFT
    }
}

#[cfg(test)]
mod tests {
    use consortium_client::crypto::SecretKey;

    use super::*;

    #[test]
    fn an_announcement_has_the_tag_and_belongs_to_one_key_and_one_outbox() {
        let [one, other] = [1, 2].map(|seed| SecretKey::from_seed([seed; 32]).public());
        let identity = Identity(vec![0xa5; 16]);
        let twin = Identity([vec![0xa5], vec![0; 15]].concat());

        let sequence = identity.announcement_of(&one);
        assert_eq!((sequence >> 2) & 0xff, 0xa5);
        assert!(identity.has_tagged(sequence));
        assert!(!identity.has_tagged(sequence ^ 4));
        assert_ne!(sequence, identity.announcement_of(&other));
        assert_ne!(sequence, twin.announcement_of(&one));
    }
}
