//! Finds the rules and formulas in which a private value decides which keys are read.
//!
//! A reader that checks such a rule asks a member for those keys, and the member learns the value.
//! The writer of a computed field also names them in its transaction, where every member sees them.

use consortium_rules::Term;

use crate::field::Field;
use crate::private::PrivateRule;
use crate::rulebook::Rulebook;
use crate::space::Space;

/// Returns whether the rule `term` of `space` may look up a key that contains a private value.
pub(super) fn has_private_key(rulebook: &Rulebook, space: &Space, term: &Term) -> bool {
    let mut search = Search::new(rulebook, space);
    search.is_private(term, None);
    search.is_found
}

/// Returns whether a private value decides if `rule`, whose outline is `term`, looks a key up.
pub(super) fn has_private_branch(
    rulebook: &Rulebook,
    space: &Space,
    rule: &PrivateRule,
    term: &Term,
) -> bool {
    let mut branches = Branches {
        search: Search {
            is_derived: rule.is_derived,
            ..Search::new(rulebook, space)
        },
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

/// Returns whether a private value decides if an action looks a key up. It evaluates each of
/// `steps` only if those before it have left it open.
pub(super) fn has_private_step(rulebook: &Rulebook, space: &Space, steps: Vec<Term>) -> bool {
    let all = Term::And(steps);

    // An action has its own record already, from which it can take the time of the write.
    let own_record = Term::Lookup {
        key: Box::new(Term::Other(Vec::new())),
        prefixes: vec![space.prefix.to_vec()],
    };
    let mut branches = Branches {
        search: Search::new(rulebook, space),
        already_read: vec![&own_record],
        is_found: false,
    };

    // Unlike a rule, an action is often false for a valid record.
    let whole = Position {
        is_guarded: false,
        is_required: false,
    };
    branches.visit(&all, whole);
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
    /// The lookups that always precede the present term. Repeating one needs no request.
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
                if !self.already_read.contains(&term) {
                    self.is_found |= position.is_guarded;
                    self.already_read.push(term);
                }
            }
            // Every valid record meets all of these, so stopping early shows nothing about one.
            Term::And(operands) if position.is_required => {
                for operand in operands {
                    self.visit(operand, position);
                }
            }
            Term::And(operands) | Term::Or(operands) => {
                let mut certain_count = self.already_read.len();
                for (index, operand) in operands.iter().enumerate() {
                    inner.is_required = position.is_required && index + 1 == operands.len();
                    self.visit(operand, inner);
                    inner.is_guarded |= self.search.is_private(operand, None);
                    if index == 0 {
                        certain_count = self.already_read.len();
                    }
                }
                self.already_read.truncate(certain_count);
            }
            Term::Conditional(parts) => {
                // Both results may use the same record, as in `is_urgent ? order.a : order.b`.
                let mut read = self.already_read.clone();
                if !position.is_guarded && add_fixed_lookups(term, &mut read) {
                    self.already_read = read;
                    return;
                }

                let [condition, then, otherwise] = &**parts;
                self.visit(condition, inner);
                inner.is_guarded |= self.search.is_private(condition, None);
                inner.is_required = position.is_required;
                self.visit_optional(then, inner);
                self.visit_optional(otherwise, inner);
            }
            Term::Loop(parts) => {
                let [collection, body] = &**parts;
                self.visit(collection, inner);
                let has_private_elements = self.search.is_private(collection, None);
                inner.is_guarded |= has_private_elements;
                self.search.variables.push(has_private_elements);
                self.visit_optional(body, inner);
                self.search.variables.pop();
            }
            _ => {
                for operand in term.operands() {
                    self.visit(operand, inner);
                }
            }
        }
    }

    /// Visits a term that may not be evaluated, so that later terms cannot rely on its lookups.
    fn visit_optional(&mut self, term: &'a Term, position: Position) {
        let certain_count = self.already_read.len();
        self.visit(term, position);
        self.already_read.truncate(certain_count);
    }
}

/// Adds the new lookups of `term` to `read`, and returns whether every evaluation makes exactly
/// those, in that order.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the others always evaluate all operands"
)]
fn add_fixed_lookups<'a>(term: &'a Term, read: &mut Vec<&'a Term>) -> bool {
    let (certain, optional) = match term {
        Term::And(_) | Term::Or(_) | Term::Loop(_) | Term::Conditional(_) => {
            term.operands().split_at(1)
        }
        _ => (term.operands(), &[][..]),
    };
    if !certain.iter().all(|part| add_fixed_lookups(part, read)) {
        return false;
    }
    if matches!(term, Term::Lookup { .. }) && !read.contains(&term) {
        read.push(term);
    }

    let mut other_way = read.clone();
    let is_fixed = match (term, optional) {
        (Term::Conditional(_), [then, otherwise]) => {
            add_fixed_lookups(then, read) && add_fixed_lookups(otherwise, &mut other_way)
        }
        _ => optional.iter().all(|part| add_fixed_lookups(part, read)),
    };
    is_fixed && *read == other_way
}

struct Search<'a> {
    rulebook: &'a Rulebook,
    space: &'a Space,
    /// Whether the rule was generated from a formula, or from a rule about a total.
    is_derived: bool,
    /// For each enclosing loop, whether its elements may be private.
    variables: Vec<bool>,
    is_found: bool,
}

impl<'a> Search<'a> {
    fn new(rulebook: &'a Rulebook, space: &'a Space) -> Self {
        Self {
            rulebook,
            space,
            is_derived: false,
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

                let may_be_under = |own: &[u8]| {
                    let mut prefixes = prefixes.iter();
                    prefixes.any(|prefix| prefix.starts_with(own) || own.starts_with(prefix))
                };
                self.rulebook.spaces().iter().any(|space| {
                    let mut totals = space.totals.iter().filter(|total| total.is_private);
                    may_be_under(&space.prefix) && has_private(space)
                        || totals.any(|total| may_be_under(total.total.key_prefix().as_bytes()))
                })
            }
            // This generated condition tests whether the inputs have changed, but not their values.
            Term::And(operands) if self.is_derived && operands.iter().any(requires_old) => false,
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

/// Returns whether `term` is `old != null`, which the author of a formula cannot write.
fn requires_old(term: &Term) -> bool {
    *term == Term::Not(Box::new(Term::Equal(Box::new([Term::Old, Term::Null]))))
}
