//! Tries and writes the changes that need neither a partner nor a second person.
//!
//! A request is planned with the rulebook of the desk's copy, so that the usual write needs no
//! round trip for it. That rulebook may just have been replaced. Before the desk refuses a request,
//! it therefore asks for the rulebook in effect, and plans once more if that is another one.

mod candidates;
pub(crate) mod derived;
mod erase;
pub(crate) mod journal;
pub(crate) mod log;
pub(crate) mod plan;
pub(crate) mod rejection;
pub(crate) mod signed;
mod signing;
pub(crate) mod trial;
pub(crate) mod unconfirmed;

use std::sync::Arc;

use consortium_records::Update;
use consortium_sheets::Json;
use futures_util::FutureExt;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::derived::final_key;
use self::journal::{Attempt, Failure, Ticket};
use self::plan::Plan;
use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::actions::premises::Premises;
use crate::api::{Change, Trial, Written};
use crate::desk::Desk;
use crate::problem::{Code, Problem, unless_refused};
use crate::spaces::ActiveRulebook;

impl Desk {
    pub(crate) async fn dry_run(
        &self,
        caller: &Caller,
        changes: &[Change],
    ) -> Result<Trial, Problem> {
        let rulebook = self.mirror.rulebook();
        let trial = self.try_changes(caller, changes, &rulebook).boxed().await;

        let refusal = match &trial {
            Ok(trial) => trial.problem.as_ref(),
            Err(problem) => Some(problem),
        };
        if let Some(refusal) = refusal
            && let Some(current) = self.replacement_of(&rulebook, refusal).await?
        {
            return self.try_changes(caller, changes, &current).boxed().await;
        }
        trial
    }

    pub(crate) async fn try_changes(
        &self,
        caller: &Caller,
        changes: &[Change],
        rulebook: &ActiveRulebook,
    ) -> Result<Trial, Problem> {
        let mut tried = Plan::default();
        let trial = async {
            tried = self.plan(changes, caller, rulebook).await?;
            Box::pin(self.check_places(&tried.terms, rulebook)).await?;
            self.try_alone(&tried.terms, rulebook).await?;
            let terms = self
                .with_filled_amounts(tried.terms.clone(), rulebook)
                .await?;
            self.require_one_person(&terms, caller, rulebook).await
        };

        let verdicts = [
            Code::Rule,
            Code::Rejected,
            Code::Changed,
            Code::NeedsApproval,
        ];
        let problem = match trial.await {
            Ok(()) => None,
            Err(problem) if verdicts.contains(&problem.code) => Some(problem),
            Err(problem) => return Err(problem),
        };

        // If the figures cannot be computed, the verdict says why.
        let all = unless_refused(self.filled(&tried.terms, rulebook).await)?;
        let mut all = all.unwrap_or_default();
        let mut keys = Vec::new();
        let mut filled = Vec::new();
        for (given_key, change) in tried.keys.iter().zip(changes) {
            let view = caller.view(Right::Read, rulebook, &change.space)?;
            let is_single = change.key.iter().count() + change.keys.iter().flatten().count() <= 1;
            let found = all.remove(given_key);
            keys.push(rulebook.short_key(found.as_ref().map_or(given_key, |found| &found.key)));

            let mut fields = found.map(|found| found.fields).unwrap_or_default();
            fields.retain(|(name, _)| is_single && view.shows(name));
            filled.extend(Json::Object(fields).to_fields());
        }

        Ok(Trial {
            is_accepted: problem.is_none(),
            problem,
            keys,
            filled: filled
                .iter()
                .any(|fields| !fields.is_empty())
                .then_some(filled),
        })
    }

    pub(crate) async fn write(
        &self,
        caller: &Caller,
        ticket: Ticket,
        changes: &[Change],
        premises: Premises,
    ) -> Result<Written, Problem> {
        let premises = &premises;
        self.plan_and_run(
            ticket,
            |rulebook| self.plan_write(caller, changes, premises, rulebook).boxed(),
            |plan, rulebook, attempt| self.run_write(caller, plan, rulebook, attempt).boxed(),
        )
        .await
    }

    /// Plans the request of `ticket`, and runs the plan so that it takes effect at most once.
    pub(crate) async fn plan_and_run<P, T, Planning, Running>(
        &self,
        ticket: Ticket,
        plan: impl Fn(Arc<ActiveRulebook>) -> Planning,
        run: impl Fn(P, Arc<ActiveRulebook>, Attempt) -> Running,
    ) -> Result<T, Problem>
    where
        T: Serialize + DeserializeOwned,
        Planning: Future<Output = Result<P, Problem>>,
        Running: Future<Output = Result<T, Failure>>,
    {
        let mut rulebook = self.mirror.rulebook();
        let mut planned = plan(Arc::clone(&rulebook)).await;
        if let Err(refusal) = &planned
            && let Some(current) = self.replacement_of(&rulebook, refusal).await?
        {
            planned = plan(Arc::clone(&current)).await;
            rulebook = current;
        }
        let planned = match planned {
            Ok(planned) => planned,
            Err(refusal) => return self.refuse(ticket, refusal).await,
        };

        let outcome = self.once(ticket, |attempt| async move {
            let outcome = run(planned, Arc::clone(&rulebook), attempt).await;
            if let Err(Failure::Local(refusal)) = &outcome
                && let Some(current) = self.replacement_of(&rulebook, refusal).await?
            {
                // Both plans have the same id, so the ledger executes at most one of them.
                let planned = plan(Arc::clone(&current)).await?;
                let outcome = run(planned, current, attempt).await;
                return outcome.map_err(Failure::doubting_conflict);
            }
            outcome
        });
        Ok(outcome.await?)
    }

    async fn plan_write(
        &self,
        caller: &Caller,
        changes: &[Change],
        premises: &Premises,
        rulebook: Arc<ActiveRulebook>,
    ) -> Result<Plan, Problem> {
        let mut plan = self.plan(changes, caller, &rulebook).await?;
        plan.terms = self.with_filled_amounts(plan.terms, &rulebook).await?;
        self.require_one_person(&plan.terms, caller, &rulebook)
            .await?;
        premises.add_to(&mut plan.terms);
        Ok(plan)
    }

    async fn run_write(
        &self,
        caller: &Caller,
        plan: Plan,
        rulebook: Arc<ActiveRulebook>,
        attempt: Attempt,
    ) -> Result<Written, Failure> {
        let terms = &plan.terms;
        let checked = Box::pin(self.check_places(terms, &rulebook)).await;
        self.heed(checked, attempt).await?;

        self.confirm(caller)?;
        let person = &caller.identity.person;
        match self.sign_write(terms, person, attempt.id, &rulebook).await {
            Ok(written) => {
                let keys = plan.keys.iter();
                let keys = keys.map(|key| final_key(key, &written.keys, &plan.all_keys, &rulebook));
                Ok(Written {
                    height: written.height.map(|height| height.0),
                    keys: keys.map(|key| rulebook.short_key(key)).collect(),
                })
            }
            Err(mut failure) => {
                if self.fills_amounts(terms, &rulebook) {
                    failure = failure.doubting_conflict();
                }
                Err(Box::pin(self.explain(failure, terms, &rulebook)).await)
            }
        }
    }

    /// Describes a failed write. For a broken rule, a dry run finds the record and the partners.
    async fn explain(
        &self,
        mut failure: Failure,
        terms: &Update,
        rulebook: &ActiveRulebook,
    ) -> Failure {
        let is_local = matches!(failure, Failure::Local(_));
        let (Failure::Verdict(problem) | Failure::Local(problem)) = &mut failure;
        if problem.code == Code::Rejected && Box::pin(self.client.seems_revoked()).await {
            let message = "the desk's key was revoked or replaced, so its operator must restart it \
                           with a current one";
            return Code::Unavailable.because(message).into();
        }

        if problem.code == Code::Rule
            && let Err(detailed) = Box::pin(self.try_alone(terms, rulebook)).await
            && (detailed.code == Code::Rule || is_local && !detailed.code.is_inconclusive())
        {
            *problem = detailed;
        }
        failure
    }
}
