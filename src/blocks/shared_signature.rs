//! Lets one signature cover many transactions that remain separate, from format 7.
//!
//! The proof of a transaction contains everything that its client has signed, so a group reveals
//! each of its transactions in the proofs of the others. Here the client instead puts each
//! transaction into a group of its own, and signs the root of a Merkle tree over those groups. A
//! group ends with a random salt and its path to the root, so it is valid without the others. The
//! path has only hashes of salted transactions, from which nobody can confirm a guess.
//!
//! The salt and the path are part of the group's bytes, so batches, receipts and proofs need no
//! second form. `docs/reference/formats.md` specifies the bytes.
//!
//! Invariants:
//! - The signature binds every byte of such a group. Tested by
//!   `no_byte_of_a_group_with_a_shared_signature_can_change`.

use bytes::Bytes;
use consortium_crypto::{Digest, PublicKey, SecretKey, SignBytes, Tag, sha256};

use super::codec;
use super::receipts::{leaf_hash, node_hash};
use super::transaction::{GROUP_TRANSACTIONS_MAX, SignedGroup, Transaction};

const SALT_BYTES: usize = 16;
const PATH_DIGESTS_MAX: usize = GROUP_TRANSACTIONS_MAX.ilog2() as usize;
/// The size of a count, a sequence number, an expiry and the length of an operation.
const HEAD_BYTES: usize = 32;

/// The most bytes that sharing a signature adds to a group: a salt, a position and a path.
pub const SHARED_SIGNATURE_BYTES_MAX: usize = SALT_BYTES + 1 + 32 * PATH_DIGESTS_MAX;

/// The parts of a group that shares its signature with others.
pub(super) struct Leaf<'a> {
    /// The encoded list of one transaction, followed by the salt.
    salted: &'a [u8],
    /// Bit `i` is set if the digest `i` of the path is a left sibling.
    position: u8,
    path: &'a [[u8; 32]],
}

impl<'a> Leaf<'a> {
    /// Returns `None` unless `bytes` are one transaction with a well-formed salt and path.
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let head: &[u8; HEAD_BYTES] = bytes.first_chunk()?;
        if u64::from_le_bytes(*head.first_chunk()?) != 1 {
            return None;
        }

        let operation_bytes = usize::try_from(u64::from_le_bytes(*head.last_chunk()?)).ok()?;
        let salted_bytes = operation_bytes.checked_add(HEAD_BYTES + SALT_BYTES)?;
        let (salted, rest) = bytes.split_at_checked(salted_bytes)?;
        let (&position, digests) = rest.split_first()?;
        let (path, excess) = digests.as_chunks::<32>();
        if !excess.is_empty() || !(1..=PATH_DIGESTS_MAX).contains(&path.len()) {
            return None;
        }

        // Anybody could change a bit that the path does not use.
        let is_canonical = usize::from(position) >> path.len() == 0;
        is_canonical.then_some(Self {
            salted,
            position,
            path,
        })
    }

    /// Returns the statement that `client` must have signed.
    pub(super) fn statement(&self, chain: &Digest, client: &PublicKey) -> SignBytes {
        let mut node = leaf_hash(self.salted);
        for (level, sibling) in self.path.iter().enumerate() {
            node = if (self.position >> level) & 1 == 1 {
                node_hash(&Digest(*sibling), &node)
            } else {
                node_hash(&node, &Digest(*sibling))
            };
        }
        statement(chain, client, &node)
    }
}

/// The last byte makes this statement longer than that of a group with a signature of its own.
fn statement(chain: &Digest, client: &PublicKey, root: &Digest) -> SignBytes {
    SignBytes::new(Tag::Group, chain)
        .digest(&client.0)
        .digest(root)
        .u8(1)
}

/// Returns the encoded list of transactions in the bytes of a group, without any salt and path.
pub fn encoded_transactions(group: &[u8]) -> &[u8] {
    match Leaf::parse(group) {
        Some(leaf) => &leaf.salted[..leaf.salted.len() - SALT_BYTES],
        None => group,
    }
}

impl SignedGroup {
    /// Returns one group for each of `transactions`, all with the same signature. Each can be sent
    /// alone, and reveals nothing of the others. Members accept them from format 7.
    ///
    /// The salts are derived from `seed`, which must be random and secret.
    ///
    /// # Panics
    ///
    /// Panics unless there are 2 to [`GROUP_TRANSACTIONS_MAX`] transactions.
    pub fn sign_together(
        chain: &Digest,
        secret: &SecretKey,
        transactions: &[Transaction],
        seed: &[u8; 32],
    ) -> Vec<Self> {
        assert!(transactions.len() >= 2);
        assert!(transactions.len() <= GROUP_TRANSACTIONS_MAX);

        let mut groups = Vec::with_capacity(transactions.len());
        for (position, transaction) in (0..=u8::MAX).zip(transactions) {
            let size = HEAD_BYTES + transaction.operation.len() + SHARED_SIGNATURE_BYTES_MAX;
            let mut bytes = codec::encode_sized(&std::slice::from_ref(transaction), size);
            bytes.extend_from_slice(&sha256(&[seed, &[position]]).0[..SALT_BYTES]);
            groups.push(bytes);
        }

        let mut level: Vec<Digest> = groups.iter().map(|bytes| leaf_hash(bytes)).collect();
        level.resize(level.len().next_power_of_two(), Digest::ZERO);
        for (position, bytes) in (0..=u8::MAX).zip(&mut groups) {
            bytes.push(position);
        }

        for height in 0..level.len().ilog2() {
            for (position, bytes) in groups.iter_mut().enumerate() {
                bytes.extend_from_slice(level[(position >> height) ^ 1].as_bytes());
            }
            let pairs = level.as_chunks::<2>().0.iter();
            level = pairs.map(|[left, right]| node_hash(left, right)).collect();
        }

        let client = secret.public();
        let signature = secret.sign(&statement(chain, &client, &level[0]));
        let signed = |bytes: Vec<u8>| Self {
            client,
            bytes: Bytes::from(bytes),
            signature,
        };
        groups.into_iter().map(signed).collect()
    }

    /// Returns whether this group has the form of [`SignedGroup::sign_together`].
    pub fn shares_signature(&self) -> bool {
        Leaf::parse(&self.bytes).is_some()
    }
}
