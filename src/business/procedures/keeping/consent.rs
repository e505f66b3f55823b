//! Takes the steps of a closing that need no decision of the member's company.
//!
//! The job consents if the company has written nothing under the prefix, and to the documents and
//! lasting private fields of dropped records. If the prefix is frozen, it consents by confirming
//! its copy, so nothing is dropped before it has one.
//!
//! Invariants:
//! - A job never consents to records that its company has written. Enforced by `is_bystander`.
//! - Only a vote makes a job copy an unfinished record before it is dropped. Enforced by `judge`.

use std::collections::BTreeSet;
use std::time::Instant;

use bytes::Bytes;
use consortium_datadir::config::Config;
use consortium_records::{Closing, Operation, Phase, Stamp};
use tokio::task::block_in_place;

use super::decision::is_bystander;
use super::report::{Kind, Problem};
use super::state::State;
use super::{Connect, Keeper, Subject};
use crate::closing::{
    Contents, can_be_in_breach, in_breach_for, is_dropped, is_voted, open_records, records_of,
    rulebook, unfinished, writers,
};
use crate::ledger::Ledger;
use crate::votes;

/// A request that waits for the member, or a sealed closing that waits for its copy.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Question {
    prefix: Bytes,
    asked_by: Stamp,
    consenting: BTreeSet<String>,
    is_frozen: bool,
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
        let open = BTreeSet::from_iter(questions.iter().map(|question| &question.prefix));
        self.answers.retain(|prefix| open.contains(prefix));
        self.problems.retain(
            |subject, _| !matches!(subject, Subject::Answer(prefix) if !open.contains(prefix)),
        );

        for question in questions {
            let prefix = question.prefix.clone();
            if !self.answers.is_due(&prefix, &question) {
                continue;
            }

            let start = Instant::now();
            let problem = match self.judge(ledger, state, member, &question).await {
                Ok(true) if question.is_frozen => {
                    self.accepted
                        .insert(prefix.clone(), question.asked_by.clone());
                    None
                }
                Ok(true) => {
                    let consent = Operation::AgreeToClosing(prefix.clone());
                    self.submitter.send(ledger, &consent).await.err()
                }
                Ok(false) => None,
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
        let mut questions = Vec::new();
        for request in &state.requests {
            // Only another consent makes the ledger notice that the awaited writers have left.
            let is_stalled = !request
                .awaited
                .iter()
                .any(|name| state.voters.contains(name));
            if is_stalled || request.awaited.iter().any(|name| name == member) {
                questions.push(Question {
                    prefix: request.prefix.clone(),
                    asked_by: request.requested_by.clone(),
                    consenting: request.agreed.iter().cloned().collect(),
                    is_frozen: false,
                });
            }
        }

        for closing in &state.unfinished {
            if closing.phase == Phase::Copying && !self.keeps(state, closing) {
                let confirmations = closing.confirmations.iter();
                questions.push(Question {
                    prefix: closing.prefix.clone(),
                    asked_by: closing.closed_by.clone(),
                    consenting: confirmations.map(|by| by.member.clone()).collect(),
                    is_frozen: true,
                });
            }
        }
        questions
    }

    /// Returns whether the job may go ahead. Otherwise some company has yet to decide.
    async fn judge(
        &self,
        ledger: &Ledger,
        state: &State,
        member: &str,
        question: &Question,
    ) -> Result<bool, Problem> {
        let Question {
            prefix, consenting, ..
        } = question;
        let has_consented = consenting.contains(member);
        let is_voted = is_voted(&question.asked_by);
        if has_consented && is_voted {
            return Ok(true);
        }

        let book = rulebook(ledger).await?;
        if let Some((contents, records)) = records_of(book.as_deref(), prefix) {
            let is_covered = contents != Contents::ErasableParts
                && state.dropped().any(|closing| closing.prefix == records)
                && open_records(ledger, prefix).await?.is_none();
            return Ok(has_consented || is_covered);
        }

        if !has_consented {
            let settings = Config::load(&self.dir);
            let settings = settings.map_err(|error| Problem::new(Kind::Files, error))?;
            if settings.ask_before_closing {
                return Ok(false);
            }

            let writers = &writers(ledger, prefix).await? & &state.voters;
            if !is_bystander(member, &writers, consenting, is_voted) {
                return Ok(false);
            }
        }

        if is_voted {
            return Ok(true);
        }

        let mut found = unfinished(ledger, book.as_deref(), prefix).await?;
        if found.is_none() && can_be_in_breach(book.as_deref(), prefix) {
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
