//! Records a flame graph of the members for `bench --profile`.
//!
//! `perf` takes the samples and `inferno` draws them. `inferno` runs as a separate program because
//! `deny.toml` does not allow its licence.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use consortium_admin::FileError;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use crate::{BenchError, TempDir};

/// Samples call stacks at 499 Hz. The odd rate avoids sampling in step with periodic timers.
const RECORD: [&str; 7] = ["record", "-F", "499", "-e", "cpu-clock", "-g", "-o"];

/// A step in making a flame graph. Each step runs an external program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Records samples or exports them.
    Perf,
    /// Merges equal call stacks.
    Fold,
    /// Checks that the program for [`Step::Draw`] works.
    TryDraw,
    /// Draws the graph, which fails if there are no samples.
    Draw,
}

impl Step {
    pub(crate) fn program(self) -> &'static str {
        match self {
            Self::Perf => "perf",
            Self::Fold => "inferno-collapse-perf",
            Self::TryDraw | Self::Draw => "inferno-flamegraph",
        }
    }

    /// Runs the program with the arguments that `configure` adds, and with its standard output
    /// redirected to the file `output`.
    async fn run(
        self,
        output: &Path,
        configure: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Result<(), BenchError> {
        let child = configure(&mut Command::new(self.program()))
            .stdin(Stdio::null())
            .stdout(File::create(output).map_err(FileError::at(output))?)
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn();
        let child = child.map_err(|error| self.unavailable(error))?;

        let done = child.wait_with_output().await;
        let done = done.map_err(|error| self.unavailable(error))?;
        if done.status.success() {
            return Ok(());
        }

        let log = String::from_utf8_lossy(&done.stderr);
        let first = log.lines().map(str::trim).find(|line| !line.is_empty());
        let logged = first.unwrap_or("nothing").to_owned();
        Err(BenchError::ToolFailed { step: self, logged })
    }

    fn unavailable(self, source: io::Error) -> BenchError {
        BenchError::ToolUnavailable { step: self, source }
    }
}

/// The output file and working directory for a flame graph. Creating this value checks that the
/// profiling tools work.
pub struct Profile {
    file: PathBuf,
    dir: TempDir,
}

/// A running `perf record`.
pub(crate) struct Recording<'a> {
    profile: &'a Profile,
    perf: Child,
}

impl Profile {
    /// Checks that the tools are installed and that `perf` is allowed to record.
    pub async fn new(file: &Path) -> Result<Self, BenchError> {
        // Fail now if the file cannot be written.
        let opened = File::options().append(true).create(true).open(file);
        opened.map_err(FileError::at(file))?;

        let profile = Self {
            file: file.to_owned(),
            dir: TempDir::create("profile")?,
        };
        let output = profile.dir.path().join("trial");
        Step::Perf
            .run(&output, |perf| {
                perf.args(RECORD).arg(profile.data()).args(["--", "true"])
            })
            .await?;
        for step in [Step::Fold, Step::TryDraw] {
            step.run(&output, |tool| tool.arg("--help")).await?;
        }

        Ok(profile)
    }

    fn data(&self) -> PathBuf {
        self.dir.path().join("perf.data")
    }

    /// Starts recording `pids`, until [`Recording::draw`] is called.
    pub(crate) fn record(&self, pids: &[u32]) -> Result<Recording<'_>, BenchError> {
        if pids.is_empty() {
            return Err(BenchError::NothingToProfile);
        }

        let pids: Vec<String> = pids.iter().map(u32::to_string).collect();
        let log = self.dir.path().join("perf.log");
        let log = File::create(&log).map_err(FileError::at(&log))?;
        let perf = Command::new("perf")
            .args(RECORD)
            .arg(self.data())
            .args(["-p", &pids.join(",")])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .kill_on_drop(true)
            .spawn();

        Ok(Recording {
            profile: self,
            perf: perf.map_err(|error| Step::Perf.unavailable(error))?,
        })
    }
}

impl Recording<'_> {
    /// Stops recording and writes the flame graph.
    pub(crate) async fn draw(mut self) -> Result<(), BenchError> {
        let pid = self
            .perf
            .id()
            .and_then(|pid| Pid::from_raw(pid.cast_signed()));
        // If `perf` has already exited, it wrote no samples and the next step fails.
        if let Some(pid) = pid {
            kill_process(pid, Signal::INT).map_err(|error| Step::Perf.unavailable(error.into()))?;
        }
        let exited = self.perf.wait().await;
        exited.map_err(|error| Step::Perf.unavailable(error))?;

        let dir = self.profile.dir.path();
        let stacks = dir.join("stacks");
        let folded = dir.join("folded");
        let data = self.profile.data();
        Step::Perf
            .run(&stacks, |perf| perf.args(["script", "-i"]).arg(data))
            .await?;
        Step::Fold.run(&folded, |fold| fold.arg(&stacks)).await?;

        let options = ["--title", "members by thread", "--countname", "ns"];
        Step::Draw
            .run(&self.profile.file, |draw| draw.args(options).arg(folded))
            .await
    }
}
