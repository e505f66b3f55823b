//! Runs the time stamping of `archive`, and tells the member when the next stamp is overdue.
//!
//! With `--follow`, each attempt has its own thread, so that neither an authority that hangs nor a
//! long backlog delays the blocks. `offline::stamps` decides whether a stamp is due.

use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use clap::Args;
use consortium_committee::Height;
use consortium_node::jobs::{FINISHED_MAX, STAMP_DEADLINE};
use consortium_offline::Archiver;
use consortium_offline::stamps::{Authority, Newest, Pace, STAMP_INTERVAL, StampError, Stamper};
use consortium_storage::{Access, Objects};
use serde::Serialize;

use crate::shared::job::Job;
use crate::shared::time_stamps::{now_seconds, read_roots, write_time};
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::output::say;

/// How long a stamp that is due may take, including the reading of an hour's blocks.
const WORK_TIME_MAX: Duration = Duration::from_mins(30);

#[derive(Debug, Args)]
pub(crate) struct StampArgs {
    /// Have this RFC 3161 authority stamp the chain every hour, or `off` to stop that.
    #[arg(long, value_name = "URL", env = "CONSORTIUM_ARCHIVE_TIMESTAMP_URL")]
    timestamp_url: Option<String>,
    /// Store only stamps that this root certificate vouches for.
    #[arg(long, value_name = "FILE", requires = "timestamp_url")]
    #[arg(env = "CONSORTIUM_ARCHIVE_TIMESTAMP_CA")]
    timestamp_ca: Option<PathBuf>,
}

impl StampArgs {
    /// Returns whether the operator has ended the stamping. A missing option may be an accident.
    pub(super) fn is_off(&self) -> bool {
        self.timestamp_url.as_deref() == Some("off")
    }

    /// Returns the authority that the options name, without contacting it.
    pub(super) fn authority(&self) -> Result<Option<Authority>, Failure> {
        let Some(url) = &self.timestamp_url else {
            return Ok(None);
        };
        if self.is_off() {
            return Ok(None);
        }
        let roots = match &self.timestamp_ca {
            Some(path) => Some(read_roots(path)?),
            None => None,
        };

        let invalid = || {
            Failure::usage(
                ErrorName::InvalidAddress,
                "--timestamp-url is not a valid URL",
                "give an http:// or https:// address, and percent-encode any password in it",
            )
        };
        Ok(Some(Authority::new(url, roots).ok_or_else(invalid)?))
    }
}

/// The member's newest stamp, and why there is no newer one.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct StampReport {
    object: Option<String>,
    height: Option<Height>,
    time: Option<String>,
    pub(super) problem: Option<String>,
}

impl StampReport {
    pub(super) fn row(&self) -> String {
        match (self.height, &self.time) {
            (Some(height), Some(time)) => format!("height {height} at {time}"),
            _ => "-".into(),
        }
    }
}

type Attempt = Result<Newest, StampError>;

pub(super) struct Stamping {
    /// It is `None` while `attempt` has it.
    stamper: Option<Stamper>,
    attempt: Option<JoinHandle<(Stamper, Attempt)>>,
    pace: Pace,
    next_attempt_at: Instant,
    has_backlog: bool,
    is_continuous: bool,
    /// When the member begins to warn. It survives a restart, so that restarts hide no outage.
    deadline_seconds: Option<u64>,
    report: StampReport,
}

impl Stamping {
    pub(super) fn open(
        dir: &Path,
        url: &str,
        authority: Authority,
        is_continuous: bool,
        deadline_seconds: Option<u64>,
    ) -> Result<Self, Failure> {
        let objects = Objects::open(url, Access::Write)?;
        Ok(Self {
            stamper: Some(Stamper::open(dir, objects, authority, is_continuous)?),
            attempt: None,
            pace: Pace::default(),
            next_attempt_at: Instant::now(),
            has_backlog: false,
            is_continuous,
            deadline_seconds,
            report: StampReport::default(),
        })
    }

    /// Continues after a round of `archiver`. Only a single run waits for the stamps.
    pub(super) fn advance(&mut self, archiver: &Archiver, job: &Job) -> StampReport {
        while self.next_attempt_at <= Instant::now() {
            if let Some(mut stamper) = self.stamper.take() {
                stamper.follow(archiver);
                let has_backlog = self.has_backlog;
                self.attempt = Some(thread::spawn(move || {
                    let result = stamper.stamp(now_seconds(), has_backlog);
                    (stamper, result)
                }));
            }

            let can_join =
                |attempt: &mut JoinHandle<_>| !self.is_continuous || attempt.is_finished();
            let Some(attempt) = self.attempt.take_if(can_join) else {
                break;
            };
            let (stamper, result) = attempt.join().expect("stamping must not panic");
            self.stamper = Some(stamper);
            self.record(result, job);
        }
        self.report.clone()
    }

    fn record(&mut self, result: Attempt, job: &Job) {
        let now_seconds = now_seconds();
        self.next_attempt_at = Instant::now() + self.pace.pause(&result, now_seconds);

        let newest = match result {
            Ok(newest) => newest,
            Err(error) => {
                self.report.problem = Some(format!("cannot obtain a time stamp: {error}"));
                let earlier_seconds = self.deadline_seconds.unwrap_or(now_seconds);
                return self.set_deadline(earlier_seconds.min(now_seconds), job);
            }
        };
        self.has_backlog = newest.has_backlog;
        if newest.is_replacement {
            say(
                "warning: the previous time stamp is incomplete or damaged, so its blocks have \
                 got one with today's date",
            );
        }

        let allowed = if self.is_continuous {
            STAMP_INTERVAL + WORK_TIME_MAX
        } else {
            STAMP_INTERVAL + FINISHED_MAX
        };
        let due_seconds = newest.time_seconds + allowed.as_secs();
        self.set_deadline(due_seconds.min(newest.renewal_seconds()), job);

        let problem = (newest.renewal_seconds() <= now_seconds).then(|| {
            format!(
                "the time stamps lapse at {}, when a certificate of the authority expires. Change \
                 the authority unless it gets a new one before then",
                write_time(newest.expiry_seconds)
            )
        });
        self.report = StampReport {
            object: Some(newest.object),
            height: Some(newest.height),
            time: Some(write_time(newest.time_seconds)),
            problem,
        };
    }

    fn set_deadline(&mut self, seconds: u64, job: &Job) {
        self.deadline_seconds = Some(seconds);
        job.gauge(STAMP_DEADLINE, seconds);
    }
}
