//! Finds out why an agreement or a draft can no longer take effect.
//!
//! That takes several requests to the members. Each request for the inbox therefore tries only a
//! few, beginning with those that have waited longest, and shows the earlier results for the rest.

use std::collections::{BTreeSet, HashMap};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use consortium_business_procedures::prospects::Prospects;
use consortium_client::unstable::{Acceptance, lock};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_records::{Agreement, Operation, Proposal, Query, Update, Who};
use consortium_rulebook::PrivateRule;
use futures_util::future::join_all;

use super::case::{Case, Stage};
use crate::desk::Desk;
use crate::problem::{Code, Problem};
use crate::review::unreadable;
use crate::spaces::ActiveRulebook;
use crate::writes::plan::{check_types, encode, proposed_terms, terms_of};
use crate::writes::rejection::{self, PROPOSE_AGAIN};
use crate::writes::trial::TRIAL_SECONDS;

const TRIALS_AT_ONCE: usize = 4;
/// How long a result lasts on a busy ledger.
const AGE_MIN: Duration = Duration::from_secs(5);
/// How long it lasts on an idle one, where only the time can break a rule.
const AGE_MAX: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct Obstacles(Mutex<HashMap<Digest, Tried>>);

#[derive(Default)]
struct Tried {
    at: Option<Instant>,
    sequence: u64,
    reason: Option<String>,
}

impl Obstacles {
    pub(super) fn of(&self, id: &Digest) -> Option<String> {
        lock(&self.0).get(id)?.reason.clone()
    }

    /// Forgets all but the `open` ones, and returns those that this request should try.
    fn take_turns(&self, open: &BTreeSet<Digest>, sequence: u64) -> Vec<Digest> {
        let mut all = lock(&self.0);
        all.retain(|id, _| open.contains(id));

        let mut due = Vec::from_iter(open.iter().copied());
        due.retain(|id| {
            let tried = all.entry(*id).or_default();
            let age_max = if tried.sequence == sequence {
                AGE_MAX
            } else {
                AGE_MIN
            };
            tried.at.is_none_or(|at| at.elapsed() > age_max)
        });
        due.sort_by_key(|id| all[id].at);
        due.truncate(TRIALS_AT_ONCE);

        for id in &due {
            let tried = all.entry(*id).or_default();
            tried.at = Some(Instant::now());
            tried.sequence = sequence;
        }
        due
    }
}

impl Desk {
    pub(super) async fn refresh_obstacles(
        &self,
        open: &BTreeSet<Digest>,
        rulebook: &ActiveRulebook,
    ) {
        let refresh = async |id: Digest| {
            if let Ok(Some(case)) = self.load(id, rulebook).await {
                let reason = self.why_stuck(&case, true, rulebook).await;
                lock(&self.obstacles.0).entry(id).or_default().reason = reason;
            }
        };

        let sequence = self.mirror.last_known().next_sequence;
        let due = self.obstacles.take_turns(open, sequence);
        join_all(due.iter().map(|id| Box::pin(refresh(*id)))).await;
    }

    /// Like [`Desk::check_terms`], but does not blame the proposer for what the desk cannot read.
    pub(super) async fn check_acceptable(
        &self,
        case: &Case,
    ) -> Result<Option<Acceptance>, Problem> {
        let mut problem = match Box::pin(self.check_terms(case)).await {
            Err(problem) if case.draft.is_none() && !problem.code.is_inconclusive() => problem,
            outcome => return outcome,
        };

        let rulebook = self.mirror.rulebook();
        let spaces = Vec::from_iter(case.spaces.iter().filter_map(|name| rulebook.named(name)));
        let unreadable = Box::pin(unreadable(self, &spaces)).await;
        if let Some(advice) = unreadable.unwrap_or_default().pop_first() {
            problem.message = advice;
        }
        Err(problem)
    }

    /// Fails if the terms cannot be decrypted, or break a rule that only their readers can check.
    /// Returns their acceptance, unless they are those of a draft.
    async fn check_terms(&self, case: &Case) -> Result<Option<Acceptance>, Problem> {
        let opened = case.opened.as_ref();
        let opened = opened.map_err(|reason| Code::Rejected.because(reason))?;
        if case.draft.is_some() {
            return Ok(None);
        }

        let rulebook = self.mirror.rulebook();
        let plain = opened.ordinary_terms();
        let checked = self.entries.check_acceptance(&case.sealed, plain).await;
        let acceptance = checked.map_err(|error| {
            let mut problem = rejection::of_error(error, &Update::default(), &rulebook);
            if !problem.code.is_inconclusive() {
                problem.message = format!("{}. {PROPOSE_AGAIN}", problem.message);
            }
            problem
        })?;

        for (key, value) in &plain.changes {
            if let Some(space) = rulebook.space_of(key).filter(|space| !space.is_enforced())
                && let Some(value) = value
            {
                check_types(space, key, value)?;
            }
        }
        Ok(Some(acceptance))
    }

    /// Returns why `case` would fail now, if it is undecided.
    pub(super) async fn why_stuck(
        &self,
        case: &Case,
        may_see_verdicts: bool,
        rulebook: &ActiveRulebook,
    ) -> Option<String> {
        if !case.is_undecided() {
            return None;
        }
        if let Err(reason) = &case.opened {
            return Some(reason.clone());
        }
        if case.draft.is_none()
            && let Some(reason) = self.why_futile(case).await
        {
            return Some(reason);
        }
        if !may_see_verdicts {
            return None;
        }

        // The members cannot tell whether another write has since broken a private limit.
        let spaces = case.spaces.iter().filter_map(|name| rulebook.named(name));
        let mut private_rules = spaces.flat_map(|space| &space.private_rules);
        if private_rules.any(PrivateRule::depends_on_context)
            && let Err(problem) = self.check_acceptable(case).await
            && problem.code == Code::Rule
        {
            return Some(problem.message);
        }

        let problem = Box::pin(self.try_case(case, rulebook)).await?;
        let reason = if problem.code == Code::Changed {
            "a record does not have the version or the values that the terms require".to_owned()
        } else if problem.code == Code::Rule {
            format!("it breaks a rule: {}", problem.message)
        } else {
            return None;
        };
        Some(format!("it would fail now, because {reason}"))
    }

    async fn try_case(&self, case: &Case, rulebook: &ActiveRulebook) -> Option<Problem> {
        if let Some(draft) = &case.draft {
            // A draft that is on its way can fail because of its own effect.
            if draft.stage != Stage::Waiting {
                return None;
            }
            let terms = proposed_terms(&draft.proposal().ok()?);
            let parties = case.sealed.missing().cloned().collect();
            return self.try_terms(&terms, &parties, rulebook).await.err();
        }

        self.why_failing(&case.sealed, rulebook).await
    }

    /// Returns why an open agreement can no longer take effect. This rests partly on one member's
    /// word, so it stops nobody from trying.
    async fn why_futile(&self, case: &Case) -> Option<String> {
        let space_of = async |key| {
            let query = Query::confidential(key);
            let page = self.client.query(query).await;
            page.map(|page| page.answer.confidential.filter(|space| !space.is_removed))
        };

        let mut prospects = Prospects::new(self.ledger.signers().await.ok()?);
        let found = prospects.obstacle(&case.sealed, Height(u64::MAX), space_of);
        let reason = found.await.ok()??;
        Some(format!(
            "it cannot take effect, because {reason}. {PROPOSE_AGAIN}"
        ))
    }

    /// Returns the condition or the rule that an open agreement would fail now.
    ///
    /// The members cannot try an acceptance, so the desk tries the stored terms as its own proposal
    /// to the other signers. That says nothing if the desk may not write the records itself, and
    /// the records can change again, so the result is only a warning.
    async fn why_failing(
        &self,
        agreement: &Agreement,
        rulebook: &ActiveRulebook,
    ) -> Option<Problem> {
        let proposer: Who = agreement.proposer.signer.as_deref()?.parse().ok()?;
        let mut others = BTreeSet::from([proposer]);
        others.extend(agreement.parties.iter().map(|party| party.who.clone()));
        others.retain(|party| !self.answers_for(party));

        let mut terms = terms_of(agreement);
        terms.transaction = terms.transaction.without_title().without_people();
        let proposal = Proposal::of_terms(others, TRIAL_SECONDS, terms.clone());
        let operation = encode(&Operation::Propose(proposal)).ok()?;
        let tried = self.client.dry_run(&operation).await.ok()?;
        if tried.result.code == 0 {
            return None;
        }

        Some(rejection::of_outcome(&tried.result, &terms, None, rulebook))
    }
}
