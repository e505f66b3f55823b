//! The `archive` command, which copies a member's blocks to a directory or an object store.
//!
//! The command only reads the member's directory, so the member can keep running. The copying is in
//! `offline::Archiver`. This module adds the output, and the polling and retries of `--follow`.
//! The same job also keeps what the application has moved out of its state, for which see `keeper`.

pub mod keeper;
mod stamping;

use std::num::NonZeroUsize;
use std::path::Path;
use std::time::{Duration, Instant};

use clap::Args;
use consortium_crypto::Digest;
use consortium_datadir::{Config, member_dir};
use consortium_health::{Reading, Task};
use consortium_node::jobs::STAMP_DEADLINE;
use consortium_offline::{ArchiveError, Archiver, Contents, MissingBlocks, Round};
use consortium_storage::{Access, Objects, without_secrets};
use serde::Serialize;

use self::keeper::{Keeper, Keeping};
use self::stamping::{StampArgs, StampReport, Stamping};
use crate::shared::job::Job;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::{Output, or_dash, pairs, progress, say};
use crate::shell::signals::end_on_signal;

/// How often `--follow` checks the log for new blocks.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How long `--follow` waits before it retries after an error of the object store.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// How often `--follow` repeats its warning about a store that keeps failing.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// How often a run without `--follow` checks the log for a certificate that it is waiting for.
const CERTIFICATE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How many times it checks. The wait is short, because the member may not be running.
const CERTIFICATE_POLLS: u32 = 15;

#[derive(Debug, Args)]
pub(crate) struct ArchiveArgs {
    /// A directory, file:///…, s3://bucket/prefix, gs://bucket/prefix or az://container/prefix.
    #[arg(value_name = "URL")]
    pub(crate) url: String,
    /// Keep archiving new blocks until stopped.
    #[arg(long)]
    follow: bool,
    /// Delete the archive's checkpoints, except for the newest N and those that follow a gap.
    #[arg(long, value_name = "N", env = "CONSORTIUM_ARCHIVE_KEEP_CHECKPOINTS")]
    keep_checkpoints: Option<NonZeroUsize>,
    #[command(flatten)]
    stamps: StampArgs,
}

/// Paces the retries of `--follow`.
struct Retries {
    /// When the last warning was printed, or `None` if the store has worked since.
    warned_at: Option<Instant>,
    /// Whether any round of archiving has succeeded so far.
    has_worked: bool,
}

impl Retries {
    /// Returns whether a retry may succeed. If the object store has denied access from the start, a
    /// setting is wrong and retrying is useless. If the store denies access after allowing it
    /// earlier, someone is probably rotating a credential, so waiting may help.
    fn is_worth_waiting(&self, error: &ArchiveError) -> bool {
        error.may_pass() || self.has_worked && error.is_refusal()
    }

    /// Waits until the next retry, and prints a rate-limited warning. The books are kept meanwhile,
    /// because they may be in another archive, or be lost with this one.
    fn wait(
        &mut self,
        error: &ArchiveError,
        keeping: &mut Keeping<impl Keeper>,
        job: &Job,
    ) -> Result<(), Failure> {
        if self
            .warned_at
            .is_none_or(|warned_at| warned_at.elapsed() >= WARNING_INTERVAL)
        {
            say(format!("{error}; trying again"));
            self.warned_at = Some(Instant::now());
        }

        // The member notices a long outage by itself, and a short one needs no operator.
        keeping.keeper.start()?;
        keeping.report(job, error.is_refusal().then(|| error.to_string()))?;
        sleep(RETRY_DELAY);
        Ok(())
    }
}

/// The output of one round of archiving.
#[derive(Serialize)]
struct Done {
    archive: String,
    chain: Digest,
    #[serde(flatten)]
    round: Round,
    #[serde(flatten)]
    contents: Contents,
    #[serde(skip_serializing_if = "Option::is_none")]
    time_stamp: Option<StampReport>,
}

/// Tells the member and the operator about the state of the archive.
struct Monitor {
    job: Job,
    /// The warnings of the previous round, which are not printed again.
    warnings: Vec<String>,
    /// The deadline for a time stamp that the previous run has left.
    stamp_deadline_seconds: Option<u64>,
    /// The problem with the closed books that the previous run has left.
    books_problem: Option<String>,
}

impl Monitor {
    fn start<K: Keeper>(dir: &Path, url: &str, has_ended_stamps: bool) -> Self {
        // A directory is the same job from whichever working directory it is named.
        let name = match std::path::absolute(url) {
            Ok(path) if !url.contains(":/") => path.display().to_string(),
            Ok(_) | Err(_) => without_secrets(url),
        };
        let dir = member_dir::has_settings(dir).then_some(dir);
        let name = name.trim_end_matches('/');
        let job = Job::new(dir, "archive", name);

        // The member must still know where the archive ends if this run cannot reach the store.
        let last = dir.and_then(|dir| consortium_node::jobs::of_archive(dir, name));
        let last = last.unwrap_or_default();
        let books_problem = last.problem.as_deref().and_then(K::problem_in);
        job.problem(books_problem.clone());

        let mut gauges = last.gauges;
        if has_ended_stamps {
            gauges.remove(STAMP_DEADLINE);
        }
        for (gauge, value) in &gauges {
            job.gauge(gauge, *value);
        }

        job.start();
        Self {
            job,
            warnings: Vec::new(),
            stamp_deadline_seconds: gauges.get(STAMP_DEADLINE).copied(),
            books_problem,
        }
    }

    /// A round looks up its last objects in the store, and ends only when that has every certified
    /// block of the member.
    fn confirm(&self, round: &Round) {
        let health = self.job.health();
        health.record(Task::Copy, Reading::Source(round.height.0));
        health.record(Task::Copy, Reading::Confirmed(round.height.0.into()));
    }

    fn report(&mut self, done: &Done, problems: &[String]) {
        let Contents {
            checkpoints,
            gaps,
            repaired,
            time_us,
            ..
        } = &done.contents;

        self.job.gauge("height", done.round.height.0);
        self.job.gauge(
            "checkpoint_height",
            checkpoints.last().map_or(0, |height| height.0),
        );
        self.job.gauge(
            "missing_blocks",
            gaps.iter().map(|gap| gap.last.0 - gap.first.0 + 1).sum(),
        );
        if let Some(time_us) = time_us {
            self.job
                .gauge("newest_block_timestamp_seconds", time_us / 1_000_000);
        }

        let gaps = gaps.iter().map(|MissingBlocks { first, last, .. }| {
            format!(
                "the archive lacks the blocks {first} to {last}. If another member still has \
                 them, run `archive` there to add them"
            )
        });

        let repairs = (*repaired > 0).then(|| {
            format!(
                "damaged objects were found in the archive, and {repaired} have been replaced. \
                 Check the store, and look for more with `consortium verify --genesis FILE \
                 --archive URL`"
            )
        });

        let stamps = done
            .time_stamp
            .iter()
            .flat_map(|stamp| stamp.problem.clone());
        let problems = problems.iter().cloned();
        let warnings: Vec<String> = gaps.chain(repairs).chain(stamps).chain(problems).collect();
        for warning in warnings
            .iter()
            .filter(|warning| !self.warnings.contains(warning))
        {
            say(format!("warning: {warning}"));
        }
        self.warnings = warnings;
    }
}

pub(crate) fn run<K: Keeper>(common: &Common, args: &ArchiveArgs) -> Result<(), Failure> {
    let what = "'archive' needs the directory of the member to copy from";
    let dir = common.need_dir(what, "add --dir MEMBER_DIR")?;
    end_on_signal()?;

    let output = Output::new(common);
    let mut before = None;
    let mut retries = Retries {
        warned_at: None,
        has_worked: false,
    };

    let authority = args.stamps.authority()?;
    let mut monitor = Monitor::start::<K>(dir, &args.url, args.stamps.is_off());
    let mut keeping = Keeping::new(K::new(
        common,
        dir,
        &args.url,
        args.follow,
        monitor.books_problem.take(),
    ));
    let mut archiver = open(dir, args, &mut retries, &mut keeping, &monitor.job)?;

    let deadline = monitor.stamp_deadline_seconds;
    if deadline.is_some() && authority.is_none() {
        say(
            "warning: this archive has had time stamps, but gets no more. Give --timestamp-url \
             with the authority, or with `off` if that is intended",
        );
    }
    let mut stamping = authority
        .map(|authority| Stamping::open(dir, &args.url, authority, args.follow, deadline))
        .transpose()?;

    // A round that uploads only a part of a checkpoint prints no line of its own.
    let mut unprinted_bytes = 0;

    loop {
        // Only the first round is long enough to need a progress bar.
        let mut bar = before
            .is_none()
            .then(|| progress(common, "bytes of the log"));
        let job = &monitor.job;
        let round = archiver.round(&mut move |done, total| {
            job.remember();
            if let Some(bar) = &mut bar {
                bar(done, total);
            }
        });

        let mut round = match round {
            Err(error) if args.follow && retries.is_worth_waiting(&error) => {
                retries.wait(&error, &mut keeping, job)?;
                archiver = open(dir, args, &mut retries, &mut keeping, job)?;
                continue;
            }
            Err(error) => {
                if keeping.keeper.has_copies() {
                    keeping.run_before_exit(job)?;
                }
                job.fails_with(error.to_string());
                return Err(error.into());
            }
            Ok(round) => round,
        };
        retries.warned_at = None;
        retries.has_worked = true;

        if !args.follow {
            let is_complete = await_certificate(&mut round, || {
                sleep(CERTIFICATE_POLL_INTERVAL);
                archiver.round(&mut |_, _| {})
            })?;
            if !is_complete {
                say(format!(
                    "note: the blocks above height {} were not archived, because the member has no \
                     certificate for them yet. Run `archive` again when the member is ready",
                    round.height
                ));
            }

            // A single run copies no more blocks, although its stamps and books can take hours.
            job.health().record(Task::Copy, Reading::Ended);
        }

        round.bytes += std::mem::take(&mut unprinted_bytes);
        let done = Done {
            archive: without_secrets(&args.url),
            chain: archiver.chain(),
            round,
            contents: archiver.contents(),
            time_stamp: stamping
                .as_mut()
                .map(|stamping| stamping.advance(&archiver, &monitor.job)),
        };

        let problems = [
            archiver.problem(),
            archiver.loss_problem(),
            archiver.erasure_problem(),
        ];
        let problems = Vec::from_iter(problems.into_iter().flatten());
        monitor.report(&done, &problems);
        keeping.round_problems = problems;

        // The keeper starts only now, because a repair may need the blocks of the first round.
        if args.follow {
            keeping.keeper.start()?;
        } else {
            keeping.keeper.run(&monitor.job)?;
        }
        keeping.report(&monitor.job, None)?;

        monitor.confirm(&done.round);

        if !args.follow {
            monitor.job.finish();
            if let Some(problem) = archiver.problem() {
                let next = "run `consortium checkpoint now --dir MEMBER_DIR`, and archive again";
                return Err(Failure::refused(
                    ErrorName::ArchiveIncomplete,
                    problem,
                    next,
                ));
            }
            keeping.keeper.verdict()?;
            return output.document(&done, Done::table);
        }

        if before == Some(done.round.height) {
            unprinted_bytes = done.round.bytes;
        } else {
            output.line(&done, Done::line)?;
        }
        before = Some(done.round.height);
        sleep(POLL_INTERVAL);
    }
}

/// Runs more rounds until the archive has the blocks that were in the log during the `first` round,
/// and adds their results to it. Returns `false` if some of those blocks are still missing.
///
/// A member saves a block before its certificate, and answers clients in between. Without this
/// wait, an archive that is made right after a submission could lack that transaction. Later blocks
/// are not waited for, because a busy member always has some that are not certified yet.
fn await_certificate(
    first: &mut Round,
    mut next_round: impl FnMut() -> Result<Round, ArchiveError>,
) -> Result<bool, ArchiveError> {
    let wanted = first.member_height;
    for _ in 0..CERTIFICATE_POLLS {
        if first.height >= wanted {
            break;
        }

        let mut next = next_round()?;
        next.written += first.written;
        next.present += first.present;
        next.bytes += first.bytes;
        if let (Some(tail), Some(earlier)) = (&mut next.tail, first.tail) {
            tail.written |= earlier.written && earlier.last == tail.last;
        }
        *first = next;
    }

    Ok(first.height >= wanted)
}

/// Opens the archive. With `--follow`, temporary errors are retried.
fn open(
    dir: &Path,
    args: &ArchiveArgs,
    retries: &mut Retries,
    keeping: &mut Keeping<impl Keeper>,
    job: &Job,
) -> Result<Archiver, Failure> {
    loop {
        member_dir::check_dir(dir)?;
        if !member_dir::has_settings(dir) {
            return Err(Failure::refused(
                ErrorName::NotAMemberDir,
                format!("{} does not contain a member.toml", dir.display()),
                "give --dir the directory of one member",
            ));
        }

        let objects = Objects::open(&args.url, Access::Write).map_err(ArchiveError::from);
        if args.follow && objects.is_ok() {
            await_first_start(dir);
        }

        match objects.and_then(|objects| Archiver::open(dir, objects)) {
            Err(error) if args.follow && retries.is_worth_waiting(&error) => {
                retries.wait(&error, keeping, job)?;
            }
            Err(error) => {
                // A mistyped address must get no books, but a deleted bucket is a lost copy.
                if keeping.keeper.has_used_own_archive() {
                    keeping.run_before_exit(job)?;
                }
                job.fails_with(error.to_string());
                return Err(error.into());
            }
            Ok(mut archiver) => {
                archiver.schedule_checkpoints(args.follow, args.keep_checkpoints);
                return Ok(archiver);
            }
        }
    }
}

/// Waits until the member has a log. A new or restored member is started together with its archive,
/// and may first have to download a checkpoint.
fn await_first_start(dir: &Path) {
    let has_no_log = || Config::load(dir).is_ok() && !member_dir::has_started(dir);
    if has_no_log() {
        say("note: the member has no blocks yet, so archiving begins when it has started");
        while has_no_log() {
            sleep(POLL_INTERVAL);
        }
    }
}

impl Done {
    fn table(&self) -> String {
        let round = &self.round;
        let tail = round.tail.as_ref().map(|tail| {
            let written = if tail.written { ", written" } else { "" };
            format!("{} to {}{written}", tail.first, tail.last)
        });

        let mut rows = vec![
            ("archive", self.archive.clone()),
            ("chain", self.chain.to_string()),
            ("height", round.height.to_string()),
            ("member_height", round.member_height.to_string()),
            ("extents_height", round.extents_height.to_string()),
            ("extents written", round.written.to_string()),
            ("extents present", round.present.to_string()),
            ("tail", or_dash(tail)),
            (
                "newest checkpoint",
                or_dash(self.contents.checkpoints.last()),
            ),
            ("bytes", round.bytes.to_string()),
        ];
        rows.extend(
            self.time_stamp
                .iter()
                .map(|stamp| ("time stamp", stamp.row())),
        );
        pairs(&rows)
    }

    fn line(&self) -> String {
        let round = &self.round;
        format!(
            "height {} of {}: {} extents (ranges of blocks), {} bytes written",
            round.height, round.member_height, round.written, round.bytes
        )
    }
}

/// Pauses the thread between two polls.
#[expect(
    clippy::disallowed_methods,
    reason = "the command polls, and any signal ends it"
)]
pub fn sleep(duration: Duration) {
    std::thread::sleep(duration);
}

#[cfg(test)]
mod tests {
    use super::*;
    use consortium_committee::Height;

    fn round(height: u64, member_height: u64, bytes: u64) -> Round {
        Round {
            height: Height(height),
            member_height: Height(member_height),
            bytes,
            ..Round::default()
        }
    }

    /// Returns whether the archive is complete and the total result. All `later` rounds must run.
    fn awaited(mut first: Round, later: Vec<Round>) -> (bool, Round) {
        let mut later = later.into_iter();
        let is_complete = await_certificate(&mut first, || Ok(later.next().unwrap())).unwrap();
        assert_eq!(later.len(), 0);
        (is_complete, first)
    }

    #[test]
    fn a_single_run_waits_for_the_blocks_that_it_found_but_not_for_later_ones() {
        assert_eq!(awaited(round(7, 7, 10), vec![]), (true, round(7, 7, 10)));
        let later = vec![round(0, 9, 0), round(4, 12, 300), round(8, 16, 500)];
        assert_eq!(awaited(round(0, 7, 10), later), (true, round(8, 16, 810)));
    }

    #[test]
    fn a_single_run_gives_up_if_no_certificate_arrives() {
        let later = vec![round(5, 7, 0); CERTIFICATE_POLLS as usize];
        assert_eq!(awaited(round(5, 7, 10), later), (false, round(5, 7, 10)));
    }
}
