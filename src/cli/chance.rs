//! Finds the chance that answers and proofs name, where a ledger's finality is probabilistic.
//!
//! Source: `docs/use/choose-an-engine.md`. In: the genesis document, a proof, members.
//! Out: a chance, proof files. Holds: the chance of a proof follows from the genesis document and
//! the view chain, not from hearsay. Elsewhere: its JSON (`blocks`), the bound (each engine).

use std::path::Path;

use super::failure::Failure;
use super::target::Targets;
use crate::blocks::proof::Proof;
use crate::blocks::{Chance, Genesis};
use crate::consensus::{ChoiceError, EngineChoice};

/// The chance in a view of so many members; an error where this program lacks the engine.
pub(super) fn among(genesis: &Genesis, members: usize) -> Result<Option<Chance>, ChoiceError> {
    let choice = EngineChoice::parse(&genesis.parameters.group_engine)?;
    Ok(choice.finality(members)?.chance(members))
}

/// What the group engine says that it needs; its bound holds only then.
pub(super) fn premise(genesis: &Genesis, members: usize) -> Option<&'static str> {
    let choice = EngineChoice::parse(&genesis.parameters.group_engine).ok()?;
    Some(choice.watcher(members).ok()?.profile()?.needs)
}

/// The chance in the present view, as a member tells it; that of the founders where none answers.
pub(super) async fn present(targets: &Targets) -> Option<Chance> {
    let genesis = targets.genesis.as_ref();
    let founded = genesis.and_then(|genesis| among(genesis, genesis.founders.len()).ok());
    if founded == Some(None) {
        return None;
    }
    let told = targets.first(async |api, limit| api.chance(limit).await);
    told.await.ok().flatten().or(founded.flatten())
}

/// Writes `proof` to `path`, with its chance where the genesis document is at hand.
pub(super) fn write_proof(path: &Path, proof: &Proof, targets: &Targets) -> Result<(), Failure> {
    let genesis = targets.genesis.as_ref();
    let chance = genesis.and_then(|genesis| among(genesis, proof.members_count(genesis)).ok()?);
    let written = std::fs::write(path, proof.to_json_with(chance));
    written.map_err(|error| Failure::file(path, &error))
}

/// `text` with a line about the chance below it, where there is one.
pub(super) fn below(text: String, chance: Option<Chance>) -> String {
    match chance {
        Some(chance) => format!("{text}\nfinality is {}: {chance}", Chance::FINALITY),
        None => text,
    }
}
