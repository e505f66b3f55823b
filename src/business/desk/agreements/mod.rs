//! Proposes, shows, accepts and rejects agreements.
//!
//! Invariants:
//! - The desk signs an acceptance or a proposal only after enough different people have approved
//!   one digest. Enforced by `approve`. Tested by `two_different_people_approve_what_they_saw`.

mod amounts;
mod approvals;
pub(crate) mod case;
pub(crate) mod closings;
mod drafts;
pub(crate) mod inbox;
pub(crate) mod obstacles;
mod present;
mod purge;
mod terms;
pub(crate) mod two_people;

use consortium_blocks::time;
use consortium_client::unstable::Acceptance;
use consortium_crypto::Digest;
use consortium_documents::Document;
use consortium_records::Update;

use self::approvals::Approvals;
use self::case::{Case, Stage, awaits_approval_of, may, may_approve};
use self::two_people::require_known;
use crate::access::caller::Caller;
use crate::access::files::PEOPLE_JOINT;
use crate::access::rights::Right;
use crate::api::{self, AgreementState as State, Decided};
use crate::desk::Desk;
use crate::problem::{Code, Problem};
use crate::review::unreadable;
use crate::spaces::Book;
use crate::writes::journal::Failure;
use crate::writes::plan::check_types;
use crate::writes::rejection::{self, PROPOSE_AGAIN};

impl Desk {
    pub(crate) async fn agreement(
        &self,
        caller: &Caller,
        id: Digest,
    ) -> Result<api::Agreement, Problem> {
        let book = self.mirror.book();
        let case = self.case(caller, id).await?;
        let terms = self.terms(&case, &book).await?;
        let agreement = &case.sealed;

        let mut approvals = self.approvals(&agreement.id, &book, &case.spaces)?;
        if case.is_undecided() {
            approvals.keep_only_for(terms.digest);
        } else {
            approvals.lapsed.clear();
        }

        let is_our_turn = self.is_our_turn(&case);
        let needed = self.approvers_needed(&case, &book).await?;
        let may_see_verdicts = may(caller, Right::SeeVerdicts, &book, &case.spaces);

        // A draft loses its terms when it is written, which is no obstacle.
        let mut obstacle = None;
        if case.draft.is_none() || case.state() != State::Executed {
            obstacle = case.opened.as_ref().err().cloned();
        }
        if is_our_turn && may_see_verdicts {
            obstacle = self
                .check_acceptable(&case)
                .await
                .err()
                .map(|why| why.message);
        }
        let may_decide = is_our_turn
            && obstacle.is_none()
            && may_approve(caller, &book, &case.spaces, needed)
            && awaits_approval_of(caller, &approvals.by, needed);

        if obstacle.is_none() {
            obstacle = Box::pin(self.why_stuck(&case, may_see_verdicts, &book)).await;
        }

        let parties = agreement.parties.iter().map(|party| api::Party {
            name: party.who.to_string(),
            accepted_by: party
                .acceptance
                .as_ref()
                .map(|stamp| self.show_stamp(stamp)),
        });
        Ok(api::Agreement {
            id: agreement.id,
            state: case.state(),
            title: agreement.title().map(str::to_owned),
            proposer: self.show_stamp(&agreement.proposer),
            proposed: time::write(agreement.proposer.time_us),
            deadline: time::write(agreement.deadline_us),
            parties: parties.collect(),
            closed_by: agreement
                .closed_by
                .as_ref()
                .map(|stamp| self.show_stamp(stamp)),
            digest: terms.digest,
            approvers: needed,
            approved_by: approvals
                .by
                .into_iter()
                .map(|approver| approver.name)
                .collect(),
            lapsed_approvals: approvals
                .lapsed
                .into_iter()
                .map(|person| self.files.resolve(&person).unwrap_or(person))
                .collect(),
            may_decide,
            may_reject: case.is_undecided() && self.may_reject(caller, &book, &case),
            obstacle,
            terms: terms.shown,
        })
    }

    pub(crate) async fn proposed_document(
        &self,
        caller: &Caller,
        id: Digest,
        index: usize,
    ) -> Result<Document, Problem> {
        let case = self.case(caller, id).await?;
        let terms = self.terms(&case, &self.mirror.book()).await?;
        let found = terms.documents.into_iter().nth(index);
        found.ok_or_else(|| Code::NotFound.because("the agreement has no such document"))
    }

    pub(crate) async fn accept(
        &self,
        caller: &Caller,
        id: Digest,
        digest: Digest,
    ) -> Result<Decided, Problem> {
        let _turn = self.lock_case(&id).await;
        let book = self.mirror.book();
        let case = self.case(caller, id).await?;
        let needed = self.approvers_needed(&case, &book).await?;
        if !may_approve(caller, &book, &case.spaces, needed) {
            return Err(Code::Forbidden.because("you may not approve this agreement"));
        }

        if let Some(draft) = &case.draft
            && self.is_on_its_way(draft).await?
        {
            return Ok(Box::pin(self.send_draft(draft.clone(), &[], None, &book)).await?);
        }
        if !self.is_our_turn(&case) {
            return self
                .acceptance_of(&case)
                .ok_or_else(|| closed(case.state()));
        }

        let approval = async {
            self.require_shown(&case, digest, &book).await?;
            let acceptance = self.check_acceptable(&case).await?;
            if let Ok(opened) = &case.opened {
                self.check_documents(opened).await?;
            }
            self.approve(caller, &case, needed, Some(digest), acceptance, &book)
                .await
        };
        match Box::pin(approval).await.map_err(Problem::from) {
            // An attempt before a crash, or at another desk, may have arrived meanwhile.
            Err(problem) if case.draft.is_none() && !problem.code.is_inconclusive() => {
                let case = self.case(caller, id).await?;
                self.acceptance_of(&case).ok_or(problem)
            }
            outcome => outcome,
        }
    }

    /// Returns the response to an acceptance, if the agreement already has the desk's signature.
    fn acceptance_of(&self, case: &Case) -> Option<Decided> {
        let agreement = &case.sealed;
        let acceptances = agreement.parties.iter().flat_map(|party| &party.acceptance);
        let mut stamps = acceptances.chain([&agreement.proposer]);
        let has_signed = stamps.any(|stamp| stamp.client == self.client.public());

        let is_in_force = matches!(case.state(), State::Open | State::Executed);
        (has_signed && is_in_force).then(|| decided(agreement.id, case.state(), 0))
    }

    pub(crate) async fn reject(
        &self,
        caller: &Caller,
        id: Digest,
        digest: Digest,
    ) -> Result<Decided, Problem> {
        let _turn = self.lock_case(&id).await;
        let book = self.mirror.book();
        let case = self.case(caller, id).await?;
        if !self.may_reject(caller, &book, &case) {
            return Err(Code::Forbidden.because("you may not reject this agreement"));
        }

        let id = case.sealed.id;
        match case.state() {
            State::Rejected => return Ok(decided(id, State::Rejected, 0)),
            state @ (State::Executed | State::Expired) => return Err(closed(state)),
            State::Draft | State::Open => self.require_shown(&case, digest, &book).await?,
        }

        self.confirm(caller)?;
        match case.draft {
            Some(mut draft) if draft.stage == Stage::Waiting => {
                self.require_unsent(&draft).await?;
                draft.stage = Stage::Rejected;
                self.save_draft(&draft).await?;
            }
            Some(_) => {
                return Err(Code::Closed.because(
                    "the draft may already have been sent. Approve it again to find out, and \
                     then withdraw it",
                ));
            }
            None => {
                if let Err(problem) = self.sign_rejection(id, &book).await
                    && self.case(caller, id).await?.state() != State::Rejected
                {
                    return Err(problem);
                }
            }
        }

        // A rejection has no room for a person on the ledger.
        tracing::info!(agreement = %id, person = caller.identity.person, "rejected an agreement");
        Ok(decided(id, State::Rejected, 0))
    }

    fn is_our_turn(&self, case: &Case) -> bool {
        case.is_undecided() && (case.draft.is_some() || self.is_awaited(&case.sealed))
    }

    async fn require_shown(&self, case: &Case, digest: Digest, book: &Book) -> Result<(), Problem> {
        if self.terms(case, book).await?.digest == digest {
            return Ok(());
        }
        Err(Code::Changed
            .because("the agreement's records have changed since it was shown, so read it again"))
    }

    /// Like [`Desk::check_terms`], but does not blame the proposer for what the desk cannot read.
    async fn check_acceptable(&self, case: &Case) -> Result<Option<Acceptance>, Problem> {
        let mut problem = match Box::pin(self.check_terms(case)).await {
            Err(problem) if case.draft.is_none() && !problem.code.is_inconclusive() => problem,
            outcome => return outcome,
        };

        let book = self.mirror.book();
        let spaces = Vec::from_iter(case.spaces.iter().filter_map(|name| book.named(name)));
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

        let book = self.mirror.book();
        let plain = opened.ordinary_terms();
        let checked = self.entries.check_acceptance(&case.sealed, plain).await;
        let acceptance = checked.map_err(|error| {
            let mut problem = rejection::of_error(error, &Update::default(), &book);
            if !problem.code.is_inconclusive() {
                problem.message = format!("{}. {PROPOSE_AGAIN}", problem.message);
            }
            problem
        })?;

        for (key, value) in &plain.changes {
            if let Some(space) = book.space_of(key).filter(|space| !space.is_enforced())
                && let Some(value) = value
            {
                check_types(space, key, value)?;
            }
        }
        Ok(Some(acceptance))
    }

    /// Records the caller's approval of the terms with `digest`, and signs if no other is missing.
    /// The author of a draft has no digest, and approves the records as they are now.
    async fn approve(
        &self,
        caller: &Caller,
        case: &Case,
        needed: usize,
        digest: Option<Digest>,
        acceptance: Option<Acceptance>,
        book: &Book,
    ) -> Result<Decided, Failure> {
        require_known(self.config.two_people_names(), book)?;
        let id = case.sealed.id;

        self.confirm(caller)?;
        let mut approvals = Approvals::default();
        if needed > 1 {
            approvals = self.approvals(&id, book, &case.spaces)?;
        }
        if let Some(digest) = digest {
            approvals.keep_only_for(digest);
        }

        approvals.add(caller, needed);
        if approvals.by.len() < needed {
            approvals.digest = digest.or(approvals.digest);
            if approvals.digest.is_none() {
                approvals.digest = Some(Box::pin(self.terms(case, book)).await?.digest);
            }
            let missing = needed - approvals.by.len();
            self.save_approvals(&id, approvals).await?;
            return Ok(decided(id, case.state(), missing));
        }

        match &case.draft {
            Some(draft) => {
                // The offer must end at the deadline that the inbox has shown to its approver.
                let seconds_left = digest.is_some().then(|| case.seconds_left());
                self.send_draft(draft.clone(), &approvals.by, seconds_left, book)
                    .await
            }
            None => {
                let opened = case.opened.as_ref().unwrap_or(&case.sealed);
                let acceptance = acceptance.expect("only a draft must lack an acceptance");
                let people = people_of(&approvals.by);
                let state = self
                    .sign_acceptance(acceptance, opened, &people, book)
                    .await?;
                Ok(decided(id, state, 0))
            }
        }
    }
}

/// Returns what the ledger records about the people who have approved.
fn people_of(approvers: &[Caller]) -> String {
    let people = approvers.iter().map(|approver| &*approver.identity.person);
    Vec::from_iter(people).join(PEOPLE_JOINT)
}

fn decided(id: Digest, state: State, approvals_missing: usize) -> Decided {
    Decided {
        id,
        state,
        approvals_missing,
        keys: Vec::new(),
    }
}

fn closed(state: State) -> Problem {
    let state = format!("{state:?}").to_lowercase();
    Code::Closed.because(format!(
        "the agreement is {state}, and does not wait for this desk"
    ))
}
