//! Reaps dead processes where a member is the first process of its container.
//!
//! Source: wait(2), pid_namespaces(7). Holds: where the system refuses, the member only logs it and
//! goes on. Elsewhere: the member (`start`), its signals (`dev`, `node`).

use rustix::process::{WaitOptions, wait};
use tokio::signal::unix::{SignalKind, signal};

/// What filters of the log call this module, wherever it stands.
const LOG_TARGET: &str = "consortium::cli::process";

/// Waits for the processes that the system leaves to this one where it is the first of its
/// container. To be called on a runtime, and never where children are waited for one by one.
pub(crate) fn bury_orphans() {
    if std::process::id() != 1 {
        return;
    }
    let mut ends = match signal(SignalKind::child()) {
        Ok(ends) => ends,
        Err(error) => {
            return tracing::warn!(
                target: LOG_TARGET,
                %error, "cannot watch for SIGCHLD, so orphaned processes will not be reaped"
            );
        }
    };
    tokio::spawn(async move {
        while ends.recv().await.is_some() {
            // One signal may stand for several of them.
            while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        }
    });
}
