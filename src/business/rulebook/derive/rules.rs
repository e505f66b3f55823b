//! Generates the rules that check computed fields, and that keep the limits on totals.
//!
//! A total changes when another record is written. A rule about a record's own totals is therefore
//! repeated in each space that feeds them, so that neither members nor readers need a second way to
//! trigger a rule. Like all generated rules, these must not change.

use std::collections::BTreeSet;

use consortium_records::Mode;
use consortium_records::unstable::Total;
use consortium_rules::LARGE_RULES_BYTES_MAX;

use super::names::{Expanded, Names, Purpose};
use super::{Formula, SpaceTotal};
use crate::compile::{Generated, RuleKind, detailed_or, is_absent, literal};
use crate::field::{Derivation, Field};
use crate::space::Space;

/// A written rule about the totals of its own record.
pub(crate) struct Limit<'a> {
    pub(crate) space: &'a Space,
    pub(crate) message: &'a str,
    pub(crate) source: &'a str,
    pub(crate) totals: Vec<&'a SpaceTotal>,
}

/// Returns the message of the rule that checks the computed `field`.
pub(crate) fn formula_message(field: &Field) -> Option<String> {
    let Some(Derivation::Computed(source)) = &field.derivation else {
        return None;
    };
    let name = &field.name;
    let formula = Vec::from_iter(source.split_ascii_whitespace()).join(" ");
    Some(detailed_or(
        format!("{name} must equal {formula}"),
        format!("{name} must equal what the rulebook computes"),
    ))
}

impl<'a> Names<'a> {
    /// Expands a written rule of `space`, and returns it with the record's own totals that it uses.
    pub(crate) fn written_rule(
        self,
        source: &str,
        space: &'a Space,
    ) -> Result<(String, Vec<&'a SpaceTotal>), String> {
        let Expanded {
            text,
            inputs,
            built_in,
        } = self.expand(source, space, Purpose::Rule)?;

        // A writer names what such a rule has read, so no key may be made of a private value.
        let totals = Vec::from_iter(inputs.iter().filter(|input| input.is_total));
        if !totals.is_empty() && (built_in.contains("get()") || built_in.contains("after()")) {
            return Err("a rule with a total cannot call get or after: follow a reference".into());
        }

        let own = totals.iter().filter(|input| input.via.is_empty());
        let own = Vec::from_iter(own.filter_map(|input| self.total(input)));
        let unavailable = built_in
            .iter()
            .find(|name| !matches!(&***name, "new" | "key"));
        if let (Some(total), Some(name)) = (own.first(), unavailable) {
            return Err(format!(
                "this rule is also checked whenever {} changes, so it cannot use {name}: make that \
                 a rule of its own",
                total.name
            ));
        }
        Ok((text, own))
    }

    /// Returns the rules of the computed fields of `space`, and its share of the `limits`.
    pub(crate) fn derived_rules(
        self,
        space: &'a Space,
        limits: &[Limit<'a>],
    ) -> Result<Vec<Generated>, String> {
        let mut rules = Vec::new();
        for formula in &space.formulas {
            rules.extend(formula_rule(space, formula));
        }
        rules.extend(self.sequence_rule(space)?);
        for limit in limits {
            rules.extend(self.limit_rule(space, limit)?);
            if rules
                .iter()
                .map(|rule| rule.expression.len())
                .sum::<usize>()
                > LARGE_RULES_BYTES_MAX
            {
                return Err("this space feeds too many rules about totals".into());
            }
        }
        Ok(rules)
    }

    /// Returns the totals that the members must keep for `space`.
    pub(crate) fn kept_totals(self, space: &'a Space) -> Vec<Total> {
        let mut kept = Vec::from_iter(space.numbering());
        for declared in &space.totals {
            if declared.is_private {
                kept.push(declared.counter());
            } else {
                kept.push(declared.total.clone());
            }
        }
        kept.extend(self.running_totals(space).map(SpaceTotal::counter));
        kept
    }

    /// Returns the totals of the records of `space` that its own formulas use.
    fn running_totals(self, space: &'a Space) -> impl Iterator<Item = &'a SpaceTotal> {
        let inputs = space.formulas.iter().flat_map(|formula| &formula.inputs);
        let totals = inputs.filter_map(move |input| self.total(input));
        totals.filter(|total| total.source == space.name)
    }

    /// A formula sees the totals from before its transaction. They are those of all the earlier
    /// records only if it is computed once, and if the transaction adds no second record.
    fn sequence_rule(self, space: &'a Space) -> Result<Option<Generated>, String> {
        for formula in &space.formulas {
            let mut totals = formula.inputs.iter().filter_map(|input| self.total(input));
            if let Some(total) = totals.find(|total| total.source == space.name)
                && let Some(input) = formula.own_inputs().iter().find(|own| !space.keeps(own))
            {
                return Err(format!(
                    "{} would count its own record in {} if it were computed again: give {input} \
                     fixed = true",
                    formula.field, total.name
                ));
            }
        }

        let mut conditions = BTreeSet::new();
        for total in self.running_totals(space) {
            if total.reference.contains('.') {
                return Err(format!(
                    "a formula of {} cannot use {}, to which its own lines refer",
                    space.name, total.name
                ));
            }
            let prefix = literal(&total.counter().key_prefix());
            let key = format!("{prefix} + new.{}", total.reference);
            conditions.insert(format!("after({key}).total == get({key}).total + 1"));
        }
        if conditions.is_empty() {
            return Ok(None);
        }

        let all = Vec::from_iter(conditions).join(" && ");
        Ok(Some(Generated {
            kind: RuleKind::Derived,
            message: "records that depend on each other's total need separate transactions".into(),
            expression: format!("new == null || old != null || {all}"),
            field: None,
        }))
    }

    /// Returns the condition that the record which `name` stands for meets `limit`.
    fn limit_of(self, limit: &Limit<'a>, name: &str) -> Result<String, String> {
        let rule = self.expand(limit.source, limit.space, Purpose::RuleOf(name))?;

        // The line break ends a comment.
        Ok(format!("({}\n)", rule.text.trim_ascii()))
    }

    /// Returns the rule that checks `limit` for the records that a record of `space` refers to.
    fn limit_rule(self, space: &'a Space, limit: &Limit<'a>) -> Result<Option<Generated>, String> {
        let mut totals = limit.totals.clone();
        totals.retain(|total| total.source == space.name);
        let references = BTreeSet::from_iter(totals.iter().map(|total| &total.reference));
        let inputs = totals.iter().flat_map(|total| &total.inputs);
        let inputs = BTreeSet::from_iter(inputs.map(String::as_str));
        if references.is_empty() {
            return Ok(None);
        }

        let mut conditions = Vec::new();
        for name in references {
            let (reference, column) = space.field_at(name).expect("a total must have a reference");
            let mut records = vec!["new"];
            if space.is_deletable || !space.keeps(&reference.name) {
                records.push("old");
            }

            for record in records {
                // An old record can be from before a rulebook added the reference.
                let may_lack = |field: &Field| field.is_optional || record == "old";
                let mut choices = vec![format!("{record} == null")];
                if may_lack(reference) {
                    choices.push(is_absent(record, reference));
                }

                let value = format!("{record}.{}", reference.name);
                let Some(column) = column else {
                    choices.push(self.limit_of(limit, &value)?);
                    conditions.push(format!("({})", choices.join(" || ")));
                    continue;
                };

                let mut holds = self.limit_of(limit, &format!("_line.{}", column.name))?;
                if may_lack(column) {
                    holds = format!("{} || {holds}", is_absent("_line", column));
                }
                choices.push(format!("{value}.all(_line, {holds})"));
                conditions.push(format!("({})", choices.join(" || ")));
            }
        }

        let mut expression = conditions.join(" && ");
        if space.settings.mode != Mode::Once {
            let is_unchanged = is_unchanged(space, inputs);
            expression = format!("new != null && {is_unchanged} || {expression}");
        }

        // Two rules of a space cannot have one message.
        let mut message = limit.message.to_owned();
        if limit.space.name == space.name {
            message += " in the record that this one refers to";
        }
        Ok(Some(Generated {
            kind: RuleKind::Derived,
            message,
            expression,
            field: None,
        }))
    }
}

/// Returns the rule that a computed field has its value, or keeps it while its inputs stay.
fn formula_rule(space: &Space, formula: &Formula) -> Option<Generated> {
    let field = space.field(&formula.field)?;
    let message = formula_message(field)?;

    let name = &field.name;
    let mut expected = format!("{}\n", formula.value.as_ref()?.expression);
    let mut choices = vec!["new == null".to_owned()];
    if space.settings.mode != Mode::Once {
        // A required input is missing only if a rulebook has added or renamed it since. Giving it
        // its first value must not compute an old record again from today's rates.
        let mut is_kept = String::from("old != null");
        for input in formula
            .own_inputs()
            .into_iter()
            .filter_map(|name| space.field(name))
        {
            if input.is_optional {
                is_kept += &format!(" && {}", is_equal(input));
            } else {
                is_kept += &format!(" && (!has(old.{}) || {})", input.name, is_equal(input));
            }
        }

        expected = format!("{is_kept} && has(old.{name}) ? old.{name} : {expected}");
        if field.is_optional {
            choices.push(format!("{is_kept} && !has(old.{name}) && !has(new.{name})"));
        }
    }
    choices.push(format!("{} == ({expected})", value_of("new", field)));

    Some(Generated {
        kind: RuleKind::Derived,
        message,
        expression: choices.join(" || "),
        field: Some(field.name.clone()),
    })
}

/// Returns the condition that the record existed, and that the fields with these `names` stay.
fn is_unchanged<'a>(space: &Space, names: impl IntoIterator<Item = &'a str>) -> String {
    let mut condition = String::from("old != null");
    for field in names.into_iter().filter_map(|name| space.field(name)) {
        if !field.is_optional {
            condition += &format!(" && has(old.{})", field.name);
        }
        condition += &format!(" && {}", is_equal(field));
    }
    condition
}

fn is_equal(field: &Field) -> String {
    format!("{} == {}", value_of("new", field), value_of("old", field))
}

fn value_of(record: &str, field: &Field) -> String {
    let value = format!("{record}.{}", field.name);
    if field.is_optional {
        format!("(has({value}) ? {value} : null)")
    } else {
        value
    }
}
