//! Measures a running ledger, or an etcd cluster for comparison, under load from the outside.
//!
//! The system is warmed up and then measured with an open or a closed loop (Schroeder et al., "Open
//! Versus Closed", 2006). Afterwards, `audit` checks that every transaction that a ledger
//! acknowledged executed exactly once.
//!
//! The measuring functions return boxed futures, so that they are compiled in this crate. An `async
//! fn` would be compiled in the command-line crate, which is not optimised enough to generate load.

#![expect(missing_docs, reason = "only the command line uses this crate")]

mod audit;
mod clients;
mod cold;
mod error;
pub mod etcd;
mod etcd_client;
mod extension;
mod ledger;
mod load;
mod profile;
mod relay;
pub mod report;
mod resource_usage;
mod temp_dir;
mod threads;
mod workload;

use futures_util::future::LocalBoxFuture;

pub use self::cold::limit_cache;
pub use self::error::BenchError;
pub use self::extension::{Extension, Payment, Registration};
pub use self::ledger::{Flood, LedgerTarget, SubmitTo};
pub use self::load::{Load, Pace, Progress};
pub use self::profile::{Profile, Step};
pub use self::relay::Relay;
pub use self::temp_dir::TempDir;
pub use self::workload::{Keys, SIZE_BYTES_MIN};

/// Runs `future` and the tasks that it spawns on the calling thread. Measurements need this,
/// because waking another thread for each write would cost more than signing and verifying it.
pub fn block_on<T>(future: impl Future<Output = T>) -> Result<T, BenchError> {
    let mut output = None;
    run(Box::pin(async { output = Some(future.await) }))?;
    Ok(output.expect("the future should have completed"))
}

/// This function is not generic, so that the scheduler is compiled in this crate.
#[inline(never)]
fn run(future: LocalBoxFuture<'_, ()>) -> Result<(), BenchError> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().map_err(BenchError::System)?;
    runtime.block_on(future);
    Ok(())
}
