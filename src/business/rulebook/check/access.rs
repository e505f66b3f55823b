//! Checks the prefix, the key, the mode, the writers and the readers of a space.
//!
//! The parser accepts all of this, because a space can come to have it through an earlier format, a
//! handover or the removal of a member.

use std::collections::BTreeSet;

use consortium_blocks::is_signer_name;
use consortium_confidential::PRIVATE;
use consortium_records::{Mode, TABLES, Who};
use consortium_rules::{Rule, outline};

use super::shapes::{Analysis, Write};
use super::{Finding, Report};
use crate::kind::Kind;
use crate::rulebook::Rulebook;
use crate::space::{Space, owners};

pub(super) fn check(rulebook: &Rulebook, space: &Space, report: &mut Report) {
    let finding = |what: String| {
        let message = format!("the space {} {what}", space.name);
        Finding::new(space, space.line, &message)
    };
    report
        .problems
        .extend(problems(space).into_iter().map(finding));
    report
        .warnings
        .extend(warnings(rulebook, space).into_iter().map(finding));
}

fn problems(space: &Space) -> Vec<String> {
    let mut problems = Vec::new();
    let private = PRIVATE.as_bytes();
    let is_private = space.prefix.starts_with(private) || private.starts_with(&space.prefix);
    if is_private && space.readers.is_none() {
        problems.push(format!(
            "overlaps {PRIVATE}, which is reserved for confidential spaces: add readers, or choose \
             another prefix"
        ));
    }

    let prefix = String::from_utf8_lossy(&space.prefix);
    if private_parts(&prefix).is_some_and(|(_, rest)| rest.starts_with(TABLES)) {
        problems.push("has a prefix that is reserved for shared tables: choose another".into());
    }

    let writers = Vec::from_iter(space.settings.actual_writers().cloned());
    if !writers.iter().any(|writer| may_read(space, writer)) {
        let needed = if writers.is_empty() {
            "at least one writer"
        } else {
            "a writer that is also a reader"
        };
        problems.push(format!("needs {needed}, or nobody could write to it"));
    }

    let mut named = owners(&space.owner);
    named.extend(
        writers
            .iter()
            .chain(space.readers.iter().flatten())
            .cloned(),
    );
    for who in named.iter().filter(|who| !can_exist(who)) {
        problems.push(format!("names '{who}', which nobody can be"));
    }
    problems
}

fn warnings(rulebook: &Rulebook, space: &Space) -> Vec<String> {
    let mut warnings = Vec::new();
    let prefix = String::from_utf8_lossy(&space.prefix);
    let private_member = private_parts(&prefix).map(|(member, _)| member);
    let overlaps = |member: &&str| {
        let own = format!("{member}/");
        prefix.starts_with(&own) || own.starts_with(&*prefix)
    };
    let members = rulebook.members.iter().map(String::as_str);
    for member in members.filter(overlaps).chain(private_member) {
        if !space.owner.accounts().any(|owner| owner == member) {
            warnings.push(format!(
                "has a prefix that is reserved for {member}, which does not own it. Unless the \
                 space already exists, choose another prefix"
            ));
        }
    }

    let is_text = str::from_utf8(&space.prefix).is_ok();
    if is_text && !prefix.ends_with(|last: char| last.is_ascii_punctuation()) {
        warnings.push(format!(
            "has the prefix '{prefix}', which does not end in a separator, so it also covers keys \
             such as '{prefix}x/1'. Unless the space already exists, add / to it"
        ));
    }

    if let Some(key) = &space.key
        && key.to_string().starts_with(&*prefix)
    {
        warnings.push(format!(
            "repeats its prefix in the key, so its keys are {prefix}{key}. Leave the prefix out \
             of the template"
        ));
    }

    if space.settings.mode == Mode::Grow && !space.fields.is_empty() {
        warnings.push(
            "is append-only and has fields, but a JSON object cannot be extended. To forbid \
             changes, use mode = \"once\""
                .into(),
        );
    }

    for writer in space.settings.actual_writers() {
        if !may_read(space, writer) {
            warnings.push(format!(
                "has the writer {writer}, which cannot write because it is not a reader"
            ));
        }
    }

    warnings.extend(changes_by_strangers(rulebook, space));

    if !space.is_enforced() && !space.fields.is_empty() {
        warnings.push(
            "hides its values from the members, so they do not enforce its fields. Only programs \
             such as import check them"
                .into(),
        );
    }
    warnings
}

/// Warns if a record names its companies, but any writer of the space can change it.
///
/// A signature that a rule demands is taken to be intended, whether it is that of a party or, for
/// example, of a bank.
fn changes_by_strangers(rulebook: &Rulebook, space: &Space) -> Option<String> {
    if !space.is_enforced() || space.settings.mode != Mode::Change {
        return None;
    }

    // The generated rules already reserve private fields for their readers.
    let public = space.fields.iter().filter(|field| !field.is_private());
    if public
        .clone()
        .all(|field| field.is_fixed || field.is_computed())
    {
        return None;
    }
    let parties = public.filter(|field| field.kind == Kind::Member);
    let parties = Vec::from_iter(parties.map(|field| format!("{:?}", field.name)));

    // If two companies write records with a seller and a buyer, both are usually parties.
    let companies = BTreeSet::from_iter(space.settings.actual_writers().filter_map(Who::member));
    let has_strangers =
        companies.len() > parties.len() || space.settings.writers.contains(&Who::Everybody);
    if parties.is_empty() || !has_strangers || !space.writer_fields.is_empty() {
        return None;
    }

    let terms = outline(&space.whole_rules, &space.prefix);
    let is_guard = |(rule, term): (&Rule, _)| {
        let accepts = Analysis::can_be_true(rulebook, space, term, Write::ChangeByStranger);
        // The analysis does not follow the list of signers.
        !rule.is_for_forget() && (!accepts || rule.expression().contains("signers"))
    };
    if space.whole_rules.rules().iter().zip(&terms).any(is_guard) {
        return None;
    }

    Some(format!(
        "lets a writer change a record without being its party. If only the parties should, use \
         writers = [{}], or add a rule with signed()",
        parties.join(", ")
    ))
}

/// Splits a prefix under `_private/` into the member and the rest.
fn private_parts(prefix: &str) -> Option<(&str, &str)> {
    prefix.strip_prefix(PRIVATE)?.split_once('/')
}

/// Returns false only if it is certain that no key of `writer` can read the space.
fn may_read(space: &Space, writer: &Who) -> bool {
    let Some(readers) = &space.readers else {
        return true;
    };

    // Only the ledger knows which name a key has.
    let may_match = |reader: &Who| reader.member().is_none() || reader.overlaps(writer);
    writer.member().is_none() || readers.iter().any(may_match)
}

/// Returns whether a ledger can have a signer that `who` names.
pub(super) fn can_exist(who: &Who) -> bool {
    if let Who::Key(key) = who {
        return key.can_be_held();
    }
    if let Who::Client(_, client) = who
        && !is_signer_name(client)
    {
        return false;
    }
    who.member().is_none_or(is_signer_name)
}
