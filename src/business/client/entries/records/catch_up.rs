//! Brings the history of a group up to date.
//!
//! The members count the writes to each group, so a reader knows how many versions it lacks. It
//! looks for them at the keys that it has written or followed, and after the last key that was
//! written. If it finds as many as were counted, it has them all, however it came by them.
//! Otherwise it lists the group's prefix, but still opens and checks only the new versions.
//!
//! Invariants:
//! - A write that relies on a private total fails if one of its records has changed since, because
//!   the sum is that of the state in which the counter was read. Enforced by `pending_total`.
//! - The records of another group never count, even if they share the prefix. Tested by
//!   `another_order_adds_nothing_to_a_total`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use consortium_committee::Height;
use consortium_engine_client::unstable::lock;
use consortium_records::unstable::incomplete_key_of;
use consortium_records::{LIMIT_MAX, Query, Range};
use consortium_rulebook::PrivateTotal;

use super::history::{GroupId, History, Mark, VERSIONS_MAX, id_of, sort, time_of};
use super::open::{Opening, stored_value};
use super::pass::Visit;
use super::rulebooks::Block;
use super::seen::CLOSED;
use crate::confidential::record_proof::has_counter;
use crate::entries::listing::PAGE_ITEMS;
use crate::entries::{Content, Entry, Error, QueryOptions};

pub(super) const TOO_MANY: &str = "a private total whose records have more than 400,000 versions";

/// The requests that a search may take beyond those that listing the group would.
const SPARE_PROBES: usize = 2;
/// The versions that a probe asks for beyond the missing ones, because older ones lie among them.
const SPARE_ITEMS: usize = 16;

/// A group's counter of writes in one state of the ledger.
#[derive(Clone, Copy)]
pub(super) struct Counter {
    pub(super) time_us: u64,
    height: Height,
    count: i128,
    pub(super) version: u64,
}

/// What one opening has read of a group.
#[derive(Default)]
struct Slot {
    visit: Option<Arc<Visit>>,
    /// The first reading of the counter, which defines the present for the opening.
    present: Option<Counter>,
    /// The time from which the group cannot be listed, and the reason.
    failure: Option<(u64, &'static str)>,
}

/// The groups that one opening has read. Several totals share one.
#[derive(Default)]
pub(super) struct Groups(Mutex<BTreeMap<GroupId, Arc<tokio::sync::Mutex<Slot>>>>);

/// Whether the counters with each mark were known to be complete in the state at each height.
#[derive(Default)]
pub(super) struct CompleteCounters(tokio::sync::Mutex<BTreeMap<(Bytes, Height), bool>>);

impl Groups {
    fn slot(&self, total: &PrivateTotal<'_>) -> Arc<tokio::sync::Mutex<Slot>> {
        Arc::clone(lock(&self.0).entry(id_of(total)).or_default())
    }

    /// Returns the groups whose present state has been read.
    pub(super) async fn present(&self) -> Vec<(GroupId, Arc<Visit>, Counter)> {
        let slots = lock(&self.0).clone();
        let mut groups = Vec::new();
        for (id, slot) in slots {
            let slot = slot.lock().await;
            if let (Some(visit), Some(counter)) = (&slot.visit, slot.present)
                && lock(&visit.history).until_us() >= counter.time_us
            {
                groups.push((id, Arc::clone(visit), counter));
            }
        }
        groups
    }
}

/// Returns whether the `record` at `key` refers to the record that has `total`.
pub(super) fn belongs_to(total: &PrivateTotal<'_>, key: &[u8], record: Option<&Bytes>) -> bool {
    let counter = total.declared.counter();
    let found = record.and_then(|json| counter.contribution(key, json));
    found.is_some_and(|(group, _)| group == total.group)
}

impl Opening {
    /// Returns the counter of the group of `total`, as this opening has first read it.
    pub(super) async fn present(&self, total: &PrivateTotal<'_>) -> Result<Counter, Error> {
        let slot = self.groups.slot(total);
        let mut slot = slot.lock().await;
        if let Some(counter) = slot.present {
            return Ok(counter);
        }

        let counter = self.read_counter(total).await?;
        slot.present = Some(counter);
        Ok(counter)
    }

    /// Returns the group of `total` with its history up to at least this time, or the reason why
    /// it cannot be listed. If the caller `needs_start`, the history does not begin with a base.
    #[crate::compiled_once]
    pub(super) async fn visit(
        &self,
        total: &PrivateTotal<'_>,
        time_us: u64,
        needs_start: bool,
    ) -> Result<Result<Arc<Visit>, &'static str>, Error> {
        let slot = self.groups.slot(total);
        let mut slot = slot.lock().await;
        let histories = &self.ledger.reader.histories;
        if slot.visit.is_none() {
            slot.visit = histories.get(&id_of(total)).map(Visit::of);
        }

        let mut known = slot.visit.clone();
        known.take_if(|visit| needs_start && visit.base.is_some());
        if let Some(visit) = &known
            && lock(&visit.history).until_us() >= time_us
        {
            return Ok(Ok(Arc::clone(visit)));
        }
        if let Some((since_us, reason)) = slot.failure
            && since_us <= time_us
        {
            return Ok(Err(reason));
        }

        // A first listing does without the counter, because most readers ask only once.
        let mut counter = None;
        if let Some(visit) = &known {
            let current = match slot.present {
                Some(present) if present.time_us >= time_us => present,
                Some(_) | None => self.read_counter(total).await?,
            };
            slot.present.get_or_insert(current);

            if current.time_us >= time_us && self.find_new(total, &visit.history, current).await? {
                histories.keep(id_of(total), &visit.history);
                return Ok(Ok(Arc::clone(visit)));
            }
            counter = Some(current);
        }

        let Some(listed) = self.list_group(total, time_us).await? else {
            slot.failure = Some((0, CLOSED));
            return Ok(Err(CLOSED));
        };
        let until_us = listed.until_us();
        let visit = match known {
            Some(visit) if lock(&visit.history).agrees_with(&listed) => {
                lock(&visit.history).extend(&listed);
                visit
            }
            Some(_) | None => Visit::of(Arc::new(Mutex::new(listed))),
        };
        histories.keep(id_of(total), &visit.history);
        slot.visit = Some(Arc::clone(&visit));

        if let Some(counter) = counter
            && counter.time_us <= until_us
        {
            let mark = self.mark(total, &visit.history, counter).await?;
            lock(&visit.history).mark = mark;
        }
        if until_us < time_us {
            slot.failure = Some((until_us + 1, TOO_MANY));
            return Ok(Err(TOO_MANY));
        }
        Ok(Ok(visit))
    }

    /// Returns whether the ledger still has a version for each write that it has counted for
    /// `total`. It counts a removal too.
    #[crate::compiled_once]
    pub(super) async fn has_all_writes(&self, total: &PrivateTotal<'_>) -> Result<bool, Error> {
        let counter = self.present(total).await?;
        let Ok(visit) = self.visit(total, counter.time_us, true).await? else {
            return Ok(false);
        };

        // A counter starts again after a rulebook that lacks it.
        let mut since = (counter.time_us, u64::MAX);
        while let Some(adopted) = self.counting_rulebook(total, since).await? {
            since = adopted;
        }

        let history = lock(&visit.history);
        let versions = history.count(counter.time_us) - history.count(since.0);
        Ok(counter.count <= versions as i128)
    }

    /// Returns how `counter` relates to `history`, which must have been listed in its state or in a
    /// later one. Returns `None` if the members may not have been counting.
    pub(super) async fn mark(
        &self,
        total: &PrivateTotal<'_>,
        history: &Mutex<History>,
        counter: Counter,
    ) -> Result<Option<Mark>, Error> {
        let block = (counter.time_us, u64::MAX);
        let Some(rulebook) = self.counting_rulebook(total, block).await? else {
            return Ok(None);
        };
        let surplus = counter.count - lock(history).count(counter.time_us) as i128;
        let mark = Mark { rulebook, surplus };

        // A counter is incomplete only directly after a rulebook has taken effect.
        let earlier = lock(history).mark;
        if earlier.is_some_and(|earlier| earlier.rulebook == rulebook) {
            return Ok(Some(mark));
        }

        let is_complete = self.is_complete(total, counter.height).await;
        Ok(is_complete.then_some(mark))
    }

    /// Returns whether the state at `height` proves that the counter of `total` is complete. The
    /// answer is the same for all groups.
    async fn is_complete(&self, total: &PrivateTotal<'_>, height: Height) -> bool {
        let key = incomplete_key_of(&total.counter_key).expect("a counter must be a total");
        let mut known = self.complete_counters.0.lock().await;
        if let Some(is_complete) = known.get(&(key.clone(), height)) {
            return *is_complete;
        }

        let origin = self.ledger.reader.origin();
        let page = origin.page_in(height, Query::Get(key.clone(), None)).await;
        let is_complete = page.is_ok_and(|page| {
            let mut versions = page.answer.versions();
            versions.all(|version| version.value.is_none())
        });
        known.insert((key, height), is_complete);
        is_complete
    }

    /// Returns the block of the rulebook before `block`, if it has the counter of `total`.
    async fn counting_rulebook(
        &self,
        total: &PrivateTotal<'_>,
        block: Block,
    ) -> Result<Option<Block>, Error> {
        let Some((adopted, rulebook)) = self.ledger.rulebook_before(block).await? else {
            return Ok(None);
        };
        Ok(has_counter(&rulebook, &total.declared.counter()).then_some(adopted))
    }

    async fn read_counter(&self, total: &PrivateTotal<'_>) -> Result<Counter, Error> {
        let query = Query::Get(total.counter_key.clone(), None);
        let origin = self.ledger.reader.origin();
        let page = match self.ledger.page_of(origin, query).await {
            Err(Error::Read(error)) if error.is_proof_withheld() => {
                return Err(Error::unsupported(
                    "totals need a token that may read the whole ledger",
                ));
            }
            page => page?,
        };

        let version = page.answer.versions().next();
        let value = version.and_then(|version| version.value.as_ref());
        let count = value.and_then(|value| total.declared.counter().from_value(value));
        Ok(Counter {
            time_us: page.time_us,
            height: page.height,
            count: count.unwrap_or(0),
            version: version.map_or(0, |version| version.number),
        })
    }

    /// Looks for the versions that `history` lacks in the state of `counter`, without listing the
    /// whole group. Returns whether it has found and added them all.
    async fn find_new(
        &self,
        total: &PrivateTotal<'_>,
        history: &Mutex<History>,
        counter: Counter,
    ) -> Result<bool, Error> {
        let until_us = lock(history).until_us();
        if until_us >= counter.time_us {
            return Ok(true);
        }

        let Some(mark) = lock(history).mark else {
            return Ok(false);
        };
        let block = (counter.time_us, u64::MAX);
        if self.counting_rulebook(total, block).await? != Some(mark.rulebook) {
            return Ok(false);
        }

        let versions = lock(history).count(until_us);
        let Ok(missing) = usize::try_from(counter.count - mark.surplus - versions as i128) else {
            return Ok(false);
        };
        if versions + missing > VERSIONS_MAX {
            return Ok(false);
        }

        // Other writers usually continue the numbers, so the last key is the second-best guess.
        let histories = &self.ledger.reader.histories;
        let mut hints = histories.hints(&total.prefix);
        let last_key = lock(history).last_key();
        if let Some(key) = last_key {
            hints.insert(hints.len().min(1), key);
        }

        let mut found = BTreeMap::new();
        let mut seen_keys = BTreeSet::new();
        let mut probes_left = versions / usize::from(PAGE_ITEMS) + SPARE_PROBES;
        for key in hints {
            if found.len() >= missing || probes_left == 0 {
                break;
            }
            if !seen_keys.insert(key.clone()) {
                continue;
            }

            probes_left -= 1;
            for entry in self.probe(total, key, 2 * missing + SPARE_ITEMS).await? {
                seen_keys.insert(entry.key.clone());
                if (until_us + 1..=counter.time_us).contains(&time_of(&entry))
                    && belongs_to(total, &entry.key, stored_value(&entry))
                {
                    found.insert((entry.key.clone(), entry.version), Arc::new(entry));
                }
            }
        }
        if found.len() != missing {
            return Ok(false);
        }

        let found_keys = BTreeSet::from_iter(found.keys().map(|(key, _)| key.clone()));
        histories.drop_hints(|key| found_keys.contains(key));

        let mut writes = Vec::from_iter(found.into_values());
        sort(&mut writes);
        lock(history).extend(&History::new(writes, counter.time_us));
        Ok(true)
    }

    /// Returns up to `count` versions under the prefix of `total`, beginning at the key `from`.
    async fn probe(
        &self,
        total: &PrivateTotal<'_>,
        from: Bytes,
        count: usize,
    ) -> Result<Vec<Entry>, Error> {
        let query = Query::Histories {
            range: Range {
                prefix: total.prefix.clone(),
                from,
                limit: u16::try_from(count).unwrap_or(LIMIT_MAX).min(LIMIT_MAX),
            },
            version: None,
            at: None,
        };
        match Box::pin(self.ledger.query(query, QueryOptions::default())).await {
            Ok(listing) => Ok(listing.page_entries().to_vec()),
            Err(error) if error.claims_closed() => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// Lists the group in a state that includes this time. The history ends earlier only if it has
    /// too many versions. Returns `None` if no member serves some closed records.
    #[crate::compiled_once]
    async fn list_group(
        &self,
        total: &PrivateTotal<'_>,
        time_us: u64,
    ) -> Result<Option<History>, Error> {
        let mut listing = match self.ledger.histories(&total.prefix).await {
            Err(error) if error.claims_closed() => return Ok(None),
            listing => listing?,
        };

        // Closed records can be proved in an older state, because they never change.
        let mut until_us = listing.page().time_us.max(time_us);
        let mut writes = Vec::new();
        let mut last_member = None;
        let mut outsider: Option<Entry> = None;
        loop {
            let entry = match listing.next().await {
                Ok(Some(entry)) if entry.content != Content::Closed => entry,
                Ok(None) => break,
                Err(error) if !error.claims_closed() => return Err(error),
                Ok(Some(_)) | Err(_) => return Ok(None),
            };

            // A key's versions come newest first. One that takes a record out of the group counts.
            let successor = outsider.take().filter(|newer| newer.key == entry.key);
            if belongs_to(total, &entry.key, stored_value(&entry)) {
                last_member = Some(entry.key.clone());
                writes.extend(successor.map(Arc::new));
                writes.push(Arc::new(entry));
            } else if entry.version.is_some() {
                outsider = Some(entry);
            } else if last_member.as_ref() == Some(&entry.key) {
                writes.push(Arc::new(entry));
            }

            if writes.len() > VERSIONS_MAX + VERSIONS_MAX / 4 {
                until_us = keep_earliest(&mut writes, until_us);
            }
        }

        until_us = keep_earliest(&mut writes, until_us);
        Ok(Some(History::new(writes, until_us)))
    }
}

/// Sorts `writes`, and keeps the whole blocks up to `until_us` that fit into a history. Returns the
/// time up to which none is missing, so that a flood of writes leaves the earlier records readable.
fn keep_earliest(writes: &mut Vec<Arc<Entry>>, mut until_us: u64) -> u64 {
    sort(writes);
    if let Some(first_extra) = writes.get(VERSIONS_MAX) {
        until_us = until_us.min(time_of(first_extra).saturating_sub(1));
    }
    writes.retain(|entry| time_of(entry) <= until_us);
    until_us
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written_at(time_us: u64) -> Arc<Entry> {
        let mut entry = Entry::new(Bytes::from_static(b"bills/A/1"), Content::Absent);
        entry.time_us = Some(time_us);
        Arc::new(entry)
    }

    #[test]
    fn a_history_ends_before_the_block_that_passes_its_limit() {
        let mut writes = vec![written_at(20)];
        writes.resize(VERSIONS_MAX, written_at(10));
        assert_eq!(keep_earliest(&mut writes, 99), 99);
        assert_eq!(writes.len(), VERSIONS_MAX);

        writes.extend([written_at(30), written_at(20)]);
        assert_eq!(keep_earliest(&mut writes, 99), 19);
        assert_eq!(writes.len(), VERSIONS_MAX - 1);
    }
}
