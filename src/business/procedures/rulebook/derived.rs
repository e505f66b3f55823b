//! The sentences of a plan about formulas, defaults, totals and the time zone.

use std::time::SystemTime;

use consortium_blocks::{Feature, LedgerRules};
use consortium_records::unstable::Measure;
use consortium_rulebook::{Derivation, Rulebook, Space, SpaceTotal, pinned};

use super::sentences::{Section, Topic, list};

/// Continues the description of a field.
pub(super) fn in_words(derivation: &Derivation) -> String {
    if let Derivation::Computed(formula) = derivation {
        // A line break ends a comment, so it must stay visible.
        return format!(", computed as `{formula}`");
    }

    let default = if let Derivation::Constant(json) = derivation {
        json
    } else if *derivation == Derivation::Today {
        "today"
    } else {
        "the next number"
    };
    format!(", by default {default}")
}

/// Describes the totals of `space` that differ from those of `before`.
pub(super) fn add_totals(section: &mut Section, space: &Space, before: Option<&Space>) {
    for total in &space.totals {
        let name = &total.name;
        let words = total_in_words(total);
        let verb = match before.and_then(|before| before.total(name)) {
            Some(old) if old.total == total.total && total_in_words(old) == words => continue,
            Some(_) => "becomes",
            None => "is",
        };
        section.add(Topic::Change, format!("The total {name} {verb} {words}."));
    }

    for old in before.iter().flat_map(|before| &before.totals) {
        if space.total(&old.name).is_none() {
            let text = format!(
                "The total {} is removed. The members cannot count it again once some of its \
                 records are closed.",
                old.name
            );
            section.add(Topic::Change, text);
        }
    }
}

fn total_in_words(total: &SpaceTotal) -> String {
    let source = &total.source;
    let (mut words, condition) = match &total.total.measure {
        Measure::Sum {
            field, condition, ..
        } => (format!("the sum of {field} in the {source}"), condition),
        Measure::Count { condition, .. } => (format!("the number of {source}"), condition),
        Measure::Cells(cells) => match &cells.summed {
            Some(path) => (
                format!("the sum of {path} in the {source}"),
                &cells.condition,
            ),
            None => (format!("the number of {source}"), &cells.condition),
        },
        Measure::Writes { .. } | Measure::Highest | Measure::References(_) => {
            unreachable!("a file cannot declare these")
        }
    };

    words += &format!(" whose {} is the record", total.reference);
    if let Some((field, value)) = condition {
        words += &format!(" and whose {field} is {value}");
    }

    let mut per = total.per.clone();
    per.extend(total.month.iter().map(|date| format!("month of {date}")));
    if !per.is_empty() {
        words += &format!(", for each {}", list(&per, "and"));
    }

    if total.is_private {
        let readers = list(&total.readers, "and");
        format!("{words}. It is private, so only {readers} can work it out and check it")
    } else {
        format!("{words}. The members keep it")
    }
}

/// Describes the generated rules that change although no field of `space` says so, for example
/// because the limit on a total of another space does.
pub(super) fn add_rules(section: &mut Section, space: &Space, before: Option<&Space>) {
    let old = Vec::from_iter(before.iter().flat_map(|before| before.derived_rules()));
    for (message, expression) in space.derived_rules() {
        let checker = if space
            .private_rules
            .iter()
            .any(|rule| rule.message == message)
        {
            "only the readers' clients check"
        } else {
            "the ledger enforces"
        };
        let verb = match old.iter().find(|(known, _)| *known == message) {
            Some((_, known)) if *known == expression => continue,
            Some(_) => "a changed form of the rule",
            None if is_formula(space, message) => continue,
            None => "the rule",
        };
        let text = format!("Its writes must meet {verb} \"{message}\", which {checker}.");
        section.add(Topic::Change, text);
    }

    for (message, _) in old {
        let is_kept = space.derived_rules().any(|(own, _)| own == message);
        if !is_kept && before.is_some_and(|before| !is_formula(before, message)) {
            let text = format!("Its writes no longer need to meet the rule \"{message}\".");
            section.add(Topic::Change, text);
        }
    }
}

fn is_formula(space: &Space, message: &str) -> bool {
    let field = space.field_of_rule(message);
    field.is_some_and(|name| space.field(&name).is_some_and(|field| field.is_computed()))
}

/// Describes the time zone, if it differs from that of `previous`.
pub(super) fn time_zone(rulebook: &Rulebook, previous: Option<&Rulebook>) -> Section {
    let mut section = Section::new("Time zone");
    let zone = rulebook.time_zone().unwrap_or("UTC");
    let old = previous.and_then(Rulebook::time_zone).unwrap_or("UTC");
    if zone != old {
        let text = format!("The dates that it works out are those of {zone}, instead of {old}.");
        section.add(Topic::Change, text);
    }

    let Some(named) = rulebook.named_zone() else {
        return section;
    };
    if let Some(before) = previous.and_then(Rulebook::named_zone)
        && before.name == named.name
        && before.rule != named.rule
    {
        let text = format!(
            "The rule of {zone} becomes {}, instead of {}.",
            named.rule, before.rule
        );
        section.add(Topic::Change, text);
    }

    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    if let Some(date) = named.first_difference(now.as_micros().try_into().unwrap_or(u64::MAX)) {
        let text = format!(
            "From {date}, the law of {zone} departs for some time from the rule {}, which the \
             rulebook uses. A day then begins at another hour than on the local clocks.",
            named.rule
        );
        section.add(Topic::Warning, text);
    }
    section
}

/// Warns if the ledger is too old to give `text` the meaning that `rulebook check` gives it.
pub(super) fn without_pins(text: &str, rules: LedgerRules) -> Section {
    let mut section = Section::new("Formulas");
    if !rules.has(Feature::PinnedRulebooks) && pinned(text).ends_with("absent_is_null = true\n") {
        let text = "Before format 7, a formula tells an absent field from a null one, although \
                    `rulebook check` does not. Test for both, or upgrade the ledger first.";
        section.add(Topic::Warning, text);
    }
    section
}
