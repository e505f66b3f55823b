//! Closes a session whose connection has gone silent.
//!
//! After a failover, a proxy can keep a connection open without forwarding anything, which TCP
//! keepalives do not detect. A plain timeout would also end every slow statement. If a heartbeat
//! gets no response, we therefore ask the server on a new connection whether it is working for us.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::sleep;

use super::{Address, Connection, connect, in_time, text_of};

/// Together with two default connection timeouts, one for the question and one for trying the same
/// host again, these let us reach the next host within 30 seconds.
const HEARTBEAT_EVERY: Duration = Duration::from_secs(2);
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Identifies a server process in `pg_stat_activity`, also among those of other servers.
pub(super) const BACKEND: &str = "pg_catalog.concat(pid, ' ', extract(epoch FROM backend_start))";

/// Watches `connection` until it fails. `backend` is its value of [`BACKEND`].
pub(super) async fn watch(address: Address, connection: Arc<Connection>, backend: String) {
    loop {
        sleep(HEARTBEAT_EVERY).await;
        let is_alive = tokio::select! {
            biased;
            response = connection.client.check_connection() => {
                response.is_ok() || !connection.client.is_closed()
            }
            () = until_lost(&address, &connection, &backend) => false,
        };
        if !is_alive {
            return connection.task.abort();
        }
    }
}

/// Returns once nothing moves on `connection` although the server is not busy with its statement.
async fn until_lost(address: &Address, connection: &Connection, backend: &str) {
    let backend = postgres_protocol::escape::escape_literal(backend);
    let ours = format!("FROM pg_catalog.pg_stat_activity WHERE {BACKEND} = {backend}");
    let ask = format!("SELECT wait_event_type IS DISTINCT FROM 'Client' {ours}");
    let transfers = || connection.transfers.load(Ordering::Relaxed);

    loop {
        // Let the heartbeat leave first, so that it does not count as progress.
        tokio::task::yield_now().await;
        let before = transfers();
        sleep(SILENCE_MAX).await;
        if transfers() != before {
            continue;
        }

        let all_before = address.siblings.transfers(address);
        let is_lost = in_time(address, async {
            let other = match connect(address).await? {
                // A server that has no connection to spare can still be working for us.
                Err(error) if error.as_db_error().is_some() => return Ok(false),
                other => other?,
            };
            if text_of(&other.client, &ask).await? == "t" || transfers() != before {
                return Ok(false);
            }

            // If the process still exists, its locks would keep our next session out.
            let end = format!("SELECT pg_catalog.pg_terminate_backend(pid) {ours}");
            other.client.batch_execute(&end).await?;
            Ok(true)
        });

        // A pool that our own sessions have filled lets the question wait. The server is still
        // there if any of those sessions has made progress in the meantime.
        let are_all_silent = || address.siblings.transfers(address) == all_before;
        if is_lost.await.unwrap_or_else(|_| are_all_silent()) {
            return;
        }
    }
}
