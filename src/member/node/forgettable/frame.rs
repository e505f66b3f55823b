//! The messages with which members fetch forgettable (erasable) values from each other.
//!
//! Each message starts with [`MARK`]. No consensus message starts with these bytes, so the receiver
//! can tell the two apart and handle these messages outside the replica. Decoding enforces the size
//! limits of keys and values.

use bytes::Bytes;
use consortium_application::forgettable::Written;
use consortium_application::kv::KEY_BYTES_MAX;
use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey, sha256};
use consortium_datadir::forgettable::files::Salted;
use consortium_util::Reader;

/// The first bytes of a frame about forgettable values. Other messages have their type number in
/// this position, and no type has this number.
pub(crate) const MARK: [u8; 4] = [0xff; 4];

/// A message, which is encoded as [`MARK`], its kind (u8) and its fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    /// Kind 0: a request for the value with this salted digest and key.
    Want(Digest, Bytes),
    /// Kind 1: the requested value, in the same encoding as its file.
    Have(Salted),
    /// Kind 2: the sender cannot provide the value with this digest.
    Lack(Digest),
    /// Kind 3: a former member has a value. The answer is `Lack` or `Confirm`.
    Offer(Offer),
    /// Kind 4: an offered value that the receiver lacks.
    Give(Salted),
    /// Kind 5: the sender has the offered value with this digest on disk, or does not want it.
    Confirm(Digest),
    /// Kind 6, from format 7: asks the receiver to vouch for a value. The answer is `Confirm` or
    /// `Lack`, with the [name](Claim::name) of the claim in place of a digest.
    Claim(Claim),
    /// Kind 7, from format 7: a `Claim` together with its value, which the receiver lacks.
    Deposit(Claim, Salted),
}

/// A transaction's need for one value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) signer: PublicKey,
    pub(crate) sequence: u64,
    /// The result of [`Claim::digest_of`] for its operation.
    pub(crate) operation: Digest,
    pub(crate) value: Written,
}

impl Claim {
    pub(crate) fn digest_of(operation: &[u8]) -> Digest {
        sha256(&[operation])
    }

    /// Returns the digest by which an answer refers to this claim.
    pub(crate) fn name(&self) -> Digest {
        sha256(&[&self.head(), &self.value.key])
    }

    /// Encodes all fields but the key.
    fn head(&self) -> Vec<u8> {
        let parts = [
            &self.signer.0.0[..],
            &self.sequence.to_le_bytes(),
            &self.operation.0,
            &self.value.digest.0,
            &self.value.value_bytes_max.to_le_bytes(),
        ];
        parts.concat()
    }

    /// Decodes the output of [`Claim::head`] into a claim without a key, and returns what follows.
    fn read_head(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let mut reader = Reader::new(bytes);
        let claim = Self {
            signer: PublicKey(Digest(reader.array().ok()?)),
            sequence: u64::from_le_bytes(reader.array().ok()?),
            operation: Digest(reader.array().ok()?),
            value: Written {
                key: Bytes::new(),
                digest: Digest(reader.array().ok()?),
                value_bytes_max: u64::from_le_bytes(reader.array().ok()?),
            },
        };
        Some((claim, reader.rest()))
    }
}

/// A value that a former member wants to delete (see `departure`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Offer {
    /// Only a member that has executed this block can tell whether it wants the value.
    pub(super) height: Height,
    pub(super) digest: Digest,
    pub(super) key: Bytes,
}

/// Returns whether `payload` is of a kind that a former member may send.
pub(crate) fn is_handover(payload: &[u8]) -> bool {
    matches!(payload.strip_prefix(&MARK), Some([3 | 4, ..]))
}

impl Frame {
    pub(crate) fn to_bytes(&self) -> Bytes {
        let bytes = match self {
            Self::Want(digest, key) => [&MARK[..], &[0], &digest.0, key].concat(),
            Self::Have(salted) => [&MARK[..], &[1], &salted.to_bytes()].concat(),
            Self::Lack(digest) => [&MARK[..], &[2], &digest.0].concat(),
            Self::Offer(offer) => {
                let height = offer.height.0.to_le_bytes();
                [&MARK[..], &[3], &height, &offer.digest.0, &offer.key].concat()
            }
            Self::Give(salted) => [&MARK[..], &[4], &salted.to_bytes()].concat(),
            Self::Confirm(digest) => [&MARK[..], &[5], &digest.0].concat(),
            Self::Claim(claim) => [&MARK[..], &[6], &claim.head(), &claim.value.key].concat(),
            Self::Deposit(claim, salted) => {
                [&MARK[..], &[7], &claim.head(), &salted.to_bytes()].concat()
            }
        };
        bytes.into()
    }

    pub(super) fn from_bytes(bytes: &Bytes) -> Option<Self> {
        let digest_and_key = |rest: &[u8]| {
            let (digest, key) = rest.split_first_chunk()?;
            let fits = (1..=KEY_BYTES_MAX).contains(&key.len());
            fits.then(|| (Digest(*digest), bytes.slice_ref(key)))
        };

        match bytes.strip_prefix(&MARK)? {
            [0, rest @ ..] => digest_and_key(rest).map(|(digest, key)| Self::Want(digest, key)),
            [1, rest @ ..] => Salted::from_bytes(&bytes.slice_ref(rest)).map(Self::Have),
            [2, digest @ ..] => Some(Self::Lack(Digest(digest.try_into().ok()?))),
            [3, rest @ ..] => {
                let (height, rest) = rest.split_first_chunk()?;
                let (digest, key) = digest_and_key(rest)?;
                Some(Self::Offer(Offer {
                    height: Height(u64::from_le_bytes(*height)),
                    digest,
                    key,
                }))
            }
            [4, rest @ ..] => Salted::from_bytes(&bytes.slice_ref(rest)).map(Self::Give),
            [5, digest @ ..] => Some(Self::Confirm(Digest(digest.try_into().ok()?))),
            [6, rest @ ..] => {
                let (mut claim, key) = Claim::read_head(rest)?;
                claim.value.key = Bytes::copy_from_slice(key);
                let fits = (1..=KEY_BYTES_MAX).contains(&key.len());
                fits.then_some(Self::Claim(claim))
            }
            [7, rest @ ..] => {
                let (mut claim, rest) = Claim::read_head(rest)?;
                let salted = Salted::from_bytes(&bytes.slice_ref(rest))?;
                claim.value.key = Bytes::copy_from_slice(&salted.key);
                Some(Self::Deposit(claim, salted))
            }
            _ => None,
        }
    }
}
