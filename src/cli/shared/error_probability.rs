//! Finds the error probability (`Chance`) to report if a ledger's finality is probabilistic.
//!
//! The probability depends on the number of members and on the group engine, which is the protocol
//! by which all members confirm blocks. When a proof is checked, the probability is derived from
//! the genesis file and the signed membership changes, so no member has to be trusted.

use std::path::Path;

use consortium_blocks::proof::Proof;
use consortium_blocks::{Chance, Genesis, WithChance};
use consortium_consensus::{ChoiceError, EngineChoice};
use consortium_engine_client::Neighbours;
use serde::Serialize;

use crate::shell::failure::Failure;
use crate::shell::options::Common;
use crate::shell::output::Output;
use crate::shell::packaged;
use crate::shell::target::Targets;

/// Returns the error probability of finality for a ledger with the given number of members, or
/// `None` if finality is deterministic. Fails if this program was built without the ledger's
/// finality protocol.
pub fn for_members(genesis: &Genesis, members: usize) -> Result<Option<Chance>, ChoiceError> {
    let choice = EngineChoice::parse(&genesis.parameters.group_engine)?;
    Ok(choice.finality(members)?.chance(members))
}

/// Returns the assumptions under which the error bound of the ledger's finality protocol holds.
pub(crate) fn assumptions(genesis: &Genesis, members: usize) -> Option<&'static str> {
    let choice = EngineChoice::parse(&genesis.parameters.group_engine).ok()?;
    Some(choice.watcher(members).ok()?.profile()?.needs)
}

/// Returns the error probability of finality that a member currently reports. If no member
/// responds, the probability is calculated from the founding members in the genesis file.
pub async fn current(targets: &Targets) -> Option<Chance> {
    let genesis = targets.genesis.as_ref();
    let founded = genesis.and_then(|genesis| for_members(genesis, genesis.founders.len()).ok());
    if founded == Some(None) {
        return None;
    }

    let reported = targets.first(async |api, limit| api.chance(limit).await);
    reported.await.ok().flatten().or(founded.flatten())
}

/// Writes `proof` to `path`, including its error probability if the genesis file is available.
pub async fn write_proof(
    path: &Path,
    proof: &Proof,
    neighbours: Neighbours,
    targets: &Targets,
) -> Result<(), Failure> {
    let mut proof = proof.clone();
    targets.complete(&mut proof).await?;
    write_proof_of(path, &proof, neighbours, targets.genesis.as_ref())
}

/// Like [`write_proof`], for a complete proof and a command that contacts no member.
pub fn write_proof_of(
    path: &Path,
    proof: &Proof,
    neighbours: Neighbours,
    genesis: Option<&Genesis>,
) -> Result<(), Failure> {
    packaged::write_file(path, proof_text(proof, neighbours, genesis)?)
}

/// Returns the text of the file for a complete proof, unless it has neighbours that are refused.
pub fn proof_text(
    proof: &Proof,
    neighbours: Neighbours,
    genesis: Option<&Genesis>,
) -> Result<String, Failure> {
    neighbours.check(proof)?;

    let chance =
        genesis.and_then(|genesis| for_members(genesis, proof.members_count(genesis)).ok()?);
    Ok(proof.to_json_with(chance))
}

/// Prints `value` as JSON, or the output of the `text` callback, with any error probability.
pub fn print(
    common: &Common,
    value: impl Serialize,
    chance: Option<Chance>,
    text: impl FnOnce() -> String,
) -> Result<(), Failure> {
    Output::new(common).document(&WithChance::new(value, chance), |_| match chance {
        Some(chance) => format!("{}\nfinality is {}: {chance}", text(), Chance::FINALITY),
        None => text(),
    })
}
