//! Shows one agreement or draft, and what the caller can do with it.

use consortium_blocks::time;
use consortium_crypto::Digest;
use consortium_documents::Document;
use consortium_records::{Agreement, Stamp};

use super::case::{Case, may};
use crate::access::caller::Caller;
use crate::access::files::PEOPLE_JOINT;
use crate::access::rights::Right;
use crate::api::{self, AgreementState, Signer};
use crate::desk::Desk;
use crate::problem::{Code, Problem};
use crate::spaces::ActiveRulebook;

enum Obstacle {
    /// The desk would not sign.
    Refusal(String),
    /// The ledger would probably reject the acceptance, but a person may try.
    Warning(String),
}

impl Desk {
    pub(crate) async fn agreement(
        &self,
        caller: &Caller,
        id: Digest,
    ) -> Result<api::Agreement, Problem> {
        self.await_erasures_in(&id).await?;
        let (case, rulebook) = self.case(caller, id).await?;
        let agreement = &case.sealed;
        let terms = self.terms(&case, &rulebook).await?;
        let needed = self.approvers_needed(&case, &rulebook).await?;
        let obstacle = Box::pin(self.obstacle(caller, &case, &rulebook)).await;

        let mut approvals = self.approvals(&agreement.id, &rulebook, &case.spaces)?;
        if case.is_undecided() {
            approvals.keep_only_for(terms.digest);
        } else {
            approvals.lapsed.clear();
        }
        let may_decide = self.is_our_turn(&case)
            && !matches!(obstacle, Some(Obstacle::Refusal(_)))
            && approvals.awaits(caller, &rulebook, &case.spaces, needed);

        // Once the desk has signed, the ledger has the people who approved.
        let name_of = |person: &str| self.files.resolve(person).unwrap_or(person.to_owned());
        let approved_by = match self.own_stamp(agreement) {
            Some(stamp) if case.draft.is_none() => {
                let people = stamp.person.iter().flat_map(|all| all.split(PEOPLE_JOINT));
                people.map(name_of).collect()
            }
            Some(_) | None => approvals.names(),
        };

        let show = |stamp: &Stamp| self.show_stamp(stamp);
        let parties = agreement.parties.iter().map(|party| api::Party {
            name: party.who.to_string(),
            accepted_by: party.acceptance.as_ref().map(show),
        });
        Ok(api::Agreement {
            head: self.show_head(agreement, case.state()),
            ending: case.ending(),
            parties: parties.collect(),
            closed_by: agreement.closed_by.as_ref().map(show),
            digest: terms.digest,
            approvers: needed,
            approved_by,
            lapsed_approvals: approvals.lapsed.iter().map(|name| name_of(name)).collect(),
            may_decide,
            may_reject: case.is_undecided() && self.may_reject(caller, &rulebook, &case),
            obstacle: obstacle.map(|(Obstacle::Refusal(why) | Obstacle::Warning(why))| why),
            terms: terms.shown,
        })
    }

    async fn obstacle(
        &self,
        caller: &Caller,
        case: &Case,
        rulebook: &ActiveRulebook,
    ) -> Option<Obstacle> {
        // A draft loses its terms when it is written.
        if case.draft.is_some() && case.state() == AgreementState::Executed {
            return None;
        }

        let may_see_verdicts = may(caller, Right::SeeVerdicts, rulebook, &case.spaces);
        if self.is_our_turn(case)
            && may_see_verdicts
            && let Err(problem) = self.check_acceptable(case).await
        {
            return Some(Obstacle::Refusal(problem.message));
        }
        if let Err(reason) = &case.opened {
            return Some(Obstacle::Refusal(reason.clone()));
        }

        // The trial of a draft is exactly what the desk would sign.
        let reason = self.why_stuck(case, may_see_verdicts, rulebook).await?;
        Some(match case.draft {
            Some(_) => Obstacle::Refusal(reason),
            None => Obstacle::Warning(reason),
        })
    }

    pub(crate) async fn proposed_document(
        &self,
        caller: &Caller,
        id: Digest,
        index: usize,
    ) -> Result<Document, Problem> {
        self.await_erasures_in(&id).await?;
        let (case, rulebook) = self.case(caller, id).await?;
        let terms = self.terms(&case, &rulebook).await?;
        let found = terms.documents.into_iter().nth(index);
        found.ok_or_else(|| Code::NotFound.because("the agreement has no such document"))
    }

    pub(super) fn show_head(&self, agreement: &Agreement, state: AgreementState) -> api::Head {
        api::Head {
            id: agreement.id,
            state,
            title: agreement.title().map(str::to_owned),
            proposer: self.show_stamp(&agreement.proposer),
            proposed: time::write(agreement.proposer.time_us),
            deadline: time::write(agreement.deadline_us),
        }
    }

    pub(super) fn show_stamp(&self, stamp: &Stamp) -> Signer {
        let name = stamp.signer.as_deref().unwrap_or_default();
        self.show_signer(name, stamp.person.as_deref())
    }
}
