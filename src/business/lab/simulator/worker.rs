//! Runs one plan in a process and a directory of its own.
//!
//! A new process makes a replay exact, because libraries keep state in static variables. It also
//! frees the threads of killed programs, and turns a crash or a hang into a finding.

use std::io::{self, Read};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;
use std::{env, fs, thread};

use consortium_client::crypto::sha256;
use consortium_machine::business_mutants;
use rustix::process::{Resource, Signal, getrlimit, kill_current_process_group, setrlimit};

use crate::Result;
use crate::findings::{Finding, Symptom};
use crate::plan::Plan;
use crate::world::{self, Report, Settings};

/// The name under which the simulator's executable runs one plan.
pub(crate) const WORKER: &str = "business-worker";
/// The real time after which a plan counts as hanging.
const PLAN_TIME_MAX: Duration = Duration::from_mins(30);
/// Only one thread runs at a time, so one heap that never shrinks saves many page faults.
const ALLOCATOR_SETTINGS: &str = "glibc.malloc.arena_max=1:\
    glibc.malloc.mmap_threshold=33554432:glibc.malloc.trim_threshold=1073741824";
/// All other variables are removed, so that a developer's settings cannot change a run.
const INHERITED_VARIABLES: [&str; 4] = ["PATH", "RUST_BACKTRACE", "TEST_POSTGRES", "TEST_PYTHON"];

#[derive(Clone, clap::Args)]
pub(crate) struct Worker {
    #[command(flatten)]
    pub(crate) settings: Settings,
    /// Activate a planted bug, which the run should then find.
    #[arg(long, value_name = "BUG")]
    #[arg(value_parser = business_mutants::Bug::ALL.map(|bug| bug.name()))]
    pub(crate) plant: Option<String>,
    /// Keep each run's directory, with the files and logs of all programs.
    #[arg(long = "keep")]
    pub(crate) keeps_files: bool,
}

impl Worker {
    pub(crate) fn run(&self, plan: &Plan) -> Result<Report> {
        let dir = create_dir(plan)?;
        let report = self.run_in(&dir, plan);
        if self.keeps_files {
            eprintln!("The files are in {}", dir.display());
        } else {
            fs::remove_dir_all(dir)?;
        }
        report
    }

    fn run_in(&self, dir: &Path, plan: &Plan) -> Result<Report> {
        fs::write(dir.join("plan"), plan.to_string())?;
        fs::write(dir.join("settings"), serde_json::to_string(&self.settings)?)?;

        let inherited = env::vars_os()
            .filter(|(name, _)| INHERITED_VARIABLES.iter().any(|known| name == known));
        let mut child = Command::new("/proc/self/exe")
            .arg0(WORKER)
            .current_dir(dir)
            .env_clear()
            .envs(inherited)
            .envs([("HOME", dir), ("TMPDIR", dir)])
            .envs(
                self.plant
                    .iter()
                    .map(|bug| (business_mutants::VARIABLE, bug)),
            )
            .env("GLIBC_TUNABLES", ALLOCATOR_SETTINGS)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .process_group(0)
            .spawn()?;

        // The programs must not behave differently if our own output is a terminal.
        let lifeline = child.stdin.take();
        let mut messages = child.stderr.take().expect("it is a pipe");
        let (ended, end) = mpsc::sync_channel(1);
        thread::spawn(move || ended.send(io::copy(&mut messages, &mut io::stderr())).ok());
        end.recv_timeout(PLAN_TIME_MAX).ok();

        drop(lifeline);
        let status = child.wait()?;
        match fs::read(dir.join("report")) {
            Ok(report) => Ok(serde_json::from_slice(&report)?),
            Err(_) => {
                let finding = Finding::new(
                    Symptom::Broken,
                    format!("the run has crashed or hung ({status})"),
                );
                Ok(Report {
                    failure: Some(finding),
                    ..Report::default()
                })
            }
        }
    }
}

/// Paths get into the ledger, so a replay uses the same directory whenever that is free.
fn create_dir(plan: &Plan) -> Result<PathBuf> {
    let digest = sha256(&[plan.to_string().as_bytes()]).to_string();
    let mut number = 0;
    loop {
        let dir = env::temp_dir().join(format!("business-{}-{number}", &digest[..12]));
        match fs::create_dir(&dir) {
            Ok(()) => return Ok(dir),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            Err(error) => return Err(format!("cannot create {}: {error}", dir.display()).into()),
        }
    }
}

/// Executes the plan in the working directory, and leaves its report there.
pub(crate) fn main() -> Result<()> {
    // Standard input ends when the parent gives up or dies. No program may outlive that.
    thread::spawn(|| {
        io::stdin().read_to_end(&mut Vec::new()).ok();
        kill_current_process_group(Signal::KILL).ok();
    });

    // The product refuses keys and secrets that other users can read.
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
    let mut open_files = getrlimit(Resource::Nofile);
    open_files.current = open_files.maximum;
    setrlimit(Resource::Nofile, open_files)?;

    let plan = fs::read_to_string("plan")?.parse()?;
    let settings = serde_json::from_slice(&fs::read("settings")?)?;
    let report = world::execute(&plan, &settings);
    Ok(fs::write("report", serde_json::to_string(&report)?)?)
}
