//! Decides the next step of a closing, without I/O.

use bytes::Bytes;
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_records::{Closing, ClosingRequest, Operation, Phase, Who};

use super::{Error, History, Member, Nested, Next, Options, Unfinished, is_voted, location_of};

#[derive(Clone, Debug, Default)]
pub struct State {
    pub(super) options: Options,
    /// The closing of the prefix, or else one that overlaps it.
    pub(super) closing: Option<Closing>,
    /// The request to close the prefix, or else one that overlaps it. A closing takes precedence.
    pub(super) request: Option<ClosingRequest>,
    /// The owner of the space around the prefix.
    pub(super) owner: Option<Who>,
    /// Whether the ledger's format lets this program begin, continue or cancel a closing.
    pub(super) is_writable: bool,
    /// Whether the review has found that the prefix has no records, so that it may be mistyped.
    pub(super) has_no_records: bool,
    /// Whether this run's vote has left its ballot open.
    pub(super) is_ballot_open: bool,
    /// The height of a state that was no newer than the one whose effect this run has reported.
    pub(super) reviewed_height: Height,
    /// The real location of the archive.
    pub(super) location: Option<String>,
    /// Whether the members' last response was older than a block that this run knows.
    pub(super) is_behind: bool,
    /// Whether a closing or request that this run has seen no longer exists.
    pub(super) is_cancelled: bool,
    /// The prefix of the space, if it hides the name with which the run's prefix ends.
    pub(super) hiding_space: Option<Bytes>,
    /// The records that are not dropped, if the prefix has their documents.
    pub(super) open_records: Option<Bytes>,
    pub(super) unfinished: Option<Unfinished>,
    /// The ballot for the closing that a cancellation has found.
    pub(super) closing_ballot: Option<OpenBallot>,
    /// Whether the prefix could also cover longer names, as `2026/1` does `2026/10`.
    pub(super) ends_inside_segment: bool,
    pub(super) nested: Option<Nested>,
}

/// A ballot that closes the prefix if it passes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenBallot {
    pub id: Digest,
    /// The names of the members that may still vote.
    pub waiting_for: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Reports the effect of the closing. It changes nothing.
    Review,
    /// Asks to freeze the prefix. `owner` is the first account that owns its space.
    Freeze {
        owner: String,
    },
    /// Votes for the closing, or for its cancellation.
    Vote,
    /// Records the archive in the members' directories, so that they serve the book.
    NoteArchive,
    /// Has the members examine the rest of the waiting request's records.
    Advance,
    /// Consents to the contents of the waiting request.
    Agree(Member),
    /// Does the same with the chosen key, in a run without members.
    AgreeWithKey,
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
    /// Ends the request or the closing. `owner` is as in [`Step::Freeze`].
    Cancel {
        owner: String,
    },
    /// Lets the ledger finish the cancellation.
    Reopen,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The members prove a state that includes every block that this run knows.
    RecentState,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A dry run has reported the effect.
    Reviewed,
    /// Nothing changes until other members have voted.
    WaitingForBallot,
    /// Nothing is frozen until the other owners and writers have agreed.
    WaitingForWriters(Box<ClosingRequest>),
    /// The entries stay on the members until others have confirmed.
    WaitingForMembers(Box<Closing>),
    /// The members are dropping the entries, or have done so.
    Done(Box<Closing>),
    /// The request or the closing has ended, and the keys can be written.
    Cancelled,
    /// A cancellation has found neither a request nor a closing.
    NothingToCancel,
}

impl State {
    pub(super) fn new(options: Options) -> Self {
        Self {
            options,
            ..Self::default()
        }
    }

    /// Stores a newer reading. The closing or request that the run saw before may have been
    /// cancelled since, and the owner may even have begun another one.
    pub(super) fn update(&mut self, closing: Option<Closing>, request: Option<ClosingRequest>) {
        if let Some(known) = &self.closing {
            let closed_by = closing.as_ref().map(|closing| &closing.closed_by);
            self.is_cancelled |= closed_by != Some(&known.closed_by);
        } else if let Some(known) = &self.request
            && known.prefix == self.options.prefix
        {
            self.is_cancelled |= closing.is_none()
                && request
                    .as_ref()
                    .is_none_or(|new| new.prefix != known.prefix);
        }

        self.closing = closing;
        self.request = request;
    }

    /// Returns the location that `member` confirms, if the run makes a copy.
    pub(super) fn location_for(&self, member: &Member) -> Option<String> {
        Some(location_of(self.location.as_ref()?, &member.name))
    }

    /// Returns whether `member` has something to confirm. Without a copy, it only consents to a
    /// closing for which no writer was asked, so that its job goes ahead.
    fn must_confirm(&self, closing: &Closing, member: &Member) -> bool {
        let mut confirmations = closing.confirmations.iter();
        let earlier = confirmations.find(|confirmation| confirmation.member == member.name);
        match self.location_for(member) {
            Some(location) => earlier.is_none_or(|earlier| earlier.location != Some(location)),
            None => earlier.is_none() && is_voted(&closing.closed_by),
        }
    }

    /// Returns whether the run is about to ask for the closing, or to agree to it for a member that
    /// has not done so before. Once dropping has begun, an agreement changes nothing.
    fn is_about_to_consent(&self) -> bool {
        if self.unconfirmed_nested().is_some() {
            return true;
        }

        let mut members = self.options.members.iter();
        if let Some(closing) = &self.closing {
            let has_agreed = |member: &Member| {
                let mut confirmations = closing.confirmations.iter();
                confirmations.any(|confirmation| confirmation.member == member.name)
            };
            return is_voted(&closing.closed_by)
                && closing.phase < Phase::Dropping
                && !members.all(has_agreed);
        }

        match self.own_request() {
            Some(request) => members.any(|member| request.awaited.contains(&member.name)),
            None => true,
        }
    }

    /// Returns the request, unless this run's vote is to take its place.
    fn own_request(&self) -> Option<&ClosingRequest> {
        self.request.as_ref().filter(|request| {
            let is_same_vote =
                is_voted(&request.requested_by) && request.prefix == self.options.prefix;
            !self.options.is_by_vote || is_same_vote
        })
    }

    /// Returns whether a vote decides on the closing, or it is too late to object.
    fn is_decided(&self) -> bool {
        match &self.closing {
            Some(closing) => is_voted(&closing.closed_by) || closing.phase >= Phase::Dropping,
            None => {
                let request = self.request.as_ref();
                self.options.is_by_vote
                    || request.is_some_and(|request| is_voted(&request.requested_by))
            }
        }
    }

    /// Returns whether the run advances a closing that no member has confirmed yet.
    pub(super) fn is_unconfirmed(&self) -> bool {
        let closing = self.closing.as_ref();
        !self.options.is_cancellation
            && closing.is_none_or(|closing| closing.confirmations.is_empty())
    }

    fn unconfirmed_nested(&self) -> Option<&Nested> {
        if !self.is_unconfirmed() {
            return None;
        }
        self.nested.as_ref()
    }

    pub(super) fn needs_finished_records(&self) -> bool {
        !self.options.is_cancellation && !self.is_decided()
    }

    pub(super) fn first_owner(&self) -> String {
        let first = self
            .owner
            .as_ref()
            .and_then(|owner| owner.accounts().next());
        first.unwrap_or_default().to_owned()
    }

    pub(super) fn notes_archive(&self) -> bool {
        self.options.archive.is_some() && !self.options.members.is_empty()
    }
}

pub(super) fn next_step<E>(state: &State, history: &History) -> Result<Next, Error<E>> {
    let options = &state.options;
    if state.is_behind && !history.has_timed_out(&Wait::RecentState) {
        return Ok(Next::Wait(Wait::RecentState));
    }

    // On any format, a run can still verify or repair the copy of records that are dropped.
    let phase = state.closing.as_ref().map(|closing| closing.phase);
    if !state.is_writable && phase < Some(Phase::Dropping) {
        return Err(Error::NeedsUpgrade);
    }

    if options.is_cancellation {
        return cancellation(state, history);
    }
    check_prefix(state)?;
    check_records_dropped(state)?;
    if let Some(record) = state.unconfirmed_nested()
        && !options.includes_nested
    {
        return Err(Error::InsideValue {
            record: record.clone(),
            has_begun: state.closing.is_some() || state.request.is_some(),
        });
    }
    if let Some(unfinished) = &state.unfinished
        && state.needs_finished_records()
    {
        return Err(Error::Unfinished(unfinished.clone()));
    }

    let needs_review = options.is_dry_run || state.is_about_to_consent();
    if needs_review && !history.has_taken(&Step::Review) {
        return Ok(Next::Step(Step::Review));
    }
    if state.closing.is_none() && state.has_no_records && !options.is_forced {
        return Err(Error::NoRecords);
    }
    if options.is_dry_run {
        return Ok(Next::Done(Outcome::Reviewed));
    }

    let closing = match (&state.closing, state.own_request()) {
        (Some(closing), _) => closing,
        (None, Some(request)) => return while_requested(state, request, history),
        (None, None) => return before_closing(state, history),
    };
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

/// Fails if the run's prefix cannot be closed.
fn check_prefix<E>(state: &State) -> Result<(), Error<E>> {
    if state.is_cancelled {
        return Err(Error::Cancelled);
    }

    let prefix = state.options.prefix.clone();
    if let Some(closing) = &state.closing {
        if closing.prefix == prefix {
            return Ok(());
        }
        let other = closing.prefix.clone();
        return Err(Error::Overlaps { prefix, other });
    }

    Operation::Close(prefix.clone())
        .to_bytes()
        .map_err(Error::Prefix)?;
    if state.owner.is_none() {
        return Err(Error::NoSpace { prefix });
    }
    if let Some(space) = state.hiding_space.clone() {
        return Err(Error::HiddenName { space });
    }
    if state.ends_inside_segment {
        return Err(Error::InsideSegment { prefix });
    }

    // A vote ends the requests that it overlaps.
    if let Some(request) = &state.request
        && request.prefix != prefix
        && !state.options.is_by_vote
    {
        let other = request.prefix.clone();
        return Err(Error::OverlapsRequest { prefix, other });
    }
    Ok(())
}

/// Fails if the run would help to drop the documents of open records, which only a vote may decide.
fn check_records_dropped<E>(state: &State) -> Result<(), Error<E>> {
    let Some(records) = state.open_records.clone() else {
        return Ok(());
    };

    if state.options.is_dry_run || state.is_decided() {
        return Ok(());
    }
    Err(Error::OpenRecords { records })
}

fn before_closing<E>(state: &State, history: &History) -> Result<Next, Error<E>> {
    let request = if state.options.is_by_vote {
        Step::Vote
    } else {
        let owner = state.first_owner();
        Step::Freeze { owner }
    };
    if !history.has_taken(&request) {
        return Ok(Next::Step(request));
    }

    if state.options.is_by_vote {
        return Ok(Next::Done(Outcome::WaitingForBallot));
    }
    Err(Error::Cancelled)
}

fn while_requested<E>(
    state: &State,
    request: &ClosingRequest,
    history: &History,
) -> Result<Next, Error<E>> {
    if request.contents().is_none() {
        // Only a new request can be unexamined after that step.
        if history.has_taken(&Step::Advance) {
            return Err(Error::Cancelled);
        }
        return Ok(Next::Step(Step::Advance));
    }

    let members = &state.options.members;
    let awaited = members
        .iter()
        .filter(|member| request.awaited.contains(&member.name));
    let mut consents = Vec::from_iter(awaited.cloned().map(Step::Agree));

    if members.is_empty() {
        consents.push(Step::AgreeWithKey);
    }

    if let Some(consent) = consents.into_iter().find(|step| !history.has_taken(step)) {
        if !history.has_taken(&Step::Review) {
            return Ok(Next::Step(Step::Review));
        }
        if request.written_height() > state.reviewed_height.0 {
            return Err(Error::Changed);
        }
        return Ok(Next::Step(consent));
    }

    // Only an operation makes the ledger notice that an awaited company has left.
    let has_agreed = |member: &Member| history.has_taken(&Step::Agree(member.clone()));
    if !members.is_empty() && !members.iter().any(has_agreed) && !history.has_taken(&Step::Advance)
    {
        return Ok(Next::Step(Step::Advance));
    }
    let request = Box::new(request.clone());
    Ok(Next::Done(Outcome::WaitingForWriters(request)))
}

fn cancellation<E>(state: &State, history: &History) -> Result<Next, Error<E>> {
    if state.is_cancelled {
        check_no_ballot(state)?;
        return Ok(Next::Done(Outcome::Cancelled));
    }

    let prefix = state.options.prefix.clone();
    let (found, is_final) = match (&state.closing, &state.request) {
        (Some(closing), _) => (&closing.prefix, closing.phase >= Phase::Dropping),
        (None, Some(request)) => (&request.prefix, false),
        (None, None) if state.owner.is_none() => return Err(Error::NoSpace { prefix }),
        (None, None) => {
            check_no_ballot(state)?;
            return Ok(Next::Done(Outcome::NothingToCancel));
        }
    };
    if *found != prefix {
        let other = found.clone();
        return Err(Error::OtherPrefix { other });
    }
    if is_final {
        return Err(Error::TooLate);
    }

    let request = if state.options.is_by_vote {
        Step::Vote
    } else {
        let owner = state.first_owner();
        Step::Cancel { owner }
    };
    if !history.has_taken(&request) {
        return Ok(Next::Step(request));
    }

    if state.is_ballot_open {
        return Ok(Next::Done(Outcome::WaitingForBallot));
    }
    Ok(Next::Step(Step::Reopen))
}

fn check_no_ballot<E>(state: &State) -> Result<(), Error<E>> {
    match &state.closing_ballot {
        Some(ballot) => Err(Error::BallotOpen(ballot.clone())),
        None => Ok(()),
    }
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
        // This follows the claim, so that the job is never sent to another member's archive.
        if state.notes_archive() {
            steps.push(Step::NoteArchive);
        }
        steps.push(Step::CopyPages);
        if closing.is_forgettable {
            steps.push(Step::CopyValues);
        }
        steps.push(Step::StoreAnchor);
    }

    for member in &options.members {
        if state.must_confirm(closing, member) {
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
