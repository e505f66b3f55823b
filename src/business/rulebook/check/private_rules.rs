//! Finds the private rules that their readers cannot always check.
//!
//! The members never see such a rule, so it has no effect unless a reader can evaluate it for every
//! version, also years later.

use std::collections::BTreeSet;

use consortium_records::{Keep, Mode};
use consortium_rules::{Read, Rule, Term};

use super::private_keys::has_private_branch;
use super::shapes::{Analysis, Write};
use crate::private::{Group, PrivateRule, is_key};
use crate::rulebook::Rulebook;
use crate::space::Space;

const NAMES_KEY: &str = "uses a private field, so it cannot name a key in signed(). Readers see \
    only the signers' names, so use MEMBER or MEMBER/CLIENT";

const ABOUT_ERASURE: &str =
    "is about erasure, which the members decide, so it cannot use a private field";

const ABOUT_DELETION: &str = "uses a private field, so it cannot limit deletions, which no reader \
    checks. Begin it with new == null ||, or give the space deletable = false";

const PRIVATE_BRANCH: &str = "reads another record only for some private values, which shows them \
    to the member that is asked. Read that record first, for example by beginning the rule with \
    get(KEY) != null &&";

const PRIVATE_BRANCH_IN_FORMULA: &str = "reads another record or a total only for some private \
    values, which shows them to the members. Use that record in every case, for example by writing \
    tariff.cents * (is_covered ? 1 : 0) instead of is_covered ? tariff.cents : 0";

const NO_COMMON_READER: &str = "uses private fields that have no reader in common, so nobody may \
    be able to check it. Split the rule, or give them a common reader";

/// Returns the rest of a sentence that says why `rule` cannot be left to the readers. `term` is its
/// outline, and it has these `reads` and names these `signers`.
pub(super) fn why_uncheckable(
    rulebook: &Rulebook,
    space: &Space,
    rule: &Rule,
    term: &Term,
    reads: &[&Read],
    signers: &[&str],
) -> Option<String> {
    let mut private_rules = space.private_rules.iter();
    let private = private_rules.find(|private| private.expression == rule.expression())?;

    for target in reads
        .iter()
        .filter_map(|read| rulebook.space_of(&read.prefix))
    {
        if target.settings.keep != Keep::default() || target.settings.is_forgettable {
            return Some(format!(
                "is checked by the readers, but reads the space {}, which drops earlier versions \
                 or lets them be erased. Let that space keep all versions",
                target.name
            ));
        }
    }
    if private.is_derived && has_private_branch(rulebook, space, private, term) {
        return Some(PRIVATE_BRANCH_IN_FORMULA.into());
    }
    if !private.is_written {
        return None;
    }

    if signers.iter().copied().any(is_key) {
        return Some(NAMES_KEY.into());
    }
    if rule.is_for_forget() {
        return Some(ABOUT_ERASURE.into());
    }
    if let Some(field) = erasable_field(rulebook, space, private) {
        return Some(format!(
            "uses the erasable field {field}, so an erasure would hide its breach. Use a field \
             that is not erasable, or say what you need with the field's type"
        ));
    }
    if lacks_common_reader(rulebook, space, private) {
        return Some(NO_COMMON_READER.into());
    }
    if selects_deletions(rulebook, space, term) {
        return Some(ABOUT_DELETION.into());
    }
    if has_private_branch(rulebook, space, private, term) {
        return Some(PRIVATE_BRANCH.into());
    }

    let (total, field) = public_total_of(rulebook, space, private)?;
    Some(format!(
        "is checked only by the readers, so the members would count its breach in the total \
         {total}, which also uses {field}. Let that total add up a private field"
    ))
}

/// Returns a total that the members keep, and one of its fields that `rule` restricts.
fn public_total_of<'a>(
    rulebook: &'a Rulebook,
    space: &Space,
    rule: &PrivateRule,
) -> Option<(&'a str, &'a str)> {
    for total in rulebook.totals() {
        if total.is_private || total.source != space.name {
            continue;
        }

        let mut inputs = total.inputs.iter();
        if let Some(field) = inputs.find(|name| **name != total.reference && rule.uses_field(name))
        {
            return Some((&total.name, field));
        }
    }
    None
}

/// Returns the groups of `target` of which `rule` uses a field in another record.
fn groups_read<'a>(target: &'a Space, rule: &'a PrivateRule) -> impl Iterator<Item = &'a Group> {
    target.groups.iter().filter(|group| {
        let mut names = rule.fields_under(&target.prefix);
        names.any(|name| group.fields.iter().any(|field| field == name))
    })
}

fn erasable_field<'a>(
    rulebook: &Rulebook,
    space: &Space,
    rule: &'a PrivateRule,
) -> Option<&'a str> {
    let is_erasable =
        |space: &Space, name| space.field(name).is_some_and(|field| field.is_erasable);

    let mut own = rule.used_fields().filter(|name| rule.uses_field(name));
    if let Some(name) = own.find(|name| is_erasable(space, name)) {
        return Some(name);
    }
    rulebook.spaces().iter().find_map(|target| {
        let mut names = rule.fields_under(&target.prefix);
        names.find(|name| is_erasable(target, name))
    })
}

/// Returns whether no reader is named for all private fields that `rule` uses. Only the records
/// show whom another record's fields name, so readers check that case for each write.
fn lacks_common_reader(rulebook: &Rulebook, space: &Space, rule: &PrivateRule) -> bool {
    let is_used = |group: &&Group| group.fields.iter().any(|name| rule.uses_field(name));
    let own = Vec::from_iter(space.groups.iter().filter(is_used));
    if have_no_common_reader(&own) {
        return true;
    }

    let others = rulebook.spaces().iter();
    let others = others.flat_map(|target| groups_read(target, rule));
    let mut fixed = Vec::from_iter(own.into_iter().chain(others));
    fixed.retain(|group| group.reader_fields.is_empty());
    have_no_common_reader(&fixed)
}

fn have_no_common_reader(groups: &[&Group]) -> bool {
    let readers = groups
        .iter()
        .map(|group| BTreeSet::from_iter(group.reader_fields.iter().chain(&group.companies)));
    let common = readers.reduce(|common, readers| &common & &readers);
    common.is_some_and(|common| common.is_empty())
}

/// Returns whether the rule `term` is meant to allow some deletions and to forbid others.
fn selects_deletions(rulebook: &Rulebook, space: &Space, term: &Term) -> bool {
    let negation = Term::Not(Box::new(term.clone()));
    space.is_deletable
        && space.settings.mode != Mode::Once
        && Analysis::can_be_true(rulebook, space, term, Write::Deletion)
        && Analysis::can_be_true(rulebook, space, &negation, Write::Deletion)
}
