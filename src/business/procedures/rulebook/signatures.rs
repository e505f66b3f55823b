//! Finds out whether the ledger demands the signatures of two readers of a private field.
//!
//! The ledger cannot check a private rule, but a second party checks it before it signs. The
//! analysis knows only the logic of a rule, and treats every other part as possibly true. It can
//! therefore miss that a signature is needed, but never claims one that is not.

use consortium_records::Mode;
use consortium_rulebook::{Group, Space};
use consortium_rules::{Term, names_signer, outline};

/// The writes that the ledger may accept without the signatures of two readers of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LoneWrites {
    pub(super) creates: bool,
    pub(super) changes: bool,
}

#[derive(Clone, Copy)]
enum Reader<'a> {
    Field(&'a str),
    Company(&'a str),
}

/// A write of a record that one reader has not signed.
#[derive(Clone, Copy)]
struct Unsigned<'a> {
    by: Reader<'a>,
    is_creation: bool,
}

pub(super) fn lone_writes(space: &Space, group: &Group) -> LoneWrites {
    let outlines = outline(&space.rule_set, &space.prefix);
    let rules = space.rule_set.rules().iter().zip(&outlines);
    let rules = rules.filter(|(rule, _)| !rule.is_for_forget());
    let terms = Vec::from_iter(rules.map(|(_, term)| term));

    let fields = group.reader_fields.iter().map(|name| Reader::Field(name));
    let companies = group.companies.iter().map(|name| Reader::Company(name));
    let readers = Vec::from_iter(fields.chain(companies));

    let needs_two = |is_creation| {
        let needed = readers.iter().filter(|reader| {
            let by = **reader;
            let write = Unsigned { by, is_creation };
            terms.iter().any(|term| write.truth(term) == Some(false))
        });
        needed.count() >= 2
    };
    LoneWrites {
        creates: !needs_two(true),
        changes: space.settings.mode == Mode::Change && !needs_two(false),
    }
}

impl Unsigned<'_> {
    /// Returns the only truth value that `term` can have if it does not fail, if that is known.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "nothing is known about the other terms"
    )]
    fn truth(self, term: &Term) -> Option<bool> {
        match term {
            Term::Bool(value) => Some(*value),
            Term::Not(operand) => self.truth(operand).map(|value| !value),
            Term::And(operands) => self.chain(operands, false),
            Term::Or(operands) => self.chain(operands, true),
            Term::Conditional(parts) => {
                let [condition, then, otherwise] = &**parts;
                match self.truth(condition) {
                    Some(true) => self.truth(then),
                    Some(false) => self.truth(otherwise),
                    None => self
                        .truth(then)
                        .filter(|value| self.truth(otherwise) == Some(*value)),
                }
            }
            Term::Equal(sides) => match &**sides {
                [Term::Old, Term::Null] | [Term::Null, Term::Old] => Some(self.is_creation),
                [Term::New, Term::Null] | [Term::Null, Term::New] => Some(false),
                _ => None,
            },
            Term::Signed(name) if self.is_named_by(name) => Some(false),
            _ => None,
        }
    }

    /// Evaluates `&&` or `||`, whose result is `decisive` as soon as one operand is.
    fn chain(self, operands: &[Term], decisive: bool) -> Option<bool> {
        let values = Vec::from_iter(operands.iter().map(|operand| self.truth(operand)));
        if values.contains(&Some(decisive)) {
            return Some(decisive);
        }
        (!values.contains(&None)).then_some(!decisive)
    }

    fn is_named_by(self, name: &Term) -> bool {
        match (self.by, name) {
            (Reader::Company(company), Term::Text(signer)) => names_signer(company, signer),
            (Reader::Field(reader), Term::Field(record, field)) => {
                field == reader && matches!(**record, Term::Old | Term::New)
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use consortium_rulebook::Rulebook;

    use super::*;

    #[test]
    fn only_signatures_that_every_write_needs_are_counted() {
        let both = "signed(new.seller) && signed(new.buyer)";
        for (rule, creates, changes) in [
            (both.to_owned(), false, false),
            (format!("new == null || {both}"), false, false),
            (format!("old != null || {both}"), false, true),
            (format!("old == null ? true : {both}"), true, false),
            (format!("new.paid || {both}"), true, true),
            (format!("new.total > 0 && {both}"), true, true),
            (both.replace("&&", "||"), true, true),
            (both.replace("new.buyer", "\"bank\""), true, true),
            (both.replace("new.buyer", "\"audit/shop\""), false, false),
        ] {
            let text = format!(
                "[spaces.invoices]
                owner = 'alice'
                writers = ['alice', 'audit', 'bank']
                rules = {{ signatures = '{rule}' }}

                [spaces.invoices.fields]
                seller = 'member'
                buyer = 'member'
                paid = 'boolean'
                total = {{ type = 'integer', readers = ['seller', 'buyer', 'audit'] }}"
            );
            let rulebook = Rulebook::parse(&text).expect(&rule);
            let space = &rulebook.spaces()[0];

            let found = lone_writes(space, &space.groups[0]);
            assert_eq!(found, LoneWrites { creates, changes }, "{rule}");
        }
    }
}
