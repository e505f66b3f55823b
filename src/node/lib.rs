//! A member as a process, which drives the replica with real disks, sockets, threads and clocks.
//!
//! [`run`] runs the member in a directory together with its HTTP API. [`Node::start`] starts one
//! without HTTP, and a [`Handle`] gives access to it. `messages` describes the threads and their
//! queues.
//!
//! Invariants:
//! - One thread owns the replica.
//! - An output that follows a save is not executed until that save is durable (see `machine`).

mod archive;
mod compat;
pub mod config;
mod error;
#[doc(hidden)]
pub mod folder_access;
mod forgettable;
mod handle;
mod http;
pub mod init;
mod intake;
pub mod keys;
mod launch;
mod member_files;
mod messages;
mod open_files;
#[doc(hidden)]
pub mod overlay;
mod peers;
mod recovery;
mod removal;
mod replica;
pub mod selftest;
#[doc(hidden)]
pub mod shell_quoting;
mod spawner;
mod start;
mod status;
mod store;
mod sync;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod threads;
pub(crate) mod verify;

pub use self::archive::{ArchiveError, Archiver, Round, Tail};
pub use self::compat::*;
pub use self::config::{Config, Neighbours, Observer, Resources, Timing};
pub use self::error::{GenesisFile, NodeError, ReplayError, RootError, Unusable};
#[doc(hidden)]
pub use self::forgettable::successor as forgettable_successor;
pub use self::handle::Handle;
#[doc(hidden)]
pub use self::http::api_hosts::ApiHosts;
pub use self::http::settings::HttpSettings;
pub use self::intake::pending_replies::{Promise, Refused, Settled, Settlement};
#[doc(hidden)]
pub use self::launch::outlive_hangups;
pub use self::launch::{Launch, run};
pub use self::member_files::read_genesis;
pub use self::recovery::predecessor_state::{PredecessorState, PredecessorStateError};
pub use self::recovery::start_progress::Progress;
pub use self::replica::single_member::order_alone;
pub use self::start::{Node, Options};
pub use self::status::{Certified, Tip};
pub use self::verify::{
    FAULTS_MAX, Fault, Legacy, SnapshotFault, SnapshotVerdict, SnapshotsVerdict, Verdict,
    VerifyArchive, VerifyDir, VerifyError, archive_legacy, verify_archive, verify_dir,
    verify_legacy, verify_snapshots,
};
#[doc(hidden)]
pub use self::verify::{GroupSeen, archive_group, process_on, verify_group};

#[cfg(test)]
mod tests;
