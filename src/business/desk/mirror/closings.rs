//! Keeps the closed records in the lists as a restart of the desk would find them.
//!
//! No transaction shows that the members have dropped the records of a closing, or that one of them
//! has begun to serve its book. The desk therefore asks. Its own feed reports nothing, because the
//! records are unchanged, and a program that has stored them should keep them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use consortium_client::Client;
use consortium_client::entries::{Content, Entries};
use consortium_client::unstable::{Meaning, News, meaning};
use consortium_records::Phase;
use consortium_rulebook::{Rulebook, Space};
use tokio::time::{Instant, sleep};

use super::Mirror;
use super::copy::LocalCopy;
use super::table::{KeyRange, Table};
use crate::problem::Problem;
use crate::spaces::is_under;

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
        is_under(&self.read().frozen, key)
    }
}

impl LocalCopy {
    /// Returns the prefixes that closings had frozen at the last review.
    pub(crate) fn frozen_prefixes(&self) -> &BTreeSet<Bytes> {
        &self.frozen
    }

    /// Returns a sentence for each space with open records that cannot be checked, and whose rules
    /// read a book that no member serves.
    pub(crate) fn missing_books(&self) -> BTreeSet<String> {
        let mut findings = BTreeSet::new();
        let Some(rulebook) = &self.rulebook.parsed else {
            return findings;
        };

        let closed = Vec::from_iter(self.tables.values().flat_map(Table::closed_prefixes));
        for space in rulebook.spaces() {
            if let Some(prefix) = closed
                .iter()
                .find(|prefix| may_need(rulebook, space, prefix))
                && let Some(table) = self.tables.get(&space.name)
                && table.rows(KeyRange::default()).any(|row| row.is_unchecked)
            {
                findings.insert(format!(
                    "some records of '{}' cannot be checked, because no member serves closed \
                     books such as '{}'. Check the `archive` jobs of the members",
                    space.name,
                    prefix.escape_ascii()
                ));
            }
        }
        findings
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
        let entries = client.entries();
        let mut reviewed_at = Instant::now();
        let mut round = 0;
        loop {
            sleep(PAUSE + PAUSE_PER_CLOSING * self.phases.len() as u32).await;
            round += 1;
            let has_new_book = Box::pin(self.retry_books(round, mirror, &entries)).await;
            let has_new_transactions = mirror.read().next_sequence > self.sequence;
            if !has_new_book && !has_new_transactions && reviewed_at.elapsed() < IDLE_PAUSE {
                continue;
            }
            reviewed_at = Instant::now();

            // The next round repeats what has failed, and the health check notices an outage.
            if let Ok(found) = Self::read(client).await {
                self.review(found, mirror).await;
            }
        }
    }

    /// Asks for one of the books that no member has served, which take turns. If it is served now,
    /// makes the next review list them all, because they usually come from the same archive.
    async fn retry_books(&mut self, round: usize, mirror: &Mirror, entries: &Entries) -> bool {
        let mut lacking = Vec::from_iter(self.phases.keys().cloned());
        lacking.retain(|prefix| {
            mirror
                .last_known_row(prefix)
                .is_some_and(|row| row.is_closed_prefix())
        });
        if lacking.is_empty() || !is_served(&lacking[round % lacking.len()], entries).await {
            return false;
        }

        for prefix in &lacking {
            self.phases.remove(prefix);
        }
        true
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

/// Returns whether a member serves the closed records under `prefix`.
async fn is_served(prefix: &Bytes, entries: &Entries) -> bool {
    let Ok(mut listing) = entries.list(prefix).await else {
        return false;
    };
    let first = listing.next().await;
    first.is_ok_and(|first| first.is_none_or(|entry| entry.content != Content::Closed))
}

/// Returns whether a private rule of `space` may need records under the closed `prefix`.
fn may_need(rulebook: &Rulebook, space: &Space, prefix: &[u8]) -> bool {
    let mut totals = rulebook.totals();
    let is_added_up =
        totals.any(|total| total.is_private && prefix.starts_with(&total.total.source));

    space
        .private_rules
        .iter()
        .any(|rule| is_added_up && rule.reads_total() || rule.fields_under(prefix).next().is_some())
}
