//! Waits for the signals that stop a long-running command.

use std::io;

use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::shell::failure::{ErrorName, Failure};

/// The exit status by which a shell reports SIGTERM.
const TERMINATED: i32 = 143;

/// Listeners for SIGINT and SIGTERM, which request a clean shutdown.
pub struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

impl Signals {
    /// Starts to catch the signals.
    pub fn listen() -> Result<Self, Failure> {
        let listen = |kind| signal(kind).map_err(cannot_listen);
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
        })
    }

    /// Waits for either signal.
    pub async fn any(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

/// Lets both signals end a command that needs no clean shutdown, even as the first process of a
/// container, to which the kernel delivers only the signals that it handles.
#[expect(
    clippy::disallowed_methods,
    reason = "it does what the signal does to any other process"
)]
pub(crate) fn end_on_signal() -> Result<(), Failure> {
    if std::process::id() != 1 {
        return Ok(());
    }

    let runtime = Builder::new_current_thread().enable_io().build();
    let runtime = runtime.map_err(cannot_listen)?;
    let mut signals = runtime.block_on(async { Signals::listen() })?;
    std::thread::spawn(move || {
        runtime.block_on(signals.any());
        std::process::exit(TERMINATED);
    });
    Ok(())
}

fn cannot_listen(error: io::Error) -> Failure {
    Failure::refused(
        ErrorName::SystemError,
        format!("cannot install a signal handler: {error}"),
        "",
    )
}
