//! Switches to new rules with the consents that there are, without the missing members.
//!
//! A member may report invalid consents, so each member's list is tried until one is accepted.

use std::path::PathBuf;
use std::time::Duration;

use consortium_api::{Submitted, UpgradeStatus};
use consortium_committee::MemberId;
use consortium_membership::register::upgrade::{Payload, Signatures, Upgrade};
use consortium_membership::register::{Done, Refusal};

use super::{Report, Responses};
use crate::ledger::{Ledger, RequestError};
use crate::procedure::{self, Procedure, Reporter};
use crate::votes;

pub(super) type History = procedure::History<Step, Wait>;
pub(super) type Next = procedure::Next<Step, Wait, Report>;

#[derive(Clone, Debug)]
pub struct State {
    /// The responses at the start of the run.
    pub(super) before: Vec<UpgradeStatus>,
    /// The step of this run that the ledger has accepted.
    pub(super) accepted: Option<Step>,
    /// The newest responses, while the run waits for the effect.
    pub(super) latest: Vec<UpgradeStatus>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Submit {
        upgrade: Upgrade,
        consents: Signatures,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The member that supplied the consents must report the new rules.
    Effect,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The `report` shows whose consent is missing, or that there are no newer rules.
    #[error("too few members have consented to an upgrade")]
    TooFewConsents { report: Report },
    #[error("the ledger did not accept the switch")]
    NotAccepted,
    #[error("the request is recorded, but the ledger has not completed it yet")]
    TimedOut,
    #[error(transparent)]
    Request(#[from] RequestError),
}

pub(super) fn next_step(state: &State, history: &History) -> Result<Next, Error> {
    let mut has_tried = false;
    for status in &state.before {
        for possible in status.steps.iter().filter(|possible| possible.enough) {
            let upgrade = Upgrade {
                from: status.rules,
                to: possible.to,
            };
            let consents = possible.consents.iter().take(status.consents_max as usize);
            let consents = consents.map(|consent| (consent.member, consent.signature));
            let consents = consents.collect();
            let step = Step::Submit { upgrade, consents };

            if state.accepted.as_ref() == Some(&step) {
                return await_effect(state, history, status.member, upgrade);
            }
            if !history.has_taken(&step) {
                return Ok(Next::Step(step));
            }
            has_tried = true;
        }
    }

    if has_tried {
        return Err(Error::NotAccepted);
    }
    let report = Report::of(&state.before);
    Err(Error::TooFewConsents { report })
}

fn await_effect(
    state: &State,
    history: &History,
    supplier: MemberId,
    upgrade: Upgrade,
) -> Result<Next, Error> {
    match Report::of_own(&state.latest, &[supplier]) {
        Some(report) if report.rules.covers(upgrade.to) => Ok(Next::Done(report)),
        _ if history.has_timed_out(&Wait::Effect) => Err(Error::TimedOut),
        _ => Ok(Next::Wait(Wait::Effect)),
    }
}

/// The procedure. The first of the members in `dirs` that may do so signs the switch.
pub struct Switch<'a> {
    ledger: &'a Ledger,
    dirs: &'a [PathBuf],
    state: State,
}

impl<'a> Switch<'a> {
    /// Asks all members for the consents that they have seen.
    pub async fn new(ledger: &'a Ledger, dirs: &'a [PathBuf]) -> Result<Self, Error> {
        let state = State {
            before: Responses::read(ledger).await?.statuses,
            accepted: None,
            latest: Vec::new(),
        };
        Ok(Self {
            ledger,
            dirs,
            state,
        })
    }
}

impl Procedure for Switch<'_> {
    type State = State;
    type Step = Step;
    type Wait = Wait;
    type Event = !;
    type Outcome = Report;
    type Error = Error;

    async fn observe(&mut self, history: &History, _: Reporter<'_, !>) -> Result<State, Error> {
        if history.is_waiting_for(&Wait::Effect) {
            self.state.latest = Responses::read(self.ledger).await?.statuses;
        }
        Ok(self.state.clone())
    }

    fn next_step(state: &State, history: &History) -> Result<Next, Error> {
        next_step(state, history)
    }

    async fn execute(&mut self, step: &Step, _: Reporter<'_, !>) -> Result<(), Error> {
        let Step::Submit { upgrade, consents } = step;
        let operation = Payload::Switch(*upgrade, consents.clone()).to_operation();
        let decode = |submitted: &Submitted| {
            let code = submitted.result.as_ref().map(|result| result.code);
            Ok(match code {
                Some(0) => Ok(Done::Effective),
                code => Err(code.and_then(Refusal::of).unwrap_or(Refusal::BadEvidence)),
            })
        };

        // A failure does not end the run, because another member's list may be accepted.
        let bytes = operation.to_bytes();
        let vote = votes::submit_as(self.ledger, self.dirs, &operation, &bytes, decode).await;
        if vote.is_ok() {
            self.state.accepted = Some(step.clone());
        }
        Ok(())
    }

    fn timeout(&self) -> Duration {
        self.ledger.limit
    }
}
