//! Operations on several members at once, from outside their processes.
//!
//! [`Processes`] creates a test ledger on this machine and supervises one process per member.
//! [`snapshots`] compares the snapshots of running members.

#![expect(missing_docs, reason = "only the command line uses this crate")]

mod cluster;
mod error;
mod local_access;
mod orphans;
pub mod ports;
mod processes;
pub mod snapshots;

use std::path::PathBuf;

pub use consortium_datadir::member_dir::FileError;
use rand::TryRng;
use rand::rngs::SysRng;

pub use self::cluster::{CLUSTER_FILE, Cluster, ClusterMember, LedgerOptions, MEMBERS_DEFAULT};
pub use self::error::AdminError;
pub use self::local_access::LocalAccess;
pub use self::orphans::reap_orphans;
pub use self::processes::{LOG_FILE, Processes, require_tls_and_token};

/// Returns bytes from the operating system's random number generator.
pub fn random<const N: usize>() -> Result<[u8; N], AdminError> {
    let mut bytes = [0; N];
    SysRng.try_fill_bytes(&mut bytes)?;
    Ok(bytes)
}

/// Returns an unused path in the system's temporary directory, without creating it.
pub fn temporary_path(purpose: &str) -> Result<PathBuf, AdminError> {
    let name = format!("consortium-{purpose}-{}", hex::encode(random::<6>()?));
    Ok(std::env::temp_dir().join(name))
}
