//! Remembers the open sessions of this process, so that they can vouch for their server.
//!
//! Testing a pooler's mode and asking why a session is silent both take a further connection, which
//! a small pool does not have. Another open session with the same server answers both questions.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, Weak};

use consortium_client::unstable::lock;

use super::{Address, Connection};

/// The sessions that were opened with one address or its clones.
#[derive(Clone, Default)]
pub(super) struct Siblings(Arc<Mutex<Vec<Sibling>>>);

struct Sibling {
    server: String,
    connection: Weak<Connection>,
}

impl Siblings {
    /// Adds a connection with the single host of `address`, once its pooler has been checked.
    pub(super) fn add(&self, address: &Address, connection: &Arc<Connection>) {
        let mut all = lock(&self.0);
        all.retain(|sibling| sibling.connection.strong_count() > 0);
        all.push(Sibling {
            server: server_of(address),
            connection: Arc::downgrade(connection),
        });
    }

    pub(super) fn has_session_with(&self, address: &Address) -> bool {
        !self.connections(address).is_empty()
    }

    /// Returns a value that changes whenever a session with this host reads or writes.
    pub(super) fn transfers(&self, address: &Address) -> Vec<u64> {
        let count = |connection: &Arc<Connection>| connection.transfers.load(Ordering::Relaxed);
        self.connections(address).iter().map(count).collect()
    }

    fn connections(&self, address: &Address) -> Vec<Arc<Connection>> {
        let server = server_of(address);
        lock(&self.0)
            .iter()
            .filter(|sibling| sibling.server == server)
            .filter_map(|sibling| sibling.connection.upgrade())
            .filter(|connection| !connection.client.is_closed())
            .collect()
    }
}

fn server_of(address: &Address) -> String {
    let host = address.get("hostaddr").unwrap_or(address.host());
    format!("{host}:{}", address.port)
}
