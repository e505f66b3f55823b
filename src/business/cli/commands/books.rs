//! Runs the keeper of the member's closed books for `archive`, and reports what it finds.
//!
//! The work is done by `consortium_business_procedures::keeping`. It has its own thread, because
//! copying a book can take hours, during which the job must archive blocks and report.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use consortium_admin::LocalAccess;
use consortium_books::locations;
use consortium_business_procedures::keeping::{Connect, Event, Keeper, Kind, Problem};
use consortium_cli::commands::archive::{keeper, sleep};
use consortium_cli::shared::job::Job;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::say;
use consortium_cli::shell::runtime::on_runtime;
use consortium_cli::shell::target::{Targets, local_genesis};
use consortium_cli::shell::terminal;
use consortium_client::unstable::lock;
use consortium_datadir::Config;
use consortium_procedures::Ledger;
use consortium_storage::{OLD_VERSIONS_ADVICE, Objects};

use crate::shared::closing::subject;

/// How often `--follow` asks the member whether the ledger has changed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often a single run checks whether the keeper has finished.
const WAIT_INTERVAL: Duration = Duration::from_millis(10);
/// The number of problems that are printed. One outage can cause a problem for every book.
const PRINTED_MAX: usize = 10;
/// A repair executes archived blocks, so the thread gets the stack of a main thread.
const STACK_BYTES: usize = 8 << 20;
/// Begins the part of the job's problem that is about the books.
const HEADING: &str = "closed books: ";

/// The keeper's thread, and what has been reported about it.
pub(crate) struct Keeping {
    members: Members,
    url: String,
    follows: bool,
    thread: Option<JoinHandle<Result<(), Failure>>>,
    found: Arc<Mutex<Found>>,
    /// The problem of the previous run, which counts until this one has looked at every book.
    earlier: Option<String>,
    /// The warnings of the previous report, which are not printed again.
    warnings: Vec<String>,
}

#[derive(Default)]
struct Found {
    problems: Vec<Problem>,
    is_informed: bool,
}

impl Keeping {
    /// Returns the archives to which the member has copied books.
    fn known_archives(&self) -> BTreeSet<String> {
        let dir = &self.members.dir;
        let known =
            local_genesis(dir).and_then(|genesis| locations::read(dir, &genesis.chain()).ok());
        known.unwrap_or_default()
    }
}

impl keeper::Keeper for Keeping {
    fn new(common: &Common, dir: &Path, url: &str, follows: bool, earlier: Option<String>) -> Self {
        Self {
            members: Members {
                common: common.clone(),
                dir: dir.into(),
            },
            url: url.to_owned(),
            follows,
            thread: None,
            found: Arc::default(),
            earlier,
            warnings: Vec::new(),
        }
    }

    fn problem_in(problem: &str) -> Option<String> {
        Some(problem[problem.find(HEADING)?..].to_owned())
    }

    fn start(&mut self) -> Result<(), Failure> {
        if self.thread.is_some() {
            return Ok(());
        }

        let members = self.members.clone();
        let url = self.url.clone();
        let follows = self.follows;
        let found = Arc::clone(&self.found);
        let work = move || on_runtime(keep(members, &url, follows, &found));

        let thread = thread::Builder::new().name("books".into());
        let thread = thread
            .stack_size(STACK_BYTES)
            .spawn(work)
            .map_err(|error| {
                let what = format!("cannot start the thread for the closed books: {error}");
                Failure::refused(
                    ErrorName::SystemError,
                    what,
                    "raise the limit on threads (`ulimit -u`)",
                )
            })?;
        self.thread = Some(thread);
        Ok(())
    }

    fn run(&mut self, job: &Job) -> Result<(), Failure> {
        if self.thread.is_some() {
            return Ok(());
        }

        self.follows = false;
        job.remember();
        self.start()?;
        while self
            .thread
            .as_ref()
            .is_some_and(|thread| !thread.is_finished())
        {
            sleep(WAIT_INTERVAL);
        }
        Ok(())
    }

    fn has_copies(&self) -> bool {
        !self.known_archives().is_empty()
    }

    fn has_used_own_archive(&self) -> bool {
        locations::absolute(&self.url).is_ok_and(|own| self.known_archives().contains(&own))
    }

    fn problem(&mut self) -> Result<Option<String>, Failure> {
        if let Some(thread) = self.thread.take_if(|thread| thread.is_finished()) {
            let ended = thread.join();
            ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }

        let found = lock(&self.found);
        let problems = &found.problems;
        if found.is_informed {
            self.earlier = None;
        }

        let mut warnings = Vec::from_iter(problems.iter().take(PRINTED_MAX).map(warning));
        if problems.len() > PRINTED_MAX {
            warnings.push("there are more problems with the closed books".into());
        }
        for warning in &warnings {
            if !self.warnings.contains(warning) {
                say(format!("warning: {warning}"));
            }
        }
        self.warnings = warnings;

        Ok(summary(problems).or(self.earlier.clone()))
    }

    /// Fails if a book is lost, or forgotten values cannot be erased.
    fn verdict(&self) -> Result<(), Failure> {
        let found = lock(&self.found);
        let mut problems = found.problems.iter();
        match problems.find(|problem| problem.kind.is_failure()) {
            Some(problem) => Err(Failure::refused(
                ErrorName::BooksNotKept,
                headline(problem.kind),
                "follow the advice in the warnings above, and run `archive` again",
            )),
            None => Ok(()),
        }
    }
}

async fn keep(
    members: Members,
    url: &str,
    follows: bool,
    found: &Mutex<Found>,
) -> Result<(), Failure> {
    let dir = members.dir.clone();
    let keeper = Keeper::new(&dir, url, follows, members).map_err(|error| {
        let what = format!("cannot keep the closed books: {error}");
        Failure::refused(
            ErrorName::FileError,
            what,
            "check the member's files with `consortium config check`",
        )
    })?;

    let Some(mut keeper) = keeper else {
        if follows {
            std::future::pending::<()>().await;
        }
        return Ok(());
    };

    loop {
        let is_busy = Box::pin(keeper.pass(&mut print)).await;
        let problems = keeper.problems();
        let is_informed = lock(found).is_informed || keeper.is_informed();
        *lock(found) = Found {
            problems,
            is_informed,
        };

        if !is_busy {
            if !follows {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Finds the members from the options and from the member's directory.
#[derive(Clone)]
struct Members {
    common: Common,
    dir: PathBuf,
}

impl Connect for Members {
    fn own_member(&self) -> Result<Ledger, String> {
        let targets = Targets::find(&self.common).map_err(|failure| failure.what)?;
        Ok(Ledger::clone(&targets))
    }

    fn other_members(&self) -> Result<Option<Ledger>, String> {
        if self.common.lists_members() {
            return Ok(None);
        }
        if let Ok(siblings) = Targets::siblings(&self.common, &self.dir)
            && !siblings.apis().is_empty()
        {
            return Ok(Some(Ledger::clone(&siblings)));
        }

        // Our member names the others, which admit its identity key.
        let config = Config::load(&self.dir).map_err(|error| error.to_string())?;
        let url = LocalAccess::new(&self.dir, &config.listen_api.to_string()).url;
        let genesis = local_genesis(&self.dir).ok_or("the genesis file cannot be read")?;
        match Targets::discover(&self.common, genesis, url) {
            Ok(Some(discovered)) => Ok(Some(Ledger::clone(&discovered))),
            Ok(None) => Err("this member does not name their addresses".into()),
            Err(failure) => Err(failure.what),
        }
    }
}

fn print(event: Event) {
    say(match event {
        Event::Repaired { prefix, reason } => format!(
            "note: the closed book of {} has been repaired, and is complete again. Before the \
             repair, the check had found this: {}",
            subject::of(&prefix),
            terminal::line(&reason)
        ),
        Event::Confirmed { prefix, location } => format!(
            "note: confirmed the copy of {} at {}",
            subject::of(&prefix),
            terminal::line(&location)
        ),
        Event::Withdrawn { prefix } => format!(
            "note: this member no longer claims to have its own copy of {}",
            subject::of(&prefix)
        ),
        Event::Discarded { prefix } => format!(
            "note: discarded the book of {}, because its closing was cancelled",
            subject::of(&prefix)
        ),
        Event::WithoutMember { reason } => format!(
            "note: the closed books are only checked for missing and damaged pages. Copies, \
             repairs and erasures need the member, which does not respond: {}",
            terminal::line(&reason)
        ),
    });
}

/// Describes `problems` for the member's status. It names no prefix, because a caller may read the
/// status without being allowed to list the spaces.
fn summary(problems: &[Problem]) -> Option<String> {
    let kinds = problems.chunk_by(|one, next| one.kind == next.kind);
    let parts = kinds.map(|same| match same.len() {
        1 => headline(same[0].kind).to_owned(),
        count => format!("{} ({count} times)", headline(same[0].kind)),
    });

    let parts = Vec::from_iter(parts);
    (!parts.is_empty()).then(|| format!("{HEADING}{}", parts.join(", and ")))
}

fn headline(kind: Kind) -> &'static str {
    match kind {
        Kind::Lost => "this member's copy of a closed book is lost",
        Kind::NotErased => "a forgotten value of a closed book cannot be erased",
        Kind::DamagedClaim => "a closed book does not say which ledger it belongs to",
        Kind::WithOtherMember => "a closed book must be copied from another member",
        Kind::WithFormerMember => "a closed book must be copied from a former member",
        Kind::BucketGone => {
            "this member's copy of a closed book is lost, because its bucket is gone"
        }
        Kind::OldVersions => {
            "an erased value of a closed book remains as an old version, until a lifecycle rule \
             for noncurrent versions removes it"
        }
        Kind::NotCopied => "a closed book cannot be copied",
        Kind::Incomplete => "the copy of a closed book is incomplete",
        Kind::NotChecked => "a closed book cannot be checked",
        Kind::UnknownArchive => "a closed book is in an archive that this job does not know",
        Kind::OtherChain => "another ledger's copy of a closed book still has a forgotten value",
        Kind::NotDiscarded => "the book of a cancelled closing cannot be discarded",
        Kind::Unfinished => "a closing has stopped at a record that is not finished",
        Kind::Nested => "a closing has stopped at a nested record, which a person must confirm",
        Kind::NotSubmitted => "an operation for a closing cannot be submitted",
        Kind::NoLedger => "the closings cannot be read from the member",
        Kind::Files => "a file about the closed books cannot be used",
    }
}

fn warning(problem: &Problem) -> String {
    let text = format!("{}. {}", describe(problem), advice(problem.kind));
    if !matches!(
        problem.kind,
        Kind::NotErased | Kind::NotDiscarded | Kind::NotChecked
    ) {
        return text;
    }

    let archive = problem.archive.as_deref();
    if archive.and_then(Objects::directory_of).is_some() {
        return format!(
            "{text}. The packaged job can change another directory only if its unit lists it in \
             ReadWritePaths"
        );
    }
    if problem.kind == Kind::NotChecked {
        return text;
    }
    format!(
        "{text}. The permission is s3:DeleteObject in S3, `d` in Azure, and \
         storage.objects.delete in Google Cloud"
    )
}

fn describe(problem: &Problem) -> String {
    let prefix = problem.prefix.iter();
    let prefix = prefix.map(|prefix| subject::of(prefix));
    let archive = problem.archive.iter();
    let archive = archive.map(|archive| format!("archive {}", terminal::line(archive)));

    let mut text = headline(problem.kind).to_owned();
    let subject = Vec::from_iter(prefix.chain(archive));
    if !subject.is_empty() {
        text = format!("{text} ({})", subject.join(", "));
    }
    format!("{text}: {}", terminal::line(&problem.reason))
}

fn advice(kind: Kind) -> &'static str {
    match kind {
        Kind::Lost | Kind::NotCopied => {
            "Check that the job may write to the archive, and list a member that serves the book \
             with --api. Or copy the directory `books` from a keeper's archive. If the book is in \
             another archive of this member, run `consortium archive URL` once with that address. \
             See docs/operate/books.md"
        }
        Kind::WithOtherMember => {
            "List one of those members with --api. Or copy the directory `books` from its archive \
             to this one, without the objects named `keeper`. See docs/operate/books.md"
        }
        Kind::WithFormerMember => {
            "Get that copy first: copy the directory `books` from that archive to this one, \
             without the objects named `keeper`. See docs/operate/books.md"
        }
        Kind::DamagedClaim => {
            "Erasures do not reach its values. If only this ledger uses the archive, delete that \
             object. Otherwise write into it the chain id of the ledger that copied the book first"
        }
        Kind::NotErased | Kind::NotDiscarded => {
            "Check that the job can reach the archive and may delete there, and remove any lock"
        }
        Kind::BucketGone => {
            "Create the bucket or container again, or start a job for another archive and run \
             `consortium space close PREFIX --archive URL`. The job then repairs the copy"
        }
        Kind::OldVersions => OLD_VERSIONS_ADVICE,
        Kind::Incomplete => {
            "List the other members with --api. If the values were never uploaded, run `consortium \
             space close PREFIX --archive URL --allow-missing-values`"
        }
        Kind::NotChecked => "Check the store, and the job's settings and credentials for it",
        Kind::UnknownArchive => {
            "Erasures do not reach it. Run `consortium archive URL` once with its address. If it \
             no longer exists, run `consortium space close PREFIX --archive URL` with the job's"
        }
        Kind::OtherChain => {
            "This ledger never changes that directory of the archive. Delete it once the other \
             ledger is no longer used, and this one has its own copy"
        }
        Kind::NotSubmitted => {
            "Check that the ledger makes blocks, and that the job can read identity.key. A \
             protected key needs CONSORTIUM_KEY_COMMAND"
        }
        Kind::Unfinished => "Ask the owner to run `consortium space close PREFIX --cancel`",
        Kind::Nested => {
            "If the owner means all records under the prefix, run `consortium space close PREFIX \
             --include-nested --archive URL`. Otherwise have it cancelled with --cancel"
        }
        Kind::NoLedger => "Check the member with `consortium status --check`",
        Kind::Files => "Check books.json and the directory `databases` in the member's directory",
    }
}
