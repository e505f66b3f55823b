//! Proofs of many keys (`GET /v1/proofs`) or events (`GET /v1/receipts`) under one certificate.
//!
//! If not everything fits, a response omits the items at the end of the request. It always proves
//! at least the first one.
//!
//! An event stream carries no proofs, because it sends an event before the event's block is
//! certified. A client therefore collects events from the stream and requests one proof for all of
//! them. The events then share most of a path in the receipt log, the Merkle tree of all executed
//! transactions.

use bytes::Bytes;
use consortium_blocks::proof::StateProof;
use consortium_blocks::{Header, Step};
use consortium_committee::Certificate;
use consortium_crypto::Digest;
use serde::{Deserialize, Serialize};

/// The maximum number of keys in one request.
pub const PROOFS_KEYS_MAX: usize = 256;
/// The maximum number of queries or dry runs in one request. Unstable.
pub const BATCH_MAX: usize = 32;

/// Proofs of several keys in the same state. The proofs share one block header, its certificate,
/// and the committee history with which a client verifies that certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StateProofs {
    /// The header that commits to the state.
    pub header: Header,
    /// The certificate of that header.
    pub certificate: Certificate,
    /// The committee changes from the genesis file to the committee that signed `certificate`, as
    /// in [`StateProof`]. The list is empty if the request has `views=false`.
    pub views: Vec<Step>,
    /// The Merkle path ([`StateProof::map`]) of each key that the response covers.
    maps: Vec<Hex>,
}

/// Bytes that are written as hex in JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hex(#[serde(with = "consortium_blocks::text")] pub Bytes);

impl StateProofs {
    /// Combines the full proof of the first key with the Merkle paths of further keys in the same
    /// state.
    pub fn new(first: StateProof, later: impl IntoIterator<Item = Bytes>) -> Self {
        Self {
            header: first.header,
            certificate: first.certificate,
            views: first.views,
            maps: [first.map].into_iter().chain(later).map(Hex).collect(),
        }
    }

    /// Keeps the proofs before the first one for which `check` fails, which gets each with its
    /// index. Returns that error if no proof remains.
    #[cfg(feature = "server")]
    pub(crate) fn keep_while_ok<E>(
        &mut self,
        check: impl Fn(usize, &Bytes) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut maps = self.maps.iter().enumerate();
        match maps.find_map(|(at, Hex(map))| Some((at, check(at, map).err()?))) {
            Some((0, error)) => return Err(error),
            Some((count, _)) => self.maps.truncate(count),
            None => {}
        }
        Ok(())
    }

    /// Returns a standalone proof for each key that the response covers. `keys` must be the
    /// requested keys, in the same order.
    pub fn each<'a>(&'a self, keys: &'a [Bytes]) -> impl Iterator<Item = StateProof> + 'a {
        let proof = |(key, Hex(map)): (&Bytes, &Hex)| StateProof {
            header: self.header.clone(),
            certificate: self.certificate.clone(),
            views: self.views.clone(),
            key: key.clone(),
            map: map.clone(),
        };
        keys.iter().zip(&self.maps).map(proof)
    }
}

/// The maximum number of events that one request may ask to have proved.
pub const RECEIPTS_MAX: usize = 1024;

/// A Merkle proof that links events to a certified header. It proves the first requested event and
/// possibly more, in order. The events at the end of the request may be left out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct EventProof {
    /// Consecutive block headers, ending with the certified header. The list starts with the parent
    /// of the block that contains the first event, unless that parent was pruned.
    pub headers: Vec<Header>,
    /// The certificate of the last header.
    pub certificate: Certificate,
    /// The encoded receipts, by ascending sequence.
    pub receipts: Vec<Hex>,
    /// One Merkle path that proves all the receipts. See
    /// [`verify_several`](consortium_blocks::receipts::verify_several).
    pub path: Vec<Digest>,
    /// The signed transactions that the receipts refer to, as their clients encoded them. They
    /// contain the operations.
    pub groups: Vec<Hex>,
}

impl EventProof {
    /// Assembles a proof from encoded receipts and from the signed transactions that they refer to.
    pub fn new(
        headers: Vec<Header>,
        certificate: Certificate,
        receipts: impl IntoIterator<Item = Bytes>,
        path: Vec<Digest>,
        groups: impl IntoIterator<Item = Bytes>,
    ) -> Self {
        Self {
            headers,
            certificate,
            receipts: receipts.into_iter().map(Hex).collect(),
            path,
            groups: groups.into_iter().map(Hex).collect(),
        }
    }
}
