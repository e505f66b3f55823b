//! Finds what a private rule needs to see of a write, besides the fields that it names.
//!
//! A rule such as `new != old` names no field, but has another result if one is hidden.

use consortium_rules::{RuleSet, Term, outline};

use super::{PrivateWrite, View};

#[derive(Clone, Debug, Default)]
pub(crate) struct Needs {
    /// Whether the rule uses `old` at all, if only to compare it with `null`.
    pub(super) old: bool,
    whole_old: bool,
    whole_new: bool,
    whole_others: bool,
    /// Whether it uses the transaction's other changes, which a reader does not learn.
    changes: bool,
}

impl Needs {
    pub(crate) fn of(rules: &RuleSet) -> Self {
        let mut needs = Self::default();
        for term in outline(rules, &[]) {
            needs.visit(&term, true);
        }
        needs
    }

    pub(super) fn are_met_by(&self, write: &PrivateWrite) -> bool {
        let mut others = write
            .others
            .values()
            .flat_map(|(before, after)| [before, after]);
        // A lookup can also return the record itself.
        let has_all = is_whole(&write.old) && is_whole(&write.new) && others.all(is_whole);

        let lacks = [
            self.changes,
            self.old && write.old == View::Unknown,
            self.whole_old && !is_whole(&write.old),
            self.whole_new && !is_whole(&write.new),
            self.whole_others && !has_all,
        ];
        !lacks.contains(&true)
    }

    /// Adds the needs of `term`. Unless it `is_used_whole`, it is only compared with `null`, or one
    /// of its fields is selected.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the others only have operands"
    )]
    fn visit(&mut self, term: &Term, is_used_whole: bool) {
        match term {
            Term::Old => {
                self.old = true;
                self.whole_old |= is_used_whole;
            }
            Term::New => self.whole_new |= is_used_whole,
            Term::Changes => self.changes = true,
            Term::Lookup { .. } => self.whole_others |= is_used_whole,
            Term::Field(record, _) | Term::Has(record, _) => return self.visit(record, false),
            Term::Equal(sides) => {
                if let [record, Term::Null] | [Term::Null, record] = &**sides {
                    return self.visit(record, false);
                }
            }
            _ => {}
        }

        for operand in term.operands() {
            self.visit(operand, true);
        }
    }
}

pub(super) fn is_whole(view: &View) -> bool {
    match view {
        View::Absent => true,
        View::Value { hidden, .. } => hidden.is_empty(),
        View::Unknown => false,
    }
}

#[cfg(test)]
mod tests {
    use crate::{PrivateWrite, Rulebook, Verdict, View};

    #[test]
    fn a_rule_is_not_decided_if_something_unseen_could_change_its_result() {
        let partial = View::Value {
            json: r#"{"total":1}"#.into(),
            hidden: ["note".to_owned()].into(),
        };
        for (rule, old, is_met) in [
            ("new.total > 0", &View::Unknown, Some(true)),
            ("old == null || new.total > 1", &partial, Some(false)),
            ("old == null || new.total > 1", &View::Unknown, None),
            ("new.total > 1 || has(new.note)", &partial, None),
            ("new.total > 1 || new != old", &partial, None),
            ("new.total > 1 || size(after(key)) == 2", &partial, None),
            ("new.total > 1 || size(changes) == 2", &View::Absent, None),
            ("new.total > 1 || signed(\"alice\")", &View::Absent, None),
            ("new.total > 1 || size(signers) == 2", &View::Absent, None),
        ] {
            let text = format!(
                "[spaces.invoices]
                owner = 'alice'
                rules = {{ rule = '{rule}' }}
                fields.total = {{ type = 'integer', readers = ['alice'] }}
                fields.note = {{ type = 'text', readers = ['alice'], erasable = true }}"
            );
            let rulebook = Rulebook::parse(&text).expect(rule);
            let private = rulebook.spaces()[0].private_rules.last().expect(rule);

            let write = PrivateWrite {
                key: "invoices/1".into(),
                old: old.clone(),
                new: partial.clone(),
                ..PrivateWrite::default()
            };
            let decided = private.decide(&write);
            assert_eq!(decided.map(|found| found == Verdict::Met), is_met, "{rule}");
        }
    }

    #[test]
    fn a_private_rule_can_neither_name_a_key_nor_read_a_short_history() {
        let key = "ab".repeat(32);
        let text = format!(
            "[spaces.limits]
            owner = 'alice'
            keep_versions = 1
            fields.most = 'integer'
            [spaces.invoices]
            owner = 'alice'
            fields.total = {{ type = 'integer', readers = ['alice'] }}
            rules.limit = 'new.total > 1 || get(\"limits/x\") == null'
            rules.scale = 'new.total > 1 || signed(\"{key}\")'"
        );
        let report = crate::tests::checked(&text);
        assert_eq!(report.problems.len(), 2, "{report:?}");
        assert!(
            report.problems[0]
                .message
                .contains("drops earlier versions")
        );
        assert!(report.problems[1].message.contains("cannot name a key"));

        let rulebook = Rulebook::parse(&text).expect("a valid rulebook");
        let space = rulebook.space_of(b"invoices/1").expect("a space");
        let write = PrivateWrite {
            key: "invoices/1".into(),
            old: View::Absent,
            new: View::Value {
                json: r#"{"total":1}"#.into(),
                hidden: [].into(),
            },
            signers: vec!["alice/scale".into()],
            ..PrivateWrite::default()
        };
        let scale = space.private_rules.last().expect("a rule");
        assert_eq!(scale.decide(&write), None);
    }
}
