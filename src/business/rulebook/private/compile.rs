//! Generates the rules with which the ledger ties each group of private fields to its record.
//!
//! Like all generated rules, these are frozen. They rely on `||` and `&&` ignoring an error if
//! another operand decides the result, so a record without a reference needs no test of its own.

use std::collections::BTreeSet;

use consortium_records::{PARTS_FIELD, PublicFields};
use consortium_rules::RuleSet;

use super::Group;
use crate::compile::{Generated, RuleKind, detailed_or, is_absent, list, literal};
use crate::field::{Companies, Field, Kind};
use crate::space::Space;

/// The message of the last generated rule of a space with private fields.
const LAST_MESSAGE: &str = "former private fields must be kept";

/// Returns whether the rule at `index` of a ledger's `rules` was generated for a space with private
/// fields. The ledger stores no kinds, but such rules precede all written ones.
pub fn is_generated_for_private_fields(rules: &RuleSet, index: usize) -> bool {
    let mut all = rules.rules().iter();
    let last = all.position(|rule| rule.message() == LAST_MESSAGE);
    last.is_some_and(|last| index <= last)
}

fn generated(message: String, expression: String) -> Generated {
    Generated {
        kind: RuleKind::Access,
        message,
        expression,
        field: None,
    }
}

/// Returns the rule that lists the public fields.
pub(crate) fn public_fields(space: &Space) -> Generated {
    let public = space.fields.iter().filter(|field| !field.is_private());
    let names = public.map(|field| field.name.clone());
    let (message, expression) = PublicFields::new(names).to_rule();
    generated(message.into(), expression)
}

/// Returns whether [`members`] checks the type of `field`.
pub(crate) fn is_required_member(field: &Field) -> bool {
    let is_named_member = field.kind == Kind::Member && field.companies == Companies::Named;
    is_named_member && !field.is_optional && !field.is_private()
}

/// Returns one rule for all required members. With a rule for each, the names of 50 companies would
/// take most of a rulebook's room.
pub(crate) fn members(space: &Space, members: &BTreeSet<String>) -> Option<Generated> {
    let fields = space
        .fields
        .iter()
        .filter(|field| is_required_member(field));
    let names = Vec::from_iter(fields.map(|field| field.name.as_str()));
    if names.is_empty() {
        return None;
    }

    let message = detailed_or(
        format!("{} must name a member of the rulebook", names.join(", ")),
        "each field of the type member must name a member of the rulebook".into(),
    );
    let values = Vec::from_iter(names.iter().map(|name| format!("new.{name}"))).join(", ");
    let expression = format!("new == null || [{values}].all(m, m in {})", list(members));
    Some(generated(message, expression))
}

/// Returns the rule about references to groups that the space does not have. Nobody can add one,
/// and only its own parties can remove one that an earlier rulebook has left.
pub(crate) fn other_groups(space: &Space) -> Generated {
    let names = list(space.groups.iter().map(|group| &group.name));
    let is_kept = format!("g in {names} || new.{PARTS_FIELD}[g] == old.{PARTS_FIELD}[g]");
    let is_by_party = is_signed_by_party();

    let expression = format!(
        "(new == null || !has(new.{PARTS_FIELD}) || new.{PARTS_FIELD}.all(g, {is_kept})) \
         && (old == null || !has(old.{PARTS_FIELD}) \
         || old.{PARTS_FIELD}.all(g, {is_kept} || {is_by_party}))"
    );
    generated(LAST_MESSAGE.into(), expression)
}

/// Returns the two rules of the group with this `number`, counted from 1.
pub(crate) fn group_rules(space: &Space, group: &Group, number: usize) -> [Generated; 2] {
    let terms = Terms { space, group };
    let is_unchanged = terms.is_unchanged();
    let has_no_parts = format!("!has(old.{PARTS_FIELD}) && !has(new.{PARTS_FIELD})");
    let fields = group.fields.join(", ");

    let mut is_bound = format!("new == null || {is_unchanged} || {}", terms.is_fresh());
    if terms.is_optional() {
        // A new record needs the field even without a reference, or readers would not check it.
        is_bound += &format!(
            " || {has_no_parts} || {} && (old == null || !has(old.{PARTS_FIELD}) || {})",
            terms.lacks_reference("new"),
            terms.lacks_reference("old"),
        );
    }
    let is_bound_message = detailed_or(
        format!("{fields} must be encrypted for their readers"),
        format!("the private fields of group {number} must be encrypted for their readers"),
    );

    // A record from before a reader's field was declared has no parties yet.
    let mut is_by_reader = format!(
        "old == null || {is_unchanged} || ({}).exists(c, signed(c)) || {has_no_parts}",
        terms.parties("old")
    );
    for field in terms.fields(&group.reader_fields) {
        if !field.is_optional {
            is_by_reader += &format!(" || !has(old.{})", field.name);
        }
    }
    let is_by_reader_message = detailed_or(
        format!("only a reader of {fields} can change them or their readers"),
        format!("only a reader can change the private fields of group {number} or their readers"),
    );

    [
        generated(is_bound_message, is_bound),
        generated(is_by_reader_message, is_by_reader),
    ]
}

/// Returns the rules of edition 2 that cover what [`group_rules`] leaves open, which is a record
/// that is new, or that lacks a field which now names a reader.
pub(crate) fn first_value_rules(space: &Space, group: &Group, number: usize) -> Vec<Generated> {
    let terms = Terms { space, group };
    let fields = group.fields.join(", ");
    let mut had_parties = vec!["old != null".to_owned()];
    for field in terms.fields(&group.reader_fields) {
        if !field.is_optional {
            had_parties.push(format!("has(old.{})", field.name));
        }
    }
    let can_lack_parties = had_parties.len() > 1;
    let had_parties = had_parties.join(" && ");

    let expression = format!(
        "new == null || {had_parties} || !has(new.{PARTS_FIELD}) || {} \
         || ({}).exists(c, signed(c))",
        terms.lacks_reference("new"),
        terms.parties("new")
    );
    let message = detailed_or(
        format!("only a reader of {fields} can give them their first values"),
        format!("only a reader can give the private fields of group {number} their first values"),
    );
    let mut rules = vec![generated(message, expression)];
    if !can_lack_parties {
        return rules;
    }

    // After a rulebook has renamed or added a reader's field, only the references name the parties.
    let names = space.groups.iter().map(|other| &other.name);
    let others = list(names.filter(|name| **name != group.name));
    let expression = format!(
        "old == null || {had_parties} || !has(old.{PARTS_FIELD}) \
         || old.{PARTS_FIELD}.all(g, g in {others} || {})",
        is_signed_by_party()
    );
    let message = detailed_or(
        format!("only the present parties of a record can name the new readers of {fields}"),
        format!("only the present parties of a record can name the new readers of group {number}"),
    );
    rules.push(generated(message, expression));
    rules
}

/// Returns the condition that a party of the old record's reference `g` signs.
fn is_signed_by_party() -> String {
    format!(r#"old.{PARTS_FIELD}[g].split("/")[1].split(",").exists(c, signed(c))"#)
}

/// The parts of a group's rules.
struct Terms<'a> {
    space: &'a Space,
    group: &'a Group,
}

impl Terms<'_> {
    fn fields(&self, names: &[String]) -> impl Iterator<Item = &Field> {
        let fields = self.space.fields.iter();
        fields.filter(|field| names.contains(&field.name))
    }

    fn is_optional(&self) -> bool {
        let mut fields = self.fields(&self.group.fields);
        fields.all(|field| field.is_optional)
    }

    fn lacks_reference(&self, record: &str) -> String {
        format!("!({} in {record}.{PARTS_FIELD})", literal(&self.group.name))
    }

    fn reference(&self, record: &str) -> String {
        format!("{record}.{PARTS_FIELD}[{}]", literal(&self.group.name))
    }

    /// Returns the list of the companies that can read the group in `record`.
    fn parties(&self, record: &str) -> String {
        let mut always = Vec::from_iter(self.group.companies.iter().map(|name| literal(name)));
        let mut sometimes = String::new();
        for field in self.fields(&self.group.reader_fields) {
            let value = format!("{record}.{}", field.name);
            if field.is_optional {
                sometimes += &format!(" + ({} ? [] : [{value}])", is_absent(record, field));
            } else {
                always.push(value);
            }
        }
        format!("[{}]{sometimes}", always.join(", "))
    }

    /// Returns the condition that the reference and the parties stay. A record that was written
    /// when the group had another name keeps all its references instead.
    fn is_unchanged(&self) -> String {
        let mut is_same = format!(
            "new.{PARTS_FIELD} == old.{PARTS_FIELD} || {} == {}",
            self.reference("new"),
            self.reference("old"),
        );
        if self.is_optional() {
            let new_lacks = self.lacks_reference("new");
            is_same += &format!(" || {new_lacks} && {}", self.lacks_reference("old"));
        }

        let new_parties = self.parties("new");
        format!("({is_same}) && {new_parties} == {}", self.parties("old"))
    }

    /// Returns the condition that the reference is for exactly the parties, and that this
    /// transaction creates its part.
    fn is_fresh(&self) -> String {
        let kind = if self.group.is_erasable {
            "erasable"
        } else {
            "lasting"
        };
        let key =
            format!(r#""_private/" + p[0] + "/_fields/{kind}/" + p[1] + "/" + key + "/" + p[2]"#);

        format!(
            "[{reference}.split(\"/\")].all(p, size(p) == 3 \
             && [{parties}].all(a, a.all(c, c in p[1].split(\",\")) \
             && p[1].split(\",\").all(c, c in a)) \
             && [{key}].all(k, get(k) == null && after(k) != null))",
            reference = self.reference("new"),
            parties = self.parties("new"),
        )
    }
}
