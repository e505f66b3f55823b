//! Works out what the members must know about each space to protect its records, from format 7.

use bytes::Bytes;
use consortium_blocks::{Feature, LedgerRules};
use consortium_records::unstable::{DeclaredGroup, Measure, Protection, Reference, Total};
use consortium_records::{Declarations, Who};

use crate::field::{Field, Kind};
use crate::finished::Finished;
use crate::kind::has_kind;
use crate::rulebook::Rulebook;
use crate::space::Space;
use crate::unstable::private_inputs;

impl Rulebook {
    /// Returns the declarations that a proposal has on a ledger with these `rules`.
    pub fn declarations_for(&self, rules: LedgerRules) -> Option<Declarations> {
        let declarations = self.declarations()?;
        if !rules.has(Feature::ProtectedRecords) {
            return Some(declarations);
        }

        let mut protections: Vec<(Bytes, Protection)> = Vec::new();
        for space in &self.spaces {
            let is_own = self.is_own(space);
            let protection = Protection {
                is_own,
                is_erasable: space.settings.is_forgettable,
                groups: declared_groups(space),
                finished: space.finished.as_ref().map(Finished::declared),
            };
            protections.push((space.prefix.clone(), protection));

            if let Some(prefix) = space.documents_prefix() {
                let protection = Protection {
                    is_own,
                    is_erasable: space.has_erasable_documents(),
                    ..Protection::default()
                };
                protections.push((prefix.into(), protection));
            }
        }

        let totals = [declarations.totals(), &self.reference_counts()].concat();
        Some(
            declarations
                .with_totals(totals)
                .with_protections(protections),
        )
    }

    /// Returns whether a ledger that has adopted this rulebook before format 7 treats its records
    /// otherwise than the text says, until it adopts the text again.
    pub fn needs_protections(&self) -> bool {
        let mut spaces = self.spaces.iter();
        !self.reference_counts().is_empty()
            || spaces.any(|space| space.has_erasable_documents() || space.finished.is_some())
    }

    /// Returns whether no company but the owner of `space` can write, hold or rely on its records.
    pub fn is_own(&self, space: &Space) -> bool {
        let Some(owner) = space.owner.member() else {
            return false;
        };
        if space.owner.is_joint() {
            return false;
        }

        let is_owner = |who: &Who| who.member() == Some(owner);
        let names_other = |kind: &Kind| matches!(kind, Kind::Member | Kind::Reference { .. });
        let mut readers = space.readers.iter().flatten();
        let mut others = self.spaces.iter().filter(|other| other.name != space.name);

        // A rule that asks for a signature makes the record that of the signer too.
        space.settings.writers.iter().all(is_owner)
            && readers.all(is_owner)
            && !space
                .fields
                .iter()
                .any(|field| has_kind(field, &names_other))
            && !space
                .authored_expressions()
                .any(|rule| rule.contains("sign"))
            && !others.any(|other| self.relies_on(other, space))
    }

    fn relies_on(&self, space: &Space, other: &Space) -> bool {
        let overlaps =
            |prefix: &[u8]| prefix.starts_with(&other.prefix) || other.prefix.starts_with(prefix);
        let refers =
            |kind: &Kind| matches!(kind, Kind::Reference { space } if *space == other.name);

        let reads = space.whole_rules.reads(&space.prefix);
        space.fields.iter().any(|field| has_kind(field, &refers))
            || reads.iter().any(|read| overlaps(&read.prefix))
            || private_inputs(self, space)
                .iter()
                .any(|input| overlaps(input))
    }

    /// Returns a count for each reference whose target can be deleted.
    fn reference_counts(&self) -> Vec<Total> {
        let mut counts = Vec::new();
        for space in &self.spaces {
            for (path, field) in paths(&space.fields) {
                if let Kind::Reference { space: name } = &field.kind
                    && self.space(name).is_deletable
                {
                    let target = self.space(name).prefix.clone();
                    counts.push(Total {
                        source: space.prefix.clone(),
                        measure: Measure::References(Reference { target, path }),
                    });
                }
            }
        }
        counts
    }
}

/// Returns each of `fields` with its name, and each field of their lines as `LINES.FIELD`.
fn paths(fields: &[Field]) -> Vec<(String, &Field)> {
    let mut paths = Vec::new();
    for field in fields {
        paths.push((field.name.clone(), field));
        for column in field.columns() {
            paths.push((format!("{}.{}", field.name, column.name), column));
        }
    }
    paths
}

fn declared_groups(space: &Space) -> Vec<DeclaredGroup> {
    let is_fixed = |name: &str| space.field(name).is_some_and(|field| field.is_fixed);

    let mut groups = Vec::new();
    for group in &space.groups {
        let fields = group.fields.iter();
        groups.push(DeclaredGroup {
            name: group.name.clone(),
            fields: fields.map(|name| (name.clone(), is_fixed(name))).collect(),
        });
    }
    groups
}
