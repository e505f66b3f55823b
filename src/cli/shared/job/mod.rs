//! Reports the state of a *job*, such as `share` or `deliver`, to its member, which raises the
//! alarms. See `node::jobs` for the member's side.
//!
//! Reports continue while the work hangs, and `consortium_health` decides what they say. A job that
//! fails before it has ever worked is not remembered, so a mistyped command raises no alarm.

pub mod standing;

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};
use std::{io, thread};

use consortium_api::{JobReport, JobState};
use consortium_health::{Health, Limits};
use consortium_node::jobs;
use serde_json::{Map, Value};

use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::say;
use crate::shell::packaged;

/// The interval between two reports.
pub const REPORT_EVERY: Duration = Duration::from_secs(1);

/// A job of this process. Dropping it reports that the job has stopped.
pub struct Job(Arc<Mutex<State>>);

struct State {
    dir: Option<PathBuf>,
    report: JobReport,
    details: Map<String, Value>,
    health: Health,
    /// Whether the job is known to be no mistake, even if it has confirmed nothing in this process.
    is_remembered: bool,
    has_warned: bool,
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Job {
    /// Creates a job of the member in `dir`. It reports nothing until [`Self::start`].
    pub fn new(dir: Option<&Path>, command: &str, name: &str) -> Self {
        let mut report = JobReport::default();
        report.command = command.into();
        report.name = name.into();
        assert!(report.is_valid(), "the member must know the command");

        Self(Arc::new(Mutex::new(State {
            is_remembered: dir.is_some_and(|dir| jobs::ids(dir).contains(&report.id())),
            dir: dir.map(Path::to_owned),
            report,
            details: Map::new(),
            health: Health::new(Limits::JOB),
            has_warned: false,
        })))
    }

    /// Starts a thread that updates the job's file until the job ends.
    pub fn start(&self) {
        lock(&self.0).report.state = JobState::Running;

        let shared = Arc::clone(&self.0);
        thread::spawn(move || {
            loop {
                let mut state = lock(&shared);
                if state.report.state != JobState::Running {
                    break;
                }
                state.store();
                drop(state);
                thread::park_timeout(REPORT_EVERY);
            }
        });
    }

    /// Returns the place where the job's tasks record their readings.
    pub fn health(&self) -> Health {
        lock(&self.0).health.clone()
    }

    /// Makes the member miss the job if it stops, because its work has begun.
    pub fn remember(&self) {
        lock(&self.0).is_remembered = true;
    }

    /// Sets the member's metric `consortium_COMMAND_NAME`. The member turns a name that ends in
    /// `_timestamp_seconds` into one that ends in `_age_seconds`.
    pub fn gauge(&self, name: &str, value: u64) {
        lock(&self.0).report.gauges.insert(name.into(), value);
    }

    /// Reports a problem that needs the operator, or that it is over. It must not quote secrets.
    pub fn problem(&self, problem: Option<String>) {
        lock(&self.0).report.problem = problem;
    }

    /// Adds the error with which the job is about to end. It must not quote secrets.
    pub(crate) fn fails_with(&self, error: String) {
        let mut state = lock(&self.0);
        state.report.problem = Some(match state.report.problem.take() {
            Some(other) => format!("{error}; {other}"),
            None => error,
        });
    }

    /// Reports that a single run has succeeded.
    pub fn finish(&self) {
        lock(&self.0).end(JobState::Finished);
    }

    /// Reports that the job has stopped, unless it has already ended or never started.
    pub fn stop(&self) {
        let mut state = lock(&self.0);
        match state.report.state {
            JobState::Running if state.is_established() => state.end(JobState::Stopped),
            JobState::Running => state.end(JobState::Retired),
            JobState::Finished | JobState::Retired | JobState::Stopped | _ => {}
        }
    }

    /// Returns the current report, unless the job may still turn out to be a mistake.
    pub fn established_report(&self) -> Option<JobReport> {
        let state = lock(&self.0);
        state.is_established().then(|| state.current())
    }

    /// Names the members whose data cannot be processed.
    pub fn paused(&self, members: Vec<String>) {
        lock(&self.0).report.paused = members;
    }

    /// Sets the fields that only `status` on the member's machine shows.
    pub fn details(&self, details: Map<String, Value>) {
        lock(&self.0).details = details;
    }

    /// Returns a function that gives the current report.
    pub fn reader(&self) -> impl Fn() -> JobReport + Clone + Send + Sync + use<> {
        let shared = Arc::clone(&self.0);
        move || lock(&shared).current()
    }

    /// Makes the member forget the job.
    pub fn retire(&self) {
        self.remember();
        lock(&self.0).end(JobState::Retired);
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.stop();
    }
}

impl State {
    fn is_established(&self) -> bool {
        // Stopping a job must not clear its warning.
        let health = self.health.assess();
        self.is_remembered || health.has_connected || health.warning.is_some()
    }

    fn current(&self) -> JobReport {
        let mut report = jobs::with_health(self.report.clone(), self.health.assess());
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();

        report.time_us = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
        report
    }

    fn end(&mut self, state: JobState) {
        self.report.state = state;
        self.store();
    }

    fn store(&mut self) {
        let Some(dir) = &self.dir else {
            return;
        };

        let store = || jobs::store(dir, &self.current(), self.details.clone());
        let stored =
            packaged::as_owner(dir, store).map_err(|failure| io::Error::other(failure.what));
        if let Err(error) = stored.flatten()
            && !self.has_warned
        {
            self.has_warned = true;
            say(format!(
                "note: the member cannot monitor this process, because {} cannot be written: \
                 {error}",
                dir.join(consortium_node::jobs::replication::FOLDER)
                    .display()
            ));
        }
    }
}

/// Runs `status --retire`.
pub(crate) fn retire(common: &Common, id: &str) -> Result<(), Failure> {
    let dir = common.need_dir(
        "--retire needs the member's directory",
        "add --dir MEMBER_DIR",
    )?;

    if jobs::retire(dir, id)? {
        say(format!("{id} is no longer monitored, unless it runs again"));
        return Ok(());
    }

    let next = match &jobs::ids(dir)[..] {
        [] => "check --dir, because no job has reported to this directory".into(),
        ids => format!("choose one of: {}", ids.join(", ")),
    };
    Err(Failure::refused(
        ErrorName::NoJob,
        format!("there is no job {id:?}"),
        next,
    ))
}
