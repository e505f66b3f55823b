//! Decides whether a proof may be saved for an outsider.
//!
//! A proof can contain *neighbours*, which are values that it does not prove. Up to format 6, the
//! proof of a query has whole pages of the tree, and so the records that are stored next to the
//! result. The proof of a transaction has all transactions that were signed together with it.

use consortium_application::queries;
use consortium_blocks::proof::Proof;
use consortium_blocks::{Transaction, codec};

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
                let bytes = &proof.group.bytes;
                let group = codec::decode::<Vec<Transaction>>(bytes, bytes.len());
                if !group.is_ok_and(|transactions| transactions.len() == 1) {
                    return Err(NeighbourError::Transactions);
                }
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
}
