//! Joins a public record with the parts that the reader can decrypt.
//!
//! Invariants:
//! - A part contributes only the fields of its own group, and never replaces a public field.
//!   Enforced by `add`.
//! - A part that does not open fails no call, because one hostile writer could otherwise stop every
//!   listing of the space. Enforced by `state_of`.
//! - A withheld part hides the fields of its group in the rulebook under which it was written.
//!   Tested by `an_erasable_field_stays_in_its_row_after_the_rulebook_has_renamed_it`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use consortium_engine_client::unstable::lock;
use consortium_records::{FieldSpace, PARTS_FIELD, PartReference, references_in};
use consortium_rulebook::{Group, Rulebook, Space};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::breach::Verdicts;
use super::catch_up::{CompleteCounters, Groups};
use super::group::BlockEffects;
use super::inputs::Inputs;
use super::may_have_parts;
use super::object::Object;
use super::rulebooks::{Block, FUTURE};
use super::seen::Seen;
use super::together::LISTED_KEYS_MIN;
use super::versions::Versions;
use crate::Api;
use crate::confidential::ConfidentialError;
use crate::entries::listing::FETCHES_MAX;
use crate::entries::reader::Fetching;
use crate::entries::{Content, Entries, Entry, Error, Hidden, HiddenField, Unreadable};

/// How long a key counts as having no name after the members have given none.
const UNNAMED_FOR: Duration = Duration::from_secs(30);
/// How many listed parts one opening opens at once, however many listings it runs.
const LISTED_FETCHES_MAX: usize = 32;

/// How much a read does with a record that has private fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Depth {
    /// It returns the public record as the ledger stores it.
    Stored,
    /// It adds the private fields, and checks the private rules.
    Checked,
}

/// A record as far as the reader can see it.
#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    /// The public and the readable private fields.
    pub(super) fields: Object,
    pub(super) hidden: BTreeMap<String, Hidden>,
    pub(super) references: BTreeMap<String, PartReference>,
    /// The group whose part has each readable private field. After a change of the rulebook, that
    /// need not be the field's present group.
    pub(super) sources: BTreeMap<String, String>,
    /// The part that counts for each private field, even if it is hidden or has no value for it.
    pub(super) field_parts: BTreeMap<String, PartReference>,
    /// The groups whose part is known to be erased, whatever their fields are called now.
    pub(super) erased_groups: BTreeSet<String>,
}

impl Record {
    pub(super) fn seen(&self) -> Seen {
        Seen::Value {
            json: self.fields.to_json(),
            hidden: self.hidden.clone(),
            field_parts: self.field_parts.clone(),
            time_us: None,
        }
    }

    pub(super) fn hidden_fields(&self) -> Vec<HiddenField> {
        let hidden = self.hidden.iter();
        hidden
            .map(|(name, reason)| HiddenField::new(name, *reason))
            .collect()
    }

    /// Adds the fields of `group` that the public record or a newer part has not `settled` yet.
    fn add(
        &mut self,
        group: &Group,
        part: &Result<Object, Hidden>,
        settled: &mut BTreeSet<String>,
    ) {
        if matches!(part, Err(Hidden::Forgotten)) {
            self.erased_groups.insert(group.name.clone());
        }

        for name in &group.fields {
            if !settled.insert(name.clone()) {
                continue;
            }

            let reference = self.references[&group.name].clone();
            self.field_parts.insert(name.clone(), reference);
            match part {
                Ok(part) => {
                    if let Some(value) = part.get(name) {
                        self.fields.push(name, value);
                        self.sources.insert(name.clone(), group.name.clone());
                    }
                }
                Err(reason) => {
                    self.hidden.insert(name.clone(), *reason);
                }
            }
        }
    }
}

/// The block of a rulebook, one of its groups, and that group's fields or why they are hidden.
type Part = (Block, Group, Result<Object, Hidden>);

pub(super) fn fields_of_group<'a>(groups: &'a [Group], name: &str) -> &'a [String] {
    match groups.iter().find(|group| group.name == name) {
        Some(group) => &group.fields,
        None => &[],
    }
}

/// Opens the records of one page or one write, and reads each of their parts only once. Its
/// concurrent reads share their requests.
pub(super) struct Opening {
    /// The entries of the whole ledger, which return records as they are stored.
    pub(super) ledger: Entries,
    known: Mutex<BTreeMap<Bytes, Entry>>,
    /// The parts that verified transactions have written, as the ledger stores them.
    pub(super) carried: BTreeMap<Bytes, Entry>,
    /// For each of those parts, the stored record that was written with it.
    pub(super) carriers: BTreeMap<Bytes, Bytes>,
    /// This limits the fetches of erasable parts, which cannot share a request. Many records at
    /// once could otherwise use up the connections that a member accepts.
    pub(super) listed_fetches: Semaphore,
    pub(super) inputs: Inputs,
    pub(super) groups: Groups,
    pub(super) complete_counters: CompleteCounters,
    pub(super) block_effects: BlockEffects,
    pub(super) versions: Versions,
    pub(super) verdicts: Verdicts,
    finds_erasures: bool,
}

impl Opening {
    pub(super) fn new(entries: &Entries) -> Self {
        let ledger = Entries {
            reader: Arc::clone(entries.ledger_reader()),
            root: None,
            at: None,
            shares_queries: true,
            depth: Depth::Stored,
            ..entries.clone()
        };
        Self {
            ledger,
            known: Mutex::default(),
            carried: BTreeMap::new(),
            carriers: BTreeMap::new(),
            listed_fetches: Semaphore::new(LISTED_FETCHES_MAX),
            inputs: Inputs::default(),
            groups: Groups::default(),
            complete_counters: CompleteCounters::default(),
            block_effects: BlockEffects::default(),
            versions: Versions::default(),
            verdicts: Verdicts::default(),
            finds_erasures: false,
        }
    }

    /// Returns an opening that fetches no erasable value, but reports every erased part, including
    /// those of other companies. An erasure is public, so that needs no key.
    pub(super) fn finding_erasures(entries: &Entries) -> Self {
        Self {
            finds_erasures: true,
            ..Self::new(&entries.withholding())
        }
    }

    /// Supplies an entry that has been read already, or a part that is not on the ledger yet.
    pub(super) fn supply(&self, entry: Entry) {
        lock(&self.known).insert(entry.stored_key.clone(), entry);
    }

    pub(super) fn supplied(&self, key: &Bytes) -> Option<Entry> {
        lock(&self.known).get(key).cloned()
    }

    /// Returns the rulebook for a write to `key` in `block`, if it gives that key private fields.
    pub(super) async fn governing(
        &self,
        key: &[u8],
        block: Block,
    ) -> Result<Option<Arc<Rulebook>>, Error> {
        let found = self.ledger.rulebook_before(block).await?;
        let rulebook = found.map(|(_, rulebook)| rulebook);
        Ok(rulebook.filter(|rulebook| {
            rulebook
                .space_of(key)
                .is_some_and(Space::has_private_fields)
        }))
    }

    /// Opens the `stored` value of `key`, which was written in `block`. Returns `None` if it is not
    /// a JSON object.
    #[crate::compiled_once]
    pub(super) async fn record(
        &self,
        key: &Bytes,
        stored: &[u8],
        block: Block,
    ) -> Result<Option<Record>, Error> {
        let Some(public) = Object::parse(stored) else {
            return Ok(None);
        };
        let mut record = Record {
            fields: public.select(|name| name != PARTS_FIELD),
            references: references_in(stored).unwrap_or_default(),
            ..Record::default()
        };

        let mut parts = self.parts_of(key, &record, block, false).await?;
        if self.is_ambiguous(key, &parts, block).await? {
            parts = self.parts_of(key, &record, block, true).await?;
        }

        // After a change of the rulebook, a field can be in two parts. The newer one counts.
        parts.sort_by_key(|(adopted, ..)| std::cmp::Reverse(*adopted));
        let mut settled = record.fields.names().map(str::to_owned).collect();
        for (_, group, part) in &parts {
            record.add(group, part, &mut settled);
        }
        Ok(Some(record))
    }

    /// Returns whether a readable field may also be in a hidden part, because a rulebook has moved
    /// it. Only the time of that part can tell which of them counts.
    async fn is_ambiguous(&self, key: &[u8], parts: &[Part], block: Block) -> Result<bool, Error> {
        let (readable, hidden): (Vec<&Part>, Vec<&Part>) =
            parts.iter().partition(|(.., part)| part.is_ok());
        if readable.is_empty() {
            return Ok(false);
        }

        let hidden_groups = BTreeSet::from_iter(hidden.iter().map(|(_, group, _)| &group.name));
        for name in hidden_groups {
            let ever = self.fields_ever_in(key, name, block).await?;
            for (_, group, _) in &readable {
                if group.fields.iter().any(|field| ever.contains(field)) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Returns the parts of `record`, which was written in `block`. Unless it `needs_times`, a part
    /// that is not for the reader is not requested, and may be as new as the record.
    fn parts_of<'a>(
        &'a self,
        key: &'a Bytes,
        record: &'a Record,
        block: Block,
        needs_times: bool,
    ) -> BoxFuture<'a, Result<Vec<Part>, Error>> {
        Box::pin(async move {
            let mut parts = Vec::new();
            for (name, reference) in &record.references {
                let (part, mut written) = self.part(key, reference).await?;

                // A withheld part must hide exactly the fields that fetching it can show, because
                // a copy relies on those names to fetch and to erase them.
                let is_withheld = matches!(part, Err(Hidden::Withheld));
                if written.is_none()
                    && (needs_times || is_withheld && self.has_changed(key, name, block).await?)
                {
                    written = block_of(&self.entry_of(reference.key(key)).await?);
                }

                let is_exact = part.is_ok() || is_withheld && written.is_some();
                let written = written.unwrap_or(block);
                for (adopted, group) in self.groups(key, name, written, !is_exact).await? {
                    parts.push((adopted, group, part.clone()));
                }
            }
            Ok(parts)
        })
    }

    /// Returns whether an earlier rulebook gave the group `name` other fields than it has in
    /// `block`. Otherwise its part's fields are known without a request for the time of that part.
    async fn has_changed(&self, key: &[u8], name: &str, block: Block) -> Result<bool, Error> {
        let Some((mut before, newest)) = self.ledger.groups_before(key, block).await? else {
            return Ok(false);
        };

        while let Some((adopted, groups)) = self.ledger.groups_before(key, before).await? {
            let fields = fields_of_group(&groups, name);
            if !fields.is_empty() && fields != fields_of_group(&newest, name) {
                return Ok(true);
            }
            before = adopted;
        }
        Ok(false)
    }

    pub(super) async fn entry_of(&self, key: Bytes) -> Result<Entry, Error> {
        if let Some(entry) = self.supplied(&key) {
            return Ok(entry);
        }

        let entry = match Box::pin(self.open_carried(&key)).await? {
            Some(entry) => entry,
            None if FieldSpace::of(&key).is_some_and(|(space, _)| space.is_erasable) => {
                let _permit = self.ledger.reader.single_fetches.acquire().await;
                read_boxed(&self.ledger, key).await?
            }
            None => read_boxed(&self.ledger, key).await?,
        };
        self.supply(entry.clone());
        Ok(entry)
    }

    /// Returns the group called `name` as it was in `block`, with the block of its rulebook. The
    /// time of a part that `is_unread` is not known, so it may have the fields of that group in any
    /// earlier rulebook too, as far as they are still private.
    async fn groups(
        &self,
        key: &[u8],
        name: &str,
        mut block: Block,
        is_unread: bool,
    ) -> Result<Vec<(Block, Group)>, Error> {
        let mut found = Vec::new();
        let mut still_private: Option<BTreeSet<String>> = None;

        while let Some((adopted, groups)) = self.ledger.groups_before(key, block).await? {
            let fields = groups.iter().flat_map(|group| group.fields.iter().cloned());
            let private = still_private.get_or_insert_with(|| fields.collect());
            if let Some(group) = groups.iter().find(|group| group.name == name) {
                let mut group = group.clone();
                group.fields.retain(|field| private.contains(field));
                found.push((adopted, group));
            }

            if !is_unread {
                break;
            }
            block = adopted;
        }
        Ok(found)
    }

    /// Returns the fields of a part or the reason why they are hidden, and the block of its write.
    pub(super) async fn part(
        &self,
        record_key: &[u8],
        reference: &PartReference,
    ) -> Result<(Result<Object, Hidden>, Option<Block>), Error> {
        if let Some(reason) = self.reason_not_to_read(&reference.space).await {
            if self.finds_erasures && reference.space.is_erasable {
                match self.entry_of(reference.key(record_key)).await {
                    Ok(entry) if entry.content == Content::Forgotten => {
                        return Ok((Err(Hidden::Forgotten), block_of(&entry)));
                    }
                    Ok(_) => {}
                    Err(Error::Read(error)) if error.is_beyond_scopes() => {}
                    Err(error) => return Err(error),
                }
            }
            return Ok((Err(reason), None));
        }

        let entry = self.entry_of(reference.key(record_key)).await?;
        let is_party = self.ledger.own_company().await.is_some();
        Ok((state_of(&entry.content, is_party), block_of(&entry)))
    }

    /// Returns why the parts of `space` need not even be requested, if that is so.
    pub(super) async fn reason_not_to_read(&self, space: &FieldSpace) -> Option<Hidden> {
        if self.ledger.reader.secret.is_none() {
            return Some(Hidden::NotParty);
        }
        if let Some(company) = self.ledger.own_company().await
            && !space.companies().contains(company.as_str())
        {
            return Some(Hidden::NotParty);
        }

        let is_withheld = space.is_erasable && self.ledger.fetching == Fetching::Nothing;
        is_withheld.then_some(Hidden::Withheld)
    }

    /// Reads what the stored `records` of one page will probably need.
    pub(super) async fn prepare(&self, records: &[&Entry]) -> Result<(), Error> {
        let mut stored = Vec::with_capacity(records.len());
        for entry in records {
            self.versions.supply(entry);
            stored.extend(stored_value(entry).map(|value| (&entry.key, value)));
        }

        self.read_ahead(&stored).await?;
        self.read_inputs_ahead(records).await;
        Ok(())
    }

    /// Lists the parts that lie together. Those that it misses are read one by one. Each of the
    /// `records` is a key with its stored value.
    pub(super) async fn read_ahead(&self, records: &[(&Bytes, &Bytes)]) -> Result<(), Error> {
        let mut wanted: BTreeMap<FieldSpace, BTreeSet<Bytes>> = BTreeMap::new();
        for (record_key, value) in records {
            for reference in references_in(value).unwrap_or_default().into_values() {
                let key = reference.key(record_key);
                wanted.entry(reference.space).or_default().insert(key);
            }
        }

        let mut reads = Vec::new();
        for (space, keys) in wanted {
            reads.push(self.read_ahead_in(space, keys));
        }
        let reads = stream::iter(reads).buffer_unordered(FETCHES_MAX);
        reads.try_collect().await
    }

    async fn read_ahead_in(
        &self,
        space: FieldSpace,
        mut keys: BTreeSet<Bytes>,
    ) -> Result<(), Error> {
        if keys.len() < LISTED_KEYS_MIN || self.reason_not_to_read(&space).await.is_some() {
            return Ok(());
        }

        // One part fetches the grants, for which all the others would ask at the same time.
        let carried = keys.iter().find(|key| self.carried.contains_key(*key));
        if let Some(key) = carried.cloned() {
            self.entry_of(key).await?;
        }

        keys.retain(|key| !self.carried.contains_key(key) && !lock(&self.known).contains_key(key));
        for (part, _) in self.list_together(space.prefix(), keys).await? {
            self.supply(part);
        }
        Ok(())
    }

    /// Replaces the stored value of `entry` with the whole record, unless that is in breach.
    #[crate::compiled_once]
    pub(super) async fn open_entry(&self, entry: &mut Entry) -> Result<(), Error> {
        let block = block_of(entry).unwrap_or(FUTURE);
        let Some(rulebook) = self.governing(&entry.key, block).await? else {
            return Ok(());
        };
        let stored = stored_value(entry).cloned().unwrap_or_default();
        let Some(mut record) = self.record(&entry.key, &stored, block).await? else {
            return Ok(());
        };

        entry.breach = Box::pin(self.find_breach(entry, &record)).await?;

        let space = rulebook.space_of(&entry.key);
        let fields = space.iter().flat_map(|space| &space.fields);
        let names = Vec::from_iter(fields.map(|field| field.name.as_str()));
        record.fields.sort_like(&names);
        entry.hidden_fields = record.hidden_fields();
        let mut read_parts = record.sources.values();
        entry.has_erasable_value |=
            read_parts.any(|name| record.references[name].space.is_erasable);

        let json = record.fields.to_json();
        entry.content = match &mut entry.breach {
            Some(breach) => {
                breach.disputed = Some(json);
                Content::Unreadable(Unreadable::Breach)
            }
            None => Content::Value(json),
        };
        Ok(())
    }
}

impl Entries {
    /// Replaces a public record that the caller has read itself with the whole record. The entry
    /// must have the height, the time and the signers of its write.
    pub async fn open_record(&self, entry: &mut Entry) -> Result<(), Error> {
        self.open_records(std::slice::from_mut(entry)).await
    }

    /// Like [`Entries::open_record`] for each of `entries`.
    pub fn open_records<'a>(
        &'a self,
        entries: &'a mut [Entry],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let is_record = |entry: &&mut Entry| {
                stored_value(entry).is_some_and(|value| may_have_parts(&entry.key, value))
            };
            let mut records = Vec::from_iter(entries.iter_mut().filter(is_record));
            if records.is_empty() || !self.opens_records() {
                return Ok(());
            }

            let opening = Opening::new(self);
            let listed = Vec::from_iter(records.iter().map(|entry| &**entry));
            opening.prepare(&listed).await?;

            // The check of a version builds on that of the one before it, which a history has next.
            let opening = &opening;
            let mut all = Vec::with_capacity(records.len());
            for history in records.chunk_by_mut(|one, next| one.key == next.key) {
                all.push(async move {
                    for entry in history.iter_mut().rev() {
                        opening.open_entry(entry).await?;
                    }
                    Ok(())
                });
            }
            stream::iter(all)
                .buffer_unordered(FETCHES_MAX)
                .try_collect()
                .await
        })
    }

    pub(super) fn opens_records(&self) -> bool {
        self.depth != Depth::Stored && self.reader.has_spaces()
    }

    /// Returns the company of the reader's key, if f + 1 members name it. An archive and a key
    /// without a name do without it.
    #[crate::compiled_once]
    pub(super) async fn own_company(&self) -> Option<String> {
        let reader = self.ledger_reader();
        let key = reader.secret.as_ref()?.public();
        let members = reader.origin().members()?;

        let ask = |api: Api| async move {
            let list = api
                .signers_named(&[key.to_string()], members.limit())
                .await?;
            let own = list.signers.into_iter().find(|signer| signer.key == key);
            Ok(own.map(|signer| signer.name))
        };

        // A key that has no name yet may get one, but asking for every record would be slow.
        let mut known = reader.company.lock().await;
        if let Some((asked_at, company)) = &*known
            && (company.is_some() || asked_at.elapsed() < UNNAMED_FOR)
        {
            return company.clone();
        }

        let names = members
            .agreed(reader.trust().faults(), ask, Option::eq)
            .await;
        let name = names.unwrap_or_default().into_iter().next().flatten();
        let company = name.and_then(|name| name.split('/').next().map(str::to_owned));
        *known = Some((Instant::now(), company.clone()));
        company
    }
}

/// Reads a key. The box breaks the cycle of a read that opens a record that needs a read.
pub(super) fn read_boxed(entries: &Entries, key: Bytes) -> BoxFuture<'_, Result<Entry, Error>> {
    Box::pin(entries.read(key))
}

pub(super) fn stored_value(entry: &Entry) -> Option<&Bytes> {
    entry.value().ok().flatten()
}

pub(super) fn block_of(entry: &Entry) -> Option<Block> {
    Some((entry.time_us?, entry.height?.0))
}

/// Returns the fields of a part with this `content`, or the reason why they are hidden. `is_party`
/// says whether the reader's company is known to be one for which the part was written.
pub(super) fn state_of(content: &Content, is_party: bool) -> Result<Object, Hidden> {
    Err(match content {
        Content::Value(value) => return Object::parse(value).ok_or(Hidden::Unreadable),
        Content::Forgotten => Hidden::Forgotten,
        Content::Withheld => Hidden::Withheld,
        Content::Absent | Content::Closed => Hidden::Unavailable,
        Content::Unreadable(Unreadable::NoReader) => Hidden::NotParty,
        Content::Unreadable(Unreadable::Breach) => Hidden::Unreadable,
        Content::Unreadable(Unreadable::Unavailable | Unreadable::NotRetained) => {
            Hidden::Unavailable
        }
        Content::Unreadable(Unreadable::Encrypted(error)) => {
            let is_no_reader = matches!(**error, ConfidentialError::NotReader { .. });
            if is_no_reader && !is_party {
                Hidden::NotParty
            } else if is_no_reader || matches!(**error, ConfidentialError::NoGrant { .. }) {
                Hidden::NoKey
            } else if matches!(**error, ConfidentialError::NoSpace { .. }) {
                // A ballot can remove the space of a closed part, which is not a breach.
                Hidden::Unavailable
            } else {
                Hidden::Unreadable
            }
        }
    })
}
