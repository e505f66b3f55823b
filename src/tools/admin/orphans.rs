//! Reaps zombie processes if the member is PID 1 of a container.
//!
//! The kernel makes PID 1 the parent of every orphan, and each one stays in the process table until
//! its parent waits for it.

use rustix::process::{WaitOptions, wait};
use tokio::signal::unix::{SignalKind, signal};

/// Starts reaping orphans if this process is PID 1. It must be called on a Tokio runtime. A command
/// that waits for its own children must not call it, because the reaper would take their exit
/// statuses.
pub fn reap_orphans() {
    if std::process::id() != 1 {
        return;
    }

    let mut ends = match signal(SignalKind::child()) {
        Ok(ends) => ends,
        Err(error) => {
            return tracing::warn!(
                %error, "cannot watch for SIGCHLD, so orphaned processes will not be reaped"
            );
        }
    };

    tokio::spawn(async move {
        while ends.recv().await.is_some() {
            // Signals coalesce, so several processes may have exited.
            while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        }
    });
}
