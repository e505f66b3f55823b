//! Finds the stored data on which the verdicts of a space's rules depend. The result may have too
//! much, but never too little.
//!
//! The space that a field refers to does not count, because that verdict only confirms a key which
//! the writer has named.

use std::collections::BTreeSet;

use consortium_records::unstable::is_total_key;
use consortium_rulebook::{Field, Kind, Rulebook, Space, has_kind};
use consortium_rules::{Revision, RuleSet, Term, outline};

use crate::config::ALL_SPACES;

/// Something that a rule uses. The space is [`ALL_SPACES`] if the key can be anywhere.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Input {
    Existence {
        space: String,
    },
    Field {
        space: String,
        field: String,
    },
    Record {
        space: String,
    },
    /// The whole records that the same transaction changes.
    OtherChanges,
}

/// What an expression takes from its operand, if that is a record.
#[derive(Clone, Copy)]
enum Usage<'a> {
    Existence,
    Field(&'a str),
    Whole,
}

struct Search<'a> {
    rulebook: &'a Rulebook,
    space: &'a Space,
    inputs: BTreeSet<Input>,
}

impl Input {
    pub(super) fn space(&self) -> Option<&String> {
        match self {
            Self::Existence { space } | Self::Field { space, .. } | Self::Record { space } => {
                Some(space)
            }
            Self::OtherChanges => None,
        }
    }
}

pub(crate) fn inputs_of(rulebook: &Rulebook, space: &Space) -> BTreeSet<Input> {
    let mut search = Search {
        rulebook,
        space,
        inputs: BTreeSet::new(),
    };

    // These decide whose signature a change of private fields needs.
    for field in space.groups.iter().flat_map(|group| &group.reader_fields) {
        search.add(&space.name, Usage::Field(field));
    }

    // A stored reference could be found by trying to delete each record that it may name.
    for field in space.fields.iter().filter(|field| has_reference(field)) {
        search.add(&space.name, Usage::Field(&field.name));
    }

    // The stored rules lack the private ones, so each rule of the author is compiled again.
    for expression in space.authored_expressions() {
        let mut rules = RuleSet::large(Revision::NEWEST);
        if rules.add("rule", expression).is_err() {
            search.add(ALL_SPACES, Usage::Whole);
        }
        for term in outline(&rules, &space.prefix) {
            search.visit(&term, Usage::Whole);
        }
    }
    search.inputs
}

fn has_reference(field: &Field) -> bool {
    has_kind(field, &|kind| matches!(kind, Kind::Reference { .. }))
}

impl Search<'_> {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the others only have operands"
    )]
    fn visit(&mut self, term: &Term, usage: Usage<'_>) {
        match term {
            // After a set, `new` also has the stored fields that the writer has not given.
            Term::Old | Term::New => self.add(&self.space.name, usage),
            Term::Changes => {
                self.inputs.insert(Input::OtherChanges);
            }
            Term::Lookup { prefixes, .. } => {
                for prefix in prefixes {
                    self.add_lookup(prefix, usage);
                }
            }
            Term::Field(record, name) | Term::Has(record, name) => {
                return self.visit(record, Usage::Field(name));
            }
            Term::Equal(sides) => {
                if let [record, Term::Null] | [Term::Null, record] = &**sides {
                    return self.visit(record, Usage::Existence);
                }
            }
            _ => {}
        }

        for operand in term.operands() {
            self.visit(operand, Usage::Whole);
        }
    }

    fn add_lookup(&mut self, prefix: &[u8], usage: Usage<'_>) {
        if !is_total_key(prefix) {
            let space = self.rulebook.space_of(prefix);
            return self.add(space.map_or(ALL_SPACES, |space| &space.name), usage);
        }

        // Other keys of this kind only count the writes of the rule's own space.
        let totals = self.rulebook.totals();
        for declared in totals.filter(|each| prefix.starts_with(each.total.key_prefix().as_bytes()))
        {
            for field in &declared.inputs {
                self.add(&declared.source, Usage::Field(field));
            }
        }
    }

    fn add(&mut self, space: &str, usage: Usage<'_>) {
        let space = space.to_owned();
        self.inputs.insert(match usage {
            Usage::Existence => Input::Existence { space },
            Usage::Field(name) => Input::Field {
                space,
                field: name.to_owned(),
            },
            Usage::Whole => Input::Record { space },
        });
    }
}
