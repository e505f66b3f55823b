//! Flags reach the model, wrong ones are refused, and the documented prices are the real ones.

use super::*;
use crate::args::Command;
use crate::commands::lab::LabCommand;
use crate::tests::parse;

fn parsed(flags: &str) -> Result<ScaleArgs, String> {
    let line = format!("consortium lab scale {flags}");
    let cli = parse(line.split_whitespace().map(Into::into)).map_err(|error| error.to_string())?;
    let Command::Lab(LabCommand::Scale(args)) = cli.command else {
        panic!("{line} is another command");
    };
    Ok(args)
}

#[test]
fn wrong_flags_are_refused_with_what_is_right() {
    for (flags, advice) in [
        ("--members 3", "4..=256"),
        ("--members 4,257", "4..=256"),
        ("--clients 64", "1, 32 and 1024"),
        ("--seconds 0", "0.001 to 60 seconds"),
        ("--sign-us -1", "0 to 1000000 microseconds"),
        ("--check-us NaN", "0 to 1000000 microseconds"),
        ("--link-us 0", "1 to 1000000 microseconds"),
    ] {
        let refusal = parsed(flags).unwrap_err();
        assert!(refusal.contains(advice), "{flags}: {refusal}");
    }
}

#[test]
fn every_price_is_documented_and_has_its_flag() {
    let page = include_str!("../../../../lab/sim/README.md");
    let costs = |flags: &str| serde_json::to_value(parsed(flags).unwrap().costs()).unwrap();
    for (name, price) in costs("").as_object().unwrap() {
        let flag = format!("--{}", name.replace('_', "-"));
        let row = format!("| `{flag}` | {} |", price.as_f64().unwrap());
        assert!(page.contains(&row), "the simulator's README lacks {row}");
        assert_eq!(costs(&format!("{flag} 77.5"))[name], 77.5);
    }
}

#[test]
fn each_ledger_has_a_row_in_each_table_and_progress_reaches_its_end() {
    let args = parsed("--members 4,5 --clients 1 --seconds 0.001").unwrap();
    let mut steps = Vec::new();
    let report = Report::measure(&args, |done| steps.push(done)).unwrap();
    assert!(steps.is_sorted());
    assert_eq!(steps.last(), Some(&(9 * STEPS_PER_MEMBER as u64)));
    assert_eq!(report.text().matches("\n1 ").count(), 2 * 3);
    let ledger = &serde_json::to_value(&report).unwrap()["ledgers"][1];
    assert_eq!([&ledger["members"], &ledger["clients"]], [5, 1]);
}
