//! Records a flame graph of the members for `bench --profile`.
//!
//! `perf` takes the samples and `inferno` draws them. `inferno` runs as a separate program because
//! `deny.toml` does not allow its licence.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use super::folder::Folder;
use crate::cli::failure::Failure;

/// Samples call stacks at 499 Hz. The odd rate avoids sampling in step with periodic timers.
const RECORD: [&str; 7] = ["record", "-F", "499", "-e", "cpu-clock", "-g", "-o"];
const FOLD: &str = "inferno-collapse-perf";
const DRAW: &str = "inferno-flamegraph";
const GET_PERF: &str = "install it with `apt-get install linux-perf`";
const GET_INFERNO: &str = "install it with `cargo install inferno`";
const ALLOW: &str =
    "allow profiling with `sudo sysctl kernel.perf_event_paranoid=1`, or run as root";

/// The output file and working directory for a flame graph. Creating this value checks that the
/// profiling tools work.
pub(crate) struct Profile {
    file: PathBuf,
    folder: Folder,
}

/// A running `perf record`.
pub(crate) struct Recording<'a> {
    profile: &'a Profile,
    perf: Child,
}

impl Profile {
    /// Checks that the tools are installed and that `perf` is allowed to record.
    pub(crate) async fn new(file: &Path) -> Result<Self, Failure> {
        // Fail now if the file cannot be written.
        let opened = File::options().append(true).create(true).open(file);
        opened.map_err(|error| Failure::file(file, &error))?;
        let profile = Self {
            file: file.to_owned(),
            folder: Folder::make("profile")?,
        };
        let mut perf = Command::new("perf");
        perf.args(RECORD).arg(profile.data()).args(["--", "true"]);
        run(perf, GET_PERF, ALLOW).await?;
        for tool in [FOLD, DRAW] {
            let mut asked = Command::new(tool);
            asked.arg("--help").stdout(Stdio::null());
            run(asked, GET_INFERNO, GET_INFERNO).await?;
        }
        Ok(profile)
    }

    fn data(&self) -> PathBuf {
        self.folder.path().join("perf.data")
    }

    /// Starts recording `pids`, until [`Recording::draw`] is called.
    pub(crate) fn record(&self, pids: &[u32]) -> Result<Recording<'_>, Failure> {
        if pids.is_empty() {
            let what = "--profile found no member process on this machine";
            return Err(Failure::refused(
                what,
                "select a running 'dev' ledger with --dir",
            ));
        }
        let pids: Vec<String> = pids.iter().map(u32::to_string).collect();
        let log = self.folder.path().join("perf.log");
        let log = File::create(&log).map_err(|error| Failure::file(&log, &error))?;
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
            perf: perf.map_err(|error| Failure::refused(format!("perf: {error}"), GET_PERF))?,
        })
    }
}

impl Recording<'_> {
    /// Stops recording and writes the flame graph.
    pub(crate) async fn draw(mut self) -> Result<(), Failure> {
        let pid = self
            .perf
            .id()
            .and_then(|pid| Pid::from_raw(pid.cast_signed()));
        // If `perf` has already exited, it wrote no samples and the next step fails.
        if let Some(pid) = pid {
            kill_process(pid, Signal::INT).map_err(io::Error::from)?;
        }
        self.perf.wait().await?;
        let folder = self.profile.folder.path();
        let [stacks, folded] = ["stacks", "folded"].map(|name| folder.join(name));
        let mut script = Command::new("perf");
        script.args(["script", "-i"]).arg(self.profile.data());
        into(&stacks, script, ALLOW).await?;
        let mut fold = Command::new(FOLD);
        fold.arg(&stacks);
        into(&folded, fold, GET_INFERNO).await?;
        let mut draw = Command::new(DRAW);
        draw.args(["--title", "members by thread", "--countname", "ns"])
            .arg(&folded);
        into(
            &self.profile.file,
            draw,
            "raise --seconds to collect more samples",
        )
        .await
    }
}

/// Runs `tool` with its standard output redirected to `file`.
async fn into(file: &Path, mut tool: Command, next: &str) -> Result<(), Failure> {
    let out = File::create(file).map_err(|error| Failure::file(file, &error))?;
    tool.stdout(out);
    run(tool, next, next).await
}

/// Runs `tool`. An error carries the advice in `get` if the tool is not installed, and the advice
/// in `next` if the tool fails.
async fn run(mut tool: Command, get: &str, next: &str) -> Result<(), Failure> {
    let name = tool.as_std().get_program().to_string_lossy().into_owned();
    tool.stdin(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    let done = tool.spawn().map(Child::wait_with_output);
    let done = match done {
        Ok(done) => done.await?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(Failure::refused(
                format!("cannot find the program '{name}'"),
                get,
            ));
        }
        Err(error) => return Err(Failure::refused(format!("{name}: {error}"), get)),
    };
    if done.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&done.stderr);
    let said: Vec<&str> = said
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .collect();
    let said = said.first().copied().unwrap_or("nothing");
    Err(Failure::refused(format!("{name} failed: {said}"), next))
}
