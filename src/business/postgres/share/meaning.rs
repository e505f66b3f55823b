//! Records what the text of a `--where` stands for, so that no migration can change that unnoticed.
//!
//! The same text selects other rows after a migration that touches none of them, for example if two
//! enum labels swap their names, a function is replaced, or a column gets a collation that ignores
//! case. We cannot tell whether the new selection is narrower, so `restriction` treats each such
//! change like a wider condition, which the operator must confirm.
//!
//! Invariants:
//! - A change of a type, label, collation, function, operator or cast that the condition uses
//!   shares no further row. Tested by `no_migration_changes_what_a_condition_selects`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::super::Halt;
use super::entry::short_hash;
use super::source::SourceSession;
use crate::statements::Statements;

/// The number of changes that a message names.
const NAMED_MAX: usize = 3;
/// The types with lower OIDs are built in.
const FIRST_USER_OID: u32 = 16384;

/// The facts on which the results of a condition depend, by a key that identifies their subject.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Meaning(BTreeMap<String, Fact>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Fact {
    /// The subject, as messages name it.
    what: String,
    /// A digest of the subject's definition.
    state: String,
    /// Whether this is a label or an attribute of a type. A new one changes no existing value,
    /// whereas a new function or operator can take the place of another.
    is_member: bool,
}

impl Meaning {
    /// Returns the meaning of the check constraint `constraint`, which the server prints as
    /// `printed`.
    pub(super) async fn of(
        source: &SourceSession,
        constraint: u32,
        printed: &str,
    ) -> Result<Self, Halt> {
        let client = &source.client;
        let mut meaning = Self::default();

        let mut types: Vec<u32> = Vec::new();
        let mut only_tests_equality = true;
        let ask = include_str!("inputs.sql");
        for input in client.rows(ask, &[&constraint]).await? {
            let name: &str = input.get("name");
            for (aspect, column) in [("type", "family"), ("collation", "collation")] {
                let what = format!("the {aspect} of the column {name}");
                meaning.add(what.clone(), what, input.get(column), false);
            }

            let kind: u32 = input.get("type");
            only_tests_equality &=
                kind < FIRST_USER_OID || input.get::<_, &str>("family") == "text";
            types.push(kind);
        }

        let ask = include_str!("dependencies.sql");
        let objects = client.rows(ask, &[&"", &types, &constraint]).await?;

        // No built-in function that is immutable reads the name of a label, so a condition
        // that only tests enums for equality depends only on the labels among its constants.
        let has_functions = objects
            .iter()
            .any(|object| object.get::<_, &str>("key").starts_with("function "));
        let uses_all_labels = has_functions || !only_tests_equality;
        for object in objects {
            let label: Option<&str> = object.get("label");
            let matters = uses_all_labels || label.is_none_or(|label| may_mention(printed, label));
            if matters && let Some(state) = object.get::<_, Option<&str>>("state") {
                let is_member = object.get("is_member");
                meaning.add(object.get("key"), object.get("what"), state, is_member);
            }
        }
        Ok(meaning)
    }

    fn add(&mut self, key: String, what: String, state: &str, is_member: bool) {
        let fact = Fact {
            what,
            state: short_hash(state),
            is_member,
        };
        self.0.insert(key, fact);
    }

    /// Names what has changed in `new`, if that may select other rows.
    pub(super) fn changes(&self, new: &Self) -> Option<String> {
        let altered = self
            .0
            .iter()
            .filter(|(key, fact)| new.0.get(*key).is_none_or(|now| now.state != fact.state));
        let added = new
            .0
            .iter()
            .filter(|(key, fact)| !fact.is_member && !self.0.contains_key(*key));

        let changed = altered.chain(added).take(NAMED_MAX);
        let names = Vec::from_iter(changed.map(|(_, fact)| fact.what.as_str()));
        (!names.is_empty()).then(|| names.join(", "))
    }
}

/// Returns whether `label` may be in a constant of the condition `printed`.
fn may_mention(printed: &str, label: &str) -> bool {
    // These characters are escaped in constants.
    printed.contains(label) || label.contains(['\'', '"', '\\'])
}
