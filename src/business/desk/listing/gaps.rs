//! Finds and describes what a list may lack, and refuses the list to a caller who needs all of it.

use consortium_rulebook::Space;

use super::conditions::Conditions;
use crate::api::{Gap, Lack};
use crate::mirror::row::{Body, Row};
use crate::mirror::table::Table;
use crate::problem::{Code, Problem};
use crate::spaces::short_key;
use crate::sums::Lacks;

impl Gap {
    pub(super) fn new(reason: Lack, message: String) -> Self {
        Self {
            reason,
            message,
            key: None,
            prefix: None,
        }
    }

    /// Returns whether the company could obtain the missing values. If it cannot, this is the best
    /// possible list, and one partner's record must not stop its work.
    pub(super) fn is_avoidable(&self) -> bool {
        match self.reason {
            Lack::NotCurrent | Lack::Closed | Lack::Memory | Lack::Unavailable => true,
            Lack::Breach | Lack::Erased | Lack::Private | Lack::NotANumber => false,
        }
    }
}

/// Returns the gaps for the records that are not in `table`, and that may meet `conditions`.
pub(super) fn of_table(table: &Table, conditions: &Conditions<'_>) -> Vec<Gap> {
    let mut gaps = Vec::new();
    for prefix in table.closed_prefixes() {
        if conditions.range.overlaps(prefix) && !conditions.skips(prefix) {
            let prefix = short_key(conditions.view.space(), prefix);
            let message = format!("the records whose keys begin with '{prefix}' are closed");
            gaps.push(Gap {
                prefix: Some(prefix),
                ..Gap::new(Lack::Closed, message)
            });
        }
    }

    for (writer, common) in table.left_out() {
        let outline = Row::new(Default::default(), Body::Outline(common.clone()));
        if !conditions.rule_out(&outline) {
            let message = format!("the records of {writer} do not fit into the desk's memory_mib");
            gaps.push(Gap::new(Lack::Memory, message));
        }
    }
    gaps
}

/// Returns the gaps for the rows whose values the desk lacks.
pub(super) fn of_rows(lacks: &Lacks, space: &Space) -> Vec<Gap> {
    let mut gaps = Vec::new();
    for (&lack, key) in lacks {
        let Some(key) = key else {
            continue;
        };

        let what = match lack {
            Lack::Breach => "in breach",
            Lack::Erased => "erased",
            Lack::Private => "private to other companies",
            Lack::NotCurrent
            | Lack::Closed
            | Lack::Memory
            | Lack::Unavailable
            | Lack::NotANumber => "not available to the desk",
        };
        let key = short_key(space, key);
        let message = format!("some values are {what}, as in the record '{key}'");
        gaps.push(Gap {
            key: Some(key),
            ..Gap::new(lack, message)
        });
    }
    gaps
}

/// Fails if there is a gap. `partial_route` is the route that accepts one.
pub(super) fn refuse(gaps: &[Gap], partial_route: &str) -> Result<(), Problem> {
    let Some(gap) = gaps.first() else {
        return Ok(());
    };

    let narrower = if gap.reason == Lack::Closed {
        "add only=open, have a member repair its archive"
    } else {
        "filter them out"
    };
    Err(Code::Incomplete.because(format!(
        "{}, so {narrower}, or use /{partial_route} for what the desk has",
        gap.message
    )))
}
