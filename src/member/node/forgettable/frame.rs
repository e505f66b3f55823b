//! The messages with which members fetch forgettable (erasable) values from each other.
//!
//! Each message starts with [`MARK`]. No consensus message starts with these bytes, so the receiver
//! can tell the two apart and handle these messages outside the replica. Decoding enforces the size
//! limits of keys and values.

use bytes::Bytes;
use consortium_application::kv::KEY_BYTES_MAX;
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
}

impl Frame {
    pub(super) fn to_bytes(&self) -> Bytes {
        let bytes = match self {
            Self::Want(digest, key) => [&MARK[..], &[0], &digest.0, key].concat(),
            Self::Have(salted) => [&MARK[..], &[1], &salted.to_bytes()].concat(),
            Self::Lack(digest) => [&MARK[..], &[2], &digest.0].concat(),
        };
        bytes.into()
    }

    pub(super) fn from_bytes(bytes: &Bytes) -> Option<Self> {
        match bytes.strip_prefix(&MARK)? {
            [0, rest @ ..] => {
                let (digest, key) = rest.split_first_chunk()?;
                let fits = (1..=KEY_BYTES_MAX).contains(&key.len());
                fits.then(|| Self::Want(Digest(*digest), bytes.slice_ref(key)))
            }
            [1, rest @ ..] => Salted::from_bytes(&bytes.slice_ref(rest)).map(Self::Have),
            [2, digest @ ..] => Some(Self::Lack(Digest(digest.try_into().ok()?))),
            _ => None,
        }
    }
}
