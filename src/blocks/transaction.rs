//! Transactions, the groups in which clients sign them, and the batches in which members
//! disseminate them.
//!
//! A client signs up to 256 transactions at once, which spreads the cost of verifying the
//! signature. The signature covers the chain ID, the client's key and the digest of the group, so
//! it cannot be replayed on another ledger. A group is never split across batches or blocks.
//! Transactions whose proofs must not show each other use `shared_signature` instead.
//!
//! Only stateless checks are made here. `consortium::ledger` handles expiry and deduplication. The
//! byte layout is in `docs/reference/formats.md`.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_committee::Height;
use consortium_crypto::internal::vouch;
use consortium_crypto::{
    Check, Digest, Domain, PublicKey, SecretKey, SignBytes, Signature, Tag, Verified, Verifier,
};
use serde::{Deserialize, Serialize, Serializer};

use super::Bounds;
use super::codec::{self, DecodeError};
use super::shared_signature::{Leaf, encoded_transactions};

/// The maximum number of transactions that a client may sign together as one group.
pub const GROUP_TRANSACTIONS_MAX: usize = 256;
/// The maximum encoding overhead of a transaction group, in bytes. It covers everything except the
/// operations, such as length prefixes and fixed fields.
pub(super) const GROUP_OVERHEAD_BYTES: usize = 8 + GROUP_TRANSACTIONS_MAX * 24;

/// One operation from a client. The client's key and `sequence` together identify it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// A number that is unique among the client's transactions. It does not imply an execution
    /// order.
    pub sequence: u64,
    /// The last height at which the transaction may be executed.
    pub expiry: Height,
    /// The input for the application. Text formats encode it as hex.
    #[serde(with = "super::text")]
    pub operation: Bytes,
}

impl Transaction {
    /// Returns the digest of the operation. If a client reuses a sequence number, the same digest
    /// means a retry, and a different digest means a conflicting transaction.
    pub fn digest(&self) -> Digest {
        Digest::of(Domain::Operation, &self.operation)
    }
}

/// Transactions from one client, with one signature over all of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedGroup {
    /// The public key that identifies the client.
    pub client: PublicKey,
    /// The encoded transactions, with a salt and a path if the signature is
    /// [shared](SignedGroup::sign_together). Text formats encode them as hex.
    #[serde(with = "super::text")]
    pub bytes: Bytes,
    /// The client's signature over the chain ID, `client` and a hash of `bytes`.
    pub signature: Signature,
}

/// The reason why a signed group of transactions is invalid. None of the transactions is accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// The transaction group could not be decoded.
    #[error("group: {0}")]
    Decode(#[from] DecodeError),
    /// The transaction group is empty or has more than [`GROUP_TRANSACTIONS_MAX`] transactions.
    #[error(
        "a transaction group must have 1 to {GROUP_TRANSACTIONS_MAX} transactions, not {count}"
    )]
    Count {
        /// The number of transactions.
        count: usize,
    },
    /// An operation is empty.
    #[error("transaction {index} of the group is empty")]
    Empty {
        /// The index of the transaction in the group.
        index: usize,
    },
    /// An operation exceeds the genesis parameter `transaction_bytes_max`.
    #[error("transaction {index} has {bytes} bytes, at most {most} are allowed")]
    TooLong {
        /// The index of the transaction in the group.
        index: usize,
        /// The size of the operation in bytes.
        bytes: usize,
        /// The limit in bytes.
        most: usize,
    },
    /// Two transactions in the group have the same sequence number.
    #[error("sequence number {sequence} appears twice in the transaction group")]
    Repeated {
        /// The repeated sequence number.
        sequence: u64,
    },
    /// The client's signature is invalid.
    #[error("the client's signature is invalid")]
    BadSignature,
}

impl SignedGroup {
    /// Encodes `transactions` and signs them for the ledger `chain`.
    pub fn sign(chain: &Digest, secret: &SecretKey, transactions: &[Transaction]) -> Self {
        // The count, and each transaction's sequence number, expiry, length and operation.
        let sizes = transactions
            .iter()
            .map(|transaction| 24 + transaction.operation.len());
        let bytes = Bytes::from(codec::encode_sized(&transactions, 8 + sizes.sum::<usize>()));

        let client = secret.public();
        let statement = statement(chain, &client, &Digest::of(Domain::Group, &bytes));
        Self {
            client,
            bytes,
            signature: secret.sign(&statement),
        }
    }

    /// Returns the digest of the encoded transactions.
    pub fn digest(&self) -> Digest {
        Digest::of(Domain::Group, &self.bytes)
    }

    /// Returns the client's signature over these transactions as a [`Check`], which the caller must
    /// still verify. `chain` is the ledger's chain ID.
    pub fn check(&self, chain: &Digest) -> Check {
        self.check_of(chain, &self.digest())
    }

    /// Decodes the transactions, and returns them with the client's signature, which the caller
    /// must verify.
    pub fn open(&self, chain: &Digest, bounds: &Bounds) -> Result<(Group, Check), GroupError> {
        let group = Group {
            client: self.client,
            transactions: self.transactions(bounds)?,
            digest: self.digest(),
        };
        let check = self.check_of(chain, &group.digest);
        Ok((group, check))
    }

    fn check_of(&self, chain: &Digest, digest: &Digest) -> Check {
        let statement = match Leaf::parse(&self.bytes) {
            Some(leaf) => leaf.statement(chain, &self.client),
            None => statement(chain, &self.client, digest),
        };
        Check {
            key: self.client,
            statement,
            signature: self.signature,
        }
    }

    /// Decodes the transactions and checks their count, sizes and sequence numbers. The signature
    /// is not verified.
    pub fn transactions(&self, bounds: &Bounds) -> Result<Vec<Transaction>, GroupError> {
        let got = self.bytes.len();
        let most = bounds.group_bytes_max().min(codec::ENCODED_BYTES_MAX);
        if got > most {
            return Err(DecodeError::TooLong { got, most }.into());
        }

        let transactions: Vec<TransactionIn> =
            codec::decode(encoded_transactions(&self.bytes), most)?;
        let transactions = transactions
            .iter()
            .map(|borrowed| borrowed.within(&self.bytes));
        let transactions: Vec<Transaction> = transactions.collect();

        let count = transactions.len();
        if count == 0 || count > GROUP_TRANSACTIONS_MAX {
            return Err(GroupError::Count { count });
        }

        let most = bounds.transaction_bytes_max;
        for (index, transaction) in transactions.iter().enumerate() {
            let bytes = transaction.operation.len();
            if bytes == 0 {
                return Err(GroupError::Empty { index });
            }
            if bytes > most {
                return Err(GroupError::TooLong { index, bytes, most });
            }

            let sequence = transaction.sequence;
            let earlier = &transactions[..index];
            if earlier.iter().any(|other| other.sequence == sequence) {
                return Err(GroupError::Repeated { sequence });
            }
        }
        Ok(transactions)
    }
}

fn statement(chain: &Digest, client: &PublicKey, group: &Digest) -> SignBytes {
    SignBytes::new(Tag::Group, chain)
        .digest(&client.0)
        .digest(group)
}

/// A decoded group of transactions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The client key that signed the transactions.
    pub client: PublicKey,
    /// The digest of the signed bytes.
    pub digest: Digest,
    /// The transactions in execution order.
    pub transactions: Vec<Transaction>,
}

/// A batch of signed transaction groups. One member collects them from its clients, and sends them
/// to the other members as a unit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch {
    /// The transaction groups, in execution order.
    pub groups: Vec<SignedGroup>,
}

/// A well-formed batch, with its encoding and digest. [`CheckedBatch::verify`] also verifies its
/// signatures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckedBatch {
    /// The digest of `bytes`, by which proposals refer to the batch.
    pub digest: Digest,
    /// The encoded [`Batch`].
    pub bytes: Bytes,
    /// The decoded transaction groups.
    pub groups: Vec<Group>,
}

/// A [`Transaction`] that borrows its operation from the encoded transaction group, to avoid a
/// copy.
#[derive(Serialize, Deserialize)]
struct TransactionIn<'a> {
    sequence: u64,
    expiry: Height,
    #[serde(borrow, serialize_with = "as_bytes")]
    operation: &'a [u8],
}

impl TransactionIn<'_> {
    fn within(&self, bytes: &Bytes) -> Transaction {
        Transaction {
            sequence: self.sequence,
            expiry: self.expiry,
            operation: bytes.slice_ref(self.operation),
        }
    }
}

/// A [`SignedGroup`] that borrows from the encoded batch.
#[derive(Serialize, Deserialize)]
struct SignedGroupIn<'a> {
    client: PublicKey,
    #[serde(borrow, serialize_with = "as_bytes")]
    bytes: &'a [u8],
    signature: Signature,
}

impl SignedGroupIn<'_> {
    fn within(&self, bytes: &Bytes) -> SignedGroup {
        SignedGroup {
            client: self.client,
            bytes: bytes.slice_ref(self.bytes),
            signature: self.signature,
        }
    }
}

/// A [`Batch`] that borrows from its encoding.
#[derive(Serialize, Deserialize)]
struct BatchIn<'a> {
    #[serde(borrow)]
    groups: Vec<SignedGroupIn<'a>>,
}

fn as_bytes<S: Serializer>(bytes: &&[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

impl CheckedBatch {
    /// Decodes a batch and returns it with the signatures that the caller must verify. A signature
    /// that several groups share is returned once.
    pub fn decode(
        bytes: Bytes,
        chain: &Digest,
        bounds: &Bounds,
    ) -> Result<(Self, Vec<Check>), GroupError> {
        let batch: BatchIn = codec::decode(&bytes, bounds.batch_bytes_max)?;
        let count = batch.groups.len();
        if count == 0 {
            return Err(GroupError::Count { count });
        }

        let mut checks = Vec::with_capacity(count);
        let mut groups = Vec::with_capacity(count);
        let mut shared = BTreeMap::new();
        for signed in &batch.groups {
            let (group, check) = signed.within(&bytes).open(chain, bounds)?;
            groups.push(group);

            // The statement names the client, so an equal one with this signature is this check.
            if Leaf::parse(signed.bytes).is_some() {
                let earlier = shared.insert(check.signature.0, check.statement.clone());
                if earlier.as_ref() == Some(&check.statement) {
                    continue;
                }
            }
            checks.push(check);
        }

        let digest = Digest::of(Domain::Batch, &bytes);
        let checked = Self {
            digest,
            bytes,
            groups,
        };
        Ok((checked, checks))
    }

    /// Decodes a batch and verifies all of its signatures.
    pub fn verify(
        bytes: Bytes,
        chain: &Digest,
        bounds: &Bounds,
        verifier: &Verifier,
    ) -> Result<Verified<Self>, GroupError> {
        let (batch, checks) = Self::decode(bytes, chain, bounds)?;
        if !verifier.all_valid(&checks) {
            return Err(GroupError::BadSignature);
        }
        Ok(vouch(batch))
    }

    /// Returns whether any group [shares its signature](SignedGroup::shares_signature).
    pub fn has_shared_signature(&self) -> bool {
        let batch = codec::decode::<BatchIn>(&self.bytes, self.bytes.len());
        let is_shared = |signed: &SignedGroupIn| Leaf::parse(signed.bytes).is_some();
        batch.is_ok_and(|batch| batch.groups.iter().any(is_shared))
    }

    /// Returns the total number of transactions in the batch.
    pub fn transactions_count(&self) -> usize {
        self.groups
            .iter()
            .map(|group| group.transactions.len())
            .sum()
    }
}
