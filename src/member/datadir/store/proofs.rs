//! Builds offline proofs of transactions and state from a member's stored data.
//!
//! The proofs are built without the reconfiguration blocks since genesis (the view chain), which
//! grow with the ledger's age. [`steps`] reads those for a caller that wants to verify a proof with
//! only the genesis file. `blocks::proof` defines the formats and verifies them.

use consortium_blocks::proof::{PROOF_STEPS_BYTES_MAX, StateProof, TransactionProof};
use consortium_blocks::{
    Batch, BatchRef, Bounds, Header, Outcome, STEPS_MAX, SignedGroup, Step, Transaction, codec,
};
use consortium_committee::{Certificate, Height, ViewId};
use consortium_crypto::{Digest, PublicKey};
use consortium_replica::{Block, Executed};

use super::index::{Index, IndexError, StoredResult, damaged, receipt_of};
use super::view_chain::{self, Opened};

/// The newest applied block.
#[derive(Clone, Debug)]
pub struct Tip {
    /// The block's header.
    pub header: Header,
    /// The digest of the header.
    pub digest: Digest,
}

/// A header with its certificate.
#[derive(Clone, Debug)]
pub struct Certified {
    /// The certified header.
    pub header: Header,
    /// A quorum of PERSIST votes for the header's digest.
    pub certificate: Certificate,
}

/// The reason why a proof or a block is unavailable.
#[derive(Debug, thiserror::Error)]
pub enum LookupError {
    /// The storage failed.
    #[error(transparent)]
    Index(#[from] IndexError),
    /// The data has been pruned or does not exist yet. This is not a fault.
    #[error("{what} is not available on this member")]
    Absent {
        /// A description of the missing data.
        what: String,
    },
}

/// Returns the error for data that this member does not have.
pub fn absent(what: impl Into<String>) -> LookupError {
    LookupError::Absent { what: what.into() }
}

/// Returns the transactions of a block in order. They are returned in the groups in which their
/// clients signed them.
pub fn groups(index: &Index, block: &Block) -> Result<Vec<SignedGroup>, LookupError> {
    let mut groups = Vec::new();
    for batch in block.body.batches() {
        let bytes = match batch {
            BatchRef::Inline(bytes) => bytes.clone(),
            BatchRef::Named(digest) => {
                let found = index.batch_of(digest)?;
                found.ok_or_else(|| absent(format!("batch {digest}")))?
            }
        };

        let batch: Batch = codec::decode(&bytes, codec::ENCODED_BYTES_MAX)
            .map_err(|error| damaged("a batch".into(), error))?;
        groups.extend(batch.groups);
    }

    Ok(groups)
}

/// Decodes one client-signed group of transactions from a stored block.
pub fn transactions(group: &SignedGroup, bounds: &Bounds) -> Result<Vec<Transaction>, LookupError> {
    group
        .transactions(bounds)
        .map_err(|error| damaged("a group".into(), error).into())
}

/// Returns the whole result of a transaction whose block this member has executed.
pub fn whole_result(index: &Index, executed: &Executed) -> Result<Outcome, LookupError> {
    let outcome = index.whole_result(executed)?;
    outcome.ok_or_else(|| absent("its whole result"))
}

/// Builds a proof that a client's transaction has executed. The record `executed` contains the
/// transaction's position and its result.
pub fn transaction(
    index: &Index,
    certified: &Certified,
    client: PublicKey,
    sequence: u64,
    executed: &Executed,
) -> Result<TransactionProof, LookupError> {
    if certified.header.height < executed.height {
        return Err(absent("a certificate that covers the transaction"));
    }

    let kept = index.results(executed.height)?;
    let is_wanted = |result: &&StoredResult| {
        result.place.is_some() && result.client == client && result.client_sequence == sequence
    };
    let kept = kept
        .iter()
        .find(is_wanted)
        .ok_or_else(|| absent("its receipt"))?;
    let receipt = receipt_of(kept).ok_or_else(|| absent("its receipt"))?;

    let size = certified.header.receipts.size;
    let path = index
        .receipt_log()
        .read(index, certified.header.height, |tree| {
            tree.inclusion_proof(receipt.sequence, size)
        })?
        .map_err(|error| absent(format!("its path: {error}")))?;

    let block = index.block_at(executed.height)?;
    let block = block.ok_or_else(|| absent("its block"))?;
    // Transaction groups of two clients can have the same digest, as the client is not hashed.
    let mut groups = groups(index, &block)?.into_iter();
    let group = groups.find(|group| group.client == client && group.digest() == receipt.group);

    let outcome = whole_result(index, &kept.executed)?;
    if outcome.digest() != receipt.outcome {
        return Err(absent("its whole result"));
    }

    Ok(TransactionProof {
        header: certified.header.clone(),
        certificate: certified.certificate.clone(),
        views: Vec::new(),
        receipt: receipt.to_bytes().to_vec().into(),
        path,
        group: group.ok_or_else(|| absent("its group"))?,
        outcome,
    })
}

/// Builds a proof of the value of `key` in the state after a certified block, whose header must
/// have a state root. `map` is the application's Merkle path for the key.
pub fn state(certified: &Certified, key: &[u8], map: Vec<u8>) -> StateProof {
    StateProof {
        header: certified.header.clone(),
        certificate: certified.certificate.clone(),
        views: Vec::new(),
        key: key.to_vec().into(),
        map: map.into(),
    }
}

/// Returns the reconfiguration blocks that lead from genesis to the view of `header`, or `None` if
/// they are too many for one response.
pub fn steps(index: &Index, header: &Header) -> Result<Option<Vec<Step>>, LookupError> {
    if header.view.0 > STEPS_MAX as u64 {
        return Ok(None);
    }

    let most = (STEPS_MAX, PROOF_STEPS_BYTES_MAX);
    let steps = view_chain::steps(index, ViewId(1), Opened::of(header), most)?;
    Ok((steps.len() as u64 == header.view.0).then_some(steps))
}

/// Returns the digest of the header at `height`.
pub fn header_digest(index: &Index, height: Height) -> Result<Digest, LookupError> {
    let block = index.block_at(height)?;
    let block = block.ok_or_else(|| absent(format!("block {height}")))?;
    Ok(block.header.digest())
}
