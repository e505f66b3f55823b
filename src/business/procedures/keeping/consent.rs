//! Takes the steps of a closing that need no decision of the member's company.
//!
//! The job has the members examine a large request, and consents to the documents and lasting
//! private fields of dropped records. It copies a frozen prefix, to which all owners and writers
//! have consented. A vote has asked none of them, so a writer's job then waits for its company.
//!
//! Invariants:
//! - A job never consents to records that its company owns or has written. Enforced by `answer` and
//!   `may_copy`.
//! - Only a vote makes a job copy a record in breach before it is dropped. Enforced by `may_copy`.
//! - A job is never the first to confirm a closing with nested records. Enforced by `answer`.

use std::collections::BTreeSet;
use std::time::Instant;

use bytes::Bytes;
use consortium_records::{Closing, ClosingRequest, Operation, Phase, Stamp};
use tokio::task::block_in_place;

use super::report::{Kind, Problem};
use super::state::State;
use super::{Connect, Keeper, Subject};
use crate::closing::{
    Contents, can_be_in_breach, in_breach_for, is_dropped, is_voted, nested, open_records,
    records_of, rulebook, unfinished, writers,
};
use crate::effects::account_of;
use crate::ledger::Ledger;
use crate::votes;

/// Something that may wait for the job.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Question {
    Request(ClosingRequest),
    /// A sealed closing waits for the member's copy.
    Copy {
        prefix: Bytes,
        closed_by: Stamp,
        /// Whether the member has confirmed the closing without a copy.
        has_consented: bool,
        /// Whether any member has confirmed it.
        is_confirmed: bool,
    },
}

impl Question {
    fn prefix(&self) -> &Bytes {
        match self {
            Self::Request(request) => &request.prefix,
            Self::Copy { prefix, .. } => prefix,
        }
    }
}

impl<C: Connect> Keeper<C> {
    /// Returns whether the member keeps the book of the sealed `closing`.
    pub(super) fn keeps(&self, state: &State, closing: &Closing) -> bool {
        if state.member.is_none() {
            return false;
        }

        closing.phase >= Phase::Dropping
            || state.location(closing).is_some()
            || self.accepted.get(&closing.prefix) == Some(&closing.closed_by)
    }

    pub(super) async fn answer_closings(&mut self, ledger: &Ledger, state: &State, member: &str) {
        let questions = self.questions(state, member);
        let open = BTreeSet::from_iter(questions.iter().map(Question::prefix));
        self.answers.retain(|prefix| open.contains(prefix));
        self.problems.retain(
            |subject, _| !matches!(subject, Subject::Answer(prefix) if !open.contains(prefix)),
        );

        for question in questions {
            let prefix = question.prefix().clone();
            if !self.answers.is_due(&prefix, &question) {
                continue;
            }

            let start = Instant::now();
            let problem = match self.answer(ledger, state, member, &question).await {
                Ok(()) => None,
                // With the others' copies, the members may have dropped the records meanwhile.
                Err(_) if Box::pin(is_dropped(ledger, &prefix)).await => None,
                Err(problem) => Some(problem),
            };

            let problem = problem.map(|problem| problem.of_book(&prefix));
            self.answers
                .ended(prefix.clone(), question, start, problem.is_some());
            self.set(Subject::Answer(prefix), problem);
        }
    }

    fn questions(&self, state: &State, member: &str) -> Vec<Question> {
        let requests = state.requests.iter().filter(|request| {
            must_advance(request, state, member)
                || request.awaited.iter().any(|name| name == member)
        });
        let mut questions = Vec::from_iter(requests.cloned().map(Question::Request));

        for closing in &state.unfinished {
            if closing.phase == Phase::Copying && !self.keeps(state, closing) {
                questions.push(Question::Copy {
                    prefix: closing.prefix.clone(),
                    closed_by: closing.closed_by.clone(),
                    has_consented: closing.confirmations.iter().any(|by| by.member == member),
                    is_confirmed: !closing.confirmations.is_empty(),
                });
            }
        }
        questions
    }

    /// Takes the step that `question` needs, unless the company has to decide on it.
    async fn answer(
        &mut self,
        ledger: &Ledger,
        state: &State,
        member: &str,
        question: &Question,
    ) -> Result<(), Problem> {
        let prefix = question.prefix().clone();
        let consent = match question {
            Question::Request(request) if must_advance(request, state, member) => None,
            Question::Request(request) => {
                let companion = companion_of_dropped(ledger, state, &prefix).await?;
                let is_covered = companion.is_some_and(|found| found != Contents::ErasableParts);
                if !is_covered || request.contents().is_none() {
                    return Ok(());
                }
                request.contents()
            }
            Question::Copy {
                closed_by,
                has_consented,
                is_confirmed,
                ..
            } => {
                if !is_confirmed {
                    Box::pin(refuse_nested(ledger, &prefix)).await?;
                }

                let may_copy = if is_voted(closed_by) {
                    *has_consented || !writers(ledger, &prefix).await?.contains(member)
                } else {
                    self.may_copy(ledger, state, &prefix).await?
                };
                if may_copy {
                    self.accepted.insert(prefix, closed_by.clone());
                }
                return Ok(());
            }
        };

        let advance = Operation::AdvanceClosing { prefix, consent };
        self.submitter.send(ledger, &advance).await
    }

    /// Returns whether the job may copy `prefix`, which its owners and writers have frozen.
    async fn may_copy(
        &self,
        ledger: &Ledger,
        state: &State,
        prefix: &Bytes,
    ) -> Result<bool, Problem> {
        let rulebook = rulebook(ledger).await?;
        if records_of(rulebook.as_deref(), prefix).is_some() {
            return Ok(companion_of_dropped(ledger, state, prefix).await?.is_some());
        }

        let mut found = unfinished(ledger, rulebook.as_deref(), prefix).await?;
        if found.is_none() && can_be_in_breach(rulebook.as_deref(), prefix) {
            let identity = block_in_place(|| votes::identity(&self.dir));
            let identity = identity.map_err(|error| Problem::new(Kind::Files, error))?;
            found = Box::pin(in_breach_for(ledger, vec![identity], prefix)).await?;
        }
        match found {
            Some(found) => Err(Problem::new(Kind::Unfinished, found)),
            None => Ok(true),
        }
    }
}

/// Fails if the frozen `prefix` has nested records, which only a person may confirm.
async fn refuse_nested(ledger: &Ledger, prefix: &Bytes) -> Result<(), Problem> {
    let rulebook = rulebook(ledger).await?;
    match nested(ledger, rulebook.as_deref(), prefix).await? {
        Some(record) => Err(Problem::new(Kind::Nested, record)),
        None => Ok(()),
    }
}

/// Returns whether `request` needs an operation of `member` that consents to nothing.
fn must_advance(request: &ClosingRequest, state: &State, member: &str) -> bool {
    if request.contents().is_none() {
        let asked_by = request.requested_by.signer.as_deref().map(account_of);
        return asked_by.is_none_or(|company| company == member || !state.voters.contains(company));
    }

    // Only an operation makes the ledger notice that the awaited companies have left.
    let mut awaited = request.awaited.iter();
    !awaited.any(|name| state.companies.contains(name))
}

/// Returns what `prefix` has, if that is the documents or private fields of dropped records.
async fn companion_of_dropped(
    ledger: &Ledger,
    state: &State,
    prefix: &Bytes,
) -> Result<Option<Contents>, Problem> {
    let rulebook = rulebook(ledger).await?;
    let Some((contents, records)) = records_of(rulebook.as_deref(), prefix) else {
        return Ok(None);
    };

    let are_dropped = state.dropped().any(|closing| closing.prefix == records)
        && open_records(ledger, prefix).await?.is_none();
    Ok(are_dropped.then_some(contents))
}
