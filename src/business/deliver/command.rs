//! Passes a batch of events to a program, one on each line of its standard input.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, BufWriter, Seek, Write};
use std::time::Duration;

use rustix::fs::{MemfdFlags, memfd_create};
use tokio::process;
use tokio::time::timeout;

use crate::event::Event;

/// A run that takes longer is killed. This exceeds the five minutes for which Kafka's clients
/// retry by default, so that they can report their own error.
const RUN_TIME_MAX: Duration = Duration::from_secs(600);

/// A program that accepts a batch by exiting with status 0.
#[derive(Clone, Debug)]
pub struct Command {
    /// The program's name or path.
    pub program: OsString,
    /// Its arguments.
    pub arguments: Vec<OsString>,
}

impl Command {
    /// Runs the program once. An error is the reason why the batch does not count as accepted.
    pub(crate) async fn send(&self, batch: impl Iterator<Item = &Event>) -> Result<(), String> {
        let run = async {
            let mut command = process::Command::new(&self.program);
            command.args(&self.arguments).stdin(input(batch)?);
            command.kill_on_drop(true).status().await
        };

        match timeout(RUN_TIME_MAX, run).await {
            Ok(Ok(status)) if status.success() => Ok(()),
            Ok(Ok(status)) => Err(format!("the command has failed ({status})")),
            Ok(Err(error)) => Err(format!(
                "the command {:?} cannot be started: {error}",
                self.program
            )),
            Err(_) => Err(format!(
                "the command has not ended within {} s",
                RUN_TIME_MAX.as_secs()
            )),
        }
    }
}

/// Returns a file in memory that has the whole batch. With a pipe, the program would read and pass
/// on half an event if this process were killed while it writes.
fn input<'a>(batch: impl Iterator<Item = &'a Event>) -> io::Result<File> {
    let mut file = BufWriter::new(File::from(memfd_create("events", MemfdFlags::CLOEXEC)?));
    for event in batch {
        file.write_all(&event.json)?;
        file.write_all(b"\n")?;
    }

    let mut file = file.into_inner()?;
    file.rewind()?;
    Ok(file)
}
