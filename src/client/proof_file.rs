//! Verifies a whole proof file, including the error probability that it states.
//!
//! The fields `finality` and `chance` are not signed, so they are recomputed from the genesis
//! file and the view chain. Otherwise a file could claim more certainty than its ledger gives.

use consortium_blocks::proof::Proof;
use consortium_blocks::{Chance, Genesis};
use consortium_consensus::{ChoiceError, EngineChoice};

use super::error::unproved;
use super::{ClientError, Shown, check_proof};

/// Parses and verifies the text of a proof file, as `consortium verify` does. Returns the proof and
/// what it shows. For a disclosure, use [`DisclosureFile`](crate::confidential::DisclosureFile).
///
/// # Errors
///
/// Returns [`ClientError::Unproved`] if the proof is invalid or the file has been edited.
pub fn check_proof_file(text: &str, genesis: &Genesis) -> Result<(Proof, Shown), ClientError> {
    let (proof, stated) = Proof::from_json_with_chance(text).map_err(unproved)?;
    let shown = check_proof(&proof, genesis)?;
    if stated.is_some_and(|it| !is_guaranteed(it, genesis, proof.members_count(genesis))) {
        return Err(unproved(
            "the error probability stated in the proof differs from the one that the ledger's \
             consensus engine guarantees",
        ));
    }
    Ok((proof, shown))
}

fn is_guaranteed(stated: Chance, genesis: &Genesis, members: usize) -> bool {
    let engine = EngineChoice::parse(&genesis.parameters.group_engine);
    match engine.and_then(|engine| engine.finality(members)) {
        Ok(finality) => finality.chance(members) == Some(stated),
        // Only a program that contains a plug-in engine can compute its bound.
        Err(ChoiceError::Registry(_)) => stated.members == members,
        Err(_) => false,
    }
}
