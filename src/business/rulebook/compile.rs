//! Generates the rules that enforce a space's fields and key template.
//!
//! Every byte of their messages and expressions is frozen, as `docs/reference/records.md`
//! specifies them. That is why the messages do not use the display form of a [`Kind`], which may
//! improve. The expressions are chosen to take few steps, because one agreement can change
//! thousands of records. For example, other fields are found by counting instead of by a loop.

use std::collections::BTreeSet;

use consortium_rules::is_deceptive;

use crate::derive::cells::fitting_rules;
use crate::field::{Companies, Field, Kind};
use crate::key::KeyTemplate;
use crate::kind::{Definition, Form};
use crate::rulebook::Edition;
use crate::space::Space;

/// The longest message that a rule can have.
const MESSAGE_BYTES_MAX: usize = 200;

/// The kind of a generated rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RuleKind {
    /// A field is present and has its type.
    Type,
    /// The record has no undeclared field.
    NoOtherFields,
    /// The key follows its template.
    Key,
    /// A fixed field stays, a reference exists, or the record is not deleted.
    Change,
    /// The right companies have signed, and private fields are encrypted for them.
    Access,
    /// A field has its computed value, or a total stays within a limit.
    Derived,
}

/// A generated rule.
#[derive(Clone, Debug)]
pub(crate) struct Generated {
    pub(crate) kind: RuleKind,
    pub(crate) message: String,
    pub(crate) expression: String,
    /// The field of the record that the rule is about.
    pub(crate) field: Option<String>,
}

/// Generates rules for the spaces of one rulebook.
pub(crate) struct Compiler<'a> {
    pub(crate) spaces: &'a [Space],
    pub(crate) members: &'a BTreeSet<String>,
    pub(crate) edition: Edition,
    /// The time zone, as `date` takes it.
    pub(crate) zone: &'a str,
}

/// Returns the rule of a space whose entries cannot be deleted.
pub(crate) fn no_deletion() -> Generated {
    Generated {
        kind: RuleKind::Change,
        message: "a record cannot be deleted".into(),
        expression: "new != null".into(),
        field: None,
    }
}

impl Compiler<'_> {
    /// Returns the rules that need only the key and the new value.
    pub(crate) fn type_rules(&self, space: &Space) -> Vec<Generated> {
        let mut rules = Vec::new();
        for field in &space.fields {
            let name = &field.name;
            let message = self.type_message(name, field);
            rules.push(rule(
                RuleKind::Type,
                Some(field),
                message,
                &self.fits("new", field),
            ));

            let Kind::Lines(columns) = &field.kind else {
                continue;
            };
            for column in columns {
                let message = self.type_message(&format!("{} in {name}", column.name), column);
                let condition = each_line(field, &self.fits("l", column));
                rules.push(rule(RuleKind::Type, Some(field), message, &condition));
            }
            let message = others_message(&format!("a line of {name}"), columns);
            let condition = each_line(field, &has_no_others("l", columns));
            rules.push(rule(RuleKind::Type, Some(field), message, &condition));
        }

        if !space.fields.is_empty() {
            let message = others_message("a record", &space.fields);
            rules.push(rule(
                RuleKind::NoOtherFields,
                None,
                message,
                &has_no_others("new", &space.fields),
            ));
        }
        if let Some(template) = &space.key {
            rules.extend(self.key_rules(space, template));
        }
        rules.extend(fitting_rules(self.spaces, space));
        rules
    }

    /// Returns the rules that need the old value or other keys. The fields of the key need none to
    /// be fixed, because the key determines them.
    pub(crate) fn change_rules(&self, space: &Space) -> Vec<Generated> {
        let mut rules = Vec::new();
        for field in &space.fields {
            let name = &field.name;
            if field.is_fixed && !is_in_key(space, field) {
                let condition = format!(
                    "old == null || has(new.{name}) && new.{name} == old.{name} || {}",
                    is_absent("old", field)
                );
                let message = format!("{name} cannot change");
                rules.push(rule(RuleKind::Change, Some(field), message, &condition));
            }

            // A lookup takes over 100 steps and one of an operation's 4,096 keys.
            let is_unchanged = format!("old != null && new.{name} == old.{name}");
            if let Some((target, exists)) = self.reference("new", field) {
                let message = format!("{name} must exist in {target}");
                let condition = format!("{is_unchanged} || {exists}");
                rules.push(rule(RuleKind::Change, Some(field), message, &condition));
            }

            for column in field.columns() {
                if let Some((target, exists)) = self.reference("l", column) {
                    let message = format!("{} in {name} must exist in {target}", column.name);
                    let condition = format!("{is_unchanged} || {}", each_line(field, &exists));
                    rules.push(rule(RuleKind::Change, Some(field), message, &condition));
                }
            }
        }
        rules
    }

    fn key_rules(&self, space: &Space, template: &KeyTemplate) -> Vec<Generated> {
        let mut rules = Vec::new();
        let mut operands = Vec::new();
        let mut start = template.prefix();
        for (part, (field, separator)) in
            template
                .parts
                .iter()
                .zip(key_fields(self.spaces, space, template))
        {
            let name = &field.name;
            let value = if Form::of(&field.kind) == Form::Integer {
                format!("string(new.{name})")
            } else {
                format!("new.{name}")
            };

            if field.kind == Kind::Text {
                let message = format!("{name} must not be empty");
                rules.push(rule(
                    RuleKind::Key,
                    Some(field),
                    message,
                    &format!("{value} != \"\""),
                ));
            }
            // A date always has ten characters, so its end can be found without a separator.
            if let Some(separator) = separator
                && Form::of(&field.kind) != Form::Date
            {
                let message = format!("{name} must not contain {separator}");
                let condition = format!("!{value}.contains({})", literal(&separator.to_string()));
                rules.push(rule(RuleKind::Key, Some(field), message, &condition));
            }

            operands.extend([literal(&format!("{start}{}", part.before)), value]);
            start = "";
        }
        if !template.end.is_empty() {
            operands.push(literal(&template.end));
        }

        let message = detailed_or(
            format!("the key must be {}{template}", template.prefix()),
            "the key must follow its template".into(),
        );
        let condition = format!("key == {}", operands.join(" + "));
        rules.push(rule(RuleKind::Key, None, message, &condition));
        rules
    }

    /// Returns the place that must have what `field` of `record` names, and the condition that it
    /// does. Only a new value is checked, so a company that leaves freezes no record.
    fn reference(&self, record: &str, field: &Field) -> Option<(&str, String)> {
        // The readers who check a private field cannot tell which companies the ledger had.
        if field.companies == Companies::Any && !field.is_private() {
            let exists = format!("company({record}.{})", field.name);
            return Some((
                "the list of companies",
                unless_absent(record, field, &exists),
            ));
        }

        let target = target(self.spaces, &field.kind)?;
        let prefix = literal(&String::from_utf8_lossy(&target.prefix));
        let exists = format!("after({prefix} + {record}.{}) != null", field.name);
        Some((&target.name, unless_absent(record, field, &exists)))
    }

    /// Returns the condition that `field` of `record` has its type, and is present if it must be.
    fn fits(&self, record: &str, field: &Field) -> String {
        let value = format!("{record}.{}", field.name);
        let has_type = self.definition(field, &value).test;
        if field.is_optional {
            unless_absent(record, field, &has_type)
        } else {
            format!("has({value}) && {has_type}")
        }
    }

    fn definition(&self, field: &Field, value: &str) -> Definition {
        Definition::of(&field.kind, value, field.companies.list(self.members))
    }

    fn type_message(&self, label: &str, field: &Field) -> String {
        let expected = self.definition(field, label).expected;
        detailed_or(
            format!("{label} must be {expected}"),
            format!("{label} must be one of the values in the rulebook"),
        )
    }
}

/// Returns the space that a field of this kind refers to.
pub(crate) fn target<'a>(spaces: &'a [Space], kind: &Kind) -> Option<&'a Space> {
    let Kind::Reference { space: name } = kind else {
        return None;
    };
    spaces.iter().find(|space| space.name == *name)
}

/// Returns each field of the key, with the character that it must not contain.
pub(crate) fn key_fields<'a>(
    spaces: &[Space],
    space: &'a Space,
    template: &KeyTemplate,
) -> Vec<(&'a Field, Option<char>)> {
    let fields = Vec::from_iter(template.fields().filter_map(|name| space.field(name)));
    assert_eq!(fields.len(), template.parts.len());

    // A reference to a key of several fields contains a separator, so it must be the free one.
    let is_compound = |field: &&Field| {
        let key = target(spaces, &field.kind).and_then(|to| to.key.as_ref());
        key.is_some_and(|key| key.parts.len() > 1)
    };
    let free = fields.iter().position(is_compound);

    // A field that never contains its separator leaves that freedom to the one before it.
    let needs_freedom = |index: &usize| {
        let separator = template.separator(*index, 0).unwrap_or_default();
        let kind = &fields[*index].kind;
        if let Kind::Choice(choices) = kind {
            return choices.iter().any(|choice| choice.contains(separator));
        }
        let is_name = *kind == Kind::Member && separator == '/';
        !is_name && !matches!(Form::of(kind), Form::Integer | Form::Date)
    };
    let mut last = fields.len() - 1;
    if space.has_text_in_keys {
        last = (1..fields.len()).rfind(needs_freedom).unwrap_or(0);
    }
    let free = free.unwrap_or(last);

    let separators = (0..fields.len()).map(|index| template.separator(index, free));
    fields.iter().copied().zip(separators).collect()
}

pub(crate) fn is_in_key(space: &Space, field: &Field) -> bool {
    let mut names = space.key.iter().flat_map(KeyTemplate::fields);
    names.any(|name| name == field.name)
}

/// Returns a rule that a deletion always meets.
pub(crate) fn rule(
    kind: RuleKind,
    field: Option<&Field>,
    message: String,
    condition: &str,
) -> Generated {
    Generated {
        kind,
        message,
        expression: format!("new == null || {condition}"),
        field: field.map(|field| field.name.clone()),
    }
}

pub(crate) fn is_absent(record: &str, field: &Field) -> String {
    let name = &field.name;
    format!("!has({record}.{name}) || {record}.{name} == null")
}

pub(crate) fn unless_absent(record: &str, field: &Field, condition: &str) -> String {
    if field.is_optional {
        format!("{} || {condition}", is_absent(record, field))
    } else {
        condition.into()
    }
}

pub(crate) fn each_line(lines: &Field, condition: &str) -> String {
    let all = format!("new.{}.all(l, {condition})", lines.name);
    unless_absent("new", lines, &all)
}

/// Counts the fields, which is enough because earlier rules have found each required one.
fn has_no_others(record: &str, fields: &[Field]) -> String {
    let (optional, required): (Vec<_>, Vec<_>) = fields.iter().partition(|field| field.is_optional);
    if optional.is_empty() {
        return format!("size({record}) == {}", required.len());
    }

    let is_present = |field: &&Field| format!("has({record}.{}) ? 1 : 0", field.name);
    let counts = join(optional.iter().map(is_present));
    format!("size({record}) == {} + [{counts}].sum()", required.len())
}

pub(crate) fn others_message(subject: &str, fields: &[Field]) -> String {
    let names = join(fields.iter().map(|field| field.name.clone()));
    detailed_or(
        format!("{subject} has no other fields than {names}"),
        format!("{subject} has no other fields than those in the rulebook"),
    )
}

/// Returns `detailed` if a rule can have that message, and otherwise `general`.
pub(crate) fn detailed_or(detailed: String, general: String) -> String {
    let is_valid = detailed.len() <= MESSAGE_BYTES_MAX
        && !detailed.contains('"')
        && !detailed.contains(is_deceptive);
    if is_valid { detailed } else { general }
}

fn join(items: impl Iterator<Item = String>) -> String {
    Vec::from_iter(items).join(", ")
}

pub(crate) fn list<'a>(items: impl IntoIterator<Item = &'a String>) -> String {
    format!("[{}]", join(items.into_iter().map(|item| literal(item))))
}

/// Returns `text` as a string literal of the language of rules.
pub(crate) fn literal(text: &str) -> String {
    let mut literal = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => literal.extend(['\\', character]),
            _ if is_deceptive(character) => {
                literal.push_str(&format!("\\u{:04x}", u32::from(character)));
            }
            _ => literal.push(character),
        }
    }
    literal + "\""
}
