//! Reads the records that a transaction is about to change, and checks their private rules. Both
//! the writer and a party that accepts do this before they sign.

use std::collections::BTreeSet;
use std::time::SystemTime;

use bytes::Bytes;
use consortium_engine_client::unstable::in_doubt;
use consortium_machine::business_mutants::Bug;
use consortium_records::{FieldSet, Transaction};
use consortium_rulebook::{Mismatch, Rulebook, Space};

use super::breach::{Dispute, INPUT_DEPTH};
use super::correction::Attempt;
use super::may_have_parts;
use super::moved::Superseded;
use super::object::Object;
use super::open::{Opening, Record, block_of, read_boxed, stored_value};
use super::rulebooks::{Block, FUTURE};
use super::rules::{Finding, Pending, State, Write};
use super::seen::Seen;
use super::split::{is_deletion, is_private_in, undeletable};
use super::together::in_batches;
use super::versions::Version;
use crate::entries::{Error, Hidden};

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
    /// The fields that may be new names for the erased ones.
    pub(super) renamed_fields: Vec<String>,
    /// Its breach, unless that has been corrected.
    pub(super) dispute: Option<Dispute>,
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

    /// Returns the version from which a write must keep its computed fields and defaults.
    pub(super) fn last_sound(&self) -> Seen {
        match &self.dispute {
            Some(dispute) if self.stored.is_some() && !dispute.breach.is_unchecked => {
                dispute.last_sound.clone()
            }
            Some(_) | None => self.seen(),
        }
    }

    /// Returns the change of this record of `key` to `new`.
    pub(super) fn effect(&self, key: &Bytes, new: Seen) -> Effect {
        let old = self.seen();
        let dispute = self.dispute.clone();
        Effect {
            key: key.clone(),
            dispute: dispute.filter(|dispute| dispute.outlasts(&old, &new)),
            old,
            new,
        }
    }

    /// Fails if the record of `key` is in breach, so that no write builds on its values.
    pub(super) fn require_no_breach(&self, key: &Bytes) -> Result<(), Error> {
        match &self.dispute {
            Some(dispute) if !dispute.breach.is_unchecked => Err(needs_correction(key, dispute)),
            Some(_) | None => Ok(()),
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

/// The change that a transaction makes to one record.
#[derive(Clone)]
pub(super) struct Effect {
    pub(super) key: Bytes,
    pub(super) old: Seen,
    pub(super) new: Seen,
    /// The dispute that is open at `old`.
    pub(super) dispute: Option<Dispute>,
}

fn needs_correction(key: &Bytes, dispute: &Dispute) -> Error {
    let message = format!(
        "it is in breach ({}), so a reader of its private fields must first correct it with a put \
         of the whole record",
        dispute.breach
    );
    Error::whole_record(key, message)
}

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
                found.ok_or_else(in_doubt)?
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

        let has_parts = stored
            .as_ref()
            .is_some_and(|json| may_have_parts(key, json));
        let checked = Version::new(entry, if has_parts { record.clone() } else { None });
        let dispute = self.dispute_of(&checked, INPUT_DEPTH).await?;

        Ok(Current {
            dispute,
            version,
            stored,
            record: record.unwrap_or_default(),
            block,
            ..Current::default()
        })
    }

    /// Returns what `sets` do to the records whose private rules can depend on that.
    pub(super) async fn effects_of_sets(
        &self,
        rulebook: &Rulebook,
        sets: &[FieldSet],
    ) -> Result<Vec<Effect>, Error> {
        let mut reads = Vec::new();
        for set in sets {
            let fields = Object::parse(set.fields.as_bytes()).unwrap_or_default();
            for key in &set.keys {
                let mut rules = rulebook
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

        Ok(in_batches(reads).await?.into_iter().flatten().collect())
    }

    /// Returns `None` if the ledger is going to reject the set anyway.
    async fn effect_of_set(&self, key: &Bytes, set: &FieldSet) -> Result<Option<Effect>, Error> {
        let current = self.current(key, None).await?;
        current.require_no_breach(key)?;
        let new = current.seen_after(key, set);
        Ok(new.map(|new| current.effect(key, new)))
    }

    pub(super) fn pending_times_us(&self) -> Times {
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
        for (key, value) in &terms.changes {
            let seen = value.as_ref().map_or(Seen::Absent, Seen::plain);
            pending.changes.insert(key.clone(), seen);
        }
        for effect in &writes {
            let Effect { key, new, .. } = effect;
            pending.changes.insert(key.clone(), new.clone());
            pending.is_correction |= effect.dispute.is_some();
        }

        let times = self.pending_times_us();
        let mut checks = Vec::new();
        for effect in &writes {
            checks.push(self.check_effect(effect, pending, signers, &times));
        }
        in_batches(checks).await?;
        Ok(())
    }

    /// Like [`Opening::check_pending`], for one of the records.
    #[crate::compiled_once]
    async fn check_effect(
        &self,
        effect: &Effect,
        pending: &Pending<'_>,
        signers: &[String],
        times: &Times,
    ) -> Result<(), Error> {
        let Effect { key, old, new, .. } = effect;
        let Some(space) = pending.rulebook.space_of(key) else {
            return Ok(());
        };
        let dispute = effect.dispute.as_ref();
        let height = self.ledger.writer()?.client.shared.known_height();

        let mut write = Write {
            rulebook: pending.rulebook,
            key,
            old,
            new,
            signers,
            time_us: times.later(),
            height: height.0 + 1,
            state: State::Pending(pending),
        };
        let finding = self.check_write(space, write, dispute).await?;
        let is_unchecked = matches!(finding, Some(Finding::Unchecked(_)));
        let Some(Finding::Broken(mut mismatch) | Finding::Unchecked(mut mismatch)) = finding else {
            return Ok(());
        };

        // If the earlier of the two times gives another result, a clock may be wrong.
        write.time_us = times.clock_us.min(times.ledger_us);
        if matches!(self.check_write(space, write, dispute).await, Ok(None)) {
            mismatch.message += if times.clock_us > times.ledger_us {
                " at the time that this machine's clock shows"
            } else {
                " at the ledger's time, which is ahead of this machine's clock"
            };
        }
        Err(Error::Record {
            key: key.clone(),
            field: mismatch.field,
            message: mismatch.message,
            is_unchecked,
        })
    }

    /// Checks a pending `write`, which must be a correction if its record is in breach.
    async fn check_write(
        &self,
        space: &Space,
        write: Write<'_>,
        dispute: Option<&Dispute>,
    ) -> Result<Option<Finding>, Error> {
        // A writer must be able to replace a value that could not be checked.
        let Some(dispute) = dispute.filter(|dispute| !dispute.breach.is_unchecked) else {
            return self.check_rules(&space.private_rules, &write).await;
        };
        if !write.new.has_part_beyond(write.old) {
            return Err(needs_correction(write.key, dispute));
        }

        let attempt = Attempt {
            space,
            write,
            dispute,
        };
        let mut flaw = Box::pin(self.flaw_of_correction(&attempt)).await?;
        if let Some(Finding::Broken(mismatch)) = &mut flaw {
            mismatch.message += ". The record is in breach, so the write is compared with its last \
                                 sound version unless all its parties sign it in an agreement";
        }
        Ok(flaw)
    }
}
