//! Decides whether a write may go ahead although its signer cannot check a private rule.
//!
//! Such a rule is normally left to the companies that can read its fields. One of them must sign if
//! the rule limits a total, or if it needs a value that the write replaces, because it would be too
//! late to notice the breach afterwards.

use consortium_rulebook::{PrivateRule, PrivateWrite, Verdict, View};

use super::correction::has_signed;
use super::object::Object;
use super::open::Opening;
use super::rules::{Others, Write};
use super::seen::Seen;
use crate::entries::Error;

impl Opening {
    /// Returns why no signer can check `rule`, which this key has not been able to decide. `seen`
    /// has the keys that it has read.
    pub(super) async fn lack_of_checker(
        &self,
        rule: &PrivateRule,
        write: &Write<'_>,
        seen: &PrivateWrite,
        others: &mut Others,
    ) -> Result<Option<String>, Error> {
        // Passing a limit would block the writes of all its readers.
        let has_read_limit = rule.reads_total() && !seen.others.is_empty();
        let is_limit = has_read_limit || affects_limit(rule, write.old, write.new);
        if is_limit && write.signers.len() == 1 {
            return Ok(Some(format!(
                "rule \"{}\" needs values that this key cannot read, so propose the write to a \
                 company that can",
                rule.message
            )));
        }

        // Nobody could notice such a breach later, because no reader has both values.
        let mut compared = rule.used_fields().filter(|name| rule.uses_old_field(name));
        let Some(field) = compared.find(|name| write.is_replaced_unseen(name)) else {
            return Ok(None);
        };

        // A rule can exempt the write, as `new.holder != old.holder || …` does. It is then met even
        // if the hidden values are neither equal nor ordered.
        let mut unrelated = write.to_private();
        unrelated.old = write.old.view_assuming("[]");
        unrelated.new = write.new.view_assuming("{}");
        if self.decide(rule, write, &mut unrelated, others).await? == Some(Verdict::Met) {
            return Ok(None);
        }

        Ok(Some(format!(
            "rule \"{}\" needs the old and the new {field}, but no signer can read both. A company \
             that can read the old value must make or propose this write",
            rule.message
        )))
    }
}

/// Returns whether `rule` reads a total, and uses a field that visibly differs in `old` and `new`.
pub(super) fn affects_limit(rule: &PrivateRule, old: &Seen, new: &Seen) -> bool {
    let (Seen::Value { json, hidden, .. }, Some(new)) = (old, new.json()) else {
        return false;
    };
    if !rule.reads_total() {
        return false;
    }

    let old = Object::parse(json).unwrap_or_default();
    let new = Object::parse(new).unwrap_or_default();
    rule.used_fields().any(|name| {
        rule.uses_field(name) && !hidden.contains_key(name) && old.get(name) != new.get(name)
    })
}

impl Write<'_> {
    /// Returns whether no signer can read both the old and the new part of `field`. That can happen
    /// in a hand-over, or after a rulebook has given the field other readers.
    fn is_replaced_unseen(&self, field: &str) -> bool {
        let (Some(old), Some(new)) = (self.old.part_of(field), self.new.part_of(field)) else {
            return false;
        };

        let readers_of_both = &old.space.companies() & &new.space.companies();
        let signs = |company: &str| has_signed(company, self.signers);
        old != new && !readers_of_both.into_iter().any(signs)
    }
}

impl Seen {
    /// Returns a view in which each hidden field has the JSON `value`.
    fn view_assuming(&self, value: &str) -> View {
        let Self::Value { json, hidden, .. } = self else {
            return self.view();
        };

        let visible = Object::parse(json).unwrap_or_default();
        let mut whole = visible.select(|name| !hidden.contains_key(name));
        for name in hidden.keys() {
            whole.push(name, value);
        }
        Self::plain(&whole.to_json()).view()
    }
}
