//! Gives the consent of running members to an upgrade.
//!
//! The procedure only records the operator's decision in the member's directory. The running member
//! signs and submits it, which shows that the right program is running.
//!
//! Invariants:
//! - A consent cannot be withdrawn, so none is recorded unless all of the operator's members
//!   support the rules. Enforced by `consenting`.

use std::path::PathBuf;
use std::time::Duration;

use consortium_blocks::LedgerRules;
use consortium_committee::MemberId;
use consortium_datadir::config::ConfigError;
use consortium_datadir::member_dir::upgrade_files::{read_consent, write_consent};

use super::{Report, Responses};
use crate::ledger::{Ledger, RequestError};
use crate::procedure::{self, Procedure, Reporter};
use crate::votes::{self, VoteError};

pub(super) type History = procedure::History<Step, Wait>;
pub(super) type Next = procedure::Next<Step, Wait, Report>;

#[derive(Clone, Debug)]
pub struct State {
    pub(super) wanted: LedgerRules,
    pub(super) own: Vec<OwnMember>,
    /// The responses before this run has changed anything.
    pub(super) before: Responses,
    /// The newest report of our own members, while the run waits for the effect.
    pub(super) latest: Option<Report>,
}

/// A member whose operator consents.
#[derive(Clone, Debug)]
pub(super) struct OwnMember {
    pub(super) dir: PathBuf,
    pub(super) id: MemberId,
    /// The consent in its directory.
    pub(super) recorded: Option<LedgerRules>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Record { dir: PathBuf },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    OwnResponses,
    /// The ledger must show the consents, and switch if they were the last ones.
    Effect,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("none of the members is running")]
    NoneRunning,
    #[error("the member in {dir} is not running")]
    NotRunning { dir: PathBuf },
    #[error("the member in {dir} runs a program that supports only {supported}, not {wanted}")]
    Unsupported {
        dir: PathBuf,
        supported: LedgerRules,
        wanted: LedgerRules,
    },
    #[error("a ledger of {rules} cannot be upgraded to {wanted}")]
    NoUpgrade {
        rules: LedgerRules,
        wanted: LedgerRules,
    },
    #[error("only a member can consent to an upgrade")]
    NotAMember,
    #[error("the request is recorded, but the ledger has not completed it yet")]
    TimedOut,
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Identity(#[from] VoteError),
    #[error(transparent)]
    Config(#[from] ConfigError),
}

impl State {
    /// Returns what our own members report in `responses`, if any of them has responded.
    fn own_report(&self, responses: &Responses) -> Option<Report> {
        let ids = Vec::from_iter(self.own.iter().map(|member| member.id));
        Report::of_own(&responses.statuses, &ids)
    }

    /// Returns the rules that the program of `member` supports, if it has responded.
    fn supported_by(&self, member: &OwnMember) -> Option<LedgerRules> {
        let mut statuses = self.before.statuses.iter();
        let status = statuses.find(|status| status.member == member.id)?;
        Some(status.supported)
    }
}

pub(super) fn next_step(state: &State, history: &History) -> Result<Next, Error> {
    let wanted = state.wanted;
    let is_missing = |member| state.supported_by(member).is_none();
    let may_be_slow = state.before.is_any_slow && state.own.iter().any(is_missing);
    if may_be_slow && !history.has_timed_out(&Wait::OwnResponses) {
        return Ok(Next::Wait(Wait::OwnResponses));
    }

    let before = state.own_report(&state.before).ok_or(Error::NoneRunning)?;
    let rules = before.rules;
    if rules.covers(wanted) {
        return Ok(Next::Done(before));
    }
    if rules.step_towards(wanted).is_none() {
        return Err(Error::NoUpgrade { rules, wanted });
    }

    let consenting = consenting(state, &before)?;
    for member in &consenting {
        if member.recorded != Some(wanted) {
            let dir = member.dir.clone();
            return Ok(Next::Step(Step::Record { dir }));
        }
    }

    if let Some(latest) = &state.latest {
        let mut ids = consenting.iter().map(|member| &member.id);
        let is_seen = ids.all(|id| latest.has_consent_of(id));
        if latest.rules.covers(wanted) || is_seen && !latest.is_about_to_switch() {
            return Ok(Next::Done(latest.clone()));
        }
    }
    if history.has_timed_out(&Wait::Effect) {
        return Err(Error::TimedOut);
    }
    Ok(Next::Wait(Wait::Effect))
}

/// Returns our members whose consent counts. Fails unless each of them supports the new rules.
fn consenting<'a>(state: &'a State, report: &Report) -> Result<Vec<&'a OwnMember>, Error> {
    let members = Vec::from_iter(state.own.iter().filter(|member| report.counts(&member.id)));
    if members.is_empty() {
        return Err(Error::NotAMember);
    }

    let wanted = state.wanted;
    for member in &members {
        let dir = member.dir.clone();
        let Some(supported) = state.supported_by(member) else {
            return Err(Error::NotRunning { dir });
        };
        if !supported.covers(wanted) {
            return Err(Error::Unsupported {
                dir,
                supported,
                wanted,
            });
        }
    }
    Ok(members)
}

/// The procedure for the members in some directories.
pub struct Consent<'a> {
    ledger: &'a Ledger,
    state: State,
}

impl<'a> Consent<'a> {
    /// Identifies the members in `dirs`, and asks all members for their rules.
    pub async fn new(
        ledger: &'a Ledger,
        dirs: &[PathBuf],
        wanted: LedgerRules,
    ) -> Result<Self, Error> {
        let mut own = Vec::new();
        for dir in dirs {
            own.push(OwnMember {
                dir: dir.clone(),
                id: MemberId::of(&votes::identity(dir)?.public()),
                recorded: None,
            });
        }

        let state = State {
            wanted,
            own,
            before: Responses::read(ledger).await?,
            latest: None,
        };
        Ok(Self { ledger, state })
    }
}

impl Procedure for Consent<'_> {
    type State = State;
    type Step = Step;
    type Wait = Wait;
    type Event = !;
    type Outcome = Report;
    type Error = Error;

    async fn observe(&mut self, history: &History, _: Reporter<'_, !>) -> Result<State, Error> {
        let state = &mut self.state;
        for member in &mut state.own {
            // An invalid file is no consent, and is replaced.
            member.recorded = read_consent(&member.dir).ok().flatten();
        }

        if history.is_waiting_for(&Wait::OwnResponses) {
            state.before = Responses::read(self.ledger).await?;
        }
        if history.is_waiting_for(&Wait::Effect) {
            state.latest = state.own_report(&Responses::read(self.ledger).await?);
        }
        Ok(state.clone())
    }

    fn next_step(state: &State, history: &History) -> Result<Next, Error> {
        next_step(state, history)
    }

    async fn execute(&mut self, step: &Step, _: Reporter<'_, !>) -> Result<(), Error> {
        let Step::Record { dir } = step;
        Ok(write_consent(dir, self.state.wanted)?)
    }

    fn timeout(&self) -> Duration {
        self.ledger.limit
    }
}
