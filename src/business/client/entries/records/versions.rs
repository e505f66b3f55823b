//! Reads the earlier versions that a check of private rules needs, each only once for an opening.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use consortium_committee::Height;
use consortium_engine_client::unstable::lock;
use consortium_records::{Moment, Query};
use futures_util::future::BoxFuture;

use super::may_have_parts;
use super::open::{Opening, Record, block_of, read_boxed, stored_value};
use super::rulebooks::FUTURE;
use super::seen::Seen;
use crate::entries::listing::PAGE_ITEMS;
use crate::entries::reader::Fetching;
use crate::entries::{Entries, Entry, Error, Hidden};
use crate::feed::Change;

/// One version of a key.
#[derive(Clone)]
pub(super) struct Version {
    /// The version as the ledger stores it.
    pub(super) entry: Entry,
    /// The whole record, if the version is one with private fields.
    pub(super) record: Option<Record>,
    pub(super) seen: Seen,
}

impl Version {
    pub(super) fn new(entry: Entry, record: Option<Record>) -> Self {
        let seen = match &record {
            Some(record) => record.seen().written_at(entry.time_us),
            None => Seen::of(&entry),
        };
        Self {
            entry,
            record,
            seen,
        }
    }

    pub(super) fn is_deletion(&self) -> bool {
        self.seen == Seen::Absent
    }

    /// Returns whether the reader may yet get a field that it lacks now.
    pub(super) fn may_open_later(&self) -> bool {
        self.seen.hides_for(Hidden::NoKey) || self.seen.hides_for(Hidden::Unavailable)
    }
}

/// The stored versions that one opening has read.
#[derive(Default)]
pub(super) struct Versions {
    by_number: Mutex<BTreeMap<(Bytes, u64), Entry>>,
    /// The versions of each key, each with a time at which the key still had it.
    by_time: Mutex<BTreeMap<Bytes, Vec<(Entry, u64)>>>,
    /// The time of the newest version so far.
    newest_us: AtomicU64,
    /// The numbers of the versions that a follower has seen, by key, height and stored value.
    followed: BTreeMap<(Bytes, Height, Bytes), u64>,
}

impl Versions {
    /// Adds the number of the version that the verified `change` has written, if its transaction
    /// shows that. The value has a reference to a new part, so no other version has the same.
    pub(super) fn supply_number(&mut self, change: &Change) {
        if let (Some(value), Some(replaced)) = (&change.value, change.replaced_version) {
            let version = (change.stored_key.clone(), change.height, value.clone());
            self.followed.insert(version, replaced + 1);
        }
    }

    fn followed_number(&self, entry: &Entry) -> Option<u64> {
        let value = stored_value(entry)?.clone();
        let version = (entry.key.clone(), entry.height?, value);
        self.followed.get(&version).copied()
    }

    /// Adds a stored version that has been read already.
    pub(super) fn supply(&self, entry: &Entry) {
        let time_us = entry.time_us.unwrap_or(0);
        self.newest_us.fetch_max(time_us, Ordering::Relaxed);

        if let Some(number) = entry.version {
            lock(&self.by_number).insert((entry.key.clone(), number), entry.clone());
        }
    }

    /// Adds a stored version that its key still had at this time.
    pub(super) fn supply_until(&self, entry: &Entry, until_us: u64) {
        let mut by_time = lock(&self.by_time);
        let known = by_time.entry(entry.key.clone()).or_default();
        known.push((entry.clone(), until_us));
    }

    pub(super) fn has_read(&self, key: &Bytes) -> bool {
        lock(&self.by_time).contains_key(key)
    }

    fn numbered(&self, key: &Bytes, number: u64) -> Option<Entry> {
        lock(&self.by_number).get(&(key.clone(), number)).cloned()
    }

    fn at(&self, key: &Bytes, time_us: u64) -> Option<Entry> {
        let by_time = lock(&self.by_time);
        let mut known = by_time.get(key)?.iter();
        let (entry, _) = known
            .find(|(entry, until_us)| entry.time_us <= Some(time_us) && time_us <= *until_us)?;
        Some(entry.clone())
    }
}

impl Opening {
    /// Adds the private fields to a stored `entry`, without checking any rule.
    pub(super) async fn open_version(&self, entry: Entry) -> Result<Version, Error> {
        let block = block_of(&entry).unwrap_or(FUTURE);
        let mut record = None;
        if let Some(stored) = stored_value(&entry)
            && may_have_parts(&entry.key, stored)
            && self.governing(&entry.key, block).await?.is_some()
        {
            record = self.record(&entry.key, stored, block).await?;
        }
        Ok(Version::new(entry, record))
    }

    /// Returns the version that `version` has replaced, unless there is none or it is gone.
    pub(super) async fn version_before(&self, version: &Version) -> Result<Option<Version>, Error> {
        let key = &version.entry.key;
        let Some(number @ 2..) = version.entry.version else {
            return Ok(None);
        };

        if self.versions.numbered(key, number - 1).is_none() {
            let count = (number - 1).min(PAGE_ITEMS.into()) as usize;
            for entry in self.stored_versions(key, Some(number - 1), count).await? {
                self.versions.supply(&entry);
            }
        }
        match self.versions.numbered(key, number - 1) {
            Some(entry) => Ok(Some(self.open_version(entry).await?)),
            None => Ok(None),
        }
    }

    /// Returns the version that a rule reads under `key` at this time, or else the newest one.
    pub(super) async fn input_version(
        &self,
        key: &Bytes,
        time_us: Option<u64>,
    ) -> Result<Version, Error> {
        let entry = match time_us {
            Some(time_us) => self.stored_at(key, time_us).await?,
            None => self.read_stored(key, None).await?,
        };

        // Even a reader that withholds erasable values needs them here, and it passes none on.
        let version = self.open_version(entry).await?;
        if !version.seen.hides_for(Hidden::Withheld) {
            return Ok(version);
        }
        self.ledger.new_opening().open_version(version.entry).await
    }

    async fn stored_at(&self, key: &Bytes, time_us: u64) -> Result<Entry, Error> {
        // Most inputs rarely change, so the latest time that is of interest answers for all others.
        let latest_us = time_us.max(self.versions.newest_us.load(Ordering::Relaxed));
        for asked_us in [latest_us, time_us] {
            if let Some(entry) = self.versions.at(key, time_us) {
                return Ok(entry);
            }

            let entry = self.read_stored(key, Some(asked_us)).await?;
            self.versions.supply_until(&entry, asked_us);
            if asked_us == time_us {
                return Ok(entry);
            }
        }
        unreachable!("the last read is for the wanted time")
    }

    async fn read_stored(&self, key: &Bytes, time_us: Option<u64>) -> Result<Entry, Error> {
        let entries = Entries {
            at: time_us.map(Moment::Time),
            fetching: Fetching::All,
            ..self.ledger.clone()
        };
        read_boxed(&entries, key.clone()).await
    }

    /// Finds the number of a version that a follower has seen, and that may have been replaced
    /// since.
    pub(super) async fn number_of(&self, entry: &Entry) -> Result<Option<u64>, Error> {
        if let Some(number) = self.versions.followed_number(entry) {
            return Ok(Some(number));
        }

        let last = self.read_stored(&entry.key, entry.time_us).await?;
        let is_own =
            |other: &Entry| block_of(other) == block_of(entry) && other.content == entry.content;
        if is_own(&last) || last.version.is_none() {
            return Ok(last.version);
        }

        // Its block has written the key again.
        let versions = self.stored_versions(&entry.key, last.version, PAGE_ITEMS.into());
        let own = versions.await?.into_iter().find(is_own);
        Ok(own.and_then(|own| own.version))
    }

    /// Lists at most `count` stored versions of `key`, from the one with the number `from` back.
    pub(super) fn stored_versions<'a>(
        &'a self,
        key: &'a Bytes,
        from: Option<u64>,
        count: usize,
    ) -> BoxFuture<'a, Result<Vec<Entry>, Error>> {
        Box::pin(async move {
            let query = Query::History {
                key: key.clone(),
                from,
                limit: PAGE_ITEMS,
            };
            let mut listing = self.ledger.source_of(key).await?.listing(query).await?;

            let mut versions = Vec::new();
            while versions.len() < count
                && let Some(entry) = listing.next().await?
            {
                versions.push(entry);
            }
            Ok(versions)
        })
    }
}
