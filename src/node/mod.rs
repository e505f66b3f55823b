//! One member as a process: files, threads, and the driver that obeys the law of `machine`.
//!
//! In: a member's directory. Out: a running member, [`Handle`]s to it.
//! Holds: the replica is owned by one thread; nothing after a save leaves before it is durable.
//! Elsewhere: decisions (`consortium`), what is asked over HTTP (`api`).

mod archive;
mod codes;
pub mod config;
mod error;
pub(crate) mod folder_access;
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
pub(crate) mod overlay;
mod peers;
mod recovery;
mod removal;
mod replica;
pub mod selftest;
pub(crate) mod shell_quoting;
mod spawner;
mod start;
mod status;
mod store;
mod sync;
mod threads;
pub(crate) mod verify;

pub use self::archive::{ArchiveError, Archiver, Round, Tail};
pub use self::config::{Config, Neighbours, Observer, Resources, Timing};
pub use self::error::{GenesisFile, NodeError, ReplayError, RootError, Unusable};
pub(crate) use self::forgettable::successor as forgettable_successor;
pub use self::handle::Handle;
pub(crate) use self::http::api_hosts::ApiHosts;
pub use self::http::settings::HttpSettings;
pub use self::intake::pending_replies::{Promise, Refused, Settled, Settlement};
pub(crate) use self::launch::outlive_hangups;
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
pub(crate) use self::verify::{GroupSeen, archive_group, process_on, verify_group};
pub use crate::renamed::node::*;

#[cfg(test)]
mod tests;
