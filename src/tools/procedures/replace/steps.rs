//! Decides the next step of a replacement.

use bytes::Bytes;

use super::{Error, Outcome};
use crate::procedure;

pub(super) type History = procedure::History<Step, !>;
pub(super) type Next<T> = procedure::Next<Step, !, Outcome<T>>;

#[derive(Clone, Debug)]
pub enum State<T> {
    Unplanned(Unplanned),
    Planned(Planned),
    Finished(Box<Outcome<T>>),
}

/// The state while nothing has been changed.
#[derive(Clone, Debug)]
pub struct Unplanned {
    /// The client's name, in the form `MEMBER/CLIENT`.
    pub(super) name: String,
    pub(super) is_named: bool,
    /// The name that the key in the name request already has.
    pub(super) other_name: Option<String>,
    /// Something that only the old key can pass on, if one of the two keys is not on this machine.
    pub(super) stranded: Option<Bytes>,
    /// Whether there is a name request, or a file of the old key that a new key can replace.
    pub(super) has_successor: bool,
}

/// Which key had the client's name when the names were last read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Holder {
    Old,
    Nobody,
    New,
}

/// The state while the plan is saved.
#[derive(Clone, Debug)]
pub struct Planned {
    pub(super) holder: Holder,
    /// Whether the new key has the temporary name of a handover.
    pub(super) has_temporary_name: bool,
    pub(super) has_old_secret: bool,
    pub(super) has_new_secret: bool,
    pub(super) has_name_request: bool,
    pub(super) has_scopes: bool,
    pub(super) has_file: bool,
    /// Whether this run has failed to prepare the handover.
    pub(super) has_failed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Create the new key if there is no consent, and save the plan.
    SavePlan,
    /// The name already has the name request's key, so only find out the outcome of the handover
    /// again.
    RepeatHandover,
    RemoveOldScopes,
    PrepareHandover,
    /// Revoke the old key, and fail with the error of an earlier step.
    GiveUp,
    RevokeOldKey,
    RevokeTemporaryName,
    NameNewKey,
    GrantScopes,
    MoveFiles,
    WithdrawRequests,
    FinishHandover,
    RemovePlan,
}

pub(super) fn next_step<T: Clone, E>(
    state: &State<T>,
    history: &History,
) -> Result<Next<T>, Error<E>> {
    let step = match state {
        State::Unplanned(state) if state.other_name.as_ref() == Some(&state.name) => {
            Step::RepeatHandover
        }
        State::Unplanned(state) => check(state).map(|()| Step::SavePlan)?,
        State::Planned(state) if state.has_failed => Step::GiveUp,
        State::Planned(state) => {
            let mut steps = remaining(state)?.into_iter();
            let left = steps.find(|step| !history.has_taken(step));
            left.unwrap_or(Step::RemovePlan)
        }
        State::Finished(outcome) => return Ok(Next::Done(Outcome::clone(outcome))),
    };
    Ok(Next::Step(step))
}

fn check<E>(state: &Unplanned) -> Result<(), Error<E>> {
    let name = state.name.clone();
    if !state.is_named {
        return Err(Error::NoClient { name });
    }
    if let Some(name) = state.other_name.clone() {
        return Err(Error::AlreadyNamed { name });
    }
    if let Some(prefix) = state.stranded.clone() {
        return Err(Error::NeedsBothKeys { prefix });
    }
    if !state.has_successor {
        return Err(Error::NoOldKey { name });
    }
    Ok(())
}

fn remaining<E>(state: &Planned) -> Result<Vec<Step>, Error<E>> {
    let mut steps = Vec::new();
    if state.holder != Holder::New {
        if !state.has_name_request && !state.has_new_secret {
            return Err(Error::NoNewKey);
        }
        if state.holder == Holder::Old && state.has_old_secret && state.has_new_secret {
            steps.extend(state.has_scopes.then_some(Step::RemoveOldScopes));
            steps.push(Step::PrepareHandover);
        }

        steps.extend((state.holder == Holder::Old).then_some(Step::RevokeOldKey));
        steps.extend(
            state
                .has_temporary_name
                .then_some(Step::RevokeTemporaryName),
        );
        steps.push(Step::NameNewKey);
    }

    steps.extend(state.has_scopes.then_some(Step::GrantScopes));
    steps.extend(state.has_file.then_some(Step::MoveFiles));
    steps.extend([Step::WithdrawRequests, Step::FinishHandover]);
    Ok(steps)
}
