//! Runs a member's HTTP server as a task.
//!
//! The functions that serve HTTP are generic and asynchronous, so they are compiled in the crate
//! that calls them. They are called here because the command-line crate is less optimised.

use std::sync::Arc;
use std::time::Duration;

use consortium_api::{HostSwitch, Limits, serve_from_start};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// A running HTTP server, which begins to shut down when it is dropped.
pub struct HttpServer {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl HttpServer {
    /// Serves HTTP on the current Tokio runtime. `idle` is the timeout for idle connections.
    pub fn spawn(listener: TcpListener, host_switch: Arc<HostSwitch>, idle: Duration) -> Self {
        let (stop, stopped) = oneshot::channel();
        let until = async move { stopped.await.unwrap_or_default() };
        let limits = Limits {
            idle,
            ..Limits::default()
        };
        let task = tokio::spawn(serve_from_start(listener, host_switch, limits, until));
        Self { stop, task }
    }

    /// Shuts the server down and waits for it.
    pub async fn stop(self) {
        drop(self.stop);
        if let Err(error) = self.task.await {
            tracing::error!(%error, "the HTTP server task failed");
        }
    }
}
