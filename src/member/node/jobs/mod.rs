//! Stores and judges the reports of *jobs*: `share`, `apply`, `archive` and `deliver`.
//!
//! Each job has one file in the member's directory. A job with access to that directory rewrites
//! the file itself, and the member does so for a job that reports over HTTP. A file stays until its
//! job is retired, so a dead job is still missed after the member has restarted.
//!
//! Files are not synced, because that would compete with the log. If a power loss empties one, its
//! name alone still shows that the job is not running.

mod continuity;
pub mod replication;

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use consortium_api::{JobReport, JobState};
use consortium_health::{Limits, Verdict};
use serde::Deserialize;
use serde_json::{Map, Value, json};

pub use self::continuity::with_health;
use crate::clock::Clock;

/// The subdirectory of a member's directory that contains the reports.
pub(crate) const FOLDER: &str = "databases";

/// A job that has not reported for this long counts as not running.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(10);
/// A job that runs to completion is expected daily, with some slack for its schedule.
pub const FINISHED_MAX: Duration = Duration::from_hours(26);

/// The gauge with the time by which an archive must have its next time stamp. It is in the past
/// while the authority fails.
pub const STAMP_DEADLINE: &str = "stamp_deadline_timestamp_seconds";

/// The last report of a job.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) id: String,
    pub(crate) report: JobReport,
    /// The time since the report was stored.
    silence: Duration,
}

/// The content of a job's file. A file without `job` counts as a job that has stopped.
#[derive(Default, Deserialize)]
struct Stored {
    job: Option<JobReport>,
}

fn path_of(dir: &Path, id: &str) -> PathBuf {
    dir.join(FOLDER).join(format!("{id}.json"))
}

/// Returns the IDs of the jobs of the member in `dir`.
pub fn ids(dir: &Path) -> Vec<String> {
    let files = fs::read_dir(dir.join(FOLDER)).into_iter().flatten();
    let id = |file: fs::DirEntry| Some(file.file_name().to_str()?.strip_suffix(".json")?.into());
    let mut ids: Vec<String> = files.flatten().filter_map(id).collect();

    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"%-".contains(&byte);
    ids.retain(|id| id.bytes().all(is_plain));
    ids.sort();
    ids
}

/// Stores `report`, with `details` that only `status` on this machine shows.
///
/// # Errors
///
/// Fails if the file cannot be written.
pub fn store(dir: &Path, report: &JobReport, mut details: Map<String, Value>) -> io::Result<()> {
    if report.state == JobState::Retired {
        return retire(dir, &report.id()).map(drop);
    }

    let mut report = report.clone();
    if let Some(last) = Job::read(dir, report.id()) {
        continuity::carry_over(&mut report, last.report);
    }

    let path = path_of(dir, &report.id());
    let draft = path.with_extension(std::process::id().to_string());
    details.insert("job".into(), json!(report));

    if let Err(error) = fs::create_dir(dir.join(FOLDER))
        && error.kind() != io::ErrorKind::AlreadyExists
    {
        return Err(error);
    }

    fs::write(&draft, Value::Object(details).to_string())?;
    fs::rename(draft, path)
}

/// Forgets the job `id`, and returns whether it was known.
///
/// # Errors
///
/// Fails if its file cannot be removed.
pub fn retire(dir: &Path, id: &str) -> io::Result<bool> {
    let is_known = ids(dir).iter().any(|known| known == id);
    if is_known {
        fs::remove_file(path_of(dir, id))?;
    }
    Ok(is_known)
}

pub(crate) fn read(dir: &Path) -> Vec<Job> {
    let all = ids(dir).into_iter();
    all.filter_map(|id| Job::read(dir, id)).collect()
}

pub(crate) fn archives(dir: &Path) -> impl Iterator<Item = Job> + use<> {
    read(dir)
        .into_iter()
        .filter(|job| job.report.command == "archive")
}

/// Returns the addresses of the archives for which the member in `dir` has a job.
pub fn archive_names(dir: &Path) -> Vec<String> {
    archives(dir).map(|job| job.report.name).collect()
}

/// Returns the last report about the archive `name`.
pub fn of_archive(dir: &Path, name: &str) -> Option<JobReport> {
    archives(dir)
        .map(|job| job.report)
        .find(|report| report.name == name)
}

impl Job {
    pub(crate) fn read(dir: &Path, id: String) -> Option<Self> {
        let path = path_of(dir, &id);
        let written = path
            .metadata()
            .and_then(|metadata| metadata.modified())
            .ok()?;
        let json = fs::read(path).unwrap_or_default();
        let stored: Stored = serde_json::from_slice(&json).unwrap_or_default();

        let (command, name) = id.split_once('-')?;
        let report = stored.job.unwrap_or_else(|| {
            let mut report = JobReport::default();
            report.command = command.into();
            report.name = name.into();
            report
        });

        // If the clock was set back, a dead job must not look alive until the clock catches up.
        let silence = written.elapsed().unwrap_or_else(|ahead| ahead.duration());
        report.is_valid().then_some(Self {
            id,
            report,
            silence,
        })
    }

    pub(crate) fn is_running(&self) -> bool {
        self.report.state == JobState::Running && self.silence < SILENCE_MAX
    }

    pub(crate) fn lag_seconds(&self) -> u64 {
        let silence = self.silence.as_secs();
        self.report.lag_seconds.saturating_add(silence)
    }

    /// Returns what is wrong with the job itself, as the rest of a sentence about it.
    pub(crate) fn problem(&self) -> Option<String> {
        let report = &self.report;
        let id = &self.id;
        let age = report.gauges.get("newest_block_timestamp_seconds");
        let age = age.map_or_else(String::new, |time| {
            let seconds = (Clock::wall().0 / 1_000_000).saturating_sub(*time);
            format!(". The newest archived block is {seconds} s old")
        });

        let has_finished = report.state == JobState::Finished && self.silence < FINISHED_MAX;
        if !self.is_running() && !has_finished {
            let slot = if report.command == "share" {
                ", but its replication slot retains WAL until `share --end`"
            } else {
                ""
            };
            let last = match &report.problem {
                Some(problem) => format!(". Its last problem was: {problem}"),
                None => String::new(),
            };
            return Some(format!(
                "is not running{slot}{last}{age}. Start the job, or if it is no longer needed, \
                 run: consortium status --retire {id} --dir MEMBER_DIR"
            ));
        }

        let stalled_for = Duration::from_secs(report.stalled_seconds);
        let lag = Duration::from_secs(report.lag_seconds);
        let what = match &report.problem {
            Some(problem) => format!("needs attention: {problem}"),
            None => match Limits::JOB.judge(stalled_for, lag)? {
                Verdict::Stalled => {
                    format!("has been unable to work for {} s", report.stalled_seconds)
                }
                Verdict::Late => format!("lags by {} s", report.lag_seconds),
            },
        };
        Some(format!("{what}{age}. See the job's log output"))
    }

    /// Returns the warnings for `status`. A paused partner or a table that cannot be shared may be
    /// tolerated for months, so neither counts as a problem of the job, which it would then hide.
    /// The same holds for the outage of a time-stamping authority.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        let JobReport {
            command,
            name,
            paused,
            gauges,
            ..
        } = &self.report;

        let pause = (self.is_running() && !paused.is_empty()).then(|| {
            format!(
                "has paused the tables of {}. See the reason in consortium.tables, or ignore them \
                 with --except",
                paused.join(", ")
            )
        });

        let omits_tables = gauges.get("table_problems").is_some_and(|count| *count > 0);
        let omission = (self.is_running() && omits_tables)
            .then(|| "does not share all selected tables in full. See its log output".into());

        let now_seconds = Clock::wall().0 / 1_000_000;
        let deadline = gauges.get(STAMP_DEADLINE);
        let overdue = deadline.and_then(|deadline| now_seconds.checked_sub(*deadline));
        let stamp = overdue.map(|seconds| {
            format!("is overdue with a time stamp by {seconds} s. See its log output")
        });

        let problem = self.problem().into_iter();
        let all = problem.chain(pause).chain(omission).chain(stamp);
        all.map(move |text| format!("{command} {} {text}", name.escape_debug()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_needs_the_operator_if_it_is_dead_stalled_or_late() {
        use JobState::{Finished, Running, Stopped};
        for (state, silence, stalled, lag, want) in [
            (Running, 9, 120, 300, None),
            (Running, 10, 0, 0, Some("is not running")),
            (Stopped, 0, 0, 0, Some("is not running")),
            (
                Running,
                0,
                121,
                0,
                Some("has been unable to work for 121 s"),
            ),
            (Running, 0, 0, 301, Some("lags by 301 s")),
            (Finished, 25 * 3600, 0, 0, None),
            (Finished, 26 * 3600, 0, 0, Some("is not running")),
        ] {
            let mut report = JobReport::default();
            (report.state, report.stalled_seconds, report.lag_seconds) = (state, stalled, lag);
            report.paused.push("mallory".into());
            report.gauges.insert("table_problems".into(), 1);
            let mut job = Job {
                id: String::new(),
                report,
                silence: Duration::from_secs(silence),
            };
            let problem = job.problem();
            assert_eq!(problem.as_ref().and_then(|it| it.split('.').next()), want);
            assert_eq!(job.lag_seconds(), lag + silence);
            let newest = "newest_block_timestamp_seconds";
            job.report.gauges.insert(newest.into(), u64::MAX);
            let has_age = |it: String| it.contains("The newest archived block is 0 s old.");
            assert_eq!(job.problem().map(has_age), want.map(|_| true));

            job.report.problem = Some("cannot erase".into());
            assert!(job.problem().unwrap().contains(": cannot erase. "));
        }
    }

    #[test]
    fn a_job_with_any_name_is_remembered_even_if_its_file_is_postdated_or_emptied() {
        let dir = tempfile::tempdir().unwrap();
        let mut report = JobReport::default();
        (report.command, report.name) = ("archive".into(), "../ü\"".repeat(99));
        report.state = JobState::Running;
        store(dir.path(), &report, Map::new()).unwrap();
        assert_eq!(read(dir.path())[0].report, report);
        let path = path_of(dir.path(), &report.id());
        let tomorrow = std::time::SystemTime::now() + Duration::from_hours(24);
        fs::File::open(&path)
            .unwrap()
            .set_modified(tomorrow)
            .unwrap();
        assert!(!read(dir.path())[0].is_running());
        fs::write(path, "").unwrap();
        assert!(!read(dir.path())[0].is_running());
        assert!(retire(dir.path(), &report.id()).unwrap());
        assert!(read(dir.path()).is_empty());
    }
}
