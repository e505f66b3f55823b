//! Notices that the desk's writes do not reach the ledger, although it may still be able to read.
//!
//! A load balancer sends an unhealthy desk no further write that could show its recovery. After a
//! failure, the desk therefore sends empty transactions until the ledger has confirmed one.

use std::time::Duration;

use consortium_client::entries::Error;
use consortium_records::Transaction;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::desk::Desk;

/// The pause before each empty transaction, which bounds the blocks that failures can cause.
const PROBE_PAUSE: Duration = Duration::from_secs(5);

/// The start of the first write that has failed since the ledger last answered one.
#[derive(Default)]
pub(crate) struct Unconfirmed(watch::Sender<Option<Instant>>);

impl Unconfirmed {
    pub(crate) fn age(&self) -> Duration {
        self.0
            .borrow()
            .map_or(Duration::ZERO, |since| since.elapsed())
    }

    pub(super) fn on_failure(&self, began_at: Instant) {
        self.0
            .send_modify(|since| *since = since.or(Some(began_at)));
    }

    pub(super) fn on_verdict(&self) {
        self.0.send_if_modified(|since| since.take().is_some());
    }
}

impl Desk {
    pub(crate) async fn keep_confirming_writes(&self) -> ! {
        let mut since = self.unconfirmed.0.subscribe();
        loop {
            since.wait_for(Option::is_some).await.ok();
            sleep(PROBE_PAUSE).await;

            let written = self.entries.transact(Transaction::default()).await;
            if matches!(written, Ok(_) | Err(Error::Rejected { .. })) {
                self.unconfirmed.on_verdict();
            }
        }
    }
}
