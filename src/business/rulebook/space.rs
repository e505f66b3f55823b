//! A space as a rulebook declares it, and the check of a value against its types.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use consortium_confidential::PRIVATE;
use consortium_records::unstable::Total;
use consortium_records::{Rules, SpaceTerms, Who, raw_fields};
use consortium_rules::Record;
use consortium_rules::{Context, Reason, RuleSet, Scratch, Steps, Stopped, Stored};

use crate::action::Action;
use crate::compile::{Generated, RuleKind, others_message};
use crate::derive::{Formula, SpaceTotal};
use crate::error::suggestion;
use crate::field::{Field, title_of};
use crate::figures::Figure;
use crate::finished::Finished;
use crate::key::KeyTemplate;
use crate::private::{Group, PrivateRule};
use crate::read::{Groups, TestCase};

/// A space with its settings, fields and rules.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Space {
    /// The name in the file. It consists of lower-case ASCII letters, digits and `_`.
    pub name: String,
    /// The prefix of the space's keys.
    pub prefix: Bytes,
    /// What the space is for, as one line of text.
    pub description: Option<String>,
    /// The name for people, if the rulebook states one.
    pub label: Option<String>,
    /// The fields and figures that a list shows, unless the rulebook leaves that to the desk.
    pub columns: Vec<String>,
    /// The fields and figures that a list adds up.
    pub sums: Vec<String>,
    /// The field whose figure stands for a record, for example in an inbox.
    pub amount: Option<String>,
    /// The writes that are offered on its records.
    pub actions: Vec<Action>,
    /// The owner, which can be several joint owners.
    pub owner: Who,
    /// The writers, the mode and the retention.
    pub settings: Rules,
    /// The fields that name the companies which may write a record. If there are any, a generated
    /// rule narrows the writers in `settings`.
    pub writer_fields: Vec<String>,
    /// The readers, if the space is confidential. They include the owner, or each joint owner.
    pub readers: Option<BTreeSet<Who>>,
    /// Whether the ledger stores a hash in place of the rest of each key after the prefix.
    pub hides_keys: bool,
    /// How the key of a record follows from its fields.
    pub key: Option<KeyTemplate>,
    /// What must hold for a record before it can be closed.
    pub finished: Option<Finished>,
    /// The fields of a record. If there are none, a value can be anything.
    pub fields: Vec<Field>,
    /// The sums and counts of the records that refer to one of this space.
    pub totals: Vec<SpaceTotal>,
    /// Those totals and the formulas over them, in the order of the file.
    pub figures: Vec<Figure>,
    /// The message and the expression of each rule that the author wrote, without short names.
    pub written_rules: Vec<(String, String)>,
    /// The rules on the ledger: the generated ones, followed by the written ones. It has none that
    /// needs a private field.
    pub rule_set: RuleSet,
    /// The private fields, grouped by their readers.
    pub groups: Vec<Group>,
    /// The rules that need a private field, which only its readers can check.
    pub private_rules: Vec<PrivateRule>,
    /// The written rules on the ledger that compare a record with its old value. Readers check them
    /// again for a correction, which the ledger compares only with the version in breach.
    pub change_rules: Vec<PrivateRule>,
    /// The rules that the space would have if all its fields were public.
    pub(crate) whole_rules: RuleSet,
    /// The generated rules that need only a key and its value, even if the ledger lacks them.
    pub(crate) type_rules: RuleSet,
    /// The generated rules, beginning with those of `type_rules`.
    pub(crate) generated: Vec<Generated>,
    /// The formulas of the derived fields, in the order in which they depend on each other.
    pub(crate) formulas: Vec<Formula>,
    /// The totals that the members keep on behalf of this space.
    pub(crate) kept_totals: Vec<Total>,
    /// The groups of companies of the whole file, which types and rules can name.
    pub(crate) company_groups: Arc<Groups>,
    pub(crate) is_deletable: bool,
    /// Whether its formulas see no difference between an absent field and a null one.
    pub(crate) takes_absent_for_null: bool,
    /// Whether the last text of a key may contain separators, even if other fields follow it.
    pub(crate) has_text_in_keys: bool,
    pub(crate) cases: Vec<TestCase>,
    pub(crate) line: usize,
    /// The line of each written rule.
    pub(crate) rule_lines: Vec<usize>,
    /// Each written rule as the file has it, with its short names.
    pub(crate) rule_sources: Vec<String>,
}

/// A value does not fit the fields of its space.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct Mismatch {
    /// The field that is wrong or missing. It is `None` if the key or the whole value is wrong.
    pub field: Option<String>,
    /// What is expected, such as `quantity must be a whole number`.
    pub message: String,
}

impl Mismatch {
    /// Describes a mismatch that a client has found itself.
    pub fn new(field: Option<String>, message: String) -> Self {
        Self { field, message }
    }
}

impl Space {
    /// Returns the label, or else the name as words.
    pub fn title(&self) -> String {
        title_of(&self.name, self.label.as_deref())
    }

    /// Returns whether members enforce the fields and the key template. They cannot in a
    /// confidential or forgettable space, because they do not see its values.
    pub fn is_enforced(&self) -> bool {
        !self.settings.is_forgettable && !self.prefix.starts_with(PRIVATE.as_bytes())
    }

    /// Returns what the ledger is to enforce for this space.
    pub fn terms(&self) -> SpaceTerms {
        let prefix = self.prefix.clone();
        let mut terms = SpaceTerms::new(prefix, self.owner.clone(), self.settings.clone());
        terms.rule_set = self.rule_set.to_bytes().into();
        terms.readers.clone_from(&self.readers);
        terms.hides_keys = self.hides_keys;
        terms
    }

    /// Returns whether the records have fields that only their parties can read.
    pub fn has_private_fields(&self) -> bool {
        !self.groups.is_empty()
    }

    /// Returns whether a private rule compares a record with its old value.
    pub fn has_private_change_rules(&self) -> bool {
        self.private_rules.iter().any(PrivateRule::is_about_changes)
    }

    /// Returns whether writers fill in any field, because it is computed or has a default.
    pub fn has_derived_fields(&self) -> bool {
        self.fields.iter().any(|field| field.derivation.is_some())
    }

    /// Returns whether setting the field `name` needs a computed field to be checked or replaced.
    pub fn affects_computed(&self, name: &str) -> bool {
        self.formulas.iter().any(|formula| {
            self.field(&formula.field).is_some_and(Field::is_computed)
                && (formula.field == name || formula.own_inputs().contains(&name))
        })
    }

    /// Returns the expressions of all rules whose logic the author has chosen.
    pub fn authored_expressions(&self) -> impl Iterator<Item = &str> {
        let derived = self.derived_rules().map(|(_, expression)| expression);
        derived.chain(
            self.written_rules
                .iter()
                .map(|(_, expression)| &**expression),
        )
    }

    /// Returns the written rule with this `message` as the file has it, with its short names.
    pub fn source_of_rule(&self, message: &str) -> Option<&str> {
        let mut rules = self.written_rules.iter().zip(&self.rule_sources);
        let (_, source) = rules.find(|((own, _), _)| own == message)?;
        Some(source)
    }

    /// Returns the message and the expression of each rule that checks a computed field, or that
    /// guards a total which the records feed.
    pub fn derived_rules(&self) -> impl Iterator<Item = (&str, &str)> {
        let all = self.generated.iter();
        all.filter(|rule| rule.kind == RuleKind::Derived)
            .map(|rule| (&*rule.message, &*rule.expression))
    }

    /// Returns the field with this name.
    pub fn field(&self, name: &str) -> Option<&Field> {
        self.fields.iter().find(|field| field.name == name)
    }

    /// Returns the total with this name.
    pub fn total(&self, name: &str) -> Option<&SpaceTotal> {
        self.totals.iter().find(|total| total.name == name)
    }

    /// Returns the message for a `name` that is neither a field nor a total.
    pub(crate) fn no_such_field(&self, name: &str) -> String {
        let fields = self.fields.iter().map(|field| &*field.name);
        let advice = suggestion(
            name,
            fields.chain(self.figures.iter().map(|figure| &*figure.name)),
        );
        format!("unknown name '{name}' in {}: {advice}", self.name)
    }

    /// Checks the types of a record whose derived fields have yet to be filled in. Its key can be
    /// only the space's prefix.
    ///
    /// # Errors
    ///
    /// Returns the first [`Mismatch`].
    pub fn check_input(&self, key: &[u8], value: &[u8]) -> Result<(), Mismatch> {
        if !self.has_derived_fields() {
            return self.check_value(key, value);
        }
        self.check_partly(key, value, &|field| field.derivation.is_some())
    }

    /// Checks the types of a record in which the fields that it `may_lack` will be filled in.
    pub(crate) fn check_partly(
        &self,
        key: &[u8],
        value: &[u8],
        may_lack: &dyn Fn(&Field) -> bool,
    ) -> Result<(), Mismatch> {
        let Some(present) = raw_fields(value) else {
            return self.check_value(key, value);
        };

        // A misspelt field would otherwise be reported as a missing one.
        if present.iter().any(|(name, _)| self.field(name).is_none()) {
            return Err(Mismatch::new(
                None,
                others_message("a record", &self.fields),
            ));
        }

        let is_lacking = |name: &str| {
            let is_filled = present
                .iter()
                .any(|(own, json)| own == name && json != "null");
            !is_filled && self.field(name).is_some_and(may_lack)
        };

        let steps = Steps::for_operation(key.len() + value.len());
        let trial = self
            .type_rules
            .try_in(&mut FirstWrite { key, value }, steps);
        for (rule, result) in self.generated.iter().zip(trial.results) {
            let is_excused = match (&rule.field, rule.kind) {
                (Some(name), _) => is_lacking(name),
                (None, RuleKind::Key) => {
                    let mut parts = self.key.iter().flat_map(KeyTemplate::fields);
                    key == self.prefix || parts.any(is_lacking)
                }
                (None, _) => true,
            };
            if result.is_err() && !is_excused {
                return Err(Mismatch::new(rule.field.clone(), rule.message.clone()));
            }
        }
        Ok(())
    }

    /// Checks that `value` has the declared fields, and that the whole `key` follows the template.
    /// It does not check references, fixed fields or written rules, which depend on the ledger.
    ///
    /// # Errors
    ///
    /// Returns the first [`Mismatch`].
    pub fn check_value(&self, key: &[u8], value: &[u8]) -> Result<(), Mismatch> {
        let mut write = FirstWrite { key, value };
        let mut steps = Steps::for_operation(key.len() + value.len());
        let scratch = &mut Scratch::default();
        let Err(rejection) = self.type_rules.check(&mut write, &mut steps, scratch) else {
            return Ok(());
        };

        let reason = rejection.reason;
        let is_unreadable = matches!(
            reason,
            Reason::NotJson { .. } | Reason::OutOfSteps | Reason::OutOfMemory
        );
        if is_unreadable {
            return Err(Mismatch::new(None, reason.to_string()));
        }
        if !value.trim_ascii_start().starts_with(b"{") {
            return Err(Mismatch::new(
                None,
                "the value must be a JSON object".into(),
            ));
        }

        Err(Mismatch {
            field: self.generated[rejection.index].field.clone(),
            message: rejection.message,
        })
    }

    /// Returns the message of the rule for `writer_fields`, which says who may write a record.
    pub fn writers_rule(&self) -> Option<&str> {
        let rule = self
            .generated
            .iter()
            .find(|rule| rule.kind == RuleKind::Access)?;
        Some(&rule.message)
    }

    /// Returns the field that the rule with this `message` is about, if there is exactly one.
    pub fn field_of_rule(&self, message: &str) -> Option<String> {
        if let Some(rule) = self.generated.iter().find(|rule| rule.message == message) {
            return rule.field.clone();
        }

        let rules = self.whole_rules.rules();
        let index = rules.iter().position(|rule| rule.message() == message)?;
        let uses = self.whole_rules.field_uses(&self.prefix).swap_remove(index);
        let mut used = self
            .fields
            .iter()
            .filter(|field| uses.contains(&(Record::New, field.name.clone())));
        match (used.next(), used.next()) {
            (Some(only), None) => Some(only.name.clone()),
            _ => None,
        }
    }

    /// Returns how many rules at the start of `whole_rules` are generated.
    pub(crate) fn generated_count(&self) -> usize {
        self.whole_rules.rules().len() - self.written_rules.len()
    }
}

/// Returns each of the joint owners, or the only owner.
pub(crate) fn owners(owner: &Who) -> BTreeSet<Who> {
    if !owner.is_joint() {
        return [owner.clone()].into();
    }
    let names = owner.accounts();
    names.map(|name| Who::Member(name.into())).collect()
}

/// The creation of an entry on an empty ledger.
struct FirstWrite<'a> {
    key: &'a [u8],
    value: &'a [u8],
}

impl Context for FirstWrite<'_> {
    fn key(&self) -> &[u8] {
        self.key
    }

    fn old_value(&self) -> Stored<'_> {
        Stored::Absent
    }

    fn new_value(&self) -> Stored<'_> {
        Stored::Plain(self.value)
    }

    fn now(&self) -> i64 {
        0
    }

    fn height(&self) -> i64 {
        0
    }

    fn signed(&self, _name: &str) -> bool {
        false
    }

    fn get(&mut self, _key: &[u8]) -> Result<Stored<'_>, Stopped> {
        Ok(Stored::Absent)
    }

    fn after(&mut self, _key: &[u8]) -> Result<Stored<'_>, Stopped> {
        Ok(Stored::Absent)
    }
}
