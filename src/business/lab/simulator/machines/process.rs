//! Starts the `consortium` program, as a simulated process or as a real one.

use std::cell::Cell;
use std::ffi::OsString;
use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;

use consortium_kernel::Surroundings;
use serde_json::Value;

use super::Patience;
use crate::Result;

/// The name under which the simulator's executable behaves as the product.
pub(crate) const PRODUCT: &str = "consortium";
/// Every command gives up long before this.
const COMMAND_TIME_MAX: Duration = Duration::from_secs(300);

pub(crate) struct Launcher {
    pub(crate) is_real: bool,
    launched: Cell<usize>,
}

/// A running program, which is killed when this value is dropped.
pub(crate) struct Process {
    handle: Handle,
    /// The path of its output files, without their extensions.
    output: String,
}

enum Handle {
    Simulated(consortium_kernel::Process),
    Real(Child),
}

pub(crate) struct Output {
    pub(crate) code: u8,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Launcher {
    pub(crate) fn new(is_real: bool) -> Self {
        Self {
            is_real,
            launched: Cell::new(0),
        }
    }

    /// Starts the command line in `words`. The paths of its output files begin with `label`.
    pub(crate) fn spawn(
        &self,
        label: &str,
        words: Vec<String>,
        variables: Vec<(String, String)>,
    ) -> Result<Process> {
        self.launched.update(|count| count + 1);
        let output = format!("{label}-{:04}", self.launched.get());
        let stdout = File::create(format!("{output}.out"))?;
        let stderr = File::create(format!("{output}.err"))?;

        if !self.is_real {
            assert_eq!(words[0], PRODUCT);
            let surroundings = Surroundings {
                variables,
                stdout,
                stderr,
            };
            let process = consortium_kernel::Process::spawn(surroundings, || run_product(words));
            return Ok(Process {
                handle: Handle::Simulated(process),
                output,
            });
        }

        let executable = if words[0] == PRODUCT {
            "/proc/self/exe"
        } else {
            &words[0]
        };
        let child = Command::new(executable)
            .arg0(&words[0])
            .args(&words[1..])
            .envs(variables)
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(stderr)
            .spawn()
            .map_err(|error| {
                format!("cannot start {executable}, which ./test installs: {error}")
            })?;
        Ok(Process {
            handle: Handle::Real(child),
            output,
        })
    }
}

fn run_product(words: Vec<String>) -> u8 {
    // An `ExitCode` can be compared, but does not reveal its number.
    let code = consortium::cli::main(words.into_iter().map(OsString::from));
    (0..u8::MAX)
        .find(|number| ExitCode::from(*number) == code)
        .unwrap_or(u8::MAX)
}

impl Process {
    pub(crate) fn exit_code(&mut self) -> Option<u8> {
        match &mut self.handle {
            Handle::Simulated(process) => process.exit_code(),
            Handle::Real(child) => {
                let status = child.try_wait().ok()??;
                Some(status.code().map_or(u8::MAX, |code| code as u8))
            }
        }
    }

    pub(crate) fn stderr(&self) -> String {
        fs::read_to_string(format!("{}.err", self.output)).unwrap_or_default()
    }

    pub(crate) async fn finish(mut self) -> Result<Output> {
        let patience = Patience::new(COMMAND_TIME_MAX, Duration::from_millis(2));
        while patience.pause().await {
            let Some(code) = self.exit_code() else {
                continue;
            };

            let stderr = self.stderr();
            if has_panicked(&stderr) {
                return Err(stderr.into());
            }
            let stdout = fs::read_to_string(format!("{}.out", self.output))?;
            return Ok(Output {
                code,
                stdout,
                stderr,
            });
        }
        Err(format!("{} does not end: {}", self.output, self.stderr()).into())
    }
}

pub(crate) fn has_panicked(log: &str) -> bool {
    log.contains("panicked at")
}

impl Drop for Process {
    fn drop(&mut self) {
        match &mut self.handle {
            Handle::Simulated(process) => process.kill(),
            Handle::Real(child) => {
                child.kill().ok();
                child.wait().ok();
            }
        }
    }
}

impl Output {
    /// Returns the JSON document on standard output, or null if there is none.
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_default()
    }

    /// Returns the line with the error, or else all messages.
    pub(crate) fn error(&self) -> String {
        let mut lines = self.stderr.lines();
        lines
            .find(|line| line.starts_with("error"))
            .unwrap_or(&self.stderr)
            .to_owned()
    }

    pub(crate) fn has_error(&self, name: &str) -> bool {
        let mut documents = self.stderr.lines().flat_map(serde_json::from_str::<Value>);
        documents.any(|document| document["error"]["name"] == name)
    }

    pub(crate) fn success(self) -> Result<Self> {
        if self.code != 0 {
            return Err(format!("a command has exited with {}: {}", self.code, self.stderr).into());
        }
        Ok(self)
    }
}
