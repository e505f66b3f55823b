//! Errors that can end a benchmark run.

use std::io;
use std::path::PathBuf;
use std::process::ExitStatus;

use consortium_admin::{AdminError, FileError};
use consortium_engine_client::{AskError, ClientError};
use tokio::task::JoinError;

use crate::Step;
use crate::etcd_client::EtcdError;

/// Why a measurement could not be completed. A failed write is only counted, and is not an error.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    #[error(transparent)]
    Admin(#[from] AdminError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    ReadBack(AskError),
    #[error("--size {size_bytes} is too small")]
    TooSmall { size_bytes: usize },
    #[error("'bench' needs the genesis file to verify transaction results")]
    NoGenesis,
    #[error("no member responds")]
    NoMember,
    #[error("no member has the role that --submit-to asks for")]
    NoMemberInRole,
    #[error("cannot fill the state: {0}")]
    Fill(String),
    #[error("cannot remove the members' pages from the operating system's cache: {0}")]
    Cold(std::io::Error),
    #[error("cannot create a thread or a socket: {0}")]
    System(io::Error),
    #[error("a client task panicked: {0}")]
    Panicked(#[from] JoinError),
    #[error("{}", cannot_run(&program.to_string_lossy(), source))]
    EtcdUnavailable { program: PathBuf, source: io::Error },
    #[error("'{program} --version' did not print an etcd version")]
    NotEtcd { program: PathBuf },
    #[error("an etcd member exited ({status}) and logged: {logged}")]
    EtcdExited { status: ExitStatus, logged: String },
    #[error(transparent)]
    EtcdNotReady(EtcdError),
    #[error("--profile found no member process on this machine")]
    NothingToProfile,
    #[error("{}", cannot_run(step.program(), source))]
    ToolUnavailable { step: Step, source: io::Error },
    #[error("{} failed: {logged}", step.program())]
    ToolFailed { step: Step, logged: String },
}

fn cannot_run(program: &str, error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::NotFound {
        format!("cannot find the program '{program}'")
    } else {
        format!("{program}: {error}")
    }
}
