//! Keeps the closed records in the lists as a restart of the desk would find them.
//!
//! No transaction shows that the members have dropped the records of a closing, or that one of them
//! has begun to serve its book. The desk therefore asks. Its own feed reports nothing, because the
//! records are unchanged, and a program that has stored them should keep them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use consortium_client::Client;
use consortium_client::unstable::{Meaning, News, meaning};
use consortium_records::Phase;
use tokio::time::{Instant, sleep};

use super::Mirror;
use super::copy::LocalCopy;
use crate::problem::Problem;

/// The pause between two reviews while transactions arrive, and while none do.
const PAUSE: Duration = Duration::from_secs(3);
const IDLE_PAUSE: Duration = Duration::from_secs(30);
/// Each known closing adds this to the pause, because a review lists them all.
const PAUSE_PER_CLOSING: Duration = Duration::from_millis(10);

/// The closings whose records the members have begun to drop.
#[derive(Default)]
pub(super) struct Closings {
    phases: BTreeMap<Bytes, Phase>,
    /// The prefixes of the closings in any phase.
    frozen: BTreeSet<Bytes>,
    /// The number of transactions in the state that was asked.
    sequence: u64,
}

impl Mirror {
    /// Returns whether a closing had frozen `key` at the last review.
    pub(crate) fn is_frozen(&self, key: &Bytes) -> bool {
        let copy = self.read();
        let nearest = copy.frozen.range::<Bytes, _>(..=key).next_back();
        nearest.is_some_and(|prefix| key.starts_with(prefix))
    }
}

impl LocalCopy {
    /// Returns the prefixes that closings had frozen at the last review.
    pub(crate) fn frozen_prefixes(&self) -> &BTreeSet<Bytes> {
        &self.frozen
    }
}

impl Closings {
    /// Returns the closings that the first listings will reflect. If they cannot be read, the first
    /// review lists their records again.
    pub(super) async fn before_loading(client: &Client) -> Self {
        Self::read(client).await.unwrap_or_default()
    }

    /// Returns the prefixes, if they are from a state with the transactions below `sequence`.
    pub(super) fn prefixes_since(&self, sequence: u64) -> Option<Vec<Bytes>> {
        (self.sequence >= sequence).then(|| self.phases.keys().cloned().collect())
    }

    async fn read(client: &Client) -> Result<Self, Problem> {
        let mut found = Self::default();
        let mut next = Some(Box::pin(client.closings("")).await?);
        while let Some(page) = next {
            for closing in &page.answer.closings {
                let prefix = Bytes::copy_from_slice(&closing.prefix);
                found.frozen.insert(prefix.clone());
                if meaning(News::Closing(closing.phase)) == Meaning::Closed {
                    found.phases.insert(prefix, closing.phase);
                }
            }
            found.sequence = page.sequence;
            next = Box::pin(client.next_page(&page)).await?;
        }
        Ok(found)
    }

    pub(super) async fn follow(mut self, mirror: &Mirror, client: &Client) -> ! {
        mirror.write().frozen = std::mem::take(&mut self.frozen);
        let mut retried_at = Instant::now();
        let mut round = 0;
        loop {
            sleep(PAUSE + PAUSE_PER_CLOSING * self.phases.len() as u32).await;
            if retried_at.elapsed() >= IDLE_PAUSE {
                self.retry_book(round, mirror);
                retried_at = Instant::now();
                round += 1;
            } else if mirror.read().next_sequence <= self.sequence {
                continue;
            }

            // The next round repeats what has failed, and the health check notices an outage.
            if let Ok(found) = Self::read(client).await {
                self.review(found, mirror).await;
            }
        }
    }

    /// Makes the next review ask for one of the books that no member has served. They take turns.
    fn retry_book(&mut self, round: usize, mirror: &Mirror) {
        let mut lacking = Vec::from_iter(self.phases.keys().cloned());
        lacking.retain(|prefix| {
            mirror
                .last_known_row(prefix)
                .is_some_and(|row| row.is_closed_prefix())
        });
        if !lacking.is_empty() {
            self.phases.remove(&lacking[round % lacking.len()]);
        }
    }

    async fn review(&mut self, found: Self, mirror: &Mirror) {
        // A write from before the closing would otherwise bring its record back.
        mirror
            .until(|copy| copy.next_sequence >= found.sequence)
            .await;
        self.sequence = found.sequence;
        mirror.write().frozen = found.frozen;

        for (prefix, phase) in found.phases {
            if self.phases.get(&prefix) == Some(&phase) {
                continue;
            }

            let _turn = mirror.turn.lock().await;
            mirror.write().reload(&prefix, None);
            mirror.load_requests.notify_one();
            self.phases.insert(prefix, phase);
        }
    }
}
