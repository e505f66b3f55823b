//! The messages with which members fetch forgettable (erasable) values from each other.
//!
//! Each message starts with [`MARK`]. No consensus message starts with these bytes, so the receiver
//! can tell the two apart and handle these messages outside the replica. Decoding enforces the size
//! limits of keys and values.

use bytes::Bytes;
use consortium_application::kv::KEY_BYTES_MAX;
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_datadir::forgettable::files::Salted;

/// The first bytes of a frame about forgettable values. Other messages have their type number in
/// this position, and no type has this number.
pub(crate) const MARK: [u8; 4] = [0xff; 4];

/// A message, which is encoded as [`MARK`], its kind (u8) and its fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Frame {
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
}

/// A value that a former member wants to delete (see `departure`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Offer {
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
    pub(super) fn to_bytes(&self) -> Bytes {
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
            _ => None,
        }
    }
}
