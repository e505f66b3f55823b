//! Reads the records that a transaction is about to change, and checks their private rules. Both
//! the writer and a party that accepts do this before they sign.

use std::collections::BTreeSet;
use std::time::SystemTime;

use bytes::Bytes;
use consortium_application::records::{FieldSet, Transaction};
use consortium_machine::business_mutants::Bug;
use consortium_rulebook::{Mismatch, Rulebook, Space};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::moved::Superseded;
use super::object::Object;
use super::open::{Opening, Record, block_of, read_boxed, stored_value};
use super::rulebooks::{Block, FUTURE};
use super::rules::{Finding, Pending, Seen, State, Write};
use super::split::{is_deletion, is_private_in, undeletable};
use crate::entries::listing::FETCHES_MAX;
use crate::entries::{Error, Hidden};
use crate::write::first_attempt::id_in_use;

/// A key's current record.
#[derive(Default)]
pub(super) struct Current {
    pub(super) version: u64,
    pub(super) stored: Option<Bytes>,
    pub(super) record: Record,
    /// The values in the record's parts whose fields the rulebook no longer keeps private.
    pub(super) former_fields: Object,
    /// Fields that have left the groups whose parts the writer cannot open, each with its group.
    pub(super) unread_former_fields: Vec<(String, String)>,
    /// The values in its parts that newer parts have replaced.
    pub(super) superseded: Vec<Superseded>,
    /// The block in which the record was written.
    pub(super) block: Block,
    /// The count of its erasures.
    pub(super) erasures: u64,
}

impl Current {
    /// Takes the fields out of the record that come from a part but are not private in `space`, so
    /// that no write copies them into the public record.
    pub(super) fn set_aside_former_fields(&mut self, space: &Space) {
        let public = self.stored.as_deref().and_then(Object::parse);
        let public = public.unwrap_or_default();
        let is_former = |name: &str| !public.has(name) && !is_private_in(space, name);

        self.former_fields = self.record.fields.select(is_former);
        self.record.fields = self.record.fields.select(|name| !is_former(name));
        self.record.hidden.retain(|name, _| !is_former(name));
    }

    /// Returns whether the record has the field, or may have it without the writer seeing it.
    pub(super) fn may_have(&self, name: &str) -> bool {
        self.record.fields.has(name) || self.former_fields.has(name) || self.is_unread_former(name)
    }

    pub(super) fn is_erased(&self, name: &str) -> bool {
        self.record.hidden.get(name) == Some(&Hidden::Forgotten)
    }

    pub(super) fn is_unread_former(&self, name: &str) -> bool {
        let mut fields = self.unread_former_fields.iter();
        fields.any(|(field, _)| field == name)
    }

    /// Checks that `new` drops exactly those unread former fields that the caller has `stated`.
    /// Even a caller that gives the whole record has not chosen to drop what it could not see.
    pub(super) fn check_unread_former_fields(
        &self,
        space: &Space,
        stated: &Object,
        new: &Record,
    ) -> Result<(), Mismatch> {
        if self.unread_former_fields.is_empty() || Bug::FormerFieldLost.is_planted() {
            return Ok(());
        }

        let mut lost = BTreeSet::new();
        for (name, group) in &self.unread_former_fields {
            let is_kept = new.references.get(group) == self.record.references.get(group);
            if is_kept && is_deletion(space, stated, name) {
                return Err(undeletable(name));
            }
            if !is_kept && !stated.has(name) {
                lost.insert(name.as_str());
            }
        }

        let Some(first) = lost.first().map(|name| String::from(*name)) else {
            return Ok(());
        };
        let names = Vec::from_iter(lost).join(", ");
        let message = format!(
            "this write could lose {names}, which this key cannot read and the rulebook has \
             removed or given other readers. Write the record first with a key that can read it, \
             or give it up by setting {names} to null in the same write"
        );
        Err(Mismatch::new(Some(first), message))
    }

    pub(super) fn seen(&self) -> Seen {
        match self.stored {
            Some(_) => self.record.seen().written_at(Some(self.block.0)),
            None => Seen::Absent,
        }
    }

    /// Returns what `set` makes of this record, or `None` if the ledger is going to reject it.
    pub(super) fn seen_after(&self, key: &Bytes, set: &FieldSet) -> Option<Seen> {
        let mut new = self.record.clone();
        new.fields = self.after(key, set).ok()?;
        new.hidden.retain(|name, _| !new.fields.has(name));
        Some(new.seen())
    }

    /// Returns the record that `set` makes of this one.
    pub(super) fn after(&self, key: &Bytes, set: &FieldSet) -> Result<Object, Error> {
        let old = self.stored.as_ref().map(|_| self.record.fields.to_json());
        let new = set.apply(old.as_deref()).map_err(|source| Error::Fields {
            key: key.clone(),
            source,
        })?;
        Ok(Object::parse(&new).expect("setting fields must give an object"))
    }

    pub(super) fn has_value(&self, expected: &Bytes) -> bool {
        let is_former = |name: &str| self.former_fields.has(name);
        let is_same = |whole: Object| {
            whole.select(is_former).is_same(&self.former_fields)
                && whole
                    .select(|name| !is_former(name))
                    .is_same(&self.record.fields)
        };
        let is_whole = || Object::parse(expected).is_some_and(is_same);
        self.stored
            .as_ref()
            .is_some_and(|stored| stored == expected || is_whole())
    }
}

/// The two estimates of the time at which a write will execute.
pub(super) struct Times {
    clock_us: u64,
    ledger_us: u64,
}

impl Times {
    pub(super) fn later(&self) -> u64 {
        self.clock_us.max(self.ledger_us)
    }
}

/// A record's key, with its value before and after a transaction.
pub(super) type Effect = (Bytes, Seen, Seen);

impl Opening {
    /// Reads the record of `key` with the version `number`, or else the newest.
    #[crate::compiled_once]
    pub(super) async fn current(&self, key: &Bytes, number: Option<u64>) -> Result<Current, Error> {
        let entry = match (number, self.supplied(key)) {
            (None, Some(entry)) => entry,
            (None, None) => {
                let entry = read_boxed(&self.ledger, key.clone()).await?;
                self.supply(entry.clone());
                entry
            }
            (Some(_), _) => {
                let found = self.stored_versions(key, number, 1).await?.pop();
                let found = found.filter(|entry| entry.version == number);
                found.ok_or_else(id_in_use)?
            }
        };

        let Some(version) = entry.version else {
            entry.value()?;
            return Err(Error::unsupported(
                "private fields need a token that may read the whole ledger, so nothing was sent",
            ));
        };
        let stored = stored_value(&entry).cloned();
        let block = block_of(&entry).unwrap_or(FUTURE);
        let record = match &stored {
            Some(stored) => self.record(key, stored, block).await?,
            None => None,
        };

        Ok(Current {
            version,
            stored,
            record: record.unwrap_or_default(),
            former_fields: Object::default(),
            unread_former_fields: Vec::new(),
            superseded: Vec::new(),
            erasures: 0,
            block,
        })
    }

    /// Returns what `sets` do to the records whose private rules can depend on that.
    pub(super) async fn effects_of_sets(
        &self,
        book: &Rulebook,
        sets: &[FieldSet],
    ) -> Result<Vec<Effect>, Error> {
        let mut reads = Vec::new();
        for set in sets {
            let fields = Object::parse(set.fields.as_bytes()).unwrap_or_default();
            for key in &set.keys {
                let mut rules = book
                    .space_of(key)
                    .into_iter()
                    .flat_map(|space| &space.private_rules);
                let can_break = rules.any(|rule| {
                    rule.depends_on_context() || fields.names().any(|name| rule.uses_field(name))
                });
                if can_break {
                    reads.push(self.effect_of_set(key, set));
                }
            }
        }

        let effects = stream::iter(reads).buffered(FETCHES_MAX);
        let effects: Vec<Option<Effect>> = effects.try_collect().await?;
        Ok(effects.into_iter().flatten().collect())
    }

    /// Returns `None` if the ledger is going to reject the set anyway.
    async fn effect_of_set(&self, key: &Bytes, set: &FieldSet) -> Result<Option<Effect>, Error> {
        let current = self.current(key, None).await?;
        let new = current.seen_after(key, set);
        Ok(new.map(|new| (key.clone(), current.seen(), new)))
    }

    pub(super) async fn pending_times_us(&self) -> Times {
        let clock = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        Times {
            clock_us: u64::try_from(clock.as_micros()).unwrap_or(u64::MAX),
            ledger_us: self.ledger.earliest_time_us(),
        }
    }

    /// Fails if one of `writes` would break a private rule, or one cannot be checked. `terms` has
    /// the transaction's other changes, and `signers` will have signed it.
    pub(super) async fn check_pending(
        &self,
        pending: &mut Pending<'_>,
        writes: Vec<Effect>,
        terms: &Transaction,
        signers: &[String],
    ) -> Result<(), Error> {
        let book = pending.book;
        for (key, value) in &terms.changes {
            let seen = value.as_ref().map_or(Seen::Absent, Seen::plain);
            pending.changes.insert(key.clone(), seen);
        }
        pending.changes.extend(
            writes
                .iter()
                .map(|(key, _, new)| (key.clone(), new.clone())),
        );
        let Times {
            clock_us,
            ledger_us,
        } = self.pending_times_us().await;
        let height = self.ledger.writer()?.client.shared.known_height();

        for (key, old, new) in writes {
            let Some(space) = book.space_of(&key) else {
                continue;
            };

            let mut write = Write {
                book,
                key: &key,
                old: &old,
                new: &new,
                signers,
                time_us: clock_us.max(ledger_us),
                height: height.0 + 1,
                state: State::Pending(pending),
            };
            let finding = self.check_rules(space, &write).await?;
            let is_unchecked = matches!(finding, Some(Finding::Unchecked(_)));
            let Some(Finding::Broken(mut mismatch) | Finding::Unchecked(mut mismatch)) = finding
            else {
                continue;
            };

            // If the earlier of the two times gives another result, a clock may be wrong.
            write.time_us = clock_us.min(ledger_us);
            if matches!(self.check_rules(space, &write).await, Ok(None)) {
                mismatch.message += if clock_us > ledger_us {
                    " at the time that this machine's clock shows"
                } else {
                    " at the ledger's time, which is ahead of this machine's clock"
                };
            }
            return Err(Error::Record {
                key: key.clone(),
                field: mismatch.field,
                message: mismatch.message,
                is_unchecked,
            });
        }
        Ok(())
    }
}
