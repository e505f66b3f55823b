//! The `archive` command, which copies a member's blocks to a directory or an object store.
//!
//! The command only reads the member's directory, so the member can keep running. The copying is in
//! `offline::Archiver`. This module adds the output, and the polling and retries of `--follow`.

use std::path::Path;
use std::time::{Duration, Instant};

use clap::Args;
use serde::Serialize;

use super::args::Common;
use super::failure::Failure;
use super::output::{Output, or_dash, pairs, progress, say};
use crate::crypto::Digest;
use crate::node::member_dir;
use crate::node::{ArchiveError, Archiver, Round};
use crate::storage::{Access, Objects, without_secrets};

/// How often `--follow` checks the log for new blocks.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How long `--follow` waits before it retries after an error of the object store.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// How often `--follow` repeats its warning about a store that keeps failing.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(crate) struct ArchiveArgs {
    /// A directory, file:///…, s3://bucket/prefix, gs://bucket/prefix or az://container/prefix.
    #[arg(value_name = "URL")]
    url: String,
    /// Keep archiving new blocks until stopped.
    #[arg(long)]
    follow: bool,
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

    /// Waits until the next retry, and prints a rate-limited warning.
    fn wait(&mut self, error: &ArchiveError) {
        if self
            .warned_at
            .is_none_or(|warned_at| warned_at.elapsed() >= WARNING_INTERVAL)
        {
            say(format!("{error}; trying again"));
            self.warned_at = Some(Instant::now());
        }
        sleep(RETRY_DELAY);
    }
}

/// The output of one round of archiving.
#[derive(Serialize)]
struct Done {
    archive: String,
    chain: Digest,
    #[serde(flatten)]
    round: Round,
}

pub(crate) fn run(common: &Common, args: &ArchiveArgs) -> Result<(), Failure> {
    let what = "'archive' needs the directory of the member to copy from";
    let dir = common.need_dir(what, "add --dir MEMBER_DIR")?;
    let (output, mut before) = (Output::new(common), None);
    let mut retries = Retries {
        warned_at: None,
        has_worked: false,
    };
    let mut archiver = open(dir, args, &mut retries)?;
    loop {
        // Only the first round is long enough to need a progress bar.
        let round = if before.is_none() {
            archiver.round(&mut progress(common, "bytes of the log"))
        } else {
            archiver.round(&mut |_, _| {})
        };
        let round = match round {
            Err(error) if args.follow && retries.is_worth_waiting(&error) => {
                retries.wait(&error);
                archiver = open(dir, args, &mut retries)?;
                continue;
            }
            other => other?,
        };
        (retries.warned_at, retries.has_worked) = (None, true);
        let done = Done {
            archive: without_secrets(&args.url),
            chain: archiver.chain(),
            round,
        };
        if !args.follow {
            return output.document(&done, Done::table);
        }
        if before != Some(done.round.height) {
            output.line(&done, Done::line)?;
        }
        before = Some(done.round.height);
        sleep(POLL_INTERVAL);
    }
}

/// Opens the archive. With `--follow`, temporary errors are retried.
fn open(dir: &Path, args: &ArchiveArgs, retries: &mut Retries) -> Result<Archiver, Failure> {
    loop {
        member_dir::check_dir(dir)?;
        if !member_dir::has_settings(dir) {
            return Err(Failure::refused(
                format!("{} does not contain a member.toml", dir.display()),
                "give --dir the directory of one member",
            ));
        }
        let objects = Objects::open(&args.url, Access::Write).map_err(ArchiveError::from);
        match objects.and_then(|objects| Archiver::open(dir, objects)) {
            Err(error) if args.follow && retries.is_worth_waiting(&error) => retries.wait(&error),
            opened => return Ok(opened?),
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
        pairs(&[
            ("archive", self.archive.clone()),
            ("chain", self.chain.to_string()),
            ("height", round.height.to_string()),
            ("member_height", round.member_height.to_string()),
            ("extents_height", round.extents_height.to_string()),
            ("extents written", round.written.to_string()),
            ("extents present", round.present.to_string()),
            ("tail", or_dash(tail)),
            ("bytes", round.bytes.to_string()),
        ])
    }

    fn line(&self) -> String {
        let round = &self.round;
        format!(
            "height {} of {}: {} extents (ranges of blocks), {} bytes written",
            round.height, round.member_height, round.written, round.bytes
        )
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the command polls, and any signal ends it"
)]
fn sleep(duration: Duration) {
    std::thread::sleep(duration);
}
