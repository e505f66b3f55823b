//! Decides what a caller may do in a space.
//!
//! A rule's verdict tells something about every value that the rule uses, and repeated dry runs
//! would tell the whole value. Whoever can provoke a verdict must therefore see all those values.
//! Whatever handles a record as a whole, such as a proof or an agreement, is refused to a caller
//! with hidden fields in it, so that only `view` has to filter.
//!
//! Invariants:
//! - Every right is decided in one place. Enforced by `decide`.

use consortium_rulebook::{Field, Space};

use super::caller::Caller;
use super::rule_inputs::Input;
use crate::config::{ALL_SPACES, Grant, covers};
use crate::problem::{Code, Problem};
use crate::spaces::ActiveRulebook;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Right {
    /// To see records without their hidden fields.
    Read,
    /// To see whole records, as in the terms of an agreement.
    ReadWhole,
    /// To learn which rule a stored record breaks.
    SeeBreaches,
    /// To learn which rule a change would break.
    SeeVerdicts,
    Prove,
    /// To create records, and to set their visible fields.
    Write,
    /// To replace, delete and import whole records.
    Replace,
    Approve,
}

/// The reason why a right is missing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Denial {
    #[error("the rulebook has no space '{0}' that you may read")]
    NoSpace(String),
    #[error("you may not change records in '{0}'")]
    NotGranted(String),
    #[error("this could show or change '{0}', which is hidden from you")]
    Hidden(String),
    #[error("the rules of '{space}' look at '{input}', which you may not read")]
    Rules { space: String, input: String },
    #[error("'{0}' cannot be hidden in this rulebook, so the operator must correct your rights")]
    Unhideable(String),
}

impl Denial {
    /// Names the missing right, if this is the answer to [`Right::Write`].
    pub(crate) fn of_write(self) -> String {
        if let Self::NoSpace(name) | Self::NotGranted(name) = &self {
            return format!("you lack the right to write in '{name}', so ask the desk's operator");
        }
        self.to_string()
    }
}

impl From<Denial> for Problem {
    fn from(denial: Denial) -> Self {
        if matches!(denial, Denial::NoSpace(_)) {
            return Code::NotFound.because(denial);
        }
        Code::Forbidden.because(denial)
    }
}

impl Caller {
    pub(crate) fn may(&self, right: Right, rulebook: &ActiveRulebook, name: &str) -> bool {
        self.grant.decide(right, rulebook, name).is_ok()
    }
}

impl Grant {
    /// Fails unless this gives `right` in the space `name`. [`ALL_SPACES`] stands for any key of
    /// the ledger, including those outside the rulebook.
    pub(crate) fn decide(
        &self,
        right: Right,
        rulebook: &ActiveRulebook,
        name: &str,
    ) -> Result<(), Denial> {
        // The field may have been renamed or moved, so no space is known to be without it.
        if let Some(path) = self.unhideable(rulebook) {
            return Err(Denial::Unhideable(path.clone()));
        }
        if !self.reads(name) {
            return Err(Denial::NoSpace(name.into()));
        }

        let granted = |spaces| {
            if covers(spaces, name) {
                return Ok(());
            }
            Err(Denial::NotGranted(name.into()))
        };
        let unless_hidden = |path: Option<&String>| match path {
            Some(path) => Err(Denial::Hidden(path.clone())),
            None => Ok(()),
        };
        let unless_used = |input: Option<&String>| match input {
            Some(input) => Err(Denial::Rules {
                space: name.into(),
                input: input.clone(),
            }),
            None => Ok(()),
        };

        let whole = || unless_hidden(self.hidden_in(rulebook, name).next());
        let no_hidden_input = || {
            unless_used(
                rulebook
                    .inputs_of(name)
                    .find_map(|input| self.hidden_input(rulebook, input)),
            )
        };
        let verdicts = || {
            let mut spaces = rulebook.inputs_of(name).filter_map(Input::space);
            unless_used(spaces.find(|space| !self.reads(space)))?;
            no_hidden_input()
        };

        match right {
            Right::Read => Ok(()),
            Right::ReadWhole => whole(),
            Right::SeeBreaches => whole().and(no_hidden_input()),
            Right::SeeVerdicts => verdicts(),
            // A proof has digests of other records, against which a public value can be guessed.
            Right::Prove => whole().and(unless_hidden(self.hidden_public_field(rulebook))),
            Right::Write => granted(&self.write).and(verdicts()),
            Right::Replace => granted(&self.write).and(verdicts()).and(whole()),
            Right::Approve => granted(&self.approve).and(verdicts()).and(whole()),
        }
    }

    /// Returns a hidden field that does not exist, or that the records' keys show.
    pub(crate) fn unhideable<'a>(&'a self, rulebook: &'a ActiveRulebook) -> Option<&'a String> {
        // Before the first rulebook, the settings may name the fields that it will have.
        rulebook.parsed.as_ref()?;

        self.hidden(rulebook).find(|path| {
            let Some((space, field)) = field_at(path, rulebook) else {
                return true;
            };
            let mut in_key = space.key.iter().flat_map(|key| key.fields());
            in_key.any(|name| name == field.name)
        })
    }

    /// Returns the entries of `hide`, and the fields that would reveal them by being derived from
    /// them.
    fn hidden<'a>(&'a self, rulebook: &'a ActiveRulebook) -> impl Iterator<Item = &'a String> {
        let derived = self
            .hide
            .iter()
            .flat_map(|path| rulebook.derived_from(path));
        self.hide.iter().chain(derived)
    }

    /// Returns the hidden fields of the space `name`.
    pub(super) fn hidden_in<'a>(
        &'a self,
        rulebook: &'a ActiveRulebook,
        name: &str,
    ) -> impl Iterator<Item = &'a String> {
        self.hidden(rulebook)
            .filter(move |path| name == ALL_SPACES || split(path).0 == name)
    }

    fn reads(&self, name: &str) -> bool {
        let all = [&self.read, &self.write, &self.approve];
        all.into_iter().any(|granted| covers(granted, name))
    }

    fn hidden_input<'a>(
        &'a self,
        rulebook: &'a ActiveRulebook,
        input: &Input,
    ) -> Option<&'a String> {
        match input {
            Input::Existence { .. } => None,
            Input::Field { space, field } => self
                .hidden_in(rulebook, space)
                .find(|path| split(path).1 == field),
            Input::Record { space } => self.hidden_in(rulebook, space).next(),
            Input::OtherChanges => self.hide.first(),
        }
    }

    fn hidden_public_field<'a>(&'a self, rulebook: &'a ActiveRulebook) -> Option<&'a String> {
        self.hidden(rulebook).find(|path| {
            field_at(path, rulebook)
                .is_some_and(|(space, field)| space.is_enforced() && !field.is_private())
        })
    }
}

/// Returns the space and the field in an entry of `hide`.
pub(super) fn split(path: &str) -> (&str, &str) {
    path.split_once('.').unwrap_or((path, ""))
}

fn field_at<'b>(path: &str, rulebook: &'b ActiveRulebook) -> Option<(&'b Space, &'b Field)> {
    let (space, name) = split(path);
    let space = rulebook.named(space)?;
    Some((space, space.field(name)?))
}

#[cfg(test)]
mod tests {
    use super::Right::{Approve, Prove, Read, ReadWhole, Replace, SeeBreaches, SeeVerdicts, Write};
    use super::*;

    fn rulebook(rule: &str) -> ActiveRulebook {
        let text = format!(
            "[spaces.orders]
            owner = 'alice'
            key = '{{number}}'
            fields.number = 'text'
            fields.site = 'text'
            fields.margin = 'integer'
            fields.sum = {{ type = 'integer', readers = ['alice'] }}
            [spaces.defects]
            owner = 'alice'
            fields = {{ order = {{ refers_to = 'orders' }}, cost = 'integer' }}
            rules.rule = '{rule}'"
        );
        ActiveRulebook::parse(text).expect(rule)
    }

    fn all_but(path: &str) -> Grant {
        toml::from_str(&format!(
            "write = ['*']\napprove = ['*']\nhide = ['{path}']"
        ))
        .unwrap()
    }

    #[test]
    fn a_hidden_field_takes_away_the_rights_that_could_reveal_it() {
        let rulebook = rulebook("new.cost > 0");
        let all = [
            Prove,
            Read,
            ReadWhole,
            SeeBreaches,
            SeeVerdicts,
            Write,
            Replace,
            Approve,
        ];
        let cases: [(_, _, &[Right]); 10] = [
            ("orders.sum", "orders", &[Read, SeeVerdicts, Write]),
            ("orders.sum", "*", &[Read, SeeVerdicts, Write]),
            ("orders.sum", "defects", &all),
            ("orders.margin", "defects", &all[1..]),
            ("defects.cost", "defects", &[Read]),
            ("defects.order", "defects", &[Read]),
            ("orders.number", "defects", &[]),
            ("orders.renamed", "defects", &[]),
            ("renamed.sum", "defects", &[]),
            ("orders", "defects", &[]),
        ];
        for (path, space, expected) in cases {
            let mut rights = all.to_vec();
            rights.retain(|right| all_but(path).decide(*right, &rulebook, space).is_ok());
            assert_eq!(rights, expected, "{space} without {path}");
        }
    }

    #[test]
    fn nobody_gets_the_verdict_of_a_rule_that_may_use_a_hidden_field() {
        for (rule, is_harmless) in [
            ("ORDER != null", true),
            ("ORDER.site != new.order", true),
            ("new != old", true),
            ("ORDER.margin > new.cost", false),
            ("has(ORDER.margin)", false),
            ("ORDER[new.order] > 0", false),
            ("[ORDER].all(order, order.margin > 0)", false),
            ("(new.cost > 0 ? ORDER : new).margin > 0", false),
            ("get(new.order).margin > 0", false),
            ("get(\"defects/\" + string(ORDER.margin)) == null", false),
            ("size(changes) == 1", false),
        ] {
            let rulebook = rulebook(&rule.replace("ORDER", "get(\"orders/\" + new.order)"));
            for right in [Write, Approve, SeeVerdicts, SeeBreaches] {
                let decided = all_but("orders.margin").decide(right, &rulebook, "defects");
                assert_eq!(decided.is_ok(), is_harmless, "{right:?} with {rule}");
            }
        }
    }
}
