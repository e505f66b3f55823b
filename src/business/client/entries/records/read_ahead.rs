//! Guesses which reads the plan of a write will need, from the spaces of earlier plans.

use std::collections::BTreeMap;
use std::sync::Mutex;

use bytes::Bytes;
use consortium_engine_client::unstable::lock;
use consortium_records::{Condition, Operation, Transaction};

use super::facts::Facts;
use super::queued::transaction_of;
use crate::entries::Entries;

/// The number of remembered spaces at which the writer starts over. A rulebook has at most 64.
const SPACES_MAX: usize = 256;

/// The prefixes of the spaces with private or derived fields, and whether their erasures are
/// counted.
#[derive(Default)]
pub(crate) struct PlannedSpaces(Mutex<BTreeMap<Bytes, bool>>);

/// The facts that a plan will probably need besides the rulebook.
pub(in crate::entries) struct Guess {
    /// The first record that the write replaces.
    pub(in crate::entries) record: Option<Bytes>,
    pub(in crate::entries) counts_erasures: bool,
}

impl PlannedSpaces {
    pub(super) fn remember(&self, facts: &Facts<'_>) {
        let mut spaces = lock(&self.0);
        if spaces.len() >= SPACES_MAX {
            spaces.clear();
        }

        let keys = facts.records.keys();
        for space in keys.filter_map(|key| facts.terms.rulebook.space_of(key)) {
            let past = facts.pasts.get(&space.prefix);
            let counts_erasures = past.is_some_and(|past| !past.erasable_fields.is_empty());
            spaces.insert(space.prefix.clone(), counts_erasures);
        }
    }
}

impl Entries {
    /// Returns what the plan of `operation` will read, or `None` if it will probably need none.
    pub(in crate::entries) fn guess_reads(&self, operation: &[u8]) -> Option<Guess> {
        let spaces = lock(&self.writer.as_ref()?.planned_spaces.0);
        if spaces.is_empty() {
            return None;
        }

        let outline = outline_of(operation);
        for (key, value) in &outline.changes {
            let space = spaces.iter().find(|(prefix, _)| key.starts_with(prefix));
            let (Some((prefix, counts_erasures)), Some(_)) = (space, value) else {
                continue;
            };

            let must_be_new = (key.clone(), Condition::Version(0));
            let is_new = key == prefix || outline.conditions.contains(&must_be_new);
            return Some(Guess {
                record: (!is_new).then(|| key.clone()),
                counts_erasures: *counts_erasures,
            });
        }
        None
    }
}

/// Returns the conditions and changes of `operation`, in which each set is a put.
fn outline_of(operation: &[u8]) -> Transaction {
    let decoded = Operation::from_bytes(operation).ok();
    match decoded.as_ref().and_then(Operation::outline) {
        Some(outline) => outline.into_owned(),
        None => transaction_of(operation),
    }
}
