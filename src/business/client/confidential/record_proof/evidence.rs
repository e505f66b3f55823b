//! Works out what verified proofs and disclosures show about one write of a record.
//!
//! The proofs can come from different states, for example from a closed book and from the newest
//! block. They are related by block times, which also continue across a restore.
//!
//! Invariants:
//! - Leaving out a part or a state never turns a rule into a broken one. Enforced by `show`, which
//!   hides what is not disclosed, and by `PrivateRule::decide`, which skips what is hidden.
//! - The previous version comes from the same state as the version. Otherwise it could be one that
//!   a vote has removed in between. Enforced by `versions`.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use consortium_records::{
    Entry, Moment, PARTS_FIELD, Query, RULEBOOK, Version, digest_in, raw_fields, references_in,
    without_epoch,
};
use consortium_rulebook::unstable::statement_of;
use consortium_rulebook::{PrivateRule, PrivateWrite, Rulebook, Space, Verdict, View};

use super::{CheckedRule, ProvedRecord, ShownPart, ShownRecord};
use crate::Page;
use crate::confidential::{Disclosed, is_private};

/// The most other keys that the rules of one write may read.
const LOOKUPS_MAX: usize = 32;

/// The verified contents of a file.
#[derive(Clone)]
pub(crate) struct Evidence {
    pub(crate) record: Page,
    pub(crate) parts: Vec<Disclosed>,
    pub(crate) states: Vec<State>,
}

/// The proof of what one key held at some time.
#[derive(Clone)]
pub(crate) struct State {
    pub(crate) page: Page,
    /// The compiled value, if the key is the rulebook.
    rulebook: Option<Arc<Rulebook>>,
}

/// A disclosed part of a record.
struct Part {
    shown: ShownPart,
    /// All fields that the part has, whether they belong to its group or not.
    values: Vec<(String, String)>,
    /// The number of the rulebook under which it was written.
    rulebook: u64,
}

/// Something that would let the evidence show more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Lack {
    Part(Bytes),
    State(Query),
}

/// The reason why the evidence cannot show a record at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Gap {
    #[error("the proof does not show one version of one record")]
    Version,
    #[error("the proof does not show the record's rulebook, or this release cannot read that")]
    Rulebook,
    #[error("the rulebook of that time declares no private fields for the record")]
    PrivateFields,
}

impl State {
    /// Returns the version that `key` had at `time_us`, if this state shows it.
    ///
    /// It never shows that a key had no version, because a vote may have removed one since.
    fn version_at(&self, key: &[u8], time_us: u64) -> Option<&Version> {
        let query = &self.page.query;
        let (asked, until_us) = if let Query::Get(asked, Some(Moment::Time(until_us))) = query {
            (asked, *until_us)
        } else if let Query::History {
            key, from: None, ..
        } = query
        {
            (key, u64::MAX)
        } else {
            return None;
        };

        // A state knows nothing about the time after its own.
        if asked != key || time_us > self.page.time_us.min(until_us) {
            return None;
        }
        newest_at(&self.page.answer.entries, time_us)
    }
}

/// Returns the version that held at `time_us`, from a key's versions, which are newest first.
pub(super) fn newest_at(entries: &[Entry], time_us: u64) -> Option<&Version> {
    let mut later: Option<&Version> = None;
    for entry in entries {
        let version = entry.version.as_ref()?;
        if later.is_some_and(|later| later.number != version.number + 1) {
            return None;
        }
        if version.time_us <= time_us {
            return Some(version);
        }
        later = Some(version);
    }
    None
}

impl Evidence {
    pub(crate) fn new(record: Page) -> Self {
        Self {
            record,
            parts: Vec::new(),
            states: Vec::new(),
        }
    }

    pub(crate) fn add_state(&mut self, page: Page) {
        let entry = page.answer.entries.first();
        let entry = entry.filter(|entry| entry.key == RULEBOOK);
        let text = entry.and_then(|entry| entry.version.as_ref()?.value.as_deref());
        let rulebook = text.and_then(parse_rulebook).map(Arc::new);
        self.states.push(State { page, rulebook });
    }

    /// Adds what another file shows.
    pub(crate) fn absorb(&mut self, other: Self) {
        self.parts.extend(other.parts);
        self.states.extend(other.states);
        self.add_state(other.record);
    }

    /// Returns what the evidence shows, and adds what it has looked for in vain to `lacks`.
    pub(crate) fn weigh(&self, lacks: &mut Vec<Lack>) -> Result<ProvedRecord, Gap> {
        let (key, version, previous) = self.versions().ok_or(Gap::Version)?;
        let (rulebook, adopted) = self.rulebook(version, lacks).ok_or(Gap::Rulebook)?;
        let space = rulebook
            .space_of(key)
            .filter(|space| space.has_private_fields());
        let space = space.ok_or(Gap::PrivateFields)?;
        let record = self.show(key, version, lacks).ok_or(Gap::Version)?;

        let mut context = Vec::from_iter(previous.and_then(|old| self.show(key, old, lacks)));
        let mut write = PrivateWrite::default();
        write.key = key.clone();
        write.new = view_of(&record, space);
        write.old = match context.first() {
            Some(old) => view_of(old, space),
            None if version.number == 1 => View::Absent,
            None => View::Unknown,
        };
        write.signers = version.signers().map(str::to_owned).collect();
        write.now = seconds_of(version);
        write.height = version.height as i64;
        write
            .written
            .extend(previous.map(|old| (key.clone(), seconds_of(old))));

        let mut rules = Vec::new();
        for part in record.parts.iter().filter(|part| !part.is_well_formed) {
            let fields = part.fields.join(", ");
            rules.push(CheckedRule {
                message: format!("the part with {fields} must be a JSON object"),
                is_met: Some(false),
            });
        }
        for rule in &space.private_rules {
            let is_met = self.check(rulebook, rule, &mut write, version, &mut context, lacks);
            let message = if is_met == Some(true) {
                statement_of(rule, space, version.number)
            } else {
                rule.message.clone()
            };
            rules.push(CheckedRule { message, is_met });
        }

        let mut listed_prefixes = Vec::new();
        for state in &self.states {
            if let Query::Histories { range, .. } = &state.page.query
                && !listed_prefixes.contains(&range.prefix)
            {
                listed_prefixes.push(range.prefix.clone());
            }
        }

        Ok(ProvedRecord {
            record,
            context,
            listed_prefixes,
            rulebook: adopted.clone(),
            rules,
            page: self.record.clone(),
        })
    }

    /// Returns the key, the version, and the version before it if that is retained.
    pub(super) fn versions(&self) -> Option<(&Bytes, &Version, Option<&Version>)> {
        let Query::History { key, .. } = &self.record.query else {
            return None;
        };

        let mut entries = self.record.answer.entries.iter();
        let version = entries.next()?.version.as_ref()?;
        let previous = entries.next().and_then(|entry| entry.version.as_ref());
        let previous = previous.filter(|previous| previous.number + 1 == version.number);
        Some((key, version, previous))
    }

    /// Returns the rulebook that governed the write of `version`, with its own version. No write
    /// follows a new rulebook in the same block.
    pub(super) fn rulebook(
        &self,
        version: &Version,
        lacks: &mut Vec<Lack>,
    ) -> Option<(&Rulebook, &Version)> {
        self.rulebook_at(version.time_us.checked_sub(1)?, lacks)
    }

    pub(super) fn rulebook_at(
        &self,
        time_us: u64,
        lacks: &mut Vec<Lack>,
    ) -> Option<(&Rulebook, &Version)> {
        let (state, version) = self.find(RULEBOOK.as_bytes(), time_us, lacks)?;
        Some((state.rulebook.as_deref()?, version))
    }

    fn find(&self, key: &[u8], time_us: u64, lacks: &mut Vec<Lack>) -> Option<(&State, &Version)> {
        for state in &self.states {
            if let Some(version) = state.version_at(key, time_us) {
                return Some((state, version));
            }
        }

        let key = Bytes::copy_from_slice(key);
        lacks.push(Lack::State(Query::Get(key, Some(Moment::Time(time_us)))));
        None
    }

    /// Joins a `version` of `key` with its disclosed parts. Returns `None` if even the names of its
    /// fields are unknown.
    pub(super) fn show(
        &self,
        key: &Bytes,
        version: &Version,
        lacks: &mut Vec<Lack>,
    ) -> Option<ShownRecord> {
        let mut shown = ShownRecord {
            key: key.clone(),
            version: version.clone(),
            value: version.value.clone(),
            hidden_fields: Vec::new(),
            uncertain_fields: Vec::new(),
            parts: Vec::new(),
            certain_fields: None,
        };
        let Some(public) = &version.value else {
            return Some(shown);
        };
        if digest_in(without_epoch(public)).is_some() {
            return None;
        }
        let Some(references) = references_in(public) else {
            return Some(shown);
        };

        let (rulebook, _) = self.rulebook(version, lacks)?;
        let space = rulebook
            .space_of(key)
            .filter(|space| space.has_private_fields())?;
        let mut fields = raw_fields(public)?;
        fields.retain(|(name, _)| name != PARTS_FIELD);

        let mut parts = Vec::new();
        let mut unshown = Vec::new();
        for (group, reference) in &references {
            let part = self.part(key, version, group, reference.key(key), lacks);
            if part.as_ref().is_none_or(|part| !part.shown.is_well_formed) {
                unshown.push(group.as_str());
            }
            parts.extend(part);
        }

        // After a change of the rulebook, a field can be in two parts. The newer one counts.
        parts.sort_by_key(|part| Reverse(part.rulebook));
        let mut known = BTreeSet::from_iter(fields.iter().map(|(name, _)| name.clone()));
        let mut settled = known.clone();
        let mut contained = BTreeSet::new();
        for part in parts {
            if part.shown.is_well_formed {
                contained.extend(part.shown.fields.iter().cloned());
                contained.extend(part.values.iter().map(|(name, _)| name.clone()));
            }

            let doubtful = self.fields_since(key, version, part.rulebook, &unshown, lacks);
            for name in &part.shown.fields {
                let is_certain = doubtful.as_ref().is_some_and(|all| !all.contains(name));
                if settled.insert(name.clone()) && is_certain && part.shown.is_well_formed {
                    known.insert(name.clone());
                    let value = part.values.iter().find(|(own, _)| own == name);
                    fields.extend(value.cloned());
                }
            }
            shown.parts.push(part.shown);
        }

        // A part that is not shown can be older than the rulebook, and then have any private field.
        if !unshown.is_empty() {
            let private = space.fields.iter().filter(|field| field.is_private());
            let names = private.map(|field| field.name.clone());
            let unknown = names.filter(|name| !known.contains(name));
            (shown.uncertain_fields, shown.hidden_fields) =
                unknown.partition(|name| contained.contains(name));

            let public = space.fields.iter().filter(|field| !field.is_private());
            known.extend(public.map(|field| field.name.clone()));
            shown.certain_fields = Some(known);
        }

        let position = |name: &str| space.fields.iter().position(|field| field.name == name);
        fields.sort_by_key(|(name, _)| position(name).unwrap_or(usize::MAX));
        shown.value = Some(object_of(&fields));
        Some(shown)
    }

    /// Returns the fields that the `groups` of `key` have had in the rulebooks after number
    /// `since`, up to that of `record`. Returns `None` if one of those rulebooks is missing.
    fn fields_since(
        &self,
        key: &[u8],
        record: &Version,
        since: u64,
        groups: &[&str],
        lacks: &mut Vec<Lack>,
    ) -> Option<BTreeSet<String>> {
        let mut fields = BTreeSet::new();
        let mut later = record;
        while !groups.is_empty() {
            let (rulebook, version) = self.rulebook(later, lacks)?;
            if version.number <= since {
                break;
            }

            let declared = rulebook
                .space_of(key)
                .into_iter()
                .flat_map(|space| &space.groups);
            for group in declared.filter(|group| groups.contains(&group.name.as_str())) {
                fields.extend(group.fields.iter().cloned());
            }
            later = version;
        }
        Some(fields)
    }

    /// Returns the part of `group` at `part_key`, if it is disclosed.
    fn part(
        &self,
        record_key: &[u8],
        record: &Version,
        group: &str,
        part_key: Bytes,
        lacks: &mut Vec<Lack>,
    ) -> Option<Part> {
        // If a vote has lifted the ledger's rules, a reference can precede its part.
        let is_it = |part: &&Disclosed| {
            part.key == part_key && !part.is_name_claimed && part.version.time_us <= record.time_us
        };
        let Some(part) = self.parts.iter().find(is_it) else {
            lacks.push(Lack::Part(part_key));
            return None;
        };

        let (rulebook, adopted) = self.rulebook(&part.version, lacks)?;
        let mut groups = rulebook.space_of(record_key)?.groups.iter();
        let group = groups.find(|declared| declared.name == group)?;

        let values = raw_fields(&part.value);
        Some(Part {
            shown: ShownPart {
                key: part_key,
                fields: group.fields.clone(),
                value: part.value.clone(),
                version: part.version.clone(),
                is_well_formed: values.is_some(),
            },
            values: values.unwrap_or_default(),
            rulebook: adopted.number,
        })
    }

    /// Checks `rule`, and adds the entries that it reads to `write` and to `context`.
    fn check(
        &self,
        rulebook: &Rulebook,
        rule: &PrivateRule,
        write: &mut PrivateWrite,
        version: &Version,
        context: &mut Vec<ShownRecord>,
        lacks: &mut Vec<Lack>,
    ) -> Option<bool> {
        let space = rulebook.space_of(&write.key)?;
        loop {
            let key = match rule.decide(write)? {
                Verdict::Met => return Some(true),
                Verdict::Broken(_) => return Some(false),
                Verdict::Needs(key) if write.others.len() < LOOKUPS_MAX => key,
                Verdict::Needs(_) | _ => return None,
            };

            if let Some(total) = rulebook.private_total(&key) {
                let views = self.total(&total, context, lacks);
                write.others.insert(key, views.unwrap_or_default());
                continue;
            }

            let other = self.other(&key, version.time_us, lacks);
            if let Some(other) = &other {
                write
                    .written
                    .insert(key.clone(), seconds_of(&other.version));
            }
            let view = other.as_ref().map(|other| view_of(other, space));
            let view = view.unwrap_or(View::Unknown);
            write.others.insert(key, (view.clone(), view));
            context.extend(other.filter(|other| !context.contains(other)));
        }
    }

    /// Returns what `key` held throughout the block at `time_us`. If it has changed in that block,
    /// no proof shows whether that was before the write, together with it, or after it.
    fn other(&self, key: &Bytes, time_us: u64, lacks: &mut Vec<Lack>) -> Option<ShownRecord> {
        if is_private(key) {
            return None;
        }

        let (_, version) = self.find(key, time_us, lacks)?;
        if version.time_us == time_us {
            return None;
        }
        self.show(key, version, lacks)
    }
}

fn seconds_of(version: &Version) -> i64 {
    (version.time_us / 1_000_000) as i64
}

/// Returns what the private rules of `space` may see of `record`.
fn view_of(record: &ShownRecord, space: &Space) -> View {
    let Some(json) = record.value.clone() else {
        return View::Absent;
    };

    // A missing part can also have fields that the rulebook no longer declares. The field with the
    // references stands for those that no rule names.
    let mut hidden = BTreeSet::new();
    if let Some(certain) = &record.certain_fields {
        let used = space
            .private_rules
            .iter()
            .flat_map(PrivateRule::used_fields);
        let names = used.chain([PARTS_FIELD]).map(str::to_owned);
        hidden.extend(names.filter(|name| !certain.contains(name)));
    }
    View::Value { json, hidden }
}

/// Writes a JSON object whose values are already JSON, so that numbers keep their digits.
fn object_of(fields: &[(String, String)]) -> Bytes {
    let pair = |(name, value): &(String, String)| {
        format!("{}:{value}", serde_json::Value::from(name.as_str()))
    };
    format!("{{{}}}", Vec::from_iter(fields.iter().map(pair)).join(",")).into()
}

/// Parses the stored text of a rulebook, or returns `None` if this release cannot read it.
pub(crate) fn parse_rulebook(text: &[u8]) -> Option<Rulebook> {
    Rulebook::parse(str::from_utf8(text).ok()?).ok()
}
