//! Errors that can occur while creating or running a test ledger.

use std::io;
use std::path::PathBuf;

use consortium_datadir::member_dir::{DirError, FileError};
use consortium_engine_client::ClientError;
use rand::rngs::SysError;

/// Why a test ledger cannot be created or run. `dir` is the directory of the whole ledger.
#[derive(Debug, thiserror::Error)]
pub enum AdminError {
    #[error(transparent)]
    Dir(#[from] DirError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Random(#[from] SysError),
    #[error("{}: {source}", dir.join(crate::CLUSTER_FILE).display())]
    ClusterFile {
        dir: PathBuf,
        source: serde_json::Error,
    },
    #[error("{dir} is not empty and does not contain a ledger")]
    NotEmpty { dir: PathBuf },
    #[error("cannot find {count} free ports on the loopback interface")]
    NoPorts { count: usize },
    #[error("the address {address} of {member} is in use")]
    AddressInUse { member: String, address: String },
    #[error("cannot find this program's own executable: {0}")]
    NoExecutable(io::Error),
    #[error("cannot start {member}: {source}")]
    Spawn { member: String, source: io::Error },
    #[error("only {ready} of {count} members became ready in time")]
    NotReady {
        dir: PathBuf,
        ready: usize,
        count: usize,
    },
    #[error(
        "only {alive} members are running and {quorum} are needed. A member that exited logged: \
         {logged}"
    )]
    NoQuorum {
        dir: PathBuf,
        alive: usize,
        quorum: usize,
        logged: String,
    },
}
