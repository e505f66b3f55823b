//! Helpers for our own crates, which can change in any release.

use bytes::Bytes;
use consortium_rules::Record;

use crate::book::Rulebook;
use crate::derive::rules::formula_message;
use crate::private::PrivateRule;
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
pub fn private_inputs(book: &Rulebook, space: &Space) -> Vec<Bytes> {
    let own_totals = space.totals.iter().filter(|declared| declared.is_private);
    let mut prefixes = Vec::from_iter(own_totals.map(|declared| declared.total.source.clone()));

    for (record, _) in space.private_rules.iter().flat_map(|rule| &rule.uses) {
        if let Record::Other(prefix) = record {
            prefixes.push(match book.private_total(prefix) {
                Some(total) => total.declared.total.source.clone(),
                None => Bytes::copy_from_slice(prefix),
            });
        }
    }
    prefixes
}
