//! Recognises a connection pooler that lends one server session to several clients.
//!
//! Our settings, advisory locks and prepared statements last for a session. In a pooler's
//! transaction mode, they would stay behind for its other clients, and be missing from our own next
//! transaction. A proxy or a pooler in session mode is harmless.
//!
//! Invariants:
//! - The queries in this file change nothing in the sessions that run them. Tested by
//!   `a_pool_that_shares_sessions_is_refused_untouched_and_apply_works_in_session_mode`.

use tokio::io::{AsyncReadExt, duplex};
use tokio_postgres::Client;

use super::super::halt::Halt;
use super::stream::{Opened, ServerStream};
use super::{Address, connect, in_time, text_of};

/// How often each of two clients asks which server process it has.
const SAMPLES: usize = 4;

/// Returns the ID of the server process that runs this query.
pub(super) async fn process_id(client: &Client) -> Result<i32, Halt> {
    let text = text_of(client, "SELECT pg_catalog.pg_backend_pid()").await?;
    text.parse().map_err(Halt::passing)
}

/// Returns the process ID that the other end announced at login. A pooler invents one, because it
/// has to route requests to cancel a query.
async fn announced_process_id(client: &Client) -> Result<i32, Halt> {
    // `tokio-postgres` reveals the ID only in such a request, so we let it write one to memory.
    let (writer, mut request) = duplex(1024);
    let token = client.cancel_token();
    token
        .cancel_query_raw(ServerStream::plain(writer), Opened)
        .await?;

    let _length_and_code = request.read_u64().await?;
    Ok(request.read_i32().await?)
}

/// Fails unless `client` has the server process `process` to itself. Returns whether the connection
/// goes through a pooler or a similar proxy.
pub(super) async fn check(address: &Address, client: &Client, process: i32) -> Result<bool, Halt> {
    if announced_process_id(client).await? == process {
        return Ok(false);
    }

    // The pool may have no connection left for a second test.
    if address.siblings.has_session_with(address) {
        return Ok(true);
    }

    let mut ours = vec![process];
    let mut others = Vec::new();
    let sampled = in_time(address, async {
        let other = connect(address).await??;
        for _ in 0..SAMPLES {
            ours.push(process_id(client).await?);
            others.push(process_id(&other.client).await?);
        }
        Ok(())
    });
    sampled.await.map_err(|halt: Halt| {
        let why = halt.into_text();
        Halt::passing(format!(
            "cannot open a second session to find out the connection pooler's mode: {why}"
        ))
    })?;

    if is_shared(&ours, &others) {
        return Err(Halt::stop(
            "this address leads to a connection pooler in transaction or statement mode, whose \
             other clients would inherit our settings and locks. Nothing was changed",
            "connect directly to the server. For apply, a pool in session mode works too",
        ));
    }
    Ok(true)
}

/// Returns whether two clients that have seen these server processes lack sessions of their own.
fn is_shared(ours: &[i32], others: &[i32]) -> bool {
    let varies = |processes: &[i32]| processes.windows(2).any(|pair| pair[0] != pair[1]);
    varies(ours) || varies(others) || others.iter().any(|process| ours.contains(process))
}

#[cfg(test)]
mod tests {
    use super::is_shared;

    #[test]
    fn sessions_are_shared_if_a_process_changes_or_serves_both_clients() {
        assert!(!is_shared(&[1, 1, 1], &[2, 2]));
        assert!(is_shared(&[1, 1, 1], &[1, 1]));
        assert!(is_shared(&[1, 2, 2], &[3, 3]));
        assert!(is_shared(&[1, 1, 1], &[2, 3]));
    }
}
