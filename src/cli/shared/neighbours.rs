//! The option that allows a proof file to contain values that it does not prove.

use clap::Args;
use consortium_engine_client::{NeighbourError, Neighbours};

use crate::shell::failure::{ErrorName, Failure};

/// The option `--with-neighbours` of the commands that have `--proof`.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct NeighboursOption {
    /// Save the proof even if it also shows other records or transactions.
    #[arg(long)]
    with_neighbours: bool,
}

impl NeighboursOption {
    /// Returns what the user has chosen.
    pub fn choice(self) -> Neighbours {
        if self.with_neighbours {
            Neighbours::Accepted
        } else {
            Neighbours::Refused
        }
    }
}

impl From<NeighbourError> for Failure {
    fn from(error: NeighbourError) -> Self {
        Self::refused(
            ErrorName::ProofHasNeighbours,
            error.to_string(),
            "if the recipient of the file may see them, add --with-neighbours",
        )
    }
}
