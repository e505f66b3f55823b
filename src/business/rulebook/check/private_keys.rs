//! Finds the rules in which a private value decides which keys are read.
//!
//! A reader that checks such a rule asks a member for those keys, and the member learns the value.

use consortium_rules::Term;

use crate::book::Rulebook;
use crate::field::Field;
use crate::space::Space;

/// Returns whether the rule `term` of `space` may look up a key that contains a private value.
pub(super) fn has_private_key(book: &Rulebook, space: &Space, term: &Term) -> bool {
    let mut search = Search::new(book, space);
    search.is_private(term, None);
    search.is_found
}

/// Returns whether a private value decides if the rule `term` of `space` looks a key up at all.
pub(super) fn has_private_branch(book: &Rulebook, space: &Space, term: &Term) -> bool {
    let mut branches = Branches {
        search: Search::new(book, space),
        already_read: Vec::new(),
        is_found: false,
    };
    let whole = Position {
        is_guarded: false,
        is_required: true,
    };
    branches.visit(term, whole);
    branches.is_found
}

/// The position of a term within its rule.
#[derive(Clone, Copy)]
struct Position {
    /// Whether a private value decides if it is evaluated.
    is_guarded: bool,
    /// Whether the rule is broken if it is false.
    is_required: bool,
}

struct Branches<'a> {
    search: Search<'a>,
    /// The lookups that are made whatever the private values are. Repeating one needs no request.
    already_read: Vec<&'a Term>,
    is_found: bool,
}

impl<'a> Branches<'a> {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the others always evaluate all operands"
    )]
    fn visit(&mut self, term: &'a Term, position: Position) {
        let mut inner = Position {
            is_required: false,
            ..position
        };

        match term {
            Term::Lookup { key, .. } => {
                self.visit(key, inner);
                if !position.is_guarded {
                    self.already_read.push(term);
                }
                self.is_found |= !self.already_read.contains(&term);
            }
            // Every valid record meets all of these, so stopping early shows nothing about one.
            Term::And(operands) if position.is_required => {
                for operand in operands {
                    self.visit(operand, position);
                }
            }
            Term::And(operands) | Term::Or(operands) => {
                for (index, operand) in operands.iter().enumerate() {
                    inner.is_required = position.is_required && index + 1 == operands.len();
                    self.visit(operand, inner);
                    inner.is_guarded |= self.search.is_private(operand, None);
                }
            }
            Term::Conditional(parts) => {
                let [condition, then, otherwise] = &**parts;
                self.visit(condition, inner);
                inner.is_guarded |= self.search.is_private(condition, None);
                inner.is_required = position.is_required;
                self.visit(then, inner);
                self.visit(otherwise, inner);
            }
            Term::Loop(parts) => {
                let [collection, body] = &**parts;
                self.visit(collection, inner);
                let has_private_elements = self.search.is_private(collection, None);
                inner.is_guarded |= has_private_elements;
                self.search.variables.push(has_private_elements);
                self.visit(body, inner);
                self.search.variables.pop();
            }
            _ => {
                for operand in term.operands() {
                    self.visit(operand, inner);
                }
            }
        }
    }
}

struct Search<'a> {
    book: &'a Rulebook,
    space: &'a Space,
    /// For each enclosing loop, whether its elements may be private.
    variables: Vec<bool>,
    is_found: bool,
}

impl<'a> Search<'a> {
    fn new(book: &'a Rulebook, space: &'a Space) -> Self {
        Self {
            book,
            space,
            variables: Vec::new(),
            is_found: false,
        }
    }

    /// Returns whether `term` may have a private value. If only one `field` of it is used, the
    /// others do not count.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the others only have operands"
    )]
    fn is_private(&mut self, term: &Term, field: Option<&str>) -> bool {
        let has_private = |space: &Space| match field {
            Some(name) => space.field(name).is_some_and(Field::is_private),
            None => space.has_private_fields(),
        };

        match term {
            Term::Old | Term::New => has_private(self.space),
            Term::Variable(index) => self.variables[*index],
            Term::Field(record, name) | Term::Has(record, name) => {
                self.is_private(record, Some(name))
            }
            Term::Lookup { key, prefixes } => {
                self.is_found |= self.is_private(key, None);

                let may_contain_key = |space: &&Space| {
                    prefixes.iter().any(|prefix| {
                        prefix.starts_with(&space.prefix) || space.prefix.starts_with(prefix)
                    })
                };
                self.book
                    .spaces()
                    .iter()
                    .filter(may_contain_key)
                    .any(has_private)
            }
            // Anybody can see whether a record exists.
            Term::Equal(sides)
                if let [record, Term::Null] | [Term::Null, record] = &**sides
                    && matches!(record, Term::Old | Term::New | Term::Lookup { .. }) =>
            {
                self.is_private(record, None);
                false
            }
            Term::Loop(parts) => {
                let [collection, body] = &**parts;
                let has_private_elements = self.is_private(collection, None);
                self.variables.push(has_private_elements);
                let has_private_body = self.is_private(body, None);
                self.variables.pop();
                has_private_elements || has_private_body
            }
            _ => {
                // Every operand must be visited, because each may contain a lookup.
                let mut is_private = false;
                for operand in term.operands() {
                    is_private |= self.is_private(operand, None);
                }
                is_private
            }
        }
    }
}
