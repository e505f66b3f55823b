//! Resolves a peer's `host:port` to addresses, in the order that the system's resolver prefers.
//!
//! `getaddrinfo` blocks for as long as the name servers take and cannot be cancelled, so it runs on
//! a separate thread. If a caller stops waiting, its next attempt joins the lookup that is still
//! running. This keeps a slow name server from accumulating threads.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use tokio::task::{JoinHandle, spawn_blocking};

/// A function that resolves `host:port`. It may block.
pub(super) type LookUp = Arc<dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync>;

/// Returns the system's resolver.
pub(super) fn system_resolver() -> LookUp {
    Arc::new(|name| Ok(name.to_socket_addrs()?.collect()))
}

/// The lookups of one dialer.
pub(super) struct Resolver {
    look_up: LookUp,
    pending: Option<PendingLookup>,
}

/// A lookup whose result has not been collected.
struct PendingLookup {
    name: String,
    task: JoinHandle<io::Result<Vec<SocketAddr>>>,
}

impl Resolver {
    pub(super) fn new(look_up: LookUp) -> Self {
        Self {
            look_up,
            pending: None,
        }
    }

    /// Resolves `name`. If the future is dropped, the next call resumes the same lookup.
    ///
    /// Fails if the name is unknown or no name server can be reached.
    pub(super) async fn find(&mut self, name: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = name.parse() {
            return Ok(vec![address]);
        }

        // A lookup that finished while nobody was waiting may be stale, so it is not reused.
        self.pending
            .take_if(|pending| pending.name != name || pending.task.is_finished());
        let pending = self.pending.get_or_insert_with(|| {
            let look_up = Arc::clone(&self.look_up);
            let owned_name = name.to_owned();
            PendingLookup {
                name: name.to_owned(),
                task: spawn_blocking(move || look_up(&owned_name)),
            }
        });

        let found = (&mut pending.task).await;
        self.pending = None;
        found.unwrap_or_else(|_| Err(io::Error::other("the name lookup was interrupted")))
    }
}
