//! Finds out whether a request is the write that has used its id.
//!
//! The request is built again with the versions, epochs and signer of the earlier attempt, and must
//! then give the same operation. If it does not, the rulebook or the spaces may have changed since,
//! so only some mismatches prove that it is another write.

use std::ops::Range;

use bytes::Bytes;
use consortium_api::Submitted;
use consortium_engine_client::unstable::{Attempt, Likeness, Trace};
use consortium_records::{Code, Operation};

use super::errors::is_refusal;
use super::proposals::with_versions_of;
use super::{Loss, Round};
use crate::Keystore;
use crate::confidential::split;
use crate::entries::fields::{unmet_condition, update_in};
use crate::entries::writer::changed_keys;
use crate::entries::{Checked, Entries, Error, StoredForm};

/// The most versions of a key that are tried as the result of the first attempt.
pub(super) const GUESSES_MAX: usize = 8;

/// The facts from which a retry is decided.
pub(super) struct Comparison {
    pub(super) trace: Trace,
    pub(super) likeness: Likeness,
    /// It is present if the request passes the checks and gives the attempt's operation.
    pub(super) rebuilt: Option<Rebuilt>,
}

/// What building a request like its earlier attempt has shown about that attempt.
pub(super) struct Rebuilt {
    /// The operation, before it is sealed and salted.
    pub(super) checked: Checked,
    pub(super) keys: Vec<Bytes>,
    pub(super) has_erasable_values: bool,
    /// The positions of the conditions that the inputs of its plan are unchanged.
    pub(super) guards: Range<usize>,
    /// The position of the first condition on a secret record whose fields the client has set.
    secret_sets_from: Option<usize>,
}

/// The operations that an attempt may have had.
#[derive(Default)]
pub(super) struct Guesses {
    pub(super) operations: Vec<Bytes>,
    /// Whether an attempt of the same write must be among them.
    pub(super) are_complete: bool,
}

impl Rebuilt {
    /// Returns the race that the attempt has lost, if that is why it has this result.
    pub(super) fn loss(&self, submitted: &Submitted) -> Option<Loss> {
        if submitted.result.as_ref()?.code == Code::StaleEpoch as u16 {
            return Some(Loss::Epoch);
        }

        let index = unmet_condition(submitted)?;
        if self.guards.contains(&index) {
            return Some(Loss::Plan);
        }
        (index >= self.secret_sets_from?).then_some(Loss::Set)
    }
}

impl Entries {
    /// Compares `request` with the attempt of which `round` has left this `trace`.
    #[crate::compiled_once]
    pub(super) async fn compare(
        &self,
        request: &Bytes,
        named: (&Keystore, &str),
        round: Round,
        mut trace: Trace,
    ) -> Result<Comparison, Error> {
        let entries = self.with_new_facts()?;
        let mut likeness = Likeness::Unknown;

        if matches!(trace, Trace::Taken { .. }) {
            let guesses = match Box::pin(entries.guess(request, named, round)).await {
                Err(error) if is_refusal(&error) => Guesses::default(),
                guesses => guesses?,
            };
            if !guesses.operations.is_empty() {
                let shared = &self.writer()?.client.shared;
                let id = round.id(named.1);
                trace = shared.trace(named.0, &id, guesses.operations).await?;
            }
            if let Trace::Taken {
                are_guesses_refuted,
            } = trace
                && are_guesses_refuted
                && guesses.are_complete
            {
                likeness = Likeness::Different;
            }
        }

        let mut rebuilt = None;
        if let Trace::Found(attempt) = &trace {
            let compared = entries.compare_attempt(request, named, round, attempt);
            (likeness, rebuilt) = compared.await?;
        }
        Ok(Comparison {
            trace,
            likeness,
            rebuilt,
        })
    }

    #[crate::compiled_once]
    async fn compare_attempt(
        &self,
        request: &Bytes,
        named: (&Keystore, &str),
        round: Round,
        attempt: &Attempt,
    ) -> Result<(Likeness, Option<Rebuilt>), Error> {
        let signed = &attempt.operation;
        let mut is_mismatch_proof = false;
        let rebuild = async {
            let merged = self.merge_like(request.clone(), Some(&signed[..])).await?;
            let checked = self.check_request(merged.operation).await?;
            let mut rebuilt = Rebuilt {
                keys: changed_keys(checked.operation()),
                has_erasable_values: !checked.forgettable_spaces().is_empty(),
                checked,
                guards: 0..0,
                secret_sets_from: merged.secret_sets_from,
            };

            let id = round.plan_id(named.1);
            self.replan(&mut rebuilt, &id, attempt).await?;
            let operation = with_versions_of(rebuilt.checked.operation().clone(), signed)?;
            rebuilt.checked = rebuilt.checked.with_conditions(operation);
            is_mismatch_proof = is_built_without_rulebook(&rebuilt.checked, signed);
            let sealed = self.seal_like(&mut rebuilt, &id, attempt).await?;

            let id = round.id(named.1);
            let spaces = rebuilt.checked.forgettable_spaces();
            let client = &self.writer()?.client;
            client
                .require_salted_form(spaces, (named.0, &id), attempt, &sealed)
                .await?;
            Ok::<_, Error>(rebuilt)
        };
        let error = match Box::pin(rebuild).await {
            Ok(rebuilt) => return Ok((Likeness::Same, Some(rebuilt))),
            Err(error) if error.is_conflict() || error.is_in_doubt() || is_refusal(&error) => error,
            Err(error) => return Err(error),
        };

        // A plain write needs no building, even if the present spaces or rulebook refuse it.
        if with_versions_of(request.clone(), signed).is_ok_and(|stated| stated == signed) {
            return Ok((Likeness::Same, None));
        }

        // A retry states a higher count after another erasure, which a new id would undo.
        if self.rewrites_erased {
            return Ok((Likeness::Unknown, None));
        }
        if error.is_conflict() && is_mismatch_proof {
            return Ok((Likeness::Different, None));
        }

        let likeness = match self.contradicts(request, signed).await {
            Ok(true) => Likeness::Different,
            Ok(false) => Likeness::Unknown,
            Err(error) if is_refusal(&error) => Likeness::Unknown,
            Err(error) => return Err(error),
        };
        Ok((likeness, None))
    }

    /// Returns the operations that `request` may have had in `round`, whose block is gone.
    async fn guess(
        &self,
        request: &Bytes,
        named: (&Keystore, &str),
        round: Round,
    ) -> Result<Guesses, Error> {
        // An operation that was built from a record cannot be guessed once that record has changed.
        if let Some(update) = update_in(request)
            && !self.split_secret(update).await?.secret.is_empty()
        {
            return Ok(Guesses::default());
        }
        let checked = self.check_request(request.clone()).await?;
        if checked.needs_plan() {
            return Ok(Guesses::default());
        }

        let spaces = checked.forgettable_spaces();
        let mut guesses = Guesses::default();
        if self.needs_sealing(&checked) {
            // With such spaces, the sealed operation still has plain values, which must not be
            // sent.
            if spaces.is_empty() {
                let id = round.plan_id(named.1);
                guesses.operations = self.sealed_guesses(&checked, &id).await?;
            }
        } else if spaces.is_empty() {
            guesses.operations = vec![checked.operation().clone()];
            guesses.are_complete = true;
        } else {
            let id = round.id(named.1);
            let client = &self.writer()?.client;
            let salted = client.salted_guesses(spaces, (named.0, &id), checked.operation());
            guesses = salted.await?;
        }

        // These have conditions from the state of their time.
        let is_proposal = Operation::has_agreement_tag(request);
        guesses.are_complete &= !is_proposal && !self.rewrites_erased;
        Ok(guesses)
    }

    /// Like [`Entries::check`], but also takes the erasure of a hidden name.
    async fn check_request(&self, mut operation: Bytes) -> Result<Checked, Error> {
        if let Ok(Operation::Forget(key)) = Operation::from_bytes(&operation) {
            let stored_key = self.writer()?.key_to_forget(&key).await?;
            let forget = Operation::Forget(stored_key).to_bytes();
            operation = forget.map_err(Error::invalid)?.into();
        }
        Box::pin(self.check(operation)).await
    }

    pub(super) fn needs_sealing(&self, checked: &Checked) -> bool {
        !checked.confidential_keys().is_empty() && self.reader.has_spaces()
    }
}

/// Returns whether the rulebook has had no part in what `checked` became, neither now nor in an
/// attempt that has `signed` this operation. The two then differ only if they are different writes.
fn is_built_without_rulebook(checked: &Checked, signed: &[u8]) -> bool {
    if checked.is_planned() {
        return false;
    }

    // Salting and sealing compare their values with those of the attempt.
    if !checked.forgettable_spaces().is_empty() || !checked.confidential_keys().is_empty() {
        return true;
    }
    let (Some((_, signed)), Some((_, requested))) = (split(signed), split(checked.operation()))
    else {
        return true;
    };

    // Other spaces or another rulebook would have added protected values or conditions.
    let has_protected_value = signed.changes.iter().any(|(key, value)| {
        StoredForm::of(key, value.as_deref().unwrap_or_default()) != StoredForm::Plain
    });
    !has_protected_value && signed.conditions.len() <= requested.conditions.len()
}
