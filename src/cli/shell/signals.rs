//! Waits for the signals that stop a long-running command.

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::cli::shell::failure::Failure;

/// Listeners for SIGINT and SIGTERM, which request a clean shutdown.
pub(crate) struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    pub(crate) fn listen() -> Result<Self, Failure> {
        let listen = |kind| {
            signal(kind).map_err(|error| {
                Failure::refused(format!("cannot install a signal handler: {error}"), "")
            })
        };
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
        })
    }

    /// Waits for either signal.
    pub(crate) async fn any(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}
