//! Runs the asynchronous part of a command.

use tokio::runtime::{Builder, Runtime};

use crate::shell::failure::{ErrorName, Failure};

/// Runs the future `act` to completion on a new Tokio runtime.
pub fn on_runtime<T>(act: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    runtime()?.block_on(act)
}

pub(crate) fn runtime() -> Result<Runtime, Failure> {
    let built = Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build();
    built.map_err(|error| {
        Failure::refused(
            ErrorName::SystemError,
            format!("cannot start the worker threads: {error}"),
            "raise the limits on threads and open files (`ulimit -u` and `ulimit -n`)",
        )
    })
}
