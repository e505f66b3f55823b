//! Accepts and rejects agreements and drafts.
//!
//! Invariants:
//! - The desk signs an acceptance or a proposal only after enough different people have approved
//!   one digest. Enforced by `approve`. Tested by `two_different_people_approve_what_they_saw`.

use consortium_client::unstable::Acceptance;
use consortium_crypto::Digest;
use consortium_records::Operation;

use super::approvals::{Approvals, may_approve};
use super::case::{Case, Draft, Stage};
use super::two_people::require_known;
use super::{decided, people_of};
use crate::access::caller::Caller;
use crate::api::{AgreementState as State, Decided, Ending};
use crate::desk::Desk;
use crate::problem::{Code, Problem};
use crate::spaces::ActiveRulebook;
use crate::writes::journal::Failure;

impl Desk {
    pub(crate) async fn accept(
        &self,
        caller: &Caller,
        id: Digest,
        digest: Digest,
    ) -> Result<Decided, Problem> {
        // Signing would put an erased value on the ledger for good.
        self.await_erasures_in(&id).await?;

        let _turn = self.lock_case(&id).await;
        let (case, rulebook) = self.case(caller, id).await?;
        let needed = self.approvers_needed(&case, &rulebook).await?;
        if !may_approve(caller, &rulebook, &case.spaces, needed) {
            return Err(Code::Forbidden.because("you may not approve this agreement"));
        }

        if let Some(draft) = &case.draft
            && self.is_on_its_way(draft).await?
        {
            return Ok(Box::pin(self.send_draft(draft.clone(), &[], None, &rulebook)).await?);
        }
        if !self.is_our_turn(&case) {
            return self.acceptance_of(&case).ok_or_else(|| closed(&case));
        }

        let approval = async {
            self.require_shown(&case, digest, &rulebook).await?;
            let acceptance = self.check_acceptable(&case).await?;
            if let Ok(opened) = &case.opened {
                self.check_documents(opened).await?;
            }
            self.approve(caller, &case, needed, Some(digest), acceptance, &rulebook)
                .await
        };
        match Box::pin(approval).await.map_err(Problem::from) {
            // An attempt before a crash, or at another desk, may have arrived meanwhile.
            Err(problem) if case.draft.is_none() && !problem.code.is_inconclusive() => {
                let (case, _) = self.case(caller, id).await?;
                self.acceptance_of(&case).ok_or(problem)
            }
            outcome => outcome,
        }
    }

    /// Returns the response to an acceptance, if the agreement already has the desk's signature.
    fn acceptance_of(&self, case: &Case) -> Option<Decided> {
        let has_signed = self.own_stamp(&case.sealed).is_some();
        let is_in_force = matches!(case.state(), State::Open | State::Executed);
        (has_signed && is_in_force).then(|| decided(case.sealed.id, case.state(), 0))
    }

    pub(crate) async fn reject(
        &self,
        caller: &Caller,
        id: Digest,
        digest: Digest,
    ) -> Result<Decided, Problem> {
        let _turn = self.lock_case(&id).await;
        let (case, rulebook) = self.case(caller, id).await?;
        if !self.may_reject(caller, &rulebook, &case) {
            return Err(Code::Forbidden.because("you may not reject this agreement"));
        }

        let id = case.sealed.id;
        match case.state() {
            State::Rejected => return Ok(decided(id, State::Rejected, 0)),
            State::Executed | State::Expired => return Err(closed(&case)),
            State::Draft | State::Open => self.require_shown(&case, digest, &rulebook).await?,
        }

        let person = &caller.identity.person;
        let is_proposer = match &case.draft {
            Some(draft) => draft.author.person == *person,
            None => case.sealed.proposer.signer.as_ref() == Some(&self.signer),
        };
        let (ending, stage) = if is_proposer {
            (Ending::Withdrawn, Stage::Withdrawn)
        } else {
            (Ending::Rejected, Stage::Rejected)
        };

        self.confirm(caller)?;
        match case.draft.clone() {
            Some(draft) if draft.stage == Stage::Waiting => {
                self.require_unsent(&draft).await?;
                self.save_draft(&Draft { stage, ..draft }).await?;
            }
            Some(_) => {
                return Err(Code::Closed.because(
                    "the draft may already have been sent. Approve it again to find out, and \
                     then withdraw it",
                ));
            }
            None => {
                if let Err(problem) = self.sign_answer(&Operation::Reject(id), &rulebook).await {
                    // Somebody else may have rejected it meanwhile.
                    let (case, _) = self.case(caller, id).await?;
                    if case.state() == State::Rejected {
                        return Ok(decided(id, State::Rejected, 0));
                    }
                    return Err(problem);
                }
            }
        }

        // A rejection has no room for a person on the ledger.
        tracing::info!(agreement = %id, person, "rejected an agreement");
        self.note_ending(&case, ending, Some(person), &rulebook)
            .await?;
        Ok(decided(id, State::Rejected, 0))
    }

    async fn require_shown(
        &self,
        case: &Case,
        digest: Digest,
        rulebook: &ActiveRulebook,
    ) -> Result<(), Problem> {
        if self.terms(case, rulebook).await?.digest == digest {
            return Ok(());
        }
        Err(Code::Changed
            .because("the agreement's records have changed since it was shown, so read it again"))
    }

    /// Records the caller's approval of the terms with `digest`, and signs if no other is missing.
    /// The author of a draft has no digest, and approves the records as they are now.
    pub(super) async fn approve(
        &self,
        caller: &Caller,
        case: &Case,
        needed: usize,
        digest: Option<Digest>,
        acceptance: Option<Acceptance>,
        rulebook: &ActiveRulebook,
    ) -> Result<Decided, Failure> {
        require_known(self.config.two_people_names(), rulebook)?;
        let id = case.sealed.id;

        self.confirm(caller)?;
        let mut approvals = Approvals::default();
        if needed > 1 {
            approvals = self.approvals(&id, rulebook, &case.spaces)?;
        }
        if let Some(digest) = digest {
            approvals.keep_only_for(digest);
        }

        approvals.add(caller, needed);
        if approvals.by.len() < needed {
            approvals.digest = digest.or(approvals.digest);
            if approvals.digest.is_none() {
                approvals.digest = Some(Box::pin(self.terms(case, rulebook)).await?.digest);
            }
            let missing = needed - approvals.by.len();
            self.save_approvals(&id, approvals).await?;
            return Ok(decided(id, case.state(), missing));
        }

        match &case.draft {
            Some(draft) => {
                // The offer must end at the deadline that the inbox has shown to its approver.
                let seconds_left = digest.is_some().then(|| case.seconds_left());
                self.send_draft(draft.clone(), &approvals.by, seconds_left, rulebook)
                    .await
            }
            None => {
                let opened = case.opened.as_ref().unwrap_or(&case.sealed);
                let acceptance = acceptance.expect("only a draft must lack an acceptance");
                let people = people_of(&approvals.by);
                let state = self
                    .sign_acceptance(acceptance, opened, &people, rulebook)
                    .await?;
                Ok(decided(id, state, 0))
            }
        }
    }
}

fn closed(case: &Case) -> Problem {
    let state = case.ending().map_or("open", Ending::name);
    Code::Closed.because(format!(
        "the agreement is {state}, and does not wait for this desk"
    ))
}
