//! What members say to each other about forgettable values, on the bulk lane.
//!
//! In: payloads. Out: [`Frame`]s, and back. Holds: no message of the replica begins with [`MARK`];
//! what decodes is within the bounds of keys and values. Elsewhere: who asks whom (`fetcher`).

use bytes::Bytes;

use super::files::Salted;
use crate::application::kv::KEY_BYTES_MAX;
use crate::crypto::Digest;

/// Stands where a message of the replica has the number of its kind.
pub(crate) const MARK: [u8; 4] = [0xff; 4];

/// One frame: [`MARK`], its kind u8, its fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Frame {
    /// 0: the salted digest and the key of a value that the sender lacks.
    Want(Digest, Bytes),
    /// 1: such a value, as its file has it.
    Have(Salted),
    /// 2: the sender cannot give the value of this digest.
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
