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
pub(super) fn by_system() -> LookUp {
    Arc::new(|name| Ok(name.to_socket_addrs()?.collect()))
}

/// The lookups of one dialer.
pub(super) struct Names {
    look_up: LookUp,
    /// The name and task of a lookup whose result has not been collected.
    under_way: Option<(String, JoinHandle<io::Result<Vec<SocketAddr>>>)>,
}

impl Names {
    pub(super) fn new(look_up: LookUp) -> Self {
        let under_way = None;
        Self { look_up, under_way }
    }

    /// Resolves `name`. If the future is dropped, the next call resumes the same lookup.
    ///
    /// Fails if the name is unknown or no name server can be reached.
    pub(super) async fn find(&mut self, name: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = name.parse() {
            return Ok(vec![address]);
        }
        // A lookup that finished while nobody was waiting may be stale, so it is not reused.
        let is_of_use =
            |(of, task): &(String, JoinHandle<_>)| of.as_str() == name && !task.is_finished();
        let (_, task) = match self.under_way.take().filter(is_of_use) {
            Some(under_way) => self.under_way.insert(under_way),
            None => {
                let (look_up, asked) = (Arc::clone(&self.look_up), name.to_owned());
                let task = spawn_blocking(move || look_up(&asked));
                self.under_way.insert((name.to_owned(), task))
            }
        };
        let found = task.await;
        self.under_way = None;
        found.unwrap_or_else(|_| Err(io::Error::other("the name lookup was interrupted")))
    }
}
