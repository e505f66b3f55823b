//! Closes a prefix: freezes its keys, copies them to an archive, and lets the members drop them.
//!
//! The owner and each company that consents run the same procedure, which takes whichever steps
//! are left for its signers. `keeping` does the rest, and `docs/use/closing.md` has the phases.
//!
//! ```text
//! first          Review, if the run is about to agree to something
//! no request     Freeze, or Vote
//! request waits  Advance until it is examined, Agree for each awaited company
//! sealing        Seal
//! afterwards     Claim, NoteArchive, CopyPages, CopyValues, StoreAnchor, Confirm, Drop
//! cancellation   Cancel or Vote, Reopen
//! ```
//!
//! Invariants:
//! - A member confirms a location only after the same run has verified the copy there. Tested by
//!   `each_state_of_a_closing_has_one_next_step`.
//! - A run reports the effect before it first asks for the closing or agrees to it, and agrees to
//!   no record that was written after that. Tested by
//!   `interrupted_closings_wait_for_the_other_writer_and_can_be_cancelled`.
//! - A closing with nested records gets its first confirmation only from a run that includes them.
//!   Nothing is dropped without confirmations, so this holds however the closing has begun. Tested
//!   by `a_prefix_takes_longer_values_of_a_field_only_on_request`.
//! - A book goes only to one of the member's own archives. Enforced by `check_own_archive`.

mod anchors;
mod companions;
mod consent;
mod copy;
mod decision;
mod erase;
mod error;
mod reader;
mod records;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{io, mem};

use bytes::Bytes;
use consortium_api::{ProblemCode, SignerEntry, Wait as Until};
use consortium_blocks::Feature;
use consortium_books::{BookError, Books, locations};
use consortium_client::AskError;
use consortium_committee::Height;
use consortium_crypto::{Digest, SecretKey};
use consortium_records::{Closing, Phase, Stamp};
use consortium_storage::{Access, Objects, without_secrets};
use tokio::task::block_in_place;

pub(crate) use self::anchors::{discard, usable};
pub use self::companions::{Companion, Companions, Contents, Turn};
pub(crate) use self::companions::{open_records, records_of};
pub(crate) use self::copy::{Copier, former_copies, keepers, location_of, other_copies};
pub use self::copy::{MissingValues, Task, describe_former, describe_keepers};
pub use self::decision::{OpenBallot, Outcome, State, Step, Wait};
pub(crate) use self::erase::{Erased, Erasures};
pub use self::error::{AccessError, Error};
pub(crate) use self::reader::{each_page, is_dropped, rulebook};
pub use self::records::{Nested, Unfinished, can_be_in_breach, in_breach, nested, unfinished};
pub(crate) use self::records::{in_breach_for, writers};
use crate::effects::Effect;
use crate::ledger::{Clients, Ledger, empty_operation};
use crate::procedure::{self, Procedure, Reporter};
use crate::rights::as_owner;
use crate::upgrade::rules_as_to;
use crate::votes::{self, Decision};

type History = procedure::History<Step, Wait>;
type Next = procedure::Next<Step, Wait, Outcome>;

/// What to close, and for whom.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub prefix: Bytes,
    /// The address of the archive that gets the copy. Without one, that is left to the jobs.
    pub archive: Option<String>,
    /// The addresses of the archives for which the members have a job.
    pub job_archives: BTreeSet<String>,
    /// Whether a copy may lack forgettable values that no member has.
    pub allows_missing_values: bool,
    /// Whether the members decide on the closing, instead of the space's owner.
    pub is_by_vote: bool,
    /// Whether the run cancels the closing or the request for it.
    pub is_cancellation: bool,
    /// Whether the run ends after it has reported the effect.
    pub is_dry_run: bool,
    /// Whether the run freezes the prefix even if it has no records.
    pub is_forced: bool,
    /// Whether the prefix may end within the value of a field, and so take all values that begin
    /// in the same way.
    pub includes_nested: bool,
    /// The members for which the run agrees and confirms.
    pub members: Vec<Member>,
    /// Whether one person runs all members, which then share one archive.
    pub is_test_ledger: bool,
    /// Whether the members belong to a test ledger, where a closing can begin their first archive.
    pub has_test_members: bool,
}

/// A member whose identity key is on this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub name: String,
    pub dir: PathBuf,
}

/// Chooses keys when a step needs them, so that other runs neither need nor create any.
pub trait Signers {
    type Error;

    /// Returns the key that asks for a closing or cancels it. `account` is the space's first owner.
    fn owner(&self, account: &str) -> Result<SecretKey, Self::Error>;

    /// Returns the directories of the members that vote for the closing.
    fn voters(&self) -> Result<Vec<PathBuf>, Self::Error>;

    /// Returns any key that may submit, for a run without members.
    fn submitter(&self) -> Result<SecretKey, Self::Error>;
}

#[derive(Debug)]
pub enum Event {
    /// What the closing does. The next step may be permanent.
    Effect(Box<Effect>),
    /// The prefix has no records, which the options allow.
    NoRecords,
    /// The member will not know of the archive, because `dir` cannot be written.
    ArchiveNotNoted { dir: PathBuf, error: io::Error },
    /// The members have voted on the operation called `name`.
    Voted {
        name: &'static str,
        decision: Decision,
    },
    Progress {
        task: Task,
        bytes: u64,
        total_bytes: u64,
    },
    /// The archive's copy is damaged, and is being made again.
    Repairing(BookError),
    /// The copy is incomplete, which the options allow.
    Incomplete(MissingValues),
}

/// The procedure. It blocks its thread for the archive, so it needs a runtime with several threads.
pub struct Close<'a, S> {
    ledger: &'a Ledger,
    signers: S,
    books: Option<Arc<Books>>,
    copier: Option<Copier<'a>>,
    /// The members' other archives that have the book, once they have been looked for.
    other_copies: Option<Vec<Arc<Books>>>,
    state: State,
    /// The height of the newest block that this run has read or written.
    height: Height,
    /// Whether the last step changed only the archive, so that the ledger need not be read again.
    is_current: bool,
    /// Whether the last observation found a closing. It is `None` before the first one.
    was_frozen: Option<bool>,
}

impl<'a, S: Signers> Close<'a, S> {
    pub fn new(ledger: &'a Ledger, options: Options, signers: S) -> Result<Self, AccessError> {
        ledger.trust()?;

        // A wrong address or missing credentials must fail here, before anything is frozen.
        let mut books = None;
        if let Some(url) = &options.archive {
            check_own_archive(ledger, &options, url)?;
            let opened = open_books(url, Access::Write)?;
            block_in_place(|| opened.anchors(Some(&Digest::ZERO)))?;
            books = Some(opened);
        }

        Ok(Self {
            ledger,
            signers,
            books,
            copier: None,
            other_copies: None,
            state: State::new(options),
            height: Height(0),
            is_current: false,
            was_frozen: None,
        })
    }

    /// Brings the closing and the request in the state up to date.
    async fn read(&mut self) -> Result<(), AccessError> {
        let state = &mut self.state;
        let prefix = &state.options.prefix;

        // A request turns into a closing, so in the other order we could miss both.
        let mut request = None;
        let mut request_height = None;
        if state.closing.is_none() {
            let (found, height) = reader::request(self.ledger, prefix).await?;
            request = found;
            request_height = Some(height);
        }
        let (closing, height) = reader::closing(self.ledger, prefix).await?;

        let oldest = request_height.unwrap_or(height).min(height);
        state.is_behind = oldest < self.height;
        if !state.is_behind {
            state.update(closing, request);
            self.height = height;
        }
        Ok(())
    }

    async fn find_nested(&mut self) -> Result<(), AccessError> {
        if !self.state.is_unconfirmed() {
            return Ok(());
        }

        let rulebook = rulebook(self.ledger).await?;
        let found = nested(self.ledger, rulebook.as_deref(), &self.state.options.prefix).await;
        match found {
            Ok(found) => self.state.nested = found,
            Err(error) => {
                // The jobs may have had the records dropped meanwhile.
                self.read().await?;
                if self.state.is_unconfirmed() {
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    async fn find_unfinished(&mut self) -> Result<(), Error<S::Error>> {
        if !self.state.needs_finished_records() {
            return Ok(());
        }

        let rulebook = rulebook(self.ledger).await?;
        let prefix = &self.state.options.prefix;
        let mut found = unfinished(self.ledger, rulebook.as_deref(), prefix).await;
        if matches!(found, Ok(None)) && can_be_in_breach(rulebook.as_deref(), prefix) {
            found = Box::pin(in_breach_for(self.ledger, self.readers()?, prefix)).await;
        }

        match found {
            Ok(found) => self.state.unfinished = found,
            Err(error) => {
                // The jobs may have had the records dropped meanwhile.
                self.read().await?;
                if self.state.needs_finished_records() {
                    return Err(error.into());
                }
            }
        }
        Ok(())
    }

    /// Returns the keys with which this run asks for the closing or agrees to it.
    fn readers(&self) -> Result<Vec<SecretKey>, Error<S::Error>> {
        let mut keys = Vec::new();
        for member in &self.state.options.members {
            keys.push(votes::identity(&member.dir)?);
        }

        // If the owner's key is missing, the step that needs it says so.
        if self.state.closing.is_none()
            && let Ok(owner) = self.signers.owner(&self.state.first_owner())
            && keys.iter().all(|key| key.public() != owner.public())
        {
            keys.push(owner);
        }
        Ok(keys)
    }

    fn owner_key(&self) -> Result<SecretKey, Error<S::Error>> {
        let owner = self.state.first_owner();
        self.signers.owner(&owner).map_err(Error::Signer)
    }

    fn closing(&self) -> &Closing {
        let closing = self.state.closing.as_ref();
        closing.expect("this step is chosen only if there is a closing")
    }

    /// Makes the ledger produce one block, and more while the closing `is_busy`, because only
    /// blocks advance it.
    async fn advance(&mut self, is_busy: fn(Phase) -> bool) -> Result<(), Error<S::Error>> {
        let secret = match self.state.options.members.first() {
            Some(member) => votes::identity(&member.dir)?,
            None => self.signers.submitter().map_err(Error::Signer)?,
        };
        let client = self
            .ledger
            .records_client(secret)
            .await
            .map_err(AccessError::from)?;

        loop {
            let submitted = client.submit(empty_operation(), Until::Durable).await;
            submitted.map_err(|error| AccessError::Request(error.into()))?;

            self.read().await?;
            let phase = self.state.closing.as_ref().map(|closing| closing.phase);
            if self.state.is_cancelled || !phase.is_some_and(is_busy) {
                return Ok(());
            }
        }
    }

    /// Returns the copy of the closing. The first call fetches its anchor.
    async fn copier(&mut self) -> Result<&Copier<'a>, AccessError> {
        let copier = match self.copier.take() {
            Some(copier) => copier,
            None => {
                let books = self
                    .books
                    .as_ref()
                    .expect("only a run with an archive copies");
                Copier::start(self.ledger, books, self.closing()).await?
            }
        };
        Ok(self.copier.insert(copier))
    }

    /// Returns the members' other archives that have the book, from which it can be moved.
    fn other_copies(&mut self) -> Result<Vec<Arc<Books>>, AccessError> {
        if let Some(known) = &self.other_copies {
            return Ok(known.clone());
        }

        // Until dropping begins, the members have everything.
        let closing = self.closing();
        let (Some(target), Some(content)) = (&self.books, &closing.content) else {
            return Ok(Vec::new());
        };
        if closing.phase < Phase::Dropping {
            return Ok(Vec::new());
        }

        let chain = self.ledger.need_genesis()?.chain();
        let mut urls = BTreeSet::new();
        for Member { dir, .. } in &self.state.options.members {
            if let Ok(Ok(known)) = as_owner(dir, || locations::read(dir, &chain)) {
                urls.extend(known);
            }
        }

        let opened = urls.iter().map(|url| open_books(url, Access::Read));
        let found = other_copies(opened.flatten(), target, content);
        Ok(self.other_copies.insert(found).clone())
    }

    async fn voters(&self) -> Result<BTreeSet<String>, AccessError> {
        let signers = self.ledger.signers().await?.signers.into_iter();
        let voters = signers.filter(SignerEntry::has_vote);
        Ok(voters.map(|signer| signer.member).collect())
    }

    fn other_keepers(&self, voters: &BTreeSet<String>) -> Vec<String> {
        let members = self.state.options.members.iter();
        let own = Vec::from_iter(members.map(|member| member.name.as_str()));
        keepers(self.closing(), voters, &own)
    }

    async fn copy_pages(&mut self, report: Reporter<'_, Event>) -> Result<(), Error<S::Error>> {
        let archives = self.other_copies()?;
        match self.copier().await?.complete_pages(&archives, report).await {
            Err(AccessError::Unproved(AskError::Problem(problem)))
                if problem.code == ProblemCode::Closed =>
            {
                Err(Error::NotServed {
                    keepers: self.other_keepers(&self.voters().await?),
                    is_noted: self.state.notes_archive(),
                })
            }
            copied => Ok(copied?),
        }
    }

    async fn copy_values(&mut self, report: Reporter<'_, Event>) -> Result<(), Error<S::Error>> {
        let archives = self.other_copies()?;
        let copier = self.copier().await?;
        let Some(mut missing) = copier.copy_values(&archives).await? else {
            return Ok(());
        };

        let voters = self.voters().await?;
        missing.keepers = self.other_keepers(&voters);
        missing.former_copies = former_copies(self.closing(), &voters);

        if !self.state.options.allows_missing_values {
            return Err(Error::Incomplete(missing));
        }
        report(Event::Incomplete(missing));
        Ok(())
    }

    /// Tells each member and its `archive` job where its book is.
    fn note_archive(&self, report: Reporter<'_, Event>) -> Result<(), AccessError> {
        let options = &self.state.options;
        let chain = self.ledger.need_genesis()?.chain();
        let url = options.archive.as_ref();
        let url = url.expect("only a run with an archive notes it");

        for Member { dir, .. } in &options.members {
            let noted = as_owner(dir, || locations::remember(dir, &chain, url));
            if let Err(error) = noted.map_err(io::Error::other).and_then(|noted| noted) {
                let dir = dir.clone();
                report(Event::ArchiveNotNoted { dir, error });
            }
        }
        Ok(())
    }
}

impl<S: Signers> Procedure for Close<'_, S> {
    type State = State;
    type Step = Step;
    type Wait = Wait;
    type Event = Event;
    type Outcome = Outcome;
    type Error = Error<S::Error>;

    async fn observe(&mut self, _: &History, _: Reporter<'_, Event>) -> Result<State, Self::Error> {
        if self.was_frozen.is_none() {
            // A test ledger keeps the directory of a member that has left, which cannot confirm.
            if self.state.options.is_test_ledger && self.state.options.members.len() > 1 {
                let voters = self.voters().await?;
                let members = &mut self.state.options.members;
                members.retain(|member| voters.contains(&member.name));
            }

            let space = reader::space(self.ledger, &self.state.options.prefix).await?;
            self.state.owner = space.as_ref().map(|space| space.owner.clone());
            self.state.is_writable = can_close(self.ledger).await?;
            if self.state.options.is_cancellation {
                self.read_ballot().await?;
            } else if let Some(space) = &space {
                let prefix = &self.state.options.prefix;
                let is_hidden = reader::is_hidden_name(self.ledger, space, prefix).await?;
                self.state.hiding_space = is_hidden.then(|| space.prefix.clone());
                self.state.ends_inside_segment = *prefix != space.prefix && !prefix.ends_with(b"/");

                let open = open_records(self.ledger, prefix);
                self.state.open_records = Box::pin(open).await?;
            }
        }
        if !mem::take(&mut self.is_current) {
            self.read().await?;
        }

        // Members cannot see a breach, and a record can change until it is frozen.
        let is_frozen = self.state.closing.is_some();
        if self.was_frozen.replace(is_frozen) != Some(is_frozen) {
            Box::pin(self.find_nested()).await?;
            Box::pin(self.find_unfinished()).await?;
        }

        self.state.location = self.books.as_ref().map(|books| books.location());
        Ok(self.state.clone())
    }

    fn next_step(state: &State, history: &History) -> Result<Next, Self::Error> {
        decision::next_step(state, history)
    }

    async fn execute(
        &mut self,
        step: &Step,
        report: Reporter<'_, Event>,
    ) -> Result<(), Self::Error> {
        match step {
            Step::Review => self.review(report).await?,
            Step::Freeze { owner } => {
                let secret = self.signers.owner(owner).map_err(Error::Signer)?;
                self.freeze(secret).await?;
            }
            Step::Cancel { owner } => {
                let secret = self.signers.owner(owner).map_err(Error::Signer)?;
                self.request(secret).await?;
            }
            Step::Vote => self.vote(report).await?,
            Step::NoteArchive => self.note_archive(report)?,
            Step::Advance => self.advance_request().await?,
            Step::Agree(member) => self.agree(votes::identity(&member.dir)?).await?,
            Step::AgreeWithKey => self.agree(self.owner_key()?).await?,
            Step::Seal => self.advance(|phase| phase == Phase::Sealing).await?,
            Step::Claim(member) => self.copier().await?.claim(&member.name)?,
            Step::CopyPages => self.copy_pages(report).await?,
            Step::CopyValues => self.copy_values(report).await?,
            Step::StoreAnchor => self.copier().await?.store_anchor()?,
            Step::Confirm(member) => self.confirm(member).await?,
            Step::Drop => self.advance(|phase| phase == Phase::Dropping).await?,
            Step::Reopen => self.advance(|phase| phase < Phase::Dropping).await?,
        }

        // Copying can take hours, so the ledger is read again after its last step.
        self.is_current = matches!(
            step,
            Step::Claim(_) | Step::NoteArchive | Step::CopyPages | Step::CopyValues
        );
        Ok(())
    }

    fn timeout(&self) -> Duration {
        self.ledger.limit
    }
}

/// Returns whether the ledger's format lets this program take part in a closing that is not final.
pub(crate) async fn can_close(ledger: &Ledger) -> Result<bool, AccessError> {
    let feature = Feature::ExactClosings;
    Ok(rules_as_to(ledger, feature).await?.has(feature))
}

/// Fails unless `url` is an archive of the run's members. A mistyped address would
/// otherwise get a book that nobody backs up.
fn check_own_archive(ledger: &Ledger, options: &Options, url: &str) -> Result<(), AccessError> {
    let chain = ledger.need_genesis()?.chain();
    let mut own = options.job_archives.clone();
    for Member { dir, .. } in &options.members {
        let noted = as_owner(dir, || locations::read(dir, &chain)).map_err(io::Error::other);
        own.extend(noted.flatten().map_err(AccessError::Locations)?);
    }

    // A run without members confirms no copy, so no record is dropped because of it.
    let is_test = options.is_test_ledger || options.has_test_members;
    if own.is_empty() && (is_test || options.members.is_empty()) {
        return Ok(());
    }

    let wanted = place_of(url);
    if own.iter().any(|known| place_of(known) == wanted) {
        return Ok(());
    }
    let own = own.iter().map(|known| place_of(known)).collect();
    Err(AccessError::OtherArchive { own })
}

/// Returns the address `url` in a form that is the same for all its spellings.
fn place_of(url: &str) -> String {
    let Some(path) = Objects::directory_of(url) else {
        return without_secrets(url).trim_end_matches('/').to_owned();
    };

    let real = path.canonicalize().or_else(|_| std::path::absolute(&path));
    let real = real.unwrap_or(path);
    real.components().as_path().display().to_string()
}

/// Returns whether the members have decided on a closing, given the stamp that began it.
pub fn is_voted(closed_by: &Stamp) -> bool {
    closed_by.client.0 == Digest::ZERO
}

/// Opens the books in the archive at `url`.
pub fn open_books(url: &str, access: Access) -> Result<Arc<Books>, BookError> {
    let objects = block_in_place(|| Objects::open(url, access))?;
    Ok(Arc::new(Books::new(objects)))
}

#[cfg(test)]
mod tests;
