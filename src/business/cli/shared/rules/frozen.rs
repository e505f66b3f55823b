//! Warns about the entries that rules would freeze.
//!
//! `consortium_business_procedures::frozen` finds them.

use consortium_business_procedures::frozen::{self, Gap, Report};
use consortium_cli::shell::output::say;
use consortium_cli::shell::terminal;
use consortium_procedures::ledger::Ledger;
use consortium_records::{Mode, Space};
use consortium_rules::RuleSet;

/// The frozen entries that are named unless the user asks for all.
const NAMED_MAX: usize = 10;

/// Warns about the entries of `space` that `rules` would freeze. Unless `is_thorough` is set, it
/// tries a limited number. A failure to read them is reported too, but does not stop the command.
pub(crate) async fn warn(
    ledger: &Ledger,
    rules: &RuleSet,
    space: &Space,
    is_thorough: bool,
) -> Report {
    if space.rules.mode == Mode::Once {
        return Report::default();
    }

    let mut named = 0;
    let report = frozen::find(ledger, rules, &space.prefix, is_thorough, |key, why| {
        named += 1;
        if is_thorough || named <= NAMED_MAX {
            let key = terminal::bytes(key);
            say(format!("warning: {key} would be frozen, because {why}"));
        }
    });
    let report = report.await;

    let Report { tried, frozen, .. } = report;
    if frozen > 0 {
        say(format!(
            "warning: these rules would freeze {frozen} of {tried} records, which they reject even \
             if nothing changes. Such a record can only be replaced by a value that meets them"
        ));
    }

    if let Some(gap) = &report.gap {
        let why = match gap {
            Gap::Large => "--dry-run tries all of them".to_owned(),
            Gap::TooManyLookups | Gap::Undecided | Gap::Request(_) => gap.to_string(),
        };
        say(format!(
            "note: the rules were tried on only {tried} of the existing records: {why}"
        ));
    }
    report
}
