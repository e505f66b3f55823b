//! Works out a private total from the history of its records, which is its *group*.
//!
//! A total that has a record in breach gives no figure, and takes no write but a correction. Other
//! writes can still reach the ledger, and readers must agree on them. For that purpose, such a
//! record counts with its last sound version. If it did not count at all, a writer could make room
//! under a limit by spoiling an invoice that has been paid.
//!
//! Invariants:
//! - A write that relies on a private total fails if one of its records has changed since, because
//!   the counter is read before the records. Enforced by `list_group`.
//! - A record that a reader should see, but cannot, never counts as zero. Enforced by `add_up`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use consortium_engine_client::unstable::lock;
use consortium_records::Moment;
use consortium_rulebook::unstable::share_in;
use consortium_rulebook::{Mismatch, PRIVATE_TOTAL_RECORDS_MAX, PrivateTotal, SpaceTotal};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::breach::INPUT_DEPTH;
use super::open::{Opening, stored_value};
use super::rules::{Other, Pending, State, Write};
use super::seen::{CLOSED, Seen, UNCHECKED, loss_of};
use super::versions::Version;
use crate::entries::listing::{FETCHES_MAX, PAGE_ITEMS};
use crate::entries::{Entries, Entry, Error};

/// The most versions of all the records of a group together, which is 64 for each in a full one.
const VERSIONS_MAX: usize = 16_384;

const MISFIT: &str = "an amount that is missing or does not fit its type, in a record of a total";
const TOO_MANY: &str = "a private total of more than 256 records or 16384 versions";

/// The value with which each record counts.
type Values = BTreeMap<Bytes, Seen>;

#[derive(Clone, Copy)]
enum Unlisted {
    Closed,
    TooMany,
}

/// The history of the records under the prefix of a private total.
struct Group {
    /// The versions of each record, oldest first, or what keeps a reader from listing them.
    records: Result<BTreeMap<Bytes, Vec<Version>>, Unlisted>,
    /// The time up to which it has been listed.
    time_us: u64,
    /// The version of the records' counter, if it was the newest state.
    counter_version: u64,
    /// For each depth, held while the versions are checked. Concurrent checks would repeat the
    /// same requests.
    checking: [tokio::sync::Mutex<()>; INPUT_DEPTH + 1],
}

/// The listings of one prefix. The first has the state that was the newest then.
type Listings = Arc<tokio::sync::Mutex<Vec<Arc<Group>>>>;

/// The groups that one opening has listed, by prefix. Several totals share one.
#[derive(Default)]
pub(super) struct Groups(Mutex<BTreeMap<Bytes, Listings>>);

/// How a record in dispute counts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// It does not, because the total is to be shown or built on.
    Use,
    /// A reader checks a write that was made in spite of the dispute.
    Check,
    /// Disputes must not keep each other from being corrected.
    Correction,
}

impl Group {
    /// Returns whether it has all that can be listed for this time.
    fn serves(&self, time_us: u64) -> bool {
        self.time_us == time_us || self.time_us > time_us && self.records.is_ok()
    }

    /// Returns the version that each record had at this time.
    fn versions_at(&self, time_us: u64) -> impl Iterator<Item = &Version> {
        let histories = self.records.iter().flat_map(BTreeMap::values);
        histories.filter_map(move |history| {
            let count = history.partition_point(|version| version.entry.time_us <= Some(time_us));
            history[..count].last()
        })
    }

    /// Returns the value of `total` if its records have these `values`.
    fn add_up(&self, total: &PrivateTotal<'_>, values: &Values) -> Seen {
        match self.records {
            Err(Unlisted::Closed) => return Seen::Lost(CLOSED),
            Err(Unlisted::TooMany) => return Seen::Lost(TOO_MANY),
            Ok(_) if values.len() > PRIVATE_TOTAL_RECORDS_MAX => return Seen::Lost(TOO_MANY),
            Ok(_) => {}
        }

        let declared = total.declared;
        let mut sum = 0;
        for (key, record) in values {
            let (json, hidden) = match record {
                Seen::Value { json, hidden, .. } => (json, hidden),
                Seen::Absent => continue,
                Seen::Unknown | Seen::Lost(_) | Seen::Disputed(_) => return record.clone(),
            };
            if !belongs_to(total, key, record) {
                continue;
            }

            if let Some(reason) = declared.inputs.iter().find_map(|name| hidden.get(name)) {
                return loss_of(*reason).map_or(Seen::Unknown, Seen::Lost);
            }
            let Some(units) = share_in(declared, key, json) else {
                return Seen::Lost(MISFIT);
            };
            sum += units;
        }
        Seen::plain(&declared.total.to_value(sum))
    }
}

/// Returns whether `record` refers to the record that has `total`. Another group's keys can have
/// the same prefix.
fn belongs_to(total: &PrivateTotal<'_>, key: &[u8], record: &Seen) -> bool {
    let counter = total.declared.counter();
    let found = record
        .json()
        .and_then(|json| counter.contribution(key, json));
    found.is_some_and(|(group, _)| group == total.group)
}

/// Returns whether `write` is one of the record that has `total`.
fn has_total(write: &Write<'_>, total: &PrivateTotal<'_>) -> bool {
    write.book.space_of(write.key).is_some_and(|space| {
        let mut totals = space.totals.iter();
        totals.any(|own| own.total == total.declared.total)
            && write.key[space.prefix.len()..] == total.group
    })
}

/// Returns the error for `changes` that would give `total` more records than anybody could check.
fn no_room(total: &PrivateTotal<'_>, changes: &Values) -> Error {
    let SpaceTotal {
        name,
        source,
        reference,
        ..
    } = total.declared;
    let message = format!(
        "one {reference} can have at most {PRIVATE_TOTAL_RECORDS_MAX} records in {source}, with \
         {VERSIONS_MAX} versions in all, because each reader decrypts them for the private total \
         {name}. Continue with a new {reference}"
    );
    let key = changes.keys().find(|key| key.starts_with(&total.prefix));
    let mismatch = Mismatch::new(Some(reference.clone()), message);
    Error::record(key.unwrap_or(&total.prefix), mismatch)
}

impl Opening {
    /// Returns the present value of `total`, and the one that the `pending` transaction leaves.
    #[crate::compiled_once]
    pub(super) async fn pending_total(
        &self,
        total: &PrivateTotal<'_>,
        pending: &Pending<'_>,
    ) -> Result<Other, Error> {
        let group = self.group_of(total, None).await?;
        let purpose = if pending.is_correction {
            Purpose::Correction
        } else {
            Purpose::Use
        };
        let counted = self.counted(total, &group, u64::MAX, Some(INPUT_DEPTH), purpose);
        let mut values = counted.await?;
        let before = group.add_up(total, &values);

        let mut changes = pending.changes.clone();
        changes.retain(|key, _| key.starts_with(&total.prefix));
        values.extend(changes);
        let is_full = matches!(group.records, Err(Unlisted::TooMany))
            || values.len() > PRIVATE_TOTAL_RECORDS_MAX;
        if is_full && !pending.changes.is_empty() {
            return Err(no_room(total, &pending.changes));
        }

        Ok(Other {
            before,
            after: group.add_up(total, &values),
            guard: Some((total.counter_key.clone(), group.counter_version)),
        })
    }

    /// Returns the values of `total` before and after the block of `write`, which is checked to
    /// this `depth`.
    #[crate::compiled_once]
    pub(super) async fn total_around(
        &self,
        total: &PrivateTotal<'_>,
        write: &Write<'_>,
        depth: usize,
    ) -> Result<Other, Error> {
        let group = self.group_of(total, Some(write.time_us)).await?;
        let purpose = if matches!(write.state, State::Correction { .. }) {
            Purpose::Correction
        } else {
            Purpose::Check
        };

        // The earlier records of its own group cannot lead back to the write, so they are checked
        // as thoroughly as it is, and all readers count the same ones.
        let is_own = write.key.starts_with(&total.prefix);
        let lower = depth.checked_sub(1);
        let earlier_depth = if is_own { Some(depth) } else { lower };
        let earlier_us = write.time_us.saturating_sub(1);
        let counted = self.counted(total, &group, earlier_us, earlier_depth, purpose);
        let mut values = counted.await?;
        let before = group.add_up(total, &values);

        // Nothing could refer to a new record yet, so a later closing must not put it in doubt. The
        // records that came with it repeat its limits.
        if matches!(before, Seen::Lost(_)) && *write.old == Seen::Absent && has_total(write, total)
        {
            return Ok(Other {
                before: Seen::Unknown,
                after: Seen::Unknown,
                guard: None,
            });
        }

        for version in group.versions_at(write.time_us) {
            let Entry { key, time_us, .. } = &version.entry;
            if *time_us == Some(write.time_us) && key != write.key {
                let is_member = belongs_to(total, key, &version.seen);
                let depth = if is_member { lower } else { None };
                values.insert(key.clone(), self.value_of(version, depth).await?);
            }
        }
        if is_own {
            values.insert(write.key.clone(), write.new.clone());
        }

        Ok(Other {
            before,
            after: group.add_up(total, &values),
            guard: None,
        })
    }

    /// Returns the values with which the records count at this time. Without a `depth`, they are
    /// not checked.
    async fn counted(
        &self,
        total: &PrivateTotal<'_>,
        group: &Group,
        time_us: u64,
        depth: Option<usize>,
        purpose: Purpose,
    ) -> Result<Values, Error> {
        let mut values = Values::new();
        for version in group.versions_at(time_us) {
            let key = &version.entry.key;
            let mut dispute = None;
            if let Some(depth) = depth
                && is_checked_for(total, version)
            {
                if self.known_dispute(&version.entry, depth).is_none() {
                    self.check_in_order(total, group, time_us, depth).await?;
                }
                dispute = self.dispute_of(version, depth).await?;
            }

            let value = match (dispute, purpose) {
                (None, _) => version.seen.clone(),
                (Some(dispute), Purpose::Correction) if dispute.breach.is_unchecked => {
                    version.seen.clone()
                }
                (Some(dispute), _) if dispute.breach.is_unchecked => Seen::Lost(UNCHECKED),
                (Some(_), Purpose::Use) => Seen::Disputed(key.clone()),
                (Some(dispute), Purpose::Check | Purpose::Correction) => dispute.last_sound,
            };
            values.insert(key.clone(), value);
        }
        Ok(values)
    }

    /// Checks all versions up to this time, oldest first. Each then finds the results for the
    /// earlier ones, so that the checks do not nest, however long the history is.
    async fn check_in_order(
        &self,
        total: &PrivateTotal<'_>,
        group: &Group,
        time_us: u64,
        depth: usize,
    ) -> Result<(), Error> {
        let _alone = group.checking[depth].lock().await;

        let histories = group.records.iter().flat_map(BTreeMap::values);
        let mut versions = Vec::from_iter(histories.flatten());
        versions.retain(|version| {
            version.entry.time_us <= Some(time_us) && is_checked_for(total, version)
        });
        versions.sort_by_key(|version| version.entry.time_us);

        for version in versions {
            self.dispute_of(version, depth).await?;
        }
        Ok(())
    }

    /// Returns a listing for this time, or else the first one of the newest state.
    async fn group_of(
        &self,
        total: &PrivateTotal<'_>,
        time_us: Option<u64>,
    ) -> Result<Arc<Group>, Error> {
        let listings = Arc::clone(
            lock(&self.groups.0)
                .entry(total.prefix.clone())
                .or_default(),
        );
        let mut listings = listings.lock().await;
        if listings.is_empty() {
            listings.push(Arc::new(self.list_group(total, None).await?));
        }

        let Some(time_us) = time_us else {
            return Ok(Arc::clone(&listings[0]));
        };
        if let Some(group) = listings.iter().find(|group| group.serves(time_us)) {
            return Ok(Arc::clone(group));
        }

        // The write is newer than the first listing, or the group has grown too large after it.
        let group = Arc::new(self.list_group(total, Some(time_us)).await?);
        listings.push(Arc::clone(&group));
        Ok(group)
    }

    #[crate::compiled_once]
    async fn list_group(
        &self,
        total: &PrivateTotal<'_>,
        time_us: Option<u64>,
    ) -> Result<Group, Error> {
        let mut group = Group {
            records: Err(Unlisted::Closed),
            time_us: time_us.unwrap_or(0),
            counter_version: 0,
            checking: Default::default(),
        };
        if time_us.is_none() {
            (_, group.counter_version) = self.kept_total(&total.counter_key).await?;
        }

        let entries = Entries {
            at: time_us.map(Moment::Time),
            ..self.ledger.clone()
        };
        match list_versions(&entries, &total.prefix).await {
            Ok(Some((stored, listed_us))) => {
                group.time_us = time_us.unwrap_or(listed_us);
                group.records = Ok(self.open_histories(stored).await?);
            }
            Ok(None) => group.records = Err(Unlisted::TooMany),
            Err(error) if error.claims_closed() => {}
            Err(error) => return Err(error),
        }
        Ok(group)
    }

    /// Opens the `stored` versions, in which those of each key come newest first.
    async fn open_histories(
        &self,
        stored: Vec<Entry>,
    ) -> Result<BTreeMap<Bytes, Vec<Version>>, Error> {
        for page in stored.chunks(PAGE_ITEMS.into()) {
            let mut values = Vec::new();
            for entry in page {
                self.versions.supply(entry);
                values.extend(stored_value(entry).map(|value| (&entry.key, value)));
            }
            self.read_ahead(&values).await?;
        }

        let mut openings = Vec::new();
        for entry in stored.into_iter().rev() {
            openings.push(self.open_version(entry));
        }
        let opened = stream::iter(openings).buffered(FETCHES_MAX);
        let opened: Vec<Version> = opened.try_collect().await?;

        let mut records: BTreeMap<Bytes, Vec<Version>> = BTreeMap::new();
        for version in opened {
            let key = version.entry.key.clone();
            records.entry(key).or_default().push(version);
        }
        Ok(records)
    }
}

/// Returns whether a dispute about `version` concerns `total`.
fn is_checked_for(total: &PrivateTotal<'_>, version: &Version) -> bool {
    version.record.is_some()
        && version.entry.version.is_some()
        && belongs_to(total, &version.entry.key, &version.seen)
}

/// Returns the stored versions under `prefix` and their state's time, unless they are too many.
async fn list_versions(
    entries: &Entries,
    prefix: &Bytes,
) -> Result<Option<(Vec<Entry>, u64)>, Error> {
    let mut listing = entries.histories(prefix).await?;
    let listed_us = listing.page().time_us;

    let mut versions: Vec<Entry> = Vec::new();
    let mut records_count = 0;
    while let Some(entry) = listing.next().await? {
        if versions.last().is_none_or(|last| last.key != entry.key) {
            records_count += 1;
        }
        if records_count > PRIVATE_TOTAL_RECORDS_MAX || versions.len() == VERSIONS_MAX {
            return Ok(None);
        }
        versions.push(entry);
    }
    Ok(Some((versions, listed_us)))
}
