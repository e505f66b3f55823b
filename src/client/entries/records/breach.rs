//! Finds out whether a record that has been written breaks a private rule, or does not decrypt.
//!
//! A rule about changes, such as that of a fixed field, is met again by the write that follows its
//! breach. Such rules are therefore checked for all versions.

use std::collections::BTreeMap;
use std::sync::Mutex;

use bytes::Bytes;
use consortium_application::records::{Moment, Query};
use futures_util::future::BoxFuture;

use super::open::{Opening, Record, block_of, read_boxed, stored_value};
use super::rulebooks::FUTURE;
use super::rules::{Finding, NOT_RETAINED, Seen, State, Write, needs_old};
use crate::entries::listing::PAGE_ITEMS;
use crate::entries::reader::Fetching;
use crate::entries::{Breach, Entries, Entry, Error, Hidden};
use crate::lock;

/// The most versions of a record that are checked. Each can take a request for its parts.
const VERSIONS_MAX: u64 = 1024;
/// The number of records in [`CheckedVersions`] at which it starts over.
const CHECKED_RECORDS_MAX: usize = 16_384;

/// For each record, the number up to which its replaced versions have been checked, and their
/// breach. A follower would otherwise read the whole history again for every write.
#[derive(Default)]
pub(crate) struct CheckedVersions(Mutex<BTreeMap<(Vec<u8>, bool), CheckedUpTo>>);

type CheckedUpTo = (u64, Option<Breach>);

/// One version of a record. A deletion has no record.
struct Version {
    entry: Entry,
    record: Option<Record>,
}

/// Returns the version at `index` of a history, as the old value of the one before it in the list.
fn seen_before(history: &[Version], index: usize) -> Seen {
    let follows_first = index.checked_sub(1).and_then(|newer| history.get(newer));
    match history.get(index) {
        Some(version) => version.seen(),
        None if follows_first.is_some_and(|newer| newer.entry.version == Some(1)) => Seen::Absent,
        None => Seen::Lost(NOT_RETAINED),
    }
}

impl Version {
    /// Returns whether the reader may yet get a field that it lacks now.
    fn may_open_later(&self) -> bool {
        let mut reasons = self.record.iter().flat_map(|record| record.hidden.values());
        reasons.any(|reason| matches!(reason, Hidden::NoKey | Hidden::Unavailable))
    }

    fn seen(&self) -> Seen {
        match &self.record {
            Some(record) => record.seen().written_at(self.entry.time_us),
            None if stored_value(&self.entry).is_some() => Seen::Unknown,
            None => Seen::of(&self.entry),
        }
    }
}

impl Opening {
    /// Checks `entry`, which still has its stored value and opens as `record`. If it `is_newest`,
    /// the versions before it are checked too.
    pub(super) async fn find_breach(
        &self,
        entry: &Entry,
        record: &Record,
        is_newest: bool,
    ) -> Result<Option<Breach>, Error> {
        let block = block_of(entry).unwrap_or(FUTURE);
        let book = self.governing(&entry.key, block).await?;
        let Some(space) = book.as_ref().and_then(|book| book.space_of(&entry.key)) else {
            return Ok(None);
        };

        let mut private = space.groups.iter().flat_map(|group| &group.fields);
        if private.all(|name| record.hidden.get(name) == Some(&Hidden::NotParty)) {
            return Ok(None);
        }

        let mut newest = Version {
            entry: entry.clone(),
            record: Some(record.clone()),
        };
        let needs_history = space.private_rules.iter().any(needs_old);
        if needs_history && entry.version.is_none() {
            newest.entry.version = self.number_of(entry).await?;
        }

        let number = match newest.entry.version {
            Some(1) => return self.check_version(&newest, Seen::Absent, false).await,
            Some(number) if needs_history => number,
            None if needs_history => {
                let old = Seen::Lost(NOT_RETAINED);
                return self.check_version(&newest, old, false).await;
            }
            Some(_) | None => return self.check_version(&newest, Seen::Unknown, false).await,
        };
        if is_newest && number > VERSIONS_MAX {
            let message = format!("more than {VERSIONS_MAX} versions cannot be checked");
            return Ok(Some(Breach::by(&newest.entry, message)));
        }

        // The versions from `oldest` on are needed, and the one before it as its old value.
        let known = self
            .checked_versions(&entry.key)
            .filter(|(checked, _)| *checked < number);
        let oldest = match &known {
            _ if !is_newest => number,
            Some((checked, _)) => checked + 1,
            None => 1,
        };
        let count = usize::try_from(number - oldest + 1).unwrap_or(usize::MAX);
        let mut earlier = Vec::new();
        for entry in self
            .stored_versions(&entry.key, Some(number - 1), count)
            .await?
        {
            earlier.push(self.open_version(entry).await?);
        }

        let own = self.check_version(&newest, seen_before(&earlier, 0), false);
        let own = own.await?;
        if is_proved(own.as_ref()) || !is_newest {
            return Ok(own);
        }

        let mut breach = known.and_then(|(_, breach)| breach);
        let mut is_settled = !earlier.iter().any(Version::may_open_later);
        for (index, version) in earlier.iter().enumerate().take(count - 1).rev() {
            let old = seen_before(&earlier, index + 1);
            let found = self.check_version(version, old, true).await?;
            is_settled &= found.as_ref().is_none_or(|found| !found.is_unchecked);
            breach = graver(found, breach);
        }
        if is_settled {
            self.remember_checked(&entry.key, number - 1, breach.clone());
        }
        Ok(graver(own, breach))
    }

    /// Returns the number up to which the versions of `key` have been checked, with their breach.
    fn checked_versions(&self, key: &Bytes) -> Option<CheckedUpTo> {
        let checked = lock(&self.ledger.reader.checked_versions.0);
        checked.get(&self.cache_key(key)).cloned()
    }

    fn remember_checked(&self, key: &Bytes, number: u64, breach: Option<Breach>) {
        let mut checked = lock(&self.ledger.reader.checked_versions.0);
        if checked.len() >= CHECKED_RECORDS_MAX {
            checked.clear();
        }
        checked.insert(self.cache_key(key), (number, breach));
    }

    /// A reader that withholds erasable fields has skipped the rules about them.
    fn cache_key(&self, key: &Bytes) -> (Vec<u8>, bool) {
        (key.to_vec(), self.ledger.fetching == Fetching::Nothing)
    }

    async fn check_version(
        &self,
        version: &Version,
        old: Seen,
        is_replaced: bool,
    ) -> Result<Option<Breach>, Error> {
        let entry = &version.entry;
        let (time_us, height) = block_of(entry).unwrap_or(FUTURE);
        let Some(book) = &self.governing(&entry.key, (time_us, height)).await? else {
            return Ok(None);
        };
        let space = book.space_of(&entry.key).expect("it governs the key");

        let mut hidden = version.record.iter().flat_map(|record| &record.hidden);
        if let Some((name, _)) = hidden.find(|(_, reason)| **reason == Hidden::Unreadable) {
            let message = format!("{name} does not decrypt");
            return Ok(Some(Breach::by(entry, message)));
        }

        let new = version.seen();
        let write = Write {
            book,
            key: &entry.key,
            old: &old,
            new: &new,
            signers: &entry.signers,
            time_us,
            height,
            state: if is_replaced {
                State::Replaced
            } else {
                State::Newest
            },
        };
        let finding = self.check_rules(space, &write).await?;
        Ok(finding.map(|finding| match finding {
            Finding::Broken(rule) => Breach::by(entry, rule.message),
            Finding::Unchecked(rule) => Breach::unchecked(entry, &rule.message),
        }))
    }

    async fn open_version(&self, entry: Entry) -> Result<Version, Error> {
        let block = block_of(&entry).unwrap_or(FUTURE);
        let record = match stored_value(&entry) {
            Some(stored) => self.record(&entry.key, stored, block).await?,
            None => None,
        };
        Ok(Version { entry, record })
    }

    /// Finds the number of a version that a follower has seen, and that may have been replaced
    /// since.
    async fn number_of(&self, entry: &Entry) -> Result<Option<u64>, Error> {
        let then = Entries {
            at: entry.time_us.map(Moment::Time),
            ..self.ledger.clone()
        };
        let last = read_boxed(&then, entry.key.clone()).await?;
        let is_own =
            |other: &Entry| block_of(other) == block_of(entry) && other.content == entry.content;
        if is_own(&last) || last.version.is_none() {
            return Ok(last.version);
        }

        // Its block has written the key again.
        let versions = self.stored_versions(&entry.key, last.version, PAGE_ITEMS.into());
        Ok(versions
            .await?
            .into_iter()
            .find(is_own)
            .and_then(|own| own.version))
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

fn is_proved(breach: Option<&Breach>) -> bool {
    breach.is_some_and(|breach| !breach.is_unchecked)
}

/// Returns the finding about the `newer` version, unless only the `older` one has a breach.
fn graver(newer: Option<Breach>, older: Option<Breach>) -> Option<Breach> {
    if is_proved(older.as_ref()) && !is_proved(newer.as_ref()) {
        return older;
    }
    newer.or(older)
}
