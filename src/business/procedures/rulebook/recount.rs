//! Refuses a rulebook whose totals would be wrong about the records that exist already.
//!
//! A record adds nothing to a total if its field is missing or has another type. A renamed field or
//! choice, or fewer decimal places, would therefore reset a balance, and the limit on it would be
//! available a second time. Ordinary fields are tried on every record. An approver may not see
//! all the private ones, so their declarations are compared instead.

use bytes::Bytes;
use consortium_rulebook::unstable::{counting_rules, is_widened, running_fields};
use consortium_rulebook::{Rulebook, Space, SpaceTotal};

use super::Error;
use super::sentences::{Sentence, Topic, shown};
use super::state::Records;
use crate::frozen;
use crate::upgrade::{self, StatusError};

/// The format in which members first keep totals of lines and cells.
const CELLS_FORMAT: u8 = 7;

/// Fails if the ledger's format is too old for a total of `rulebook`.
pub(super) async fn require_format(
    records: &Records<'_>,
    rulebook: &Rulebook,
) -> Result<(), Error> {
    let mut totals = rulebook.totals();
    let Some(total) = totals.find(|total| total.has_lines_or_cells()) else {
        return Ok(());
    };

    match upgrade::require_format(records.ledger, CELLS_FORMAT).await {
        Ok(_) => Ok(()),
        Err(StatusError::Request(error)) => Err(error.into()),
        Err(StatusError::OldFormat { .. }) => Err(Error::Impossible {
            reason: format!(
                "the total {} adds up lines or has per, which needs format {CELLS_FORMAT}. First \
                 upgrade the ledger with `consortium upgrade consent`",
                total.name
            ),
        }),
    }
}

/// Returns the obstacles to the totals over `source`, which has had records.
pub(super) async fn obstacles(
    records: &Records<'_>,
    source: &Space,
    rulebook: &Rulebook,
    previous: Option<&Rulebook>,
) -> Result<Vec<Sentence>, Error> {
    let before = previous.and_then(|previous| previous.space_of(&source.prefix));
    let known = Vec::from_iter(previous.iter().flat_map(|old| totals_over(old, source)));

    let mut texts = Vec::new();
    for total in totals_over(rulebook, source) {
        let mut old = known.iter();
        let kept = old.find(|old| old.total == total.total && old.is_private == total.is_private);
        if let Some(old) = kept {
            texts.extend(stranded_cells(total, old));
            continue;
        }

        let has_figures = known.iter().any(|old| old.name == total.name);
        let mut reason = before.and_then(|old| changed_input(total, source, old, has_figures));
        if reason.is_none() {
            reason = uncountable(records, total, source).await?;
        }
        if let Some(reason) = reason {
            let name = &total.name;
            texts.push(format!(
                "The total {name} would leave out existing records, because {reason}."
            ));
        }
    }

    for name in running_fields(rulebook, source) {
        if before.is_some_and(|before| before.field(name).is_none()) {
            texts.push(format!(
                "The field {name} cannot be computed for the existing records, because it needs a \
                 total as it was before each of them. First add it without its formula, and give \
                 it its values."
            ));
        }
    }

    let obstacle = |text| Sentence::new(Topic::Obstacle, text);
    Ok(texts.into_iter().map(obstacle).collect())
}

/// Cells keep their values through a new rulebook, even if all their records have been closed. A
/// renamed choice would therefore begin again at zero.
fn stranded_cells(total: &SpaceTotal, old: &SpaceTotal) -> Option<String> {
    for ((field, choices), before) in total.per.iter().zip(&total.choices).zip(&old.choices) {
        if !choices.is_empty()
            && let Some(lost) = before.iter().find(|choice| !choices.contains(choice))
        {
            return Some(format!(
                "The total {} would lose its cells for {lost}. Keep that choice of {field}, and \
                 give it another label or forbid it in a rule.",
                total.name
            ));
        }
    }
    None
}

fn totals_over<'a>(rulebook: &'a Rulebook, source: &Space) -> Vec<&'a SpaceTotal> {
    let all = rulebook.totals();
    all.filter(|total| total.total.source == source.prefix)
        .collect()
}

/// Returns why the declarations alone show that `total` cannot count the records of `before`.
pub(super) fn changed_input(
    total: &SpaceTotal,
    source: &Space,
    before: &Space,
    has_figures: bool,
) -> Option<String> {
    for field in total.inputs.iter().filter_map(|name| source.field(name)) {
        let name = &field.name;
        match before.field(name) {
            None if has_figures || !field.is_optional => {
                return Some(format!(
                    "they lack {name}. First add that field and give it its values, and then use \
                     it in a total"
                ));
            }
            Some(old) if old.is_private() && !is_widened(old, field) => {
                return Some(format!(
                    "their private {name} may not fit its new type. Keep its decimal places and \
                     choices"
                ));
            }
            Some(_) | None => {}
        }
    }
    None
}

/// Returns why `total` cannot count some record that `source` has now.
async fn uncountable(
    records: &Records<'_>,
    total: &SpaceTotal,
    source: &Space,
) -> Result<Option<String>, Error> {
    let closed = frozen::dropped_closings(&records.scan, &source.prefix).await?;
    if !total.is_private && !closed.is_empty() {
        return Ok(Some("some of them are closed".into()));
    }

    let mut first = None;
    let on_misfit = |key: &Bytes, why| {
        first.get_or_insert_with(|| format!("{} ({why})", shown(key)));
    };
    let rules = counting_rules(total, source);
    let report = frozen::find(records.ledger, &rules, &source.prefix, true, on_misfit).await;

    if let Some(frozen::Gap::Request(error)) = report.gap {
        return Err(error.into());
    }
    Ok(first.map(|first| {
        format!(
            "it cannot count {} of them, such as {first}. First correct those, or declare the \
             field so that they fit",
            report.frozen
        )
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn total_per(kind: &str) -> SpaceTotal {
        let text = format!(
            "edition = 2
            spaces.accounts = {{ owner = 'a', totals.t = {{ count = 'moves', per = ['kind'] }} }}
            spaces.moves.owner = 'a'
            spaces.moves.fields = {{ to.refers_to = 'accounts', kind = {kind} }}"
        );
        let rulebook = Rulebook::parse(&text).unwrap();
        let mut totals = rulebook.totals();
        totals.next().unwrap().clone()
    }

    #[test]
    fn a_new_rulebook_keeps_the_cells_and_cannot_rename_their_choices() {
        let old = total_per("{ one_of = ['eur', 'crate'] }");
        for (kind, is_refused) in [
            ("{ one_of = ['crate', 'cage', 'eur'] }", false),
            ("'text'", false),
            ("{ one_of = ['euro', 'crate'] }", true),
        ] {
            let new = total_per(kind);
            assert_eq!(new.total.key_prefix(), old.total.key_prefix());
            assert_eq!(stranded_cells(&new, &old).is_some(), is_refused, "{kind}");
        }
    }
}
