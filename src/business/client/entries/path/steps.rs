//! The steps of one write: it is guarded, built, tried if necessary, and sent.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use consortium_api::{DryRun, Wait};
use consortium_records::{Code, Condition, Operation};

use super::facts::BatchFacts;
use super::{Attempt, Executed, Outcome, Request};
use crate::confidential::{is_private, split};
use crate::entries::fields::{unmet_condition, unmet_index, update_in};
use crate::entries::retry::{Loss, is_proposal};
use crate::entries::writer::{Ids, changed_keys};
use crate::entries::{Checked, Entries, Error, StoredForm};
use crate::{Client, ClientError};

/// What follows a step.
pub(super) enum Step {
    Continue(Built),
    End(Outcome),
}

/// An attempt that only has to be tried, sealed and signed.
pub(super) struct Built {
    attempt: Attempt,
    /// The entries, with the facts of the batch.
    entries: Entries,
    /// The operation, in which records have been split.
    checked: Checked,
    keys: Vec<Bytes>,
    /// The positions of the conditions that the inputs of the plan are unchanged.
    guards: Range<usize>,
    /// The position of the first condition on a secret record whose fields the client has set.
    secret_sets_from: Option<usize>,
    /// The operation for a dry run that must pass first, with the record that needs it.
    trial: Option<(Bytes, Bytes)>,
    is_key_unchecked: bool,
}

/// Runs the guard for each of `requests`. The first check reads the spaces, and the others find
/// them. A request gets `None` if its operation must be completed from reads before it is checked.
pub(super) async fn guard_all(
    guard: &Client,
    requests: &[&Request],
) -> Vec<Result<Option<Checked>, ClientError>> {
    let mut all = Vec::new();
    let mut unanswered: Option<ClientError> = None;
    for request in requests {
        if let Some(error) = &unanswered {
            all.push(Err(error.clone()));
            continue;
        }
        if needs_reads_first(request) {
            all.push(Ok(None));
            continue;
        }

        // The later writes would otherwise time out one after another.
        let checked = request
            .entries
            .inspect(guard, request.operation.clone())
            .await;
        if let Err(error @ (ClientError::TimedOut { .. } | ClientError::Unreachable { .. })) =
            &checked
        {
            unanswered = Some(error.clone());
        }
        all.push(checked.map(Some));
    }
    all
}

fn needs_reads_first(request: &Request) -> bool {
    // The members must not even be asked about a confidential key, which may be a hidden name.
    let update = update_in(&request.operation);
    let has_private_set = update.is_some_and(|update| update.records().any(|key| is_private(key)));
    has_private_set || request.entries.rewrites_erased || key_to_forget(request).is_some()
}

/// Returns the key that a plain request forgets, which the ledger may store under another.
fn key_to_forget(request: &Request) -> Option<Bytes> {
    if !request.is_plain {
        return None;
    }
    let Ok(Operation::Forget(key)) = Operation::from_bytes(&request.operation) else {
        return None;
    };
    Some(key)
}

/// Builds `attempt` from `facts`. `guarded` is what [`guard_all`] has returned for it.
pub(super) async fn build(
    attempt: Attempt,
    facts: Arc<BatchFacts>,
    guarded: Result<Option<Checked>, ClientError>,
) -> Result<Step, Error> {
    let request = Arc::clone(&attempt.request);
    let entries = request.entries.with_facts(facts);
    let guarded = guarded?;
    if request.is_plain {
        refuse_lookalikes(&entries, &request.operation).await?;
    }

    // These rare steps have large futures.
    let mut is_key_unchecked = false;
    let mut secret_sets_from = None;
    let checked = match (guarded, key_to_forget(&request)) {
        (Some(checked), _) if !checked.may_set_secret_records() => {
            entries.require_types(&checked).await?;
            checked
        }
        (_, Some(key)) => {
            let (checked, is_unchecked) = Box::pin(entries.check_forget(&key)).await?;
            is_key_unchecked = is_unchecked;
            checked
        }
        (Some(_) | None, None) => {
            if attempt.is_behind {
                return Ok(Step::End(Outcome::Behind));
            }
            let merged = Box::pin(entries.merge_secret_sets(request.operation.clone())).await?;
            secret_sets_from = merged.secret_sets_from;
            Box::pin(entries.check(merged.operation)).await?
        }
    };

    let built = Built {
        keys: changed_keys(checked.operation()),
        attempt,
        entries,
        checked,
        guards: 0..0,
        secret_sets_from,
        trial: None,
        is_key_unchecked,
    };
    if built.checked.needs_plan() {
        return Box::pin(plan(built)).await;
    }
    with_versions(built).await
}

/// Makes `built` require the versions that its proposer sees, if it is a proposal.
async fn with_versions(built: Built) -> Result<Step, Error> {
    let operation = built.checked.operation();
    if !is_proposal(operation) {
        return Ok(Step::Continue(built));
    }
    if built.attempt.is_behind {
        return Ok(Step::End(Outcome::Behind));
    }

    let operation = built.entries.with_versions(operation.clone()).await?;
    Ok(Step::Continue(Built {
        checked: built.checked.with_conditions(operation),
        ..built
    }))
}

/// Splits the records of `built`, and fills in their derived fields.
async fn plan(built: Built) -> Result<Step, Error> {
    let Attempt {
        request,
        round,
        is_behind,
        sequence_turn,
    } = &built.attempt;
    if *is_behind {
        return Ok(Step::End(Outcome::Behind));
    }

    let operation = built.checked.operation();
    let sequences = built.entries.stated_sequences(operation).await?;
    if !sequences.is_empty() {
        let lines = &built.entries.writer()?.path.sequences;
        let mut turn = consortium_engine_client::unstable::lock(sequence_turn);
        let turn = turn.get_or_insert_with(|| lines.join(sequences));
        if turn.is_behind() {
            return Ok(Step::End(Outcome::Behind));
        }
    }

    let id = request.named().map(|(_, id)| round.plan_id(id));
    let planned = built
        .entries
        .plan_round(&built.checked, id.as_deref(), request.is_tried_first)
        .await?;
    let built = Built {
        checked: built.checked.with_operation(planned.operation),
        keys: planned.keys,
        guards: planned.guards,
        trial: planned.trial,
        ..built
    };
    with_versions(built).await
}

/// Fails if the guard would take a value of `operation` for one that has been salted or encrypted
/// already, although its space is forgettable. It would then be signed as it is.
async fn refuse_lookalikes(entries: &Entries, operation: &[u8]) -> Result<(), Error> {
    let Some((_, transaction)) = split(operation) else {
        return Ok(());
    };

    let mut values = Vec::new();
    for (key, condition) in transaction.conditions {
        if let Condition::Value(value) = condition {
            values.push((key, value));
        }
    }
    for (key, value) in transaction.changes {
        values.extend(value.map(|value| (key, value)));
    }

    for (key, value) in values {
        if StoredForm::of(&key, &value) != StoredForm::Plain
            && Box::pin(entries.is_forgettable(&key)).await?
        {
            return Err(Error::invalid(format!(
                "the value for '{}' has the form of a salted digest or of ciphertext, which a \
                 forgettable space cannot store, so nothing was sent",
                key.escape_ascii()
            )));
        }
    }
    Ok(())
}

/// Fails if `built` needs a dry run, and the ledger would reject it. A rejected write stays in its
/// block, where all its readers can decrypt it.
pub(super) async fn try_first(mut built: Built) -> Result<Step, Error> {
    let Some((operation, record)) = built.trial.take() else {
        return Ok(Step::Continue(built));
    };

    let guard = built.entries.guard()?;
    let tried = Box::pin(guard.dry_run_as_checked(&operation)).await?;
    if tried.result.code == 0 {
        return Ok(Step::Continue(built));
    }

    // If a record has just changed, the dry run says nothing about the rest of the write.
    let race = unmet_index(&tried.result).and_then(|index| built.race_at(index));
    let is_stale = tried.result.code == Code::StaleEpoch as u16;
    if is_stale {
        built.entries.writer()?.expire_epochs();
    }

    let refusal = built.refusal(&record, tried);
    if race.is_none() && !is_stale {
        return Err(refusal);
    }
    let contested = race.map(|(_, key)| key);
    Ok(Step::End(Outcome::WouldLose { refusal, contested }))
}

/// Seals, signs and sends `built`.
#[crate::compiled_once]
pub(super) async fn send(built: Built) -> Result<Outcome, Error> {
    let Attempt { request, round, .. } = &built.attempt;
    let ids = request.named().map(|(keystore, id)| Ids {
        keystore,
        signed: round.id(id),
        plan: round.plan_id(id),
    });

    // Only the result shows a lost race, and the next write of the record must be able to read it.
    let is_built_from_reads = built.checked.is_planned() || built.secret_sets_from.is_some();
    let wait = if is_built_from_reads {
        Wait::Durable
    } else {
        request.wait
    };

    let writer = built.entries.writer()?;
    let sent = writer.send(&built.checked, ids.as_ref(), wait).await?;
    let submitted = sent.submitted;

    // The height is verified only if there is a result.
    if submitted.result.is_some() {
        built.entries.include(submitted.height);
    }

    let race = unmet_condition(&submitted).and_then(|index| built.race_at(index));
    let executed = Executed {
        submitted,
        keys: built.keys,
        is_key_unchecked: built.is_key_unchecked,
    };
    Ok(match race {
        Some((loss, key)) => Outcome::Lost {
            rejected: executed,
            loss,
            contested: Some(key),
        },
        None if sent.has_new_epoch => Outcome::Lost {
            rejected: executed,
            loss: Loss::Epoch,
            contested: None,
        },
        None => Outcome::Executed(executed),
    })
}

impl Built {
    /// Returns the race that the write has lost if its condition at `index` is not met, and the
    /// key of that condition. There is none if the caller has stated the condition.
    fn race_at(&self, index: usize) -> Option<(Loss, Bytes)> {
        let loss = if self.guards.contains(&index) {
            Loss::Plan
        } else if self.secret_sets_from.is_some_and(|first| index >= first) {
            Loss::Set
        } else {
            return None;
        };

        let (_, transaction) = split(self.checked.operation())?;
        let (key, _) = transaction.conditions.get(index)?;
        Some((loss, key.clone()))
    }

    /// Returns the error for this write of `record`, whose dry run has failed.
    fn refusal(&self, record: &Bytes, tried: DryRun) -> Error {
        if self.attempt.request.is_tried_first {
            let tried = Box::new(tried);
            return Error::WouldBeRejected { tried };
        }
        Error::of_failed_trial(record, &tried.result)
    }
}
