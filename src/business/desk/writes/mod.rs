//! Tries and writes the changes that need neither a partner nor a second person.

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

use consortium_records::Update;
use consortium_sheets::Json;

use self::derived::final_key;
use self::journal::{Failure, Ticket};
use self::plan::Plan;
use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::actions::premises::Premises;
use crate::api::{Change, Trial, Written};
use crate::desk::Desk;
use crate::problem::{Code, Problem};
use crate::spaces::ActiveRulebook;

impl Desk {
    pub(crate) async fn dry_run(
        &self,
        caller: &Caller,
        changes: &[Change],
    ) -> Result<Trial, Problem> {
        let rulebook = self
            .rulebook_for(|rulebook| Plan::of(changes, caller, rulebook).is_ok())
            .await?;
        let mut tried = Plan::default();
        let trial = async {
            tried = self.plan(changes, caller, &rulebook).await?;
            Box::pin(self.check_places(&tried.terms, &rulebook)).await?;
            self.try_alone(&tried.terms, &rulebook).await?;
            let terms = self
                .with_filled_amounts(tried.terms.clone(), &rulebook)
                .await?;
            self.require_one_person(&terms, caller, &rulebook).await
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
        let mut all = match self.filled(&tried.terms, &rulebook).await {
            Err(problem) if problem.code.is_inconclusive() => return Err(problem),
            all => all.unwrap_or_default(),
        };
        let mut keys = Vec::new();
        let mut filled = Vec::new();
        for (given_key, change) in tried.keys.iter().zip(changes) {
            let view = caller.view(Right::Read, &rulebook, &change.space)?;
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
        let rulebook = self
            .rulebook_for(|rulebook| Plan::of(changes, caller, rulebook).is_ok())
            .await?;
        let allowed = async {
            let mut plan = self.plan(changes, caller, &rulebook).await?;
            plan.terms = self.with_filled_amounts(plan.terms, &rulebook).await?;
            self.require_one_person(&plan.terms, caller, &rulebook)
                .await?;
            premises.add_to(&mut plan.terms);
            Ok(plan)
        };
        let Plan {
            terms,
            keys,
            all_keys,
            ..
        } = match allowed.await {
            Ok(plan) => plan,
            Err(problem) => return self.refuse(ticket, problem).await,
        };

        let written = self.once(ticket, |attempt| async move {
            let checked = Box::pin(self.check_places(&terms, &rulebook)).await;
            self.heed(checked, attempt).await?;

            self.confirm(caller)?;
            let person = &caller.identity.person;
            match self.sign_write(&terms, person, attempt.id, &rulebook).await {
                Ok(written) => {
                    let keys = keys
                        .iter()
                        .map(|key| final_key(key, &written.keys, &all_keys, &rulebook));
                    Ok(Written {
                        height: written.height.map(|height| height.0),
                        keys: keys.map(|key| rulebook.short_key(key)).collect(),
                    })
                }
                Err(mut failure) => {
                    if self.fills_amounts(&terms, &rulebook) {
                        failure = failure.doubting_conflict();
                    }
                    Err(Box::pin(self.explain(failure, &terms, &rulebook)).await)
                }
            }
        });
        Ok(written.await?)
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
