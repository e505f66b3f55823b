//! Reads the totals of a record. The members keep a public one, and a reader works out a private
//! one from all its records.
//!
//! Invariants:
//! - A write that relies on a private total fails if one of its records has changed since, because
//!   the counter is read before the records. Enforced by `list_group`.
//! - A record that a reader should see, but cannot, never counts as zero. Enforced by `add_up`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use consortium_application::records::unstable::{ZERO_TOTAL, incomplete_key_of};
use consortium_application::records::{Moment, Query};
use consortium_rulebook::unstable::share_in;
use consortium_rulebook::{Mismatch, PRIVATE_TOTAL_RECORDS_MAX, PrivateTotal, SpaceTotal};
use futures_util::future::BoxFuture;

use super::object::Object;
use super::open::{Depth, Opening, block_of, read_boxed};
use super::rules::{CLOSED, Seen, loss_of};
use crate::confidential::record_proof::{VERSIONS_MAX, has_counter};
use crate::entries::reader::Fetching;
use crate::entries::{Entries, Error};
use crate::lock;

const MISFIT: &str = "an amount that is missing or does not fit its type, in a record of a total";
const TOO_MANY: &str = "a private total of more than 256 records";

/// The records under the prefix of one private total, or what keeps a reader from listing them.
type Records = Result<BTreeMap<Bytes, Seen>, Unlisted>;

#[derive(Clone, Copy)]
enum Unlisted {
    Closed,
    TooMany,
}

/// The records of a private total at one moment.
pub(super) struct Group {
    records: Records,
    /// The version of their counter, if this is the newest state.
    pub(super) counter_version: u64,
}

/// The prefix of a group's records, and the time of the listing unless it is the newest.
type Place = (Bytes, Option<u64>);

/// The groups that one opening has listed. Several totals share one.
#[derive(Default)]
pub(super) struct Groups(Mutex<BTreeMap<Place, Arc<Group>>>);

impl Group {
    /// Fails if the group has too many records after `changes`, so that nobody could check them.
    pub(super) fn require_room(
        &self,
        total: &PrivateTotal<'_>,
        changes: &BTreeMap<Bytes, Seen>,
    ) -> Result<(), Error> {
        if !matches!(self.after(total, changes), Err(Unlisted::TooMany)) {
            return Ok(());
        }

        let SpaceTotal {
            name,
            source,
            reference,
            ..
        } = total.declared;
        let message = format!(
            "one {reference} can have at most {PRIVATE_TOTAL_RECORDS_MAX} records in {source}, \
             because each reader decrypts them all for the private total {name}. Continue with a \
             new {reference}"
        );
        let key = changes.keys().find(|key| key.starts_with(&total.prefix));
        let mismatch = Mismatch::new(Some(reference.clone()), message);
        Err(Error::record(key.unwrap_or(&total.prefix), mismatch))
    }

    fn after<'a>(
        &'a self,
        total: &PrivateTotal<'_>,
        changes: &'a BTreeMap<Bytes, Seen>,
    ) -> Result<BTreeMap<&'a Bytes, &'a Seen>, Unlisted> {
        let stored = self.records.as_ref().map_err(|reason| *reason)?;
        let mut records = BTreeMap::from_iter(stored);
        records.extend(
            changes
                .iter()
                .filter(|(key, _)| key.starts_with(&total.prefix)),
        );
        if records.len() > PRIVATE_TOTAL_RECORDS_MAX {
            return Err(Unlisted::TooMany);
        }
        Ok(records)
    }

    /// Returns the value of `total` after `changes`, which may include records of other groups.
    pub(super) fn add_up(&self, total: &PrivateTotal<'_>, changes: &BTreeMap<Bytes, Seen>) -> Seen {
        let records = match self.after(total, changes) {
            Ok(records) => records,
            Err(Unlisted::Closed) => return Seen::Lost(CLOSED),
            Err(Unlisted::TooMany) => return Seen::Lost(TOO_MANY),
        };

        let declared = total.declared;
        let counter = declared.counter();
        let mut sum = 0;
        for (key, record) in records {
            let (json, hidden) = match record {
                Seen::Value { json, hidden, .. } => (json, hidden),
                Seen::Absent => continue,
                Seen::Unknown | Seen::Lost(_) => return record.clone(),
            };
            if counter
                .contribution(key, json)
                .is_none_or(|(group, _)| group != total.group)
            {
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

impl Opening {
    /// Returns the records of `total` at this time, or else the newest ones.
    pub(super) async fn group_of(
        &self,
        total: &PrivateTotal<'_>,
        time_us: Option<u64>,
    ) -> Result<Arc<Group>, Error> {
        let place = (total.prefix.clone(), time_us);
        if let Some(known) = lock(&self.groups.0).get(&place) {
            return Ok(Arc::clone(known));
        }

        let group = Arc::new(self.list_group(total, time_us).await?);
        Ok(Arc::clone(
            lock(&self.groups.0).entry(place).or_insert(group),
        ))
    }

    async fn list_group(
        &self,
        total: &PrivateTotal<'_>,
        time_us: Option<u64>,
    ) -> Result<Group, Error> {
        let mut counter_version = 0;
        if time_us.is_none() {
            (_, counter_version) = self.kept_total(&total.counter_key).await?;
        }

        let records = match self.list_records(total.prefix.clone(), time_us).await {
            Err(error) if error.claims_closed() => Err(Unlisted::Closed),
            listed => listed?,
        };
        Ok(Group {
            records,
            counter_version,
        })
    }

    fn list_records(
        &self,
        prefix: Bytes,
        time_us: Option<u64>,
    ) -> BoxFuture<'_, Result<Records, Error>> {
        let entries = Entries {
            at: time_us.map(Moment::Time),
            depth: Depth::Opened,
            fetching: Fetching::Nothing,
            ..self.ledger.clone()
        };

        Box::pin(async move {
            let mut listing = entries.list(prefix).await?;
            let mut records = BTreeMap::new();
            while let Some(entry) = listing.next().await? {
                if records.len() == PRIVATE_TOTAL_RECORDS_MAX {
                    return Ok(Err(Unlisted::TooMany));
                }
                records.insert(entry.key.clone(), Seen::of(&entry));
            }
            Ok(Ok(records))
        })
    }

    /// Returns whether the ledger still has a version for each write that it has counted for
    /// `total`. It counts a removal too.
    pub(super) fn has_all_writes<'a>(
        &'a self,
        total: &'a PrivateTotal<'a>,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let counter = total.declared.counter();
            let counted = read_boxed(&self.ledger, total.counter_key.clone()).await?;
            let count = counted.value()?.and_then(|json| counter.from_value(json));
            let mut missing = count.unwrap_or(0);

            let source = self.ledger.source_of(&total.prefix).await?;
            let query = Query::histories(total.prefix.clone(), None);
            let mut listing = source.listing(query).await?;
            for _ in 0..VERSIONS_MAX {
                let Some(version) = listing.next().await? else {
                    break;
                };
                if version.time_us <= counted.time_us
                    && let Some(block) = block_of(&version)
                    && let Some(book) = self.governing(&version.key, block).await?
                    && has_counter(&book, &counter)
                {
                    missing -= 1;
                }
            }
            Ok(missing <= 0)
        })
    }

    /// Returns the value of a total that the members keep, unless they are still counting it.
    pub(super) async fn complete_total(&self, key: &Bytes) -> Result<Option<Bytes>, Error> {
        // The mark is read first, because the count could end between the two reads.
        let mark = incomplete_key_of(key).expect("the key must belong to a total");
        if read_boxed(&self.ledger, mark).await?.value()?.is_some() {
            return Ok(None);
        }
        Ok(Some(self.kept_total(key).await?.0))
    }

    /// Returns the value and the version of a total that the members keep. A write must be
    /// conditional on that version, which the ledger rejects while the total is incomplete.
    pub(super) async fn kept_total(&self, key: &Bytes) -> Result<(Bytes, u64), Error> {
        let entry = read_boxed(&self.ledger, key.clone()).await?;
        let value = entry
            .value()?
            .cloned()
            .unwrap_or(Bytes::from_static(ZERO_TOTAL));

        let Some(version) = entry.version else {
            return Err(Error::unsupported(
                "totals need a token that may read the whole ledger",
            ));
        };
        Ok((value, version))
    }
}

impl Entries {
    /// Returns the name and the present value of each total of the record `key`, in the order of
    /// the rulebook. A value is a JSON number, or `None` if the reader cannot see all its records
    /// or the members are still counting them.
    ///
    /// # Errors
    ///
    /// Fails like [`Entries::list`].
    pub async fn totals(
        &self,
        key: impl AsRef<[u8]>,
    ) -> Result<Vec<(String, Option<String>)>, Error> {
        let key = key.as_ref();
        let Some(book) = self.rulebook().await? else {
            return Ok(Vec::new());
        };
        let Some(space) = book.space_of(key) else {
            return Ok(Vec::new());
        };

        let opening = Opening::new(self);
        let mut totals = Vec::new();
        for declared in &space.totals {
            let prefix = declared.total.key_prefix();
            let total_key = Bytes::from([prefix.as_bytes(), &key[space.prefix.len()..]].concat());
            let value = match book.private_total(&total_key) {
                Some(total) => {
                    let group = opening.group_of(&total, None).await?;
                    group.add_up(&total, &BTreeMap::new()).json().cloned()
                }
                None => opening.complete_total(&total_key).await?,
            };

            // A total without an entry has no decimal places yet.
            let units = value.and_then(|value| declared.total.from_value(&value));
            let object = units.and_then(|units| Object::parse(&declared.total.to_value(units)));
            let number = object.and_then(|object| Some(object.get("total")?.to_owned()));
            totals.push((declared.name.clone(), number));
        }
        Ok(totals)
    }
}
