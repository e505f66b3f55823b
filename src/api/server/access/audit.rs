//! Logs the writes and the rejected requests of each credential.
//!
//! Formatting and writing a log line for each transaction would be a noticeable part of its cost.
//! A request therefore only appends its sequence numbers to a list, and another thread logs one
//! line for each credential, address and client key. Rejections are logged at once, but at a
//! limited rate, because anybody can cause them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use consortium_crypto::PublicKey;
use tracing::{info, warn};

use super::grant::Grant;
use super::lock;
use super::rate::Rate;

/// If this many transactions are waiting to be logged, the request that adds more logs them itself.
const PENDING_MAX: usize = 16_384;
/// The maximum number of transactions in one line, which keeps it within the limits of syslog.
const LINE_TRANSACTIONS_MAX: usize = 256;
/// The number of rejections that are logged in a row, for each credential and for all unknown
/// callers together.
const REJECTIONS_BURST: u32 = 100;
/// After a burst, one rejection is logged per second.
const REJECTION_INTERVAL_NS: u64 = 1_000_000_000;
/// The interval between the lines that count the rejections that were not logged.
const SUMMARY_INTERVAL_NS: u64 = 10_000_000_000;

pub(super) fn rejection_rate() -> Rate {
    Rate::new(REJECTION_INTERVAL_NS, REJECTIONS_BURST)
}

/// The name of a credential, the address of its caller, and the key that signed.
type Submitter = (Arc<str>, IpAddr, PublicKey);

pub(super) struct Audit {
    pending: Mutex<Vec<(Submitter, u64)>>,
    /// Limits the log lines about callers without a known credential.
    strangers: Rate,
    /// The number of rejections that were not logged since the last summary.
    omitted: AtomicU64,
    summaries: Rate,
}

impl Default for Audit {
    fn default() -> Self {
        Self {
            pending: Mutex::default(),
            strangers: rejection_rate(),
            omitted: AtomicU64::new(0),
            summaries: Rate::new(SUMMARY_INTERVAL_NS, 1),
        }
    }
}

impl Audit {
    pub(super) fn submitted(
        &self,
        token: &Arc<str>,
        from: IpAddr,
        client: PublicKey,
        sequences: impl Iterator<Item = u64>,
    ) {
        let mut pending = lock(&self.pending);
        pending.extend(sequences.map(|sequence| ((Arc::clone(token), from, client), sequence)));

        if pending.len() >= PENDING_MAX {
            drop(pending);
            self.flush();
        }
    }

    pub(super) fn rejected(&self, grant: Option<&Grant>, from: IpAddr, request: &str, why: &str) {
        let rate = grant.map_or(&self.strangers, |grant| &grant.rejections);
        if rate.take().is_ok() {
            let token = grant.map_or("-", |grant| &grant.name);
            warn!(%token, %from, "rejected {request}: {why}");
        } else {
            self.omitted.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(super) fn flush(&self) {
        let pending = std::mem::take(&mut *lock(&self.pending));
        let mut by_submitter: BTreeMap<Submitter, Vec<u64>> = BTreeMap::new();
        for (submitter, sequence) in pending {
            by_submitter.entry(submitter).or_default().push(sequence);
        }

        for ((token, from, client), all) in by_submitter {
            for sequences in all.chunks(LINE_TRANSACTIONS_MAX) {
                info!(%token, %from, %client, ?sequences, "received transactions");
            }
        }

        if self.omitted.load(Ordering::Relaxed) > 0 && self.summaries.take().is_ok() {
            let count = self.omitted.swap(0, Ordering::Relaxed);
            warn!(count, "more requests were rejected than could be logged");
        }
    }
}

pub(super) fn wrote(token: &str, from: IpAddr, what: &str) {
    info!(%token, %from, "{what}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strangers_cannot_fill_the_log() {
        let audit = Audit {
            strangers: Rate::new(3_600 * REJECTION_INTERVAL_NS, 3),
            ..Audit::default()
        };
        for _ in 0..10 {
            audit.rejected(None, [127, 0, 0, 1].into(), "GET /metrics", "no token");
        }
        assert_eq!(audit.omitted.load(Ordering::Relaxed), 7);
        audit.flush();
        assert_eq!(audit.omitted.load(Ordering::Relaxed), 0);
    }
}
