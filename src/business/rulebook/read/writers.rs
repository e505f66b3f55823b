//! Lets the `writers` of a space name fields of its records, so that only a record's own companies
//! can write it.
//!
//! The ledger knows only fixed lists of writers. The list is therefore widened to every company
//! that such a field can name, and a generated rule requires the right signature.

use std::collections::BTreeSet;

use consortium_records::{WRITERS_MAX, Who};

use crate::compile::{Generated, RuleKind, detailed_or, literal};
use crate::field::{Companies, Field, Kind};
use crate::space::{Space, owners};

/// Moves the writers of `space` that are its fields to `writer_fields`.
pub(super) fn take_fields(space: &mut Space) -> Result<(), String> {
    for field in &space.fields {
        let name = &field.name;
        let writer = Who::Member(name.clone());
        if !space.settings.writers.remove(&writer) {
            continue;
        }

        if field.kind != Kind::Member {
            return Err(format!(
                "the field {name} can name a writer only if its type is member. If you mean a \
                 company, give the field another name"
            ));
        }
        if field.is_private() || !space.is_enforced() {
            return Err(format!(
                "the members cannot see the field {name}, so it cannot name a writer"
            ));
        }
        space.writer_fields.push(name.clone());
    }

    if !space.writer_fields.is_empty() && space.settings.writers.contains(&Who::Everybody) {
        return Err("everybody may write, so fields among the writers would have no effect".into());
    }
    Ok(())
}

/// Widens the writers of `space` to the companies that its fields can name, and returns the rule
/// that narrows them again.
pub(super) fn widen(space: &mut Space, members: &BTreeSet<String>) -> Option<Generated> {
    if space.writer_fields.is_empty() {
        return None;
    }
    let rule = rule(space);

    let writers = &mut space.settings.writers;
    for field in &space.fields {
        if !space.writer_fields.contains(&field.name) {
            continue;
        }

        // Beside everybody, the names only ensure that these companies are asked about changes.
        let named = field.companies.list(members).unwrap_or(members);
        writers.extend(named.iter().cloned().map(Who::Member));
        if field.companies == Companies::Any {
            writers.insert(Who::Everybody);
        }
    }

    // The mark of private fields needs one place.
    if writers.len() >= WRITERS_MAX {
        *writers = [Who::Everybody].into();
    }
    Some(rule)
}

/// The record as it was decides, so that a competitor cannot write itself in.
fn rule(space: &Space) -> Generated {
    let mut choices = Vec::from_iter(space.settings.writers.iter().map(signed));
    let mut lacks_all = vec!["old != null".to_owned()];
    for name in &space.writer_fields {
        let names = |record| format!("has({record}.{name}) && {record}.{name} != null");
        choices.push(format!(
            "old == null && {} && signed(new.{name})",
            names("new")
        ));
        choices.push(format!(
            "old != null && {} && signed(old.{name})",
            names("old")
        ));
        lacks_all.push(format!("!({})", names("old")));
    }

    // Nobody could otherwise write a record from before these fields were declared.
    lacks_all.extend(owners(&space.owner).iter().map(signed));
    choices.push(lacks_all.join(" && "));

    let mut expression = choices.join(" || ");
    if let Some(condition) = may_move(space) {
        expression = format!("({expression}) && ({condition})");
    }

    let fields = space.writer_fields.iter().map(|name| format!("its {name}"));
    let others = space.settings.writers.iter().map(Who::to_string);
    let who = Vec::from_iter(fields.chain(others)).join(" or ");
    Generated {
        kind: RuleKind::Access,
        message: detailed_or(
            format!("only {who} can write a record"),
            "only the writers that a record names can write it".into(),
        ),
        expression,
        field: None,
    }
}

/// Returns the condition that a computed writer stays, unless the signers could also have created
/// the new version. A seller could otherwise move its invoice to a competitor's order.
fn may_move(space: &Space) -> Option<String> {
    let mut choices = vec!["old == null || new == null".to_owned()];
    choices.extend(space.settings.writers.iter().map(signed));

    let mut stays = Vec::new();
    for name in &space.writer_fields {
        choices.push(format!(
            "has(new.{name}) && new.{name} != null && signed(new.{name})"
        ));
        if space.field(name).is_some_and(Field::is_computed) && !space.keeps(name) {
            stays.push(format!(
                "(!has(old.{name}) || has(new.{name}) && new.{name} == old.{name})"
            ));
        }
    }
    if stays.is_empty() {
        return None;
    }

    choices.push(stays.join(" && "));
    Some(choices.join(" || "))
}

fn signed(who: &Who) -> String {
    format!("signed({})", literal(&who.to_string()))
}
