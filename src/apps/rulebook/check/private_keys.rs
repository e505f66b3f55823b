//! Finds the rules that build a key from a private value.
//!
//! A reader that checks such a rule asks a member for that key, and the member learns the value.

use consortium_rules::Term;

use crate::book::Rulebook;
use crate::field::Field;
use crate::space::Space;

/// Returns whether the rule `term` of `space` may look up a key that contains a private value.
pub(super) fn has_private_key(book: &Rulebook, space: &Space, term: &Term) -> bool {
    let mut search = Search {
        book,
        space,
        variables: Vec::new(),
        is_found: false,
    };
    search.is_private(term, None);
    search.is_found
}

struct Search<'a> {
    book: &'a Rulebook,
    space: &'a Space,
    /// For each enclosing loop, whether its elements may be private.
    variables: Vec<bool>,
    is_found: bool,
}

impl Search<'_> {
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
