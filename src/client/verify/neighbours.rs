//! Decides whether a proof may be saved for an outsider.
//!
//! A proof can contain *neighbours*, which are values that it does not prove. Up to format 6, the
//! proof of a query has whole pages of the tree, and so the records that are stored next to the
//! result. The proof of a transaction has all transactions that were signed together with it, and
//! all keys of that transaction, although it may have been chosen for one of them.

use bytes::Bytes;
use consortium_application::queries;
use consortium_blocks::proof::{Proof, TransactionProof};
use consortium_blocks::{Transaction, codec, encoded_transactions};

/// Whether a proof file may contain values that it does not prove.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Neighbours {
    /// Such a proof is an error.
    #[default]
    Refused,
    /// The file's recipient may see those values.
    Accepted,
}

/// The values that a proof would disclose without being asked for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NeighbourError {
    /// The proof has other records, because their page is from before format 7.
    #[error(
        "the proof would also show other records that the ledger stores next to these. To avoid \
         that, move the ledger to format 7 and let it convert its state, which covers all records \
         except those that were closed earlier"
    )]
    Records,
    /// The proof has other transactions, because one signature covers them all.
    #[error(
        "the proof would also show the other transactions that were signed together with this \
         one. To avoid that, prove the history of its keys instead"
    )]
    Transactions,
    /// The transaction also concerns keys outside the prefix that selected it.
    #[error(
        "the proof would also show keys outside that prefix, because they are in the same \
         transaction. To avoid that, prove the history of the prefix instead"
    )]
    Keys,
}

impl Neighbours {
    /// Checks that `proof` may be handed to an outsider. Everything that creates a proof file calls
    /// this, and so should a program that saves a [`Proof`] itself. It does not verify the proof.
    ///
    /// # Errors
    ///
    /// Returns [`NeighbourError`] if the proof has neighbours, and they are refused.
    pub fn check(self, proof: &Proof) -> Result<(), NeighbourError> {
        if self == Self::Accepted {
            return Ok(());
        }

        match proof {
            Proof::Transaction(proof) => {
                only_transaction(proof)?;
            }
            Proof::State(proof) => {
                // The proof of a map, or of another application's state, is not that of a query.
                let root = proof.header.state.unwrap_or_default();
                if let Some(language) = queries::language()
                    && let Ok(query) = language.verify(&root, &proof.map)
                    && query.has_neighbours
                {
                    return Err(NeighbourError::Records);
                }
            }
        }
        Ok(())
    }

    /// Checks the proof of a transaction that was selected by `prefix`, in addition to
    /// [`Neighbours::check`]. `keys_of` returns the keys of an operation.
    ///
    /// # Errors
    ///
    /// Returns [`NeighbourError`] if the transaction has other keys, and they are refused.
    pub fn check_prefix(
        self,
        proof: &Proof,
        prefix: &[u8],
        keys_of: impl Fn(&[u8]) -> Vec<Bytes>,
    ) -> Result<(), NeighbourError> {
        if let (Self::Refused, Proof::Transaction(proof)) = (self, proof) {
            let mut keys = keys_of(&only_transaction(proof)?.operation).into_iter();
            if !keys.all(|key| key.starts_with(prefix)) {
                return Err(NeighbourError::Keys);
            }
        }
        Ok(())
    }
}

/// Returns the proved transaction, unless others were signed together with it.
fn only_transaction(proof: &TransactionProof) -> Result<Transaction, NeighbourError> {
    let bytes = encoded_transactions(&proof.group.bytes);
    let group = codec::decode::<Vec<Transaction>>(bytes, bytes.len()).unwrap_or_default();
    let [transaction] = group.try_into().map_err(|_| NeighbourError::Transactions)?;
    Ok(transaction)
}
