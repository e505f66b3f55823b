//! Finds the rules of a space that no write could meet, and those that deserve a warning.

use consortium_records::unstable::is_total_key;
use consortium_records::{Keep, Who};
use consortium_rules::warnings::{self, Protection};
use consortium_rules::{Read, Rule, Term, outline};

use super::private_keys::has_private_key;
use super::private_rules::why_uncheckable;
use super::shapes::{Analysis, Notes, Write, can_sign};
use super::types::simplify;
use super::{Finding, Report};
use crate::compile::RuleKind;
use crate::rulebook::Rulebook;
use crate::space::Space;

const PRIVATE_KEY: &str = "builds a key from a private field, which the member that is asked for \
    that key would see. Use an ordinary field, or put the looked-up value into the rule";

pub(super) fn check(rulebook: &Rulebook, space: &Space, report: &mut Report) {
    let set = &space.whole_rules;
    let mut reads = set.reads(&space.prefix);
    reads.retain(|read| !is_total_key(&read.prefix));
    let terms = outline(set, &space.prefix);

    for (index, ((rule, signers), term)) in set.signers().zip(&terms).enumerate() {
        let reads = Vec::from_iter(reads.iter().filter(|read| read.rule == index));
        let mut advice = read_warnings(rulebook, space, rule, &reads);
        let uncheckable = why_uncheckable(rulebook, space, rule, term, &reads, &signers);
        let about_rule = |what: &String| format!("rule \"{}\" {what}", rule.message());
        let Some(written) = index.checked_sub(space.generated_count()) else {
            let finding = |warning: &String| Finding::new(space, space.line, warning);
            report.warnings.extend(advice.iter().map(finding));
            let problem = formula_problem(rulebook, space, index);
            let problem = problem.or(uncheckable.as_ref().map(about_rule));
            report.problems.extend(problem.iter().map(finding));
            continue;
        };

        let line = space.rule_lines[written];
        let mut notes = Analysis::notes(rulebook, space, term);
        if has_private_key(rulebook, space, term) {
            notes.mistakes.push(PRIVATE_KEY.into());
        }
        notes.mistakes.extend(uncheckable);
        if rule.divides_amount() {
            notes.mistakes.push(warnings::DROPS_REMAINDER.into());
        }
        notes.mistakes.extend(group_as_signer(space, &signers));
        notes.doubts.extend(signer_doubts(rulebook, &signers));
        let simplified = simplify(space, rule);
        let mistakes = simplified.iter().flat_map(|found| &found.mistakes);
        notes.mistakes.extend(mistakes.cloned());
        for doubt in simplified.iter().flat_map(|found| &found.doubts) {
            if !notes.doubts.contains(doubt) {
                notes.doubts.push(doubt.clone());
            }
        }

        let replaced = simplified.as_ref().and_then(|found| found.term.as_ref());
        let term = replaced.unwrap_or(term);
        if let Some(problem) = problem(rulebook, space, rule, term, &notes) {
            let problem = Finding::new(space, line, &about_rule(&problem));
            report.problems.push(problem);
            continue;
        }

        advice.extend(notes.doubts.iter().map(about_rule));
        if let Some(found) = &simplified {
            advice.extend(found.pitfalls.iter().map(about_rule));
        }
        advice.extend(other_warnings(space, rule));
        let finding = |warning: &String| Finding::new(space, line, warning);
        report.warnings.extend(advice.iter().map(finding));
    }
}

/// Returns why the generated rule at `index` cannot work, if it checks a computed field.
fn formula_problem(rulebook: &Rulebook, space: &Space, index: usize) -> Option<String> {
    let generated = &space.generated[index];
    let (RuleKind::Derived, Some(field)) = (generated.kind, &generated.field) else {
        return None;
    };

    let simplified = simplify(space, &space.whole_rules.rules()[index])?;
    if Analysis::can_be_true(rulebook, space, &simplified.term?, Write::Creation) {
        return None;
    }
    Some(format!(
        "{field} can never be computed. Its rule {}",
        simplified.doubts.first()?
    ))
}

/// Returns the rest of a sentence that says why the rule cannot work.
fn problem(
    rulebook: &Rulebook,
    space: &Space,
    rule: &Rule,
    term: &Term,
    notes: &Notes,
) -> Option<String> {
    if let Some(mistake) = notes.mistakes.first() {
        return Some(mistake.clone());
    }

    // A rule about erasure that is never true forbids it, which is a proper use.
    let can_accept = |write| Analysis::can_be_true(rulebook, space, term, write);
    if rule.is_for_forget() || can_accept(Write::Creation) {
        return None;
    }

    let is_never_true = !can_accept(Write::Change) && !can_accept(Write::Deletion);
    Some(match notes.doubts.first() {
        Some(doubt) => format!("rejects every new entry. It {doubt}"),
        None if is_never_true => "is never true, so it rejects every write".into(),
        None => "rejects every new entry, for which old is null. If the rule is about changes, \
                 begin it with old == null ||"
            .into(),
    })
}

/// Reports a group that a rule takes for a signer. Any member could admit a partner of that name.
fn group_as_signer(space: &Space, names: &[&str]) -> Option<String> {
    let mut companies = names.iter().filter_map(|name| name.split('/').next());
    let group = companies.find(|name| space.company_groups.contains_key(*name))?;
    Some(format!(
        "takes the group {group} for a signer. Write {group}.exists(c, signed(c)), or use all"
    ))
}

fn signer_doubts(rulebook: &Rulebook, names: &[&str]) -> Vec<String> {
    let mut doubts = Vec::new();
    for name in names {
        let who = name.parse::<Who>().ok();
        let member = who.as_ref().and_then(Who::member);
        if !can_sign(name) {
            doubts.push(format!("names the signer \"{name}\", which nobody can be"));
        } else if member.is_some_and(|member| !rulebook.members.contains(member)) {
            doubts.push(format!(
                "names the signer \"{name}\", which appears nowhere else in the file. Check its \
                 spelling, or add the company to members"
            ));
        }
    }
    doubts
}

fn read_warnings(rulebook: &Rulebook, space: &Space, rule: &Rule, reads: &[&Read]) -> Vec<String> {
    let mut found = Vec::new();
    let mut uses_hidden_name = space.hides_keys && rule.uses_key_name();
    for read in reads {
        let target = rulebook.space_of(&read.prefix);
        let protection = target.map(|target| Protection {
            is_open: target.settings.writers.contains(&Who::Everybody)
                && target.writer_fields.is_empty(),
            hides_values: !target.is_enforced(),
        });
        let prefix = String::from_utf8_lossy(&read.prefix);
        found.extend(warnings::read(rule, read, &prefix, protection));

        // `get(key)` works with a hidden name, and reads the rule's own space.
        uses_hidden_name |= target.is_some_and(|to| to.hides_keys && to.name != space.name);
    }

    if uses_hidden_name {
        found.push(warnings::hidden_name(rule));
    }
    found
}

fn other_warnings(space: &Space, rule: &Rule) -> Vec<String> {
    let mut found = Vec::new();
    if rule.uses_contents() && !space.is_enforced() {
        found.push(warnings::hidden_contents(rule));
    }

    let has_erasable_fields = space.groups.iter().any(|group| group.is_erasable);
    let is_erasable = space.settings.is_forgettable || has_erasable_fields;
    let keeps_erasable = is_erasable && space.settings.keep == Keep::default();
    if rule.is_for_forget() && !keeps_erasable {
        found.push(format!(
            "rule \"{}\" is about erasure, so it needs a forgettable space that keeps all versions",
            rule.message()
        ));
    }
    found
}
