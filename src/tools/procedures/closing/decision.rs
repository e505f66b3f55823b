//! Decides the next step of a closing, without I/O.

use consortium_application::records::{Closing, Operation, Phase, Who};

use super::{Error, History, Member, Next, Options};

#[derive(Clone, Debug)]
pub struct State {
    pub(super) options: Options,
    /// The closing of the prefix, or else one that overlaps it.
    pub(super) closing: Option<Closing>,
    /// The owner of the space around the prefix. It is read only if there is no closing.
    pub(super) owner: Option<Who>,
    /// The joint owners that had not asked for the closing when this run last did.
    pub(super) awaited_owners: Vec<String>,
    /// How the archive is described to the other members.
    pub(super) location: Option<String>,
    /// Whether the members' last response was older than a block that this run knows.
    pub(super) is_behind: bool,
    /// Whether a closing that this run has seen no longer exists.
    pub(super) is_cancelled: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Asks to freeze the prefix for ever. `owner` is the first account that owns its space.
    Freeze {
        owner: String,
    },
    /// Asks for the same as a further joint owner.
    FreezeAs(Member),
    /// Votes to freeze the prefix for ever.
    Vote,
    /// Lets the ledger fix the closed pages.
    Seal,
    /// Marks the copy as this member's.
    Claim(Member),
    /// Verifies the archive's pages, and copies them unless they are complete and intact.
    CopyPages,
    /// Copies the forgettable values that the archive lacks, and erases the forgotten ones.
    CopyValues,
    /// Stores the proof with which the copy can be read without a member.
    StoreAnchor,
    Confirm(Member),
    /// Lets the ledger drop the entries, if it is ready to.
    Drop,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The members prove a state that includes every block that this run knows.
    RecentState,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Nothing is frozen until other members have voted, or these joint `owners` have asked too.
    WaitingForApproval { owners: Vec<String> },
    /// The entries stay on the members until others have confirmed.
    WaitingForMembers(Box<Closing>),
    /// The members are dropping the entries, or have done so.
    Done(Box<Closing>),
}

impl State {
    pub(super) fn new(options: Options) -> Self {
        Self {
            options,
            closing: None,
            owner: None,
            awaited_owners: Vec::new(),
            location: None,
            is_behind: false,
            is_cancelled: false,
        }
    }

    /// Returns the location that `member` confirms, if the run makes a copy.
    pub(super) fn location_for(&self, member: &Member) -> Option<String> {
        let location = self.location.as_ref()?;

        // The ledger counts distinct locations, but a test ledger has only one archive.
        if self.options.is_test_ledger {
            return Some(format!("{location} ({})", member.name));
        }
        Some(location.clone())
    }

    /// Returns whether the ledger already has what `member` would confirm. A run without a copy
    /// does not withdraw an earlier location.
    fn has_confirmed(&self, closing: &Closing, member: &Member) -> bool {
        let location = self.location_for(member);
        closing.confirmations.iter().any(|confirmation| {
            confirmation.member == member.name
                && (location.is_none() || confirmation.location == location)
        })
    }
}

pub(super) fn next_step<E>(state: &State, history: &History) -> Result<Next, Error<E>> {
    if state.is_cancelled {
        return Err(Error::Cancelled);
    }
    if state.is_behind && !history.has_timed_out(&Wait::RecentState) {
        return Ok(Next::Wait(Wait::RecentState));
    }

    let Some(closing) = &state.closing else {
        return before_closing(state, history);
    };
    if closing.prefix != state.options.prefix {
        return Err(Error::Overlaps {
            prefix: state.options.prefix.clone(),
            other: closing.prefix.clone(),
        });
    }
    if closing.phase == Phase::Sealing {
        return Ok(Next::Step(Step::Seal));
    }

    let mut steps = steps_after_sealing(state, closing).into_iter();
    if let Some(step) = steps.find(|step| !history.has_taken(step)) {
        return Ok(Next::Step(step));
    }

    let last_seen = Box::new(closing.clone());
    if closing.phase == Phase::Copying {
        return Ok(Next::Done(Outcome::WaitingForMembers(last_seen)));
    }
    Ok(Next::Done(Outcome::Done(last_seen)))
}

fn before_closing<E>(state: &State, history: &History) -> Result<Next, Error<E>> {
    let options = &state.options;
    let prefix = options.prefix.clone();
    Operation::Close(prefix.clone())
        .to_bytes()
        .map_err(Error::Prefix)?;
    let Some(owner) = &state.owner else {
        return Err(Error::NoSpace { prefix });
    };

    let request = if options.is_by_vote {
        Step::Vote
    } else {
        let owner = owner.accounts().next().unwrap_or_default().to_owned();
        Step::Freeze { owner }
    };
    if !history.has_taken(&request) {
        return Ok(Next::Step(request));
    }

    for member in &options.members {
        let step = Step::FreezeAs(member.clone());
        let is_awaited = state.awaited_owners.contains(&member.name);
        if options.is_test_ledger && is_awaited && !history.has_taken(&step) {
            return Ok(Next::Step(step));
        }
    }

    let owners = state.awaited_owners.clone();
    Ok(Next::Done(Outcome::WaitingForApproval { owners }))
}

/// Returns the steps that a run takes once each, in their order.
fn steps_after_sealing(state: &State, closing: &Closing) -> Vec<Step> {
    let options = &state.options;
    let mut steps = Vec::new();

    // An archive can be damaged at any time, so every run checks all of the copy.
    if options.archive.is_some() {
        if let [member] = &options.members[..]
            && !options.is_test_ledger
        {
            steps.push(Step::Claim(member.clone()));
        }
        steps.push(Step::CopyPages);
        if closing.is_forgettable {
            steps.push(Step::CopyValues);
        }
        steps.push(Step::StoreAnchor);
    }

    for member in &options.members {
        if !state.has_confirmed(closing, member) {
            steps.push(Step::Confirm(member.clone()));
        }
    }

    // Once the wait for the last members is over, dropping begins only with the next block.
    let may_begin = closing.phase == Phase::Copying && closing.ready_us.is_some();
    if closing.phase == Phase::Dropping || may_begin {
        steps.push(Step::Drop);
    }
    steps
}
