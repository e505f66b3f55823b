//! Handles the Unix signals that a member receives.

use tokio::signal::unix::{SignalKind, signal};

/// Ignores SIGHUP from now on, so that neither a closing terminal nor an attempt to reload the
/// settings stops the member. Must be called within a Tokio runtime.
pub fn outlive_hangups() {
    let mut hangups = match signal(SignalKind::hangup()) {
        Ok(hangups) => hangups,
        Err(error) => {
            return tracing::warn!(
                %error,
                "could not install a SIGHUP handler, so this member will exit if it receives SIGHUP"
            );
        }
    };
    tokio::spawn(async move {
        while hangups.recv().await.is_some() {
            tracing::info!("ignoring SIGHUP; restart the member to reload its settings");
        }
    });
}

/// Waits for SIGTERM or SIGINT.
pub(crate) async fn signalled() {
    let signals = signal(SignalKind::terminate()).and_then(|terminate| {
        let interrupt = signal(SignalKind::interrupt())?;
        Ok((terminate, interrupt))
    });
    match signals {
        Err(error) => {
            tracing::warn!(%error, "could not install handlers for SIGTERM and SIGINT");
            std::future::pending().await
        }
        Ok((mut terminate, mut interrupt)) => tokio::select! {
            _ = terminate.recv() => tracing::info!("SIGTERM: shutting down"),
            _ = interrupt.recv() => tracing::info!("SIGINT: shutting down"),
        },
    }
}
