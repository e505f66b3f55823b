//! The `archive` command, which copies a member's blocks to a directory or an object store.
//!
//! It only reads the member's directory, so the member can keep running. `node::Archiver` does the
//! copying. This module adds the output and the polling and retries of `--follow`.

use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use serde::Serialize;
use tokio::runtime::Runtime;
use tokio::time;

use super::args::Common;
use super::failure::Failure;
use super::node_access;
use super::output::{Meter, Output, pairs, say};
use crate::crypto::Digest;
use crate::node::{ArchiveError, Archiver, Round, Tail};
use crate::storage::without_secrets;

/// How often `--follow` checks the log for new blocks.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// How long `--follow` waits before it retries after an error of the object store.
const TRY_AGAIN_AFTER: Duration = Duration::from_secs(10);

/// How often `--follow` repeats its warning about a store that keeps failing.
const SAY_AGAIN_AFTER: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(crate) struct ArchiveArgs {
    /// A directory, file:///…, s3://bucket/prefix, gs://bucket/prefix or az://container/prefix.
    #[arg(value_name = "URL")]
    url: String,
    /// Keep archiving new blocks until stopped.
    #[arg(long)]
    follow: bool,
}

/// Paces the polling and the retries of `--follow`.
struct Clock {
    runtime: Runtime,
    /// When the last warning was printed, or `None` if the store has worked since.
    said: Option<Instant>,
    /// Whether any round of archiving has succeeded so far.
    has_worked: bool,
}

impl Clock {
    fn pass(&self, so_long: Duration) {
        self.runtime.block_on(async { time::sleep(so_long).await });
    }

    /// Returns whether a retry may succeed. If the object store has denied access from the start, a
    /// setting is wrong and retrying is useless. If the store denies access after allowing it
    /// earlier, someone is probably rotating a credential, so waiting may help.
    fn is_worth_waiting(&self, error: &ArchiveError) -> bool {
        error.may_pass() || self.has_worked && error.is_refusal()
    }

    /// Waits until the next retry, and prints a rate-limited warning.
    fn wait_out(&mut self, error: &ArchiveError) {
        if self
            .said
            .is_none_or(|said| said.elapsed() >= SAY_AGAIN_AFTER)
        {
            say(format!("{error}; trying again"));
            self.said = Some(Instant::now());
        }
        self.pass(TRY_AGAIN_AFTER);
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

pub(crate) fn run(common: &Common, args: &ArchiveArgs) -> Result<ExitCode, Failure> {
    let Some(dir) = &common.dir else {
        return Err(Failure::usage(
            "'archive' needs the directory of the member to copy from",
            "add --dir MEMBER_DIR",
        ));
    };
    let (output, mut before) = (Output::new(common), None);
    let mut clock = Clock {
        runtime: super::runtime()?,
        said: None,
        has_worked: false,
    };
    let mut archiver = open(dir, args, &mut clock)?;
    loop {
        let mut meter: Option<Meter> = None;
        let mut progress = |done: u64, total: u64| {
            let meter = meter.get_or_insert_with(|| Meter::new(common, "bytes of the log", total));
            meter.set(done);
        };
        // Only the first round is long enough to need a progress bar.
        let round = if before.is_none() {
            archiver.round(&mut progress)
        } else {
            archiver.round(&mut |_, _| {})
        };
        if let Some(meter) = meter {
            meter.finish();
        }
        let round = match round {
            Err(error) if args.follow && clock.is_worth_waiting(&error) => {
                clock.wait_out(&error);
                archiver = open(dir, args, &mut clock)?;
                continue;
            }
            other => other?,
        };
        (clock.said, clock.has_worked) = (None, true);
        let done = Done {
            archive: without_secrets(&args.url),
            chain: archiver.chain(),
            round,
        };
        if !args.follow {
            output.document(&done, Done::table)?;
            return Ok(ExitCode::SUCCESS);
        }
        if before != Some(done.round.height) {
            output.line(&done, Done::line)?;
        }
        before = Some(done.round.height);
        clock.pass(LOOK_EVERY);
    }
}

/// Opens the archive. With `--follow`, temporary errors are retried.
fn open(dir: &Path, args: &ArchiveArgs, clock: &mut Clock) -> Result<Archiver, Failure> {
    loop {
        match node_access::archive::open(dir, &args.url)? {
            Err(error) if args.follow && clock.is_worth_waiting(&error) => clock.wait_out(&error),
            opened => return Ok(opened?),
        }
    }
}

impl Done {
    fn table(&self) -> String {
        let Round {
            written,
            present,
            bytes,
            extents_height,
            height,
            member_height,
            tail,
        } = &self.round;
        let tail = match tail {
            None => "-".into(),
            Some(Tail {
                first,
                last,
                written,
            }) => format!(
                "{first} to {last}{}",
                if *written { ", written" } else { "" }
            ),
        };
        pairs(&[
            ("archive", self.archive.clone()),
            ("chain", self.chain.to_string()),
            ("height", height.to_string()),
            ("member_height", member_height.to_string()),
            ("extents_height", extents_height.to_string()),
            ("extents written", written.to_string()),
            ("extents present", present.to_string()),
            ("tail", tail),
            ("bytes", bytes.to_string()),
        ])
    }

    fn line(&self) -> String {
        let Round {
            written,
            bytes,
            height,
            member_height,
            ..
        } = &self.round;
        format!(
            "height {height} of {member_height}: {written} extents (ranges of blocks), {bytes} \
             bytes written"
        )
    }
}
