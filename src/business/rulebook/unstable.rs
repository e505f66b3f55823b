//! Helpers for our own crates, which can change in any release.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_records::unstable::Measure;
use consortium_rules::{Record, RuleSet};

use crate::compile::RuleKind;
use crate::derive::rules::formula_message;
use crate::derive::{Fields, SpaceTotal, is_same};
use crate::field::{Field, Kind};
use crate::private::PrivateRule;
use crate::rulebook::Rulebook;
use crate::space::Space;

/// Returns what a record's `version` is known to satisfy if it meets `rule`. A computed field keeps
/// its value while its own inputs stay, so only a first version is sure to satisfy the equation.
pub fn statement_of(rule: &PrivateRule, space: &Space, version: u64) -> String {
    let mut formulas = space.fields.iter().filter_map(formula_message);
    if version > 1 && formulas.any(|message| message == rule.message) {
        return format!(
            "{}, or keep its earlier value (also verify the version that computed it)",
            rule.message
        );
    }
    rule.message.clone()
}

/// Returns the prefixes of the other records that the private rules and totals of `space` read.
pub fn private_inputs(rulebook: &Rulebook, space: &Space) -> Vec<Bytes> {
    let own_totals = space.totals.iter().filter(|declared| declared.is_private);
    let mut prefixes = Vec::from_iter(own_totals.map(|declared| declared.total.source.clone()));

    for (record, _) in space.private_rules.iter().flat_map(|rule| &rule.uses) {
        if let Record::Other(prefix) = record {
            prefixes.push(match rulebook.private_total(prefix) {
                Some(total) => total.declared.total.source.clone(),
                None => Bytes::copy_from_slice(prefix),
            });
        }
    }
    prefixes
}

/// Returns the prefixes of the keys that the formulas and private rules of `space` can read.
pub fn writer_reads(space: &Space) -> BTreeSet<Vec<u8>> {
    let formulas = space.formulas.iter().flat_map(|formula| &formula.value);
    let rules = formulas.chain(&space.private_rules);
    let reads = rules.flat_map(|rule| rule.compiled.reads(&space.prefix));
    reads.map(|read| read.prefix).collect()
}

/// Returns the prefixes of the keys that any rule of `space` can read, apart from encrypted parts.
pub fn rule_reads(space: &Space) -> BTreeSet<Vec<u8>> {
    let reads = space.whole_rules.reads(&space.prefix);
    reads.into_iter().map(|read| read.prefix).collect()
}

/// Returns the rules that a record of `source` must meet for `total` to count it, as far as the
/// members can see. They read no other key.
pub fn counting_rules(total: &SpaceTotal, source: &Space) -> RuleSet {
    let mut rules = RuleSet::large(source.rule_set.revision());
    for rule in &source.generated {
        let field = rule.field.as_ref().and_then(|name| source.field(name));
        let is_about_input =
            field.is_some_and(|field| total.inputs.contains(&field.name) && !field.is_private());

        // Readers find the records of a private total by their keys.
        if rule.kind == RuleKind::Type && is_about_input
            || rule.kind == RuleKind::Key && total.is_private
        {
            let added = rules.add(&rule.message, &rule.expression);
            added.expect("a part of a valid set of rules must be valid");
        }
    }
    rules
}

/// Returns what the `record` at `key` adds to the private `total`, or `None` if its amount is
/// missing or has another type. No plan can rule that out, because the values are encrypted.
pub fn share_in(total: &SpaceTotal, key: &[u8], record: &[u8]) -> Option<i128> {
    let Some((_, units)) = total.total.contribution(key, record) else {
        return Some(0);
    };
    let (Measure::Sum { field, .. }, 0) = (&total.total.measure, units) else {
        return Some(units);
    };

    let is_zero = match Fields::parse(record).filled(field) {
        Some(amount) => is_same(Some(amount), Some("0")),
        None => total.is_amount_optional,
    };
    is_zero.then_some(0)
}

/// Returns a text that is the same for two totals only if [`share_in`] is.
pub fn amounts_id(total: &SpaceTotal) -> String {
    format!("{}{}", total.total.key_prefix(), total.is_amount_optional)
}

/// Returns whether every value of `old` also has the type of `new`.
pub fn is_widened(old: &Field, new: &Field) -> bool {
    match (&old.kind, &new.kind) {
        (Kind::Integer, Kind::Decimal { .. }) => true,
        (Kind::Decimal { places: Some(old) }, Kind::Decimal { places: Some(new) }) => old <= new,
        (Kind::Choice(old), Kind::Choice(new)) => old.iter().all(|choice| new.contains(choice)),
        (old, new) => old == new,
    }
}

/// Returns the fields of `space` that are computed from a total of its own records.
pub fn running_fields<'a>(rulebook: &Rulebook, space: &'a Space) -> Vec<&'a str> {
    let mut names = Vec::new();
    for formula in &space.formulas {
        let inputs = formula.inputs.iter();
        let mut totals = inputs.filter_map(|input| rulebook.space(&input.space).total(&input.name));
        if totals.any(|total| total.source == space.name) {
            names.push(formula.field.as_str());
        }
    }
    names
}
