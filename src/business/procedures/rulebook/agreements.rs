//! Finds the open agreements that could no longer execute under a new rulebook.
//!
//! Each agreement is tried as if all its parties had accepted it now. Any member can open many
//! agreements, so the number of requests is bounded, and the plan says if that was not enough.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_api::ProblemCode;
use consortium_client::{AskError, Page};
use consortium_records::unstable::is_total_key;
use consortium_records::{
    Agreement, AgreementState, Mode, Query, Range, SpaceTransition, Who, record_of_part,
};
use consortium_rulebook::Rulebook;
use consortium_rules::{
    ChangeVisitor, Context, RuleSet, Scratch, Steps, Stopped, Stored, names_signer,
};

use super::declared_at;
use super::sentences::{Section, Topic, shown};
use super::state::Records;
use crate::agreements::now_us;
use crate::frozen::{ENTRY_LOOKUPS_MAX, stored};
use crate::ledger::RequestError;

/// The requests for values and terms that one plan makes.
const REQUESTS_MAX: usize = 2_000;
/// The keys that one request for a value also reads, because an agreement's keys often adjoin.
const NEIGHBOURS: u16 = 250;

#[derive(Debug, thiserror::Error)]
enum Untried {
    #[error("there are too many to try")]
    TooMany,
    #[error("a rule reads a total or the time of a write")]
    Undecided,
    #[error(transparent)]
    Request(#[from] RequestError),
}

struct Trials<'a> {
    records: &'a Records<'a>,
    rulebook: &'a Rulebook,
    /// The rulebook in effect.
    previous: Option<&'a Rulebook>,
    changed: Vec<&'a SpaceTransition>,
    /// The values that have been fetched.
    known: BTreeMap<Bytes, Option<Bytes>>,
    requests: usize,
}

/// Describes the open agreements that the `transitions` would keep from executing.
pub(super) async fn misfits(
    records: &Records<'_>,
    rulebook: &Rulebook,
    previous: Option<&Rulebook>,
    transitions: &[SpaceTransition],
) -> Section {
    let mut section = Section::new("Open agreements");
    let mut trials = Trials {
        records,
        rulebook,
        previous,
        changed: transitions.iter().filter(|each| each.is_change()).collect(),
        known: BTreeMap::new(),
        requests: 0,
    };
    if trials.changed.is_empty() {
        return section;
    }

    if let Err(why) = trials.try_all(&mut section).await {
        section.add(Topic::Misfit, format!("Not all were tried: {why}."));
    }
    section
}

impl<'a> Trials<'a> {
    async fn try_all(&mut self, section: &mut Section) -> Result<(), Untried> {
        let scan = &self.records.scan;
        for member in self.records.companies() {
            let mut next = scan.first(crate::agreements::query(member)).await?;
            while let Some(page) = next {
                for agreement in &page.answer.agreements {
                    // An agreement is in the lists of all its parties, and is tried only once.
                    let proposer = agreement.proposer.signer.as_deref().unwrap_or_default();
                    let is_open = agreement.state_at(now_us(&page)) == AgreementState::Open;
                    if !is_open || !names_signer(member, proposer) {
                        continue;
                    }

                    let verdict = match self.obstacle(agreement, &page).await {
                        Ok(None) => continue,
                        Ok(Some(why)) => format!("would fail: {why}"),
                        Err(Untried::Request(RequestError::Unserved {
                            source: AskError::Problem(problem),
                            ..
                        })) if problem.code == ProblemCode::Closed => {
                            "was not tried, because it uses a closed key".to_owned()
                        }
                        Err(why @ Untried::Undecided) => format!("was not tried, because {why}"),
                        Err(error) => return Err(error),
                    };
                    let text = format!("The agreement {} of {proposer} {verdict}.", agreement.id);
                    section.add(Topic::Misfit, text);
                }
                next = scan.next(&page).await?;
            }
        }
        Ok(())
    }

    fn transition_of(&self, key: &[u8]) -> Option<&'a SpaceTransition> {
        let mut changed = self.changed.iter().copied();
        changed.find(|transition| key.starts_with(&transition.declared.prefix))
    }

    async fn obstacle(
        &mut self,
        listed: &Agreement,
        page: &Page,
    ) -> Result<Option<String>, Untried> {
        let mut agreement = listed.clone();
        if agreement.lacks_update() {
            let page = self.request(Query::AgreementTerms(agreement.id)).await?;
            let whole = page.and_then(|mut page| page.answer.agreements.pop());
            agreement = whole.unwrap_or(agreement);
        }

        let outline = agreement.outline();
        for key in outline.keys() {
            if let Some(transition) = self.transition_of(key)
                && let Some(why) = obstacle_in_space(transition)
            {
                return Ok(Some(why));
            }
        }

        for (key, _) in &outline.changes {
            if let Some(record) = record_of_part(key)
                && let Some(field) = self.displaced_field(record)
            {
                let record = shown(record);
                return Ok(Some(format!(
                    "for {record}, the private field {field} is removed or gets other readers"
                )));
            }
        }

        let mut written = outline.changes.iter();
        if written.all(|(key, _)| self.transition_of(key).is_none()) {
            return Ok(None);
        }
        let changes = self.new_values(&agreement).await?;
        for key in changes.keys() {
            let Some(transition) = self.transition_of(key) else {
                continue;
            };
            let why = self.obstacle_at(&agreement, &changes, key, transition, page);
            if let Some(why) = why.await? {
                return Ok(Some(format!("for {}, {why}", shown(key))));
            }
        }
        Ok(None)
    }

    /// Returns a private field of the record at `key` that leaves its group. No party accepts parts
    /// that were encrypted before such a change.
    fn displaced_field(&self, key: &[u8]) -> Option<&'a String> {
        let groups = &self.rulebook.space_of(key)?.groups;
        for old in &self.previous?.space_of(key)?.groups {
            let new = groups.iter().find(|group| group.name == old.name);
            for name in &old.fields {
                if new.is_none_or(|group| !group.fields.contains(name)) {
                    return Some(name);
                }
            }
        }
        None
    }

    /// Returns the values that `agreement` would write now.
    async fn new_values(
        &mut self,
        agreement: &Agreement,
    ) -> Result<BTreeMap<Bytes, Option<Bytes>>, Untried> {
        let mut changes = BTreeMap::from_iter(agreement.ordinary_terms().changes.iter().cloned());
        for set in agreement.sets() {
            for key in &set.keys {
                // A record that cannot be set is an obstacle whatever the rulebook says.
                let record = self.value(key).await?;
                if let Ok(new) = set.apply(record.as_deref()) {
                    changes.insert(key.clone(), Some(new));
                }
            }
        }
        Ok(changes)
    }

    async fn obstacle_at(
        &mut self,
        agreement: &Agreement,
        changes: &BTreeMap<Bytes, Option<Bytes>>,
        key: &Bytes,
        transition: &SpaceTransition,
        page: &Page,
    ) -> Result<Option<String>, Untried> {
        let declared = &transition.declared;
        let proposer = agreement.proposer.signer.clone().unwrap_or_default();
        let may_write = |who: &Who| match who {
            Who::Everybody => true,
            Who::Key(key) => *key == agreement.proposer.client,
            Who::Member(_) | Who::Client(..) | _ => names_signer(&who.to_string(), &proposer),
        };
        if !declared.settings.writers.iter().any(may_write) {
            return Ok(Some(format!("{proposer} may no longer write")));
        }

        let old = self.value(key).await?;
        let is_kept = match (declared.settings.mode, &old) {
            (Mode::Change, _) | (_, None) => true,
            (Mode::Grow, Some(old)) => changes[key]
                .as_ref()
                .is_some_and(|new| new.starts_with(old)),
            (Mode::Once, Some(_)) => false,
        };
        if !is_kept {
            return Ok(Some("the record can no longer change in that way".into()));
        }

        let none = RuleSet::default();
        let space = declared_at(Some(self.rulebook), &declared.prefix);
        let rules = space.map_or(&none, |space| &space.rule_set);
        let parties = agreement.parties.iter().map(|party| party.who.to_string());
        let signers = Vec::from_iter(parties.chain([proposer]));

        for _ in 0..=ENTRY_LOOKUPS_MAX {
            let mut write = AgreedWrite {
                key,
                prefix: &declared.prefix,
                changes,
                known: &self.known,
                signers: &signers,
                page,
                missing: None,
                is_undecided: false,
            };
            let bytes = key.len() + changes[key].as_ref().map_or(0, Bytes::len);
            let steps = &mut Steps::for_operation(bytes);
            let verdict = rules.check(&mut write, steps, &mut Scratch::default());

            if write.is_undecided {
                return Err(Untried::Undecided);
            }
            match write.missing {
                Some(missing) => _ = self.value(&missing).await?,
                None => return Ok(verdict.err().map(|rejection| rejection.to_string())),
            }
        }
        Err(Untried::TooMany)
    }

    /// Returns the current value of `key`, and remembers it with those of the following keys.
    async fn value(&mut self, key: &Bytes) -> Result<Option<Bytes>, Untried> {
        if let Some(value) = self.known.get(key) {
            return Ok(value.clone());
        }

        let transition = self.transition_of(key);
        let prefix = transition.map_or(key, |transition| &transition.declared.prefix);
        let range = Range {
            from: key.clone(),
            limit: NEIGHBOURS,
            ..Range::of(prefix.clone())
        };

        self.known.insert(key.clone(), None);
        let page = self.request(Query::List(range, None)).await?;
        for entry in page.into_iter().flat_map(|page| page.answer.entries) {
            // A copy, because a slice would keep the whole page in memory.
            let value = entry.version.and_then(|version| version.value);
            let value = value.map(|value| Bytes::copy_from_slice(&value));
            self.known.insert(Bytes::copy_from_slice(&entry.key), value);
        }
        Ok(self.known[key].clone())
    }

    async fn request(&mut self, query: Query) -> Result<Option<Page>, Untried> {
        self.requests += 1;
        if self.requests > REQUESTS_MAX {
            return Err(Untried::TooMany);
        }
        Ok(self.records.scan.first(query).await?)
    }
}

/// Returns why no earlier agreement that uses a key of this space can execute afterwards.
fn obstacle_in_space(transition: &SpaceTransition) -> Option<String> {
    let declared = &transition.declared;
    let prefix = shown(&declared.prefix);
    let current = transition.current.as_ref();
    let Some(current) = current.filter(|current| !declared.replaces(current)) else {
        return Some(format!("the space {prefix} is newer than it"));
    };

    let (old, new) = current.readers.as_ref().zip(declared.readers.as_ref())?;
    let loses_reader = !old.is_subset(new);
    loses_reader.then(|| format!("{prefix} gets a new secret, because it loses a reader"))
}

/// One change of an agreement that all parties have accepted.
struct AgreedWrite<'a> {
    key: &'a Bytes,
    prefix: &'a Bytes,
    changes: &'a BTreeMap<Bytes, Option<Bytes>>,
    known: &'a BTreeMap<Bytes, Option<Bytes>>,
    signers: &'a [String],
    page: &'a Page,
    /// A key that a rule has asked for, but that has not been fetched.
    missing: Option<Bytes>,
    /// Whether a rule has asked for a total, which may not exist yet, or for the time of a write.
    is_undecided: bool,
}

impl Context for AgreedWrite<'_> {
    fn key(&self) -> &[u8] {
        self.key
    }

    fn old_value(&self) -> Stored<'_> {
        stored(self.key, self.known[self.key].as_deref())
    }

    fn new_value(&self) -> Stored<'_> {
        stored(self.key, self.changes[self.key].as_deref())
    }

    fn now(&self) -> i64 {
        (now_us(self.page) / 1_000_000) as i64
    }

    fn height(&self) -> i64 {
        self.page.height.0 as i64 + 1
    }

    fn signed(&self, name: &str) -> bool {
        self.signers.iter().any(|signer| names_signer(name, signer))
    }

    fn signers(&self) -> Vec<String> {
        self.signers.to_vec()
    }

    fn get(&mut self, key: &[u8]) -> Result<Stored<'_>, Stopped> {
        if is_total_key(key) {
            self.is_undecided = true;
            return Err(Stopped);
        }
        let Some(value) = self.known.get(key) else {
            self.missing = Some(Bytes::copy_from_slice(key));
            return Err(Stopped);
        };
        Ok(stored(key, value.as_deref()))
    }

    fn written(&mut self, _: &[u8]) -> Result<Option<i64>, Stopped> {
        self.is_undecided = true;
        Err(Stopped)
    }

    fn after(&mut self, key: &[u8]) -> Result<Stored<'_>, Stopped> {
        match self.changes.get(key) {
            Some(value) => Ok(stored(key, value.as_deref())),
            None => self.get(key),
        }
    }

    fn changes(&mut self, visit: &mut ChangeVisitor<'_>) {
        let in_space = self.changes.iter();
        for (key, new) in in_space.filter(|(key, _)| key.starts_with(self.prefix)) {
            let Some(old) = self.known.get(key) else {
                self.missing = Some(key.clone());
                return;
            };
            if !visit(
                key,
                stored(key, old.as_deref()),
                stored(key, new.as_deref()),
            ) {
                return;
            }
        }
    }
}
