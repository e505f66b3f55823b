//! Finds out whether the commit of a streamed transaction is complete.
//!
//! The server streams a transaction as soon as its commit record is on the local disk. The commit
//! may then still be waiting for a synchronous standby, and a failover would discard it. Queries
//! see the transaction only after that wait, so we share it only once a snapshot includes it. One
//! snapshot serves all transactions before it, so a backlog costs few queries.

use tokio_postgres::Client;

use super::super::Halt;

/// The transactions that had finished at one moment. As in the stream, their IDs have 32 bits and
/// wrap around, so a snapshot must not be kept for long.
pub(super) struct Snapshot {
    next_xid: u32,
    running: Vec<u32>,
}

impl Snapshot {
    pub(super) async fn take(client: &Client) -> Result<Self, Halt> {
        let ask = "SELECT pg_snapshot_xmax(s)::text::int8, \
            ARRAY(SELECT pg_snapshot_xip(s)::text::int8) FROM pg_current_snapshot() s";
        let row = client.query_typed_one(ask, &[]).await?;
        let running = row.get::<_, Vec<i64>>(1).into_iter();
        Ok(Self {
            next_xid: row.get::<_, i64>(0) as u32,
            running: running.map(|xid| xid as u32).collect(),
        })
    }

    pub(super) fn includes(&self, xid: u32) -> bool {
        xid.wrapping_sub(self.next_xid).cast_signed() < 0 && !self.running.contains(&xid)
    }
}

#[cfg(test)]
mod tests {
    use super::Snapshot;

    #[test]
    fn a_snapshot_includes_the_finished_transactions_across_a_wraparound() {
        let snapshot = Snapshot {
            next_xid: 6,
            running: vec![u32::MAX, 4],
        };
        let included = [u32::MAX - 1, u32::MAX, 4, 5, 6, 7].map(|xid| snapshot.includes(xid));
        assert_eq!(included, [true, false, false, true, false, false]);
    }
}
