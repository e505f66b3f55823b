//! Reads everything that the plan of a write depends on, before anything is decided.
//!
//! A retry reads the versions that its earlier attempt names, and so gets the same plan.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use consortium_engine_client::unstable::in_doubt;
use consortium_records::unstable::{erasure_count_key, stated_erasures};
use consortium_records::{Condition, FieldSet, Transaction, Who};
use consortium_rulebook::{Group, Space};
use futures_util::future::try_join;

use super::derived::Completed;
use super::object::Object;
use super::open::Opening;
use super::pending::Current;
use super::request::{Request, Terms, is_marked};
use super::together::in_batches;
use crate::entries::Error;

/// The state of the ledger, as far as one write depends on it.
pub(super) struct Facts<'a> {
    pub(super) terms: Terms<'a>,
    /// The name of the key that signs.
    pub(super) writer: Who,
    /// The records of the request.
    pub(super) records: BTreeMap<Bytes, Current>,
    /// The past of their spaces, by prefix.
    pub(super) pasts: BTreeMap<Bytes, Past>,
    /// The records that have derived fields, by the keys in the request.
    pub(super) completed: BTreeMap<Bytes, Completed>,
}

/// What earlier rulebooks have said about a space.
pub(super) struct Past {
    /// The groups in the newest rulebook that the writer's company has approved.
    pub(super) approved_groups: Arc<[Group]>,
    /// The fields that are erasable or have ever been.
    pub(super) erasable_fields: BTreeSet<String>,
}

impl Opening {
    /// Reads the facts for `request`.
    pub(super) async fn facts<'a>(
        &self,
        request: &Request,
        terms: Terms<'a>,
        writer: Who,
    ) -> Result<Facts<'a>, Error> {
        let company = writer.member().unwrap_or_default();
        let mut pasts = BTreeMap::new();
        for prefix in terms.marked {
            let past = Past {
                approved_groups: self.ledger.approved_groups(prefix, company).await?,
                erasable_fields: self.ledger.ever_erasable(prefix).await?,
            };
            pasts.insert(prefix.clone(), past);
        }

        let mut facts = Facts {
            terms,
            writer,
            records: BTreeMap::new(),
            pasts,
            completed: BTreeMap::new(),
        };
        let mut reads = Vec::new();
        for key in request.records(terms) {
            reads.push(self.read_record(key, request, &facts));
        }
        facts.records = BTreeMap::from_iter(in_batches(reads).await?);
        Ok(facts)
    }

    async fn read_record(
        &self,
        key: Bytes,
        request: &Request,
        facts: &Facts<'_>,
    ) -> Result<(Bytes, Current), Error> {
        let space = facts.terms.space_of(&key)?;

        if request.creates(&key, space) {
            return Ok((key, Current::default()));
        }

        let mut current = match &request.earlier {
            Some(earlier) => {
                let mut conditions = earlier.conditions.iter();
                match conditions.rfind(|(guarded, _)| *guarded == key) {
                    Some((_, Condition::Version(0 | u64::MAX))) => Current::default(),
                    Some((_, Condition::Version(number))) => {
                        self.current(&key, Some(*number)).await?
                    }
                    Some(_) | None => return Err(in_doubt().into()),
                }
            }
            None if !space.has_private_fields()
                || facts.past_of(&key).erasable_fields.is_empty() =>
            {
                self.current(&key, None).await?
            }
            None => Box::pin(self.current_with_erasures(&key, space)).await?,
        };

        current.set_aside_former_fields(space);
        let unread = self.unread_former_fields(&key, &current.record, space, current.block);
        current.unread_former_fields = Box::pin(unread).await?;
        let superseded = self.superseded(&key, &current.record, current.block);
        current.superseded = Box::pin(superseded).await?;
        Ok((key, current))
    }

    async fn current_with_erasures(&self, key: &Bytes, space: &Space) -> Result<Current, Error> {
        let known = self.ledger.facts.as_ref();
        let known = known.and_then(|facts| facts.erasures.get(key).copied());
        let erasures = async {
            match known {
                Some(count) => Ok(count),
                None => self.ledger.erasure_count(key).await,
            }
        };
        let both = try_join(self.current(key, None), erasures);
        let (mut current, erasures) = both.await?;

        // A value that was read before the count may be one that the count includes as erased.
        if erasures > 0 {
            current = Self::new(&self.ledger).current(key, None).await?;
            current.renamed_fields = self.renamed_fields(key, space).await?;
        }
        current.erasures = erasures;
        Ok(current)
    }

    /// Fails if one of the `sets` that the members apply could restore an erased value under a new
    /// name. They would reject it, but its value would then stay in a block.
    pub(super) async fn check_sets_after_erasures(
        &self,
        sets: &[FieldSet],
        transaction: &Transaction,
        terms: Terms<'_>,
    ) -> Result<(), Error> {
        let stated = stated_erasures(transaction);
        let mut checks = Vec::new();
        for set in sets {
            for key in set.keys.iter().filter(|key| is_marked(terms.marked, key)) {
                if !stated.contains_key(&erasure_count_key(key)) {
                    let space = terms.space_of(key)?;
                    checks.push(self.check_set_after_erasure(key, &set.fields, space));
                }
            }
        }
        in_batches(checks).await?;
        Ok(())
    }

    async fn check_set_after_erasure(
        &self,
        key: &Bytes,
        fields: &str,
        space: &Space,
    ) -> Result<(), Error> {
        let mut renamed = self.renamed_fields(key, space).await?;
        let fields = Object::parse(fields.as_bytes()).unwrap_or_default();
        renamed.retain(|name| fields.filled(name).is_some());
        if renamed.is_empty() {
            return Ok(());
        }

        let current = self.current(key, None).await?;
        renamed.retain(|name| current.record.fields.filled(name).is_none());
        match renamed.pop() {
            Some(field) => Err(Error::Erased {
                key: key.clone(),
                field,
            }),
            None => Ok(()),
        }
    }

    /// Returns the fields that were declared after the last erasure of `key`, if a field that was
    /// erasable then no longer is. The members check the same for public fields.
    async fn renamed_fields(&self, key: &Bytes, space: &Space) -> Result<Vec<String>, Error> {
        let is_erasable = |name: &String| space.field(name).is_some_and(|field| field.is_erasable);
        if self
            .ledger
            .ever_erasable(key)
            .await?
            .iter()
            .all(is_erasable)
        {
            return Ok(Vec::new());
        }

        let Some(erasure) = self.ledger.last_erasure(key).await? else {
            return Ok(Vec::new());
        };
        let rulebook = self
            .ledger
            .rulebook_before((erasure.time_us, erasure.height))
            .await?;
        let Some(then) = rulebook
            .as_ref()
            .and_then(|(_, rulebook)| rulebook.space_of(key))
        else {
            return Ok(Vec::new());
        };

        let mut erased = then.fields.iter().filter(|field| field.is_erasable);
        if erased.all(|field| is_erasable(&field.name)) {
            return Ok(Vec::new());
        }
        let names = space.fields.iter().map(|field| &field.name);
        Ok(names
            .filter(|name| then.field(name).is_none())
            .cloned()
            .collect())
    }
}

impl Facts<'_> {
    /// Returns the past of the space of a record in the request.
    pub(super) fn past_of(&self, key: &[u8]) -> &Past {
        let found = self
            .pasts
            .iter()
            .find(|(prefix, _)| key.starts_with(prefix));
        found.expect("a record must lie in a marked space").1
    }
}
