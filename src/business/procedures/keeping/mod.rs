//! Keeps a member's copies of the closed books, as a standing duty of its `archive` job.
//!
//! After a closing, the books are the only copy of the data. A [`Keeper`] therefore compares the
//! ledger's closings with the archives that it knows, again and again. Unlike a procedure, it is
//! never done, and a failure of one book or archive must not stop the others. It makes its copies
//! with the code of `space close`. `docs/operate/books.md` describes it for operators.
//!
//! ```text
//! read the ledger if it has changed            state
//! erase, and discard cancelled books           erasing
//! consent, if no person has to decide          consent
//! copy, check, repair, confirm or withdraw     visit, with the choices in decision
//! close documents and private fields           companions
//! erase what was forgotten before a closing    missed
//! notice old versions and deleted buckets      buckets
//! request a block if a closing needs one       submit
//! ```
//!
//! Invariants:
//! - A member confirms a location only after it has read back all of the copy there, and withdraws
//!   it only if the copy is known to be missing or damaged. Tested by
//!   `a_lost_copy_is_withdrawn_until_it_is_repaired_but_an_unreachable_one_is_not`.
//! - Before format 7, a keeper never consents for its member. Enforced by `pass` and `keeps`.

mod archives;
mod buckets;
mod companions;
mod consent;
mod decision;
mod erasing;
mod missed;
mod records;
mod report;
mod schedule;
mod state;
mod submit;
mod visit;
mod without_member;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use consortium_application::{Service, offers};
use consortium_blocks::Genesis;
use consortium_books::{Lineage, locations};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_datadir::{Config, read_genesis};
use consortium_records::{Confirmation, Stamp};
use tokio::task::block_in_place;

use self::archives::{Archive, confirmed_directories};
use self::consent::Question;
use self::records::{Records, Tally};
pub use self::report::{Event, Kind, Problem};
use self::schedule::Schedule;
use self::state::{Pace, State};
use self::submit::{Blocks, Submitter};
use self::visit::Visit;
use crate::ledger::{Ledger, QUICK};
use crate::procedure::Reporter;
use crate::rights::as_owner;

/// A pass begins no further book after this time, so that erasures do not wait for all books.
const PASS_DURATION_MAX: Duration = Duration::from_secs(2);

/// Connects to members. The methods are called again after a failure, and may block.
pub trait Connect {
    /// Returns the job's own member, or why it cannot be contacted.
    fn own_member(&self) -> Result<Ledger, String>;

    /// Returns the other members, or why they cannot be found. Returns `None` if
    /// [`Connect::own_member`] includes them. It is called only for a repair.
    fn other_members(&self) -> Result<Option<Ledger>, String>;
}

/// What a problem is about. A number is that of a known archive.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Answer(Bytes),
    Companions(Bytes),
    Book(Digest),
    Erasure(Digest, usize),
    Missed(Digest),
    Discard(usize),
    Versions(usize),
    /// One of the problems that were found in an archive without the member.
    Unaided(usize, usize),
    Blocks,
    Ledger,
    Locations,
    Records,
}

/// What a visit depends on, apart from the archives.
#[derive(PartialEq, Eq)]
struct Facts {
    confirmation: Option<Confirmation>,
    grants: Option<Digest>,
    archives: usize,
    voters: usize,
}

/// Why the ledger could not be read.
enum Blind {
    Stopped(String),
    Failed(String),
}

/// Looks after the books of one member. It blocks its thread, so it needs a runtime with several.
pub struct Keeper<C> {
    connect: C,
    dir: PathBuf,
    genesis: Genesis,
    genesis_file: PathBuf,
    lineage: Lineage,
    follows: bool,

    ledger: Option<Ledger>,
    /// The other members, once the current pass has looked for them.
    others: Option<Result<Option<Ledger>, String>>,
    submitter: Submitter,
    /// The job's own archive comes first. None is ever removed, so that their numbers stay valid.
    archives: Vec<Archive>,
    records: Records,

    /// It is `None` until the ledger has been read.
    state: Option<Rc<State>>,
    state_pace: Pace,
    grants: BTreeMap<Bytes, Digest>,
    grants_pace: Pace,

    answers: Schedule<Bytes, Question>,
    /// The frozen prefixes that the job may copy. A later closing of one has another stamp.
    accepted: BTreeMap<Bytes, Stamp>,
    companions: Schedule<Bytes, ()>,
    /// The closed prefixes whose companions need nothing more from this job.
    settled: BTreeSet<Bytes>,

    visits: Schedule<Digest, Facts>,
    erasures: Schedule<(Digest, usize), Tally>,
    /// The facts are the confirmations, because a new one may bring a book within reach.
    missed: Schedule<Digest, Vec<Confirmation>>,
    discards: Schedule<usize, (Vec<Option<Digest>>, usize)>,
    /// The facts are the number of objects that this job has erased in the archive.
    versions: Schedule<usize, Option<u64>>,
    blocks: Blocks,
    /// No task is due before this time. It is `None` if something has changed.
    idle_until: Option<Instant>,
    problems: BTreeMap<Subject, Problem>,
}

impl<C: Connect> Keeper<C> {
    /// Creates the keeper for the job that archives the member in `dir` to `url`. If it `follows`
    /// the ledger, it repeats its checks. Returns `None` if the ledger cannot have closings.
    pub fn new(dir: &Path, url: &str, follows: bool, connect: C) -> io::Result<Option<Self>> {
        let config = Config::load(dir).map_err(io::Error::other)?;
        let genesis = read_genesis(dir, &config).map_err(io::Error::other)?;
        if !offers(genesis.parameters.application_name(), Service::Queries) {
            return Ok(None);
        }

        let url = locations::absolute(url)?;
        let lineage = Lineage::of(&genesis);
        Ok(Some(Self {
            connect,
            dir: dir.into(),
            genesis,
            genesis_file: dir.join(&config.genesis),
            lineage,
            follows,
            ledger: None,
            others: None,
            submitter: Submitter::new(dir.into()),
            records: Records::load(dir, &lineage.chain, &url),
            archives: vec![Archive::new(url)],
            state: None,
            state_pace: Pace::default(),
            grants: BTreeMap::new(),
            grants_pace: Pace::default(),
            answers: Schedule::new(follows),
            accepted: BTreeMap::new(),
            companions: Schedule::new(follows),
            settled: BTreeSet::new(),
            visits: Schedule::new(follows),
            erasures: Schedule::new(follows),
            missed: Schedule::new(follows),
            discards: Schedule::new(follows),
            versions: Schedule::new(follows),
            blocks: Blocks::default(),
            idle_until: None,
            problems: BTreeMap::new(),
        }))
    }

    /// Returns the problems that are not solved, with the most urgent one first.
    pub fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::from_iter(self.problems.values().cloned());
        problems.sort_by_key(|problem| problem.kind);
        problems
    }

    /// Returns whether every book has been looked at. Until then, a problem that an earlier run has
    /// found may still exist.
    pub fn is_informed(&self) -> bool {
        self.idle_until.is_some()
    }

    /// Does some of the work that is due, and returns whether there may be more at once. Otherwise
    /// a single run is complete, and a job that follows the ledger calls it again after a pause.
    pub async fn pass(&mut self, report: Reporter<'_, Event>) -> bool {
        self.others = None;
        self.load_archives();

        let (ledger, state) = match self.observe().await {
            Ok(observed) => observed,
            Err(blind) => {
                self.ledger = None;
                self.note_blindness(blind, report);
                return false;
            }
        };

        if self.idle_until.is_none_or(|end| end <= Instant::now()) {
            for index in 0..self.archives.len() {
                self.erase(&state, index);
                self.discard_cancelled(&state, index, report);
            }
            if let Some(member) = &state.member
                && state.is_writable
            {
                Box::pin(self.answer_closings(&ledger, &state, member)).await;
                Box::pin(self.close_companions(&ledger, &state, member)).await;
            } else {
                self.answers = Schedule::new(self.follows);
                self.companions = Schedule::new(self.follows);
            }
            let is_complete = self.visit_books(&ledger, &state, report).await;
            if is_complete {
                self.erase_missed(&state);
            }
            for index in 0..self.archives.len() {
                self.check_old_versions(index);
            }
            self.idle_until = is_complete.then(|| self.next_due());
            self.save_records();
        }

        self.advance_closings(&ledger, &state).await;
        self.idle_until.is_none() || self.submitter.has_submitted
    }

    /// Returns the member and its state, which is read again if the ledger has changed.
    async fn observe(&mut self) -> Result<(Ledger, Rc<State>), Blind> {
        let ledger = match self.ledger.take() {
            Some(ledger) => ledger,
            None => block_in_place(|| self.connect.own_member()).map_err(Blind::Failed)?,
        };
        let status = ledger
            .asks()
            .ask(|api, _| async move { api.status(QUICK).await });
        let tip = status.await.map(|status| status.tip).map_err(|error| {
            let is_denied = error.is_access_denied();
            let reason = ledger.unserved(error).to_string();
            if is_denied {
                return Blind::Failed(reason);
            }
            Blind::Stopped(reason)
        })?;

        if std::mem::take(&mut self.submitter.has_submitted) {
            self.state_pace = Pace::default();
        }
        if tip.height == Height(0) {
            self.start_successor(&ledger).await;
            self.ledger = Some(ledger.clone());
            return Ok((ledger, Rc::default()));
        }

        if self.state_pace.is_due(tip.height) {
            let start = Instant::now();
            let state = State::read(&ledger, &self.dir).await;
            let state = state.map_err(|error| Blind::Failed(error.to_string()))?;
            let is_current = state.sequence >= tip.sequence;
            self.state_pace
                .ended(start, is_current.then_some(tip.height));
            self.adopt(state);
        }

        let state = self.state.clone().unwrap_or_default();
        if self.grants_pace.is_due(state.height) {
            let start = Instant::now();
            let grants = state.read_grants(&ledger).await;
            self.grants_pace
                .ended(start, grants.is_ok().then_some(state.height));
            if let Ok(grants) = grants
                && grants != self.grants
            {
                self.grants = grants;
                self.idle_until = None;
            }
        }

        self.set(Subject::Ledger, None);
        self.ledger = Some(ledger.clone());
        Ok((ledger, state))
    }

    /// Continues with a new state, and forgets the tasks and problems that it no longer has.
    fn adopt(&mut self, state: State) {
        let frozen = BTreeSet::from_iter(state.unfinished.iter().map(|closing| &closing.prefix));
        self.accepted.retain(|prefix, _| frozen.contains(prefix));

        let mut duties = BTreeSet::from_iter(state.sealed.keys().copied());
        duties.retain(|content| self.keeps(&state, &state.sealed[content]));
        self.visits.retain(|content| duties.contains(content));
        self.erasures
            .retain(|(content, _)| state.sealed.contains_key(content));
        self.problems.retain(|subject, _| match subject {
            Subject::Book(content) => duties.contains(content),
            Subject::Erasure(content, _) | Subject::Missed(content) => {
                state.sealed.contains_key(content)
            }
            Subject::Answer(_) | Subject::Companions(_) => state.member.is_some(),
            Subject::Discard(_)
            | Subject::Versions(_)
            | Subject::Unaided(..)
            | Subject::Blocks
            | Subject::Ledger
            | Subject::Locations
            | Subject::Records => true,
        });

        if let Some(member) = &state.member {
            let closings = state.sealed.values();
            let mut locations =
                BTreeSet::from_iter(closings.flat_map(|closing| state.location(closing)));
            let archives = &self.archives;
            locations.retain(|location| {
                !archives
                    .iter()
                    .any(|archive| archive.is_at(location, member))
            });
            for url in confirmed_directories(locations.into_iter(), member, &self.lineage.chain) {
                self.add_archive(url);
            }
        }

        self.state = Some(Rc::new(state));
        self.idle_until = None;
    }

    /// A successor can prove nothing before its first block, so its books would get no anchors.
    async fn start_successor(&mut self, ledger: &Ledger) {
        let Some(predecessor) = self.lineage.predecessor else {
            return;
        };

        // A failure is not reported, because the other founders may not be running yet.
        if self.idle_until.is_none_or(|end| end <= Instant::now()) && self.has_books(&predecessor) {
            self.submitter.make_block(ledger).await.ok();
        }
    }

    /// Returns whether a known archive has a book of `chain`.
    fn has_books(&mut self, chain: &Digest) -> bool {
        self.archives.iter_mut().any(|archive| {
            let books = archive.open().ok().flatten();
            let anchors =
                books.and_then(|books| block_in_place(|| books.anchors(Some(chain))).ok());
            anchors.is_some_and(|anchors| !anchors.is_empty())
        })
    }

    /// Reports that the ledger cannot be read, unless nothing shows that the member has books.
    fn note_blindness(&mut self, blind: Blind, report: Reporter<'_, Event>) {
        // A member that is down raises its own alarms, and its job continues when it is back.
        if self.follows && matches!(blind, Blind::Stopped(_)) {
            return;
        }

        // A job that follows the ledger comes here every second, so it does not ask the stores.
        let chain = self.lineage.chain;
        let has_books = !self.records.is_empty()
            || self.archives.len() > 1
            || !self.follows && self.has_books(&chain);
        if !has_books {
            return;
        }

        match blind {
            Blind::Stopped(reason) => report(Event::WithoutMember { reason }),
            Blind::Failed(reason) => {
                self.set(Subject::Ledger, Some(Problem::new(Kind::NoLedger, reason)));
            }
        }
        if !self.follows && self.state.is_none() {
            self.check_without_member();
        }
    }

    /// Visits the books that are due, and returns whether there was time for all of them.
    async fn visit_books(
        &mut self,
        ledger: &Ledger,
        state: &State,
        report: Reporter<'_, Event>,
    ) -> bool {
        let Some(member) = &state.member else {
            return true;
        };

        // A closing that waits for this copy comes before the checks of old books.
        let mut duties = Vec::from_iter(&state.sealed);
        duties.retain(|(_, closing)| self.keeps(state, closing));
        duties.sort_by_key(|(_, closing)| closing.phase);

        let pass_start = Instant::now();
        for (content, closing) in duties {
            let space = state.erasures.space_of(closing);
            let facts = Facts {
                confirmation: state.confirmation(closing).cloned(),
                grants: space.and_then(|space| self.grants.get(space)).copied(),
                archives: self.archives.len(),
                voters: state.voters.len(),
            };
            if !self.visits.is_due(content, &facts) {
                continue;
            }
            if pass_start.elapsed() >= PASS_DURATION_MAX {
                return false;
            }

            let visit = Visit {
                ledger,
                state,
                member,
                content,
                closing,
                grants: facts.grants,
            };
            let start = Instant::now();
            let problem = self.visit(&visit, report).await.err();
            self.visits.ended(*content, facts, start, problem.is_some());

            let problem = problem.map(|problem| problem.of_book(&closing.prefix));
            self.set(Subject::Book(*content), problem);
        }
        true
    }

    /// Requests one block if a closing needs it.
    async fn advance_closings(&mut self, ledger: &Ledger, state: &State) {
        // The state is out of date if this pass has submitted something.
        let Some(member) = &state.member else {
            return;
        };
        if self.submitter.has_submitted {
            return;
        }

        let mut waiting = state.unfinished.clone();
        waiting.retain(|closing| decision::needs_block(closing, member, now_seconds()));
        if waiting.is_empty() {
            self.set(Subject::Blocks, None);
        }
        if self.blocks.take_turn(waiting, self.follows) {
            let problem = self.submitter.make_block(ledger).await.err();
            self.set(Subject::Blocks, problem);
        }
    }

    fn next_due(&self) -> Instant {
        let visit = self.visits.next_due();
        let all = [
            visit,
            self.answers.next_due(),
            self.companions.next_due(),
            self.erasures.next_due(),
            self.missed.next_due(),
            self.discards.next_due(),
            self.versions.next_due(),
        ];
        all.into_iter().flatten().min().unwrap_or_else(Instant::now)
    }

    /// Adds the archives that `space close` or another job has noted.
    fn load_archives(&mut self) {
        let read = as_owner(&self.dir, || {
            locations::read(&self.dir, &self.lineage.chain)
        });
        let problem = match read.map_err(io::Error::other).flatten() {
            Ok(urls) => {
                urls.into_iter().for_each(|url| self.add_archive(url));
                None
            }
            Err(error) => {
                let reason = format!("the list of the books' archives cannot be read: {error}");
                Some(Problem::new(Kind::Files, reason))
            }
        };
        self.set(Subject::Locations, problem);
    }

    fn add_archive(&mut self, url: String) {
        if self.archives.iter().all(|archive| archive.url != url) {
            self.archives.push(Archive::new(url));
            self.idle_until = None;
        }
    }

    /// Tells the member and its other jobs that the archive at `url` has one of its books.
    fn remember(&mut self, url: &str) {
        let chain = &self.lineage.chain;
        let remember = || {
            if locations::read(&self.dir, chain)?.contains(url) {
                return Ok(());
            }
            locations::remember_as_job(&self.dir, chain, url)
        };

        // The records are in the same directory, so saving them reports the same failure.
        as_owner(&self.dir, remember).ok();
        self.save_records();
    }

    fn save_records(&mut self) {
        let problem = self.records.save().err().map(|error| {
            let reason = format!("the results of the checks cannot be saved: {error}");
            Problem::new(Kind::Files, reason)
        });
        self.set(Subject::Records, problem);
    }

    fn others(&mut self) -> Option<Ledger> {
        let find = || block_in_place(|| self.connect.other_members());
        self.others.get_or_insert_with(find).clone().ok()?
    }

    fn set(&mut self, subject: Subject, problem: Option<Problem>) {
        match problem {
            Some(problem) => self.problems.insert(subject, problem),
            None => self.problems.remove(&subject),
        };
    }
}

fn now_seconds() -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed();
    now.unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests;
