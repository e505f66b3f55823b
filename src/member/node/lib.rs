//! A member as a process, which drives the replica with real disks, sockets, threads and clocks.
//!
//! [`run`] runs the member in a directory together with its HTTP API. [`Node::start`] starts one
//! without HTTP, and a [`Handle`] gives access to it. The files in that directory are defined in
//! [`consortium_datadir`], and this crate has only what a running member needs.
//!
//! A module imports only from the modules above it in this table:
//!
//! | Module | Subject |
//! |---|---|
//! | `threads` | The list of threads, and the messages and queues between them |
//! | `peers` | Which peers the member connects to, and how it treats removed members |
//! | `status` | What the threads publish about the member, and the progress of its startup |
//! | `clock` | The monotonic clock, timers, and the check that the date is plausible |
//! | `jobs` | The reports of `share`, `apply`, `archive` and `deliver` |
//! | `intake` | Verifying frames and submissions, and the clients that wait for a result |
//! | `overlay` | The files and the thread of the gossip overlay |
//! | `forgettable` | Storing, fetching and erasing forgettable values |
//! | `directory` | The members' API addresses, and the scopes of their clients |
//! | `current` | Waiting for current reads, and signing and relaying their attestations |
//! | `sync` | Fetching a checkpoint, and serving stored data to other members |
//! | `replica` | The driver of the replica, and the threads that execute its outputs |
//! | `recovery` | Rebuilding the state from the data directory at startup |
//! | `handle` | The in-process interface to a running member, and the traits for its [`services`] |
//! | `access` | The certificate and the tokens that protect the HTTP API |
//! | `http` | The responses of the HTTP API, including health checks and metrics |
//! | `start` | Checking the member's files, starting its threads, and shutting down |
//!
//! Invariants:
//! - Only one thread runs the replica at a time. The threads that bring inputs take turns with the
//!   `replica` thread. Enforced by `Turns`.
//! - An output that follows a save is not executed until that save is durable (see `machine`).
//!   Only bulk messages are exempt. Enforced by `SaveBarrier`.

pub mod access;
pub mod clock;
mod current;
mod directory;
pub mod forgettable;
mod handle;
mod http;
mod intake;
pub mod jobs;
pub mod overlay;
mod peers;
mod recovery;
mod replica;
mod start;
mod status;
mod sync;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod threads;

pub use self::current::frame::fuzz_attestation_frame;
pub use self::handle::{Handle, services};
pub use self::http::audit_log::AuditLog;
pub use self::http::problems::problems_in_directory;
pub use self::http::process_metrics::encode_with_process;
pub use self::http::server::HttpServer;
pub use self::intake::pending_replies::{Promise, Refused, Settled, Settlement};
pub use self::start::launch::{Launch, run};
pub use self::start::member_files::Options;
pub use self::start::signals::outlive_hangups;
pub use self::start::{Node, check_member};
pub use self::status::progress::Progress;

#[cfg(test)]
mod tests;
