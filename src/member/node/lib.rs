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
//! - Only one thread at a time runs the replica. Enforced by `Turns`.
//! - An output that follows a save is not executed until that save is durable (see `machine`).
//!   Enforced by `SaveBarrier`.

#[doc(hidden)]
pub mod access;
#[doc(hidden)]
pub mod clock;
mod directory;
mod forgettable;
mod handle;
mod http;
mod intake;
#[doc(hidden)]
pub mod jobs;
#[doc(hidden)]
pub mod overlay;
mod peers;
mod recovery;
mod replica;
mod start;
mod status;
mod sync;
mod threads;

pub use self::handle::Handle;
#[doc(hidden)]
pub use self::http::audit_log::AuditLog;
#[doc(hidden)]
pub use self::http::process_metrics::encode_with_process;
#[doc(hidden)]
pub use self::http::server::HttpServer;
pub use self::intake::pending_replies::{Promise, Refused, Settled, Settlement};
pub use self::start::launch::{Launch, run};
pub use self::start::member_files::Options;
#[doc(hidden)]
pub use self::start::signals::outlive_hangups;
#[cfg(any(test, feature = "lab"))]
pub use self::start::single_member::order_alone;
pub use self::start::{Node, check_member};
pub use self::status::progress::Progress;

#[cfg(test)]
mod tests;
