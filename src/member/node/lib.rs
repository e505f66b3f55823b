//! A member as a process, which drives the replica with real disks, sockets, threads and clocks.
//!
//! [`run`] runs the member in a directory together with its HTTP API. [`Node::start`] starts one
//! without HTTP, and a [`Handle`] gives access to it. `messages` describes the threads and their
//! queues.
//!
//! A module imports only from modules that come before it in this order:
//!
//! 1. Helpers: `clock`, `timers`, `wakeup`, `outbound`, `signals`, `shell_quoting`, `links`,
//!    `unverified_vote`, `engine_name`.
//! 2. Files: `config`, `contacts`, `keys`, `identity`, `predecessor_state`, `store`.
//! 3. Errors and setup: `error`, `progress`, `open_files`, `selftest`, `init`, `upgrade_files`.
//! 4. What threads share: `messages`, `removal`, `peers`, `status`, `held_states`, `spawner`,
//!    `trusted_time`.
//! 5. Threads: `intake`, `overlay`, `forgettable` with `books`, `directory`, `sync`, `replica`.
//! 6. Opening a directory: `recovery`, `folder_access`, `member_files`, `member_dir`,
//!    `single_member`.
//! 7. Access to a running member: `handle`, `http`, `http_server`, `access`.
//! 8. Starting and stopping: `start`, `launch`, and then `compat` and `testing`.
//!
//! Invariants:
//! - One thread owns the replica.
//! - An output that follows a save is not executed until that save is durable (see `machine`).

#[doc(hidden)]
pub mod access;
#[doc(hidden)]
pub mod books;
mod clock;
mod compat;
pub mod config;
#[doc(hidden)]
pub mod contacts;
mod directory;
mod engine_name;
mod error;
#[doc(hidden)]
pub mod folder_access;
#[doc(hidden)]
pub mod forgettable;
mod handle;
mod held_states;
mod http;
mod http_server;
mod identity;
pub mod init;
mod intake;
#[doc(hidden)]
pub mod jobs;
pub mod keys;
mod launch;
mod links;
#[doc(hidden)]
pub mod member_dir;
mod member_files;
mod messages;
mod open_files;
mod outbound;
#[doc(hidden)]
pub mod overlay;
mod peers;
mod predecessor_state;
mod progress;
#[doc(hidden)]
pub mod recovery;
mod removal;
mod replica;
#[doc(hidden)]
pub mod replication;
pub mod selftest;
#[doc(hidden)]
pub mod shell_quoting;
mod signals;
#[cfg(any(test, feature = "lab"))]
mod single_member;
mod spawner;
mod start;
mod status;
#[doc(hidden)]
pub mod store;
mod sync;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod timers;
#[doc(hidden)]
pub mod trusted_time;
mod unverified_vote;
#[doc(hidden)]
pub mod upgrade_files;
mod usage_history;
mod wakeup;

pub use self::compat::HttpSettings;
#[allow(deprecated)]
pub use self::compat::{Carried, CarriedError};
pub use self::config::{Config, Neighbours, Observer, Resources, Timing};
pub use self::engine_name::is_engine_name;
pub use self::error::{GenesisFile, NodeError, ReplayError, RootError, Unusable};
pub use self::handle::Handle;
#[doc(hidden)]
pub use self::http::audit_log::AuditLog;
#[doc(hidden)]
pub use self::http::process_metrics::encode_with_process;
#[doc(hidden)]
pub use self::http_server::HttpServer;
pub use self::intake::pending_replies::{Promise, Refused, Settled, Settlement};
pub use self::launch::{Launch, run};
pub use self::member_files::{Options, read_genesis};
pub use self::predecessor_state::{PredecessorState, PredecessorStateError};
pub use self::progress::Progress;
#[doc(hidden)]
pub use self::signals::outlive_hangups;
#[cfg(any(test, feature = "lab"))]
pub use self::single_member::order_alone;
pub use self::start::{Node, check_member};
pub use self::status::Tip;
pub use self::store::proofs::Certified;

#[cfg(test)]
mod tests;
