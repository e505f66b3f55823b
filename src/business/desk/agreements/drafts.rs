//! Makes a draft of each proposal, and sends it once it has its approvals.
//!
//! If a request reaches two desks, each has a draft of it. Both have the request's id on the
//! ledger, and move to the same next id only after the ledger has rejected one. At most one of them
//! therefore takes effect, and the other is closed.

use std::collections::BTreeSet;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consortium_crypto::{Digest, sha256};
use consortium_records::{Operation, Proposal, Update, Who};
use tokio::time::sleep;

use super::approvals::may_approve;
use super::case::{Draft, Stage};
use super::{decided, people_of};
use crate::access::caller::Caller;
use crate::actions::premises::Premises;
use crate::api::{self, AgreementState as State, Decided, Ending};
use crate::desk::Desk;
use crate::problem::{Code, Problem};
use crate::spaces::ActiveRulebook;
use crate::store::Shelf;
use crate::writes::journal::{Attempt, Failure, Ticket, outcome_unknown};
use crate::writes::plan::{encode, proposed_terms};

const LIFETIME_DEFAULT_S: u32 = 7 * 86_400;
/// The most drafts of one person or token that wait for approval.
const DRAFTS_MAX: usize = 256;
/// This gives many chances within the 24 hours for which older formats remember an id.
const SETTLING_INTERVAL: Duration = Duration::from_secs(3600);

impl Desk {
    pub(crate) async fn propose(
        &self,
        caller: &Caller,
        ticket: Ticket,
        request: api::Proposal,
        premises: Premises,
    ) -> Result<Decided, Problem> {
        let request = &request;
        let premises = &premises;
        let plan = |rulebook: Arc<ActiveRulebook>| async move {
            let planned = Box::pin(self.plan(&request.changes, caller, &rulebook)).await?;
            let mut terms = planned.terms;
            premises.add_to(&mut terms);

            // A malformed request must not use up its idempotency key.
            encode_proposal(request, terms.clone(), &self.company)?;
            Ok(terms)
        };

        let id = ticket.draft_id();
        let run = |terms: Update, rulebook: Arc<ActiveRulebook>, attempt: Attempt| async move {
            let made = self.make_draft(caller, id, request, &terms, attempt, &rulebook);
            let failure = match Box::pin(made).await {
                Ok(decided) => return Ok(decided),
                Err(failure) => failure,
            };
            if !matches!(
                failure.problem().code,
                Code::OutcomeUnknown | Code::KeyReused
            ) {
                return Err(failure);
            }

            // Another desk may have sent this request with other defaults or figures.
            let stated = proposal_for(request, terms, &self.company)?;
            let people = people_of(slice::from_ref(caller));
            let earlier = self.earlier_agreement(&stated, &people, attempt.id, &rulebook);
            match Box::pin(earlier).await? {
                Some(agreement) => Ok(decided(agreement, State::Open, 0)),
                None => Err(failure),
            }
        };
        self.plan_and_run(ticket, plan, run).await
    }

    /// Submits the draft `id`, after making it unless an earlier attempt has done so.
    async fn make_draft(
        &self,
        caller: &Caller,
        id: Digest,
        request: &api::Proposal,
        terms: &Update,
        attempt: Attempt,
        rulebook: &ActiveRulebook,
    ) -> Result<Decided, Failure> {
        let _turn = self.lock_case(&id).await;
        if let Some(draft) = self.draft(&id)? {
            return self.submit_draft(caller, draft, rulebook).await;
        }

        let trial = async {
            Box::pin(self.check_places(terms, rulebook)).await?;
            self.try_terms(terms, &request.parties, rulebook).await
        };
        self.heed(trial.await, attempt).await?;

        // The approvers must see the figures that will be signed.
        let terms = self.with_filled(terms.clone(), rulebook).await?;
        let operation = encode_proposal(request, terms.clone(), &self.company)?;

        let mut draft = Draft {
            id,
            operation: hex::encode(operation),
            author: caller.identity.clone(),
            created_s: attempt.begun_s,
            stage: Stage::Waiting,
            refusals: 0,
            ledger_id: Some(attempt.id),
            is_write: request.parties.is_empty(),
            needs_two_people: self
                .needs_two_people(&terms, Some(caller), rulebook)
                .await?,
            erased: BTreeSet::new(),
            erasable: Vec::new(),
            is_purged: false,
            quotes: BTreeSet::new(),
            sources: Vec::new(),
        };
        Box::pin(self.watch_erasable(&mut draft, rulebook)).await?;
        self.submit_draft(caller, draft, rulebook).await
    }

    /// Saves a new draft with its author's approval, if they may give one.
    async fn submit_draft(
        &self,
        author: &Caller,
        mut draft: Draft,
        rulebook: &ActiveRulebook,
    ) -> Result<Decided, Failure> {
        if let Stage::Sent { id } = draft.stage {
            return Ok(decided(id, State::Open, 0));
        }
        if draft.stage == Stage::Unknown {
            return Err(outcome_unknown().into());
        }
        if self.is_on_its_way(&draft).await? {
            return Box::pin(self.send_draft(draft, &[], None, rulebook)).await;
        }

        let case = self.case_of_draft(draft.clone(), rulebook)?;
        if !case.is_undecided() {
            return Ok(decided(draft.id, case.state(), 0));
        }
        if let Err(reason) = &case.opened {
            return Err(Code::Rejected.because(reason).into());
        }

        let needed = self.approvers_needed(&case, rulebook).await?;
        let is_approver = may_approve(author, rulebook, &case.spaces, needed);
        if needed > usize::from(is_approver) {
            let open = self
                .open_drafts(rulebook)?
                .into_iter()
                .filter_map(|case| case.draft);
            let own = open.filter(|other| other.author.subject == author.identity.subject);
            if own.count() >= DRAFTS_MAX {
                let message = format!("{DRAFTS_MAX} of your drafts already wait for approval");
                return Err(Code::Busy.because(message).into());
            }

            let typed = self.typed_in(&draft)?;
            let found = Box::pin(self.find_quotes(&typed)).await?;
            let authors = slice::from_ref(author.grant());
            self.note_quotes(&mut draft, &found, authors, rulebook)?;

            self.require_unsent(&draft).await?;
            self.confirm(author)?;
            self.save_draft(&draft).await?;
            self.follow(draft.id, &draft.author.person).await?;
        }

        if !is_approver {
            return Ok(decided(draft.id, State::Draft, needed));
        }
        Box::pin(self.approve(author, &case, needed, None, None, rulebook)).await
    }

    /// Returns whether `draft` was approved and signed, so that only its result is missing.
    pub(super) async fn is_on_its_way(&self, draft: &Draft) -> Result<bool, Problem> {
        let is_approved = matches!(draft.stage, Stage::Sending { .. });
        Ok(is_approved && self.is_signed(draft.ledger_id()).await?)
    }

    /// Closes a waiting draft and fails, if another desk has sent its request.
    pub(super) async fn require_unsent(&self, draft: &Draft) -> Result<(), Problem> {
        if !self.is_signed(draft.ledger_id()).await? {
            return Ok(());
        }

        let mut closed = draft.clone();
        closed.stage = Stage::Unknown;
        self.save_draft(&closed).await?;
        Err(outcome_unknown())
    }

    /// Settles the drafts that were sent before a crash or by another desk.
    pub(crate) async fn keep_settling_drafts(&self) -> ! {
        loop {
            // The store logs its own failures.
            for (id, _) in self.store.all::<Draft>(Shelf::Draft).unwrap_or_default() {
                if let Err(problem) = Box::pin(self.settle(id)).await {
                    tracing::info!(draft = %id, code = ?problem.code, "a draft was not sent");
                }
            }
            sleep(SETTLING_INTERVAL).await;
        }
    }

    async fn settle(&self, id: Digest) -> Result<(), Problem> {
        let _turn = self.lock_case(&id).await;
        let Some(draft) = self.draft(&id)? else {
            return Ok(());
        };

        if draft.stage == Stage::Waiting {
            return self.require_unsent(&draft).await;
        }
        if self.is_on_its_way(&draft).await? {
            self.send_draft(draft, &[], None, &self.mirror.rulebook())
                .await?;
        }
        Ok(())
    }

    /// `seconds_left` is given if the draft has waited in the inbox. A draft that is on its way
    /// needs neither that nor `approvers`.
    pub(super) async fn send_draft(
        &self,
        mut draft: Draft,
        approvers: &[Caller],
        seconds_left: Option<u32>,
        rulebook: &ActiveRulebook,
    ) -> Result<Decided, Failure> {
        // The stage lets a repetition sign the same bytes.
        if !approvers.is_empty() {
            draft.stage = Stage::Sending {
                people: people_of(approvers),
                seconds_left,
            };
            self.save_draft(&draft).await?;
        }
        let Stage::Sending {
            people,
            seconds_left,
        } = draft.stage.clone()
        else {
            unreachable!("a draft is sent only with approvals");
        };

        let mut proposal = draft.proposal()?;
        if let Some(seconds_left) = seconds_left {
            proposal.seconds = proposal.seconds.min(seconds_left);
        }

        let id = sha256(&[
            b"draft\0",
            draft.id.as_bytes(),
            &draft.refusals.to_be_bytes(),
        ]);
        let ticket = Ticket {
            id,
            request: id,
            ledger_id: draft.ledger_id(),
        };
        let mut keys = Vec::new();
        let sent = self.once(ticket, async |attempt| {
            if !draft.is_write {
                self.confirm_approvers(approvers)?;
                return self
                    .sign_proposal(&proposal, &people, attempt.id, rulebook)
                    .await
                    .map(Some);
            }

            let terms = proposed_terms(&proposal);
            self.heed(Box::pin(self.check_places(&terms, rulebook)).await, attempt)
                .await?;
            self.confirm_approvers(approvers)?;
            keys = self
                .sign_write(&terms, &people, attempt.id, rulebook)
                .await?
                .keys;
            Ok(None)
        });

        let (stage, result) = match sent.await {
            Ok(Some(id)) => {
                self.follow(id, &draft.author.person).await?;
                (Stage::Sent { id }, decided(id, State::Open, 0))
            }
            Ok(None) => {
                let case = self.case_of_draft(draft.clone(), rulebook)?;
                self.note_ending(&case, Ending::Executed, Some(&people), rulebook)
                    .await?;
                (Stage::Written, decided(draft.id, State::Executed, 0))
            }
            Err(failure) => {
                return Err(self
                    .note_failure(draft, failure, seconds_left.is_some())
                    .await?);
            }
        };
        draft.stage = stage;
        self.save_draft(&draft).await?;
        Ok(Decided {
            keys: keys.iter().map(|key| rulebook.short_key(key)).collect(),
            ..result
        })
    }

    /// The refusal is final, so that the draft forgets these people.
    fn confirm_approvers(&self, approvers: &[Caller]) -> Result<(), Problem> {
        if approvers
            .iter()
            .any(|approver| self.confirm(approver).is_err())
        {
            let message = "an approver's access has just ended or changed, so nothing was signed";
            return Err(Code::Forbidden.because(message));
        }
        Ok(())
    }

    /// Saves what becomes of a draft that could not be sent, and returns what its caller is told.
    async fn note_failure(
        &self,
        mut draft: Draft,
        failure: Failure,
        is_in_inbox: bool,
    ) -> Result<Failure, Problem> {
        // Another desk may have sent the request with other defaults, approvers or deadline.
        let failure = failure.doubting_conflict();
        if failure.problem().code.is_inconclusive() {
            return Ok(failure);
        }

        if !is_in_inbox {
            // Nobody has seen the draft, and the journal has the outcome for its author.
            self.store.remove(Shelf::Draft, &draft.id).await?;
            return Ok(failure);
        }

        if failure.problem().code == Code::OutcomeUnknown {
            draft.stage = Stage::Unknown;
        } else {
            // The cause may be temporary, such as a full quota, so the draft is kept.
            draft.stage = Stage::Waiting;
            draft.refusals += 1;
        }
        if matches!(failure, Failure::Verdict(_)) {
            draft.ledger_id = Some(sha256(&[draft.ledger_id().as_bytes()]));
        }

        self.save_draft(&draft).await?;
        Ok(failure)
    }
}

/// Returns the operation that proposes `terms`. Without parties, it names our `own` company.
fn encode_proposal(request: &api::Proposal, terms: Update, own: &str) -> Result<Bytes, Problem> {
    encode(&Operation::Propose(proposal_for(request, terms, own)?))
}

fn proposal_for(request: &api::Proposal, terms: Update, own: &str) -> Result<Proposal, Problem> {
    let mut parties = request.parties.clone();
    if parties.is_empty() {
        parties.insert(Who::Member(own.into()));
    }

    let seconds = request.lifetime_s.unwrap_or(LIFETIME_DEFAULT_S);
    let mut proposal = Proposal::of_terms(parties, seconds, terms);
    if let Some(title) = request.title.as_ref().filter(|title| !title.is_empty()) {
        let titled = proposal.with_title(title);
        proposal = titled.map_err(|error| Code::Invalid.because(error))?;
    }
    Ok(proposal)
}
