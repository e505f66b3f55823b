//! Measures a running ledger, or an etcd cluster for comparison, under load from the outside.
//!
//! The system is warmed up and then measured with an open or a closed loop (Schroeder et al., "Open
//! Versus Closed", 2006). A ledger's transactions are read back afterwards, to check that every
//! acknowledged one executed exactly once.
//!
//! The measuring functions return boxed futures, so that they are compiled in this crate. An `async
//! fn` would be compiled in the command-line crate, which is not optimised enough to generate load.

#![expect(missing_docs, reason = "only the command line uses this crate")]

mod error;
pub mod etcd;
mod etcd_client;
mod ledger;
mod load;
mod profile;
pub mod report;
mod resource_usage;
mod temp_dir;
mod threads;

pub use self::error::BenchError;
pub use self::ledger::Ledger;
pub use self::load::{Load, Pace, Progress, SIZE_BYTES_MIN};
pub use self::profile::{Profile, Step};
pub use self::temp_dir::TempDir;
