//! Builds the plain operations that `share` submits, and interprets the results of all operations.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_api::{Submitted, Wait};
use consortium_records::{Code, Condition, Operation, Rules, TABLES, Transaction, Who, code_name};
use consortium_tables::{Place, Position, space_of};

use super::super::Halt;
use super::super::halt::plain;
use super::Plan;
use super::audience::readers_changed;

/// Returns a transaction with `changes` that succeeds only if the stored position is `written`, and
/// that replaces it with `position`.
pub(super) fn plain_transaction(
    owner: &str,
    position: &Position,
    written: Option<Bytes>,
    changes: BTreeMap<String, Option<Bytes>>,
) -> Transaction {
    let key = Place::Position.key(owner);
    let json = serde_json::to_vec(position).expect("a position must serialise to JSON");
    let condition = written.map_or(Condition::Absent, Condition::Value);
    let mut all = Transaction::default()
        .only_if(key.clone(), condition)
        .put(key, json);

    let changes = changes.into_iter().map(|(key, row)| (key.into(), row));
    all.changes.extend(changes);
    all
}

/// Creates the space (the key prefix with its access rules) for the owner's tables, unless it
/// already exists.
pub(super) async fn make_space(plan: &Plan<'_>) -> Result<(), Halt> {
    let rules = Rules {
        writers: [Who::Member(plan.owner.clone())].into(),
        ..Rules::default()
    };
    let make = bytes_of(&Operation::CreateSpace(space_of(&plan.owner).into(), rules))?;

    let told = plan.client.submit(make, Wait::Durable).await?;
    if told.result.as_ref().map(|result| result.code) == Some(Code::Occupied as u16) {
        Ok(())
    } else {
        judge(plan, &told)
    }
}

pub(super) fn bytes_of(operation: &Operation) -> Result<Bytes, Halt> {
    let wrong = |why| Halt::stop(why, "choose a member and tables with shorter names");
    operation.to_bytes().map(Bytes::from).map_err(wrong)
}

pub(super) fn judge(plan: &Plan<'_>, told: &Submitted) -> Result<(), Halt> {
    let space = || {
        if plan.is_for_audience() {
            plain(&space_of(&plan.owner))
        } else {
            TABLES.into()
        }
    };

    match &told.result {
        Some(result) if result.code == 0 => Ok(()),
        Some(result) if result.code == Code::StaleEpoch as u16 => Err(readers_changed()),
        Some(result) if result.code != Code::Unmet as u16 => Err(Halt::stop(
            format!(
                "the ledger rejected the operation: {} {}",
                code_name(result.code).unwrap_or_default(),
                plain(&result.value)
            ),
            format!(
                "run `consortium space show {}` to see who may write, and `consortium quota` to \
                 see how much room is left. If the key was replaced, start this command again \
                 with the new one",
                space()
            ),
        )),
        Some(_) | None => Err(Halt::passing(
            "the replication position stored on the ledger has changed unexpectedly",
        )),
    }
}
