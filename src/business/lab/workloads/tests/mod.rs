//! Simulated ledgers with the application `records`.

mod closings;
mod exhaustion;
mod records;

use consortium_records::Records;
use consortium_sim::{Options, Report, Simulation, Subject, VillainKind};

use super::*;

fn world(seed: u64, faults: &str) -> Options {
    Options {
        seed,
        steps: 4_000,
        membership: Some(0),
        faults: faults.parse().expect("known faults"),
        application: Some(subject()),
        ..Options::default()
    }
}

/// Returns `records` with limits that a test can reach.
fn limited(key_bytes: u64, stored_bytes: u64, spaces: u64) -> Subject {
    Subject::new(
        PLUGIN.name,
        move || Box::new(Records::with_limits(key_bytes, stored_bytes, spaces)),
        RecordsWorkload::boxed,
    )
}

fn assert_clean(report: &Report) {
    assert!(report.violations.is_empty(), "{:#?}", report.violations);
    assert!(report.blocks > 0, "no chain: {report:?}");
}

/// Returns how often a run counted the event `name`.
fn times(report: &Report, name: &str) -> u64 {
    report.faults.get(name).copied().unwrap_or(0)
}

fn assert_occur(options: &Options, names: &[&str]) {
    let report = consortium_sim::run(options);
    assert_clean(&report);
    for name in names {
        assert!(times(&report, name) > 0, "no {name}: {report:?}");
    }
}

#[test]
fn members_execute_abusive_operations_and_still_agree_recover_and_share_results() {
    let options = Options {
        villain: Some(VillainKind::ABUSER),
        checkpoint_blocks: 8,
        ..world(1, "restart,crash")
    };
    let names = [
        "abuse: large reads",
        "abuse: malformed operations",
        "abuse: many writes to one key",
        "abuse: blocks executed",
    ];
    assert_occur(&options, &names);
}

#[test]
fn clients_accept_no_lie_while_members_restart_and_views_change() {
    let options = Options {
        villain: Some(VillainKind::LIAR),
        rotation_blocks: 16,
        ..world(1, "restart,partition")
    };
    assert_occur(&options, &["values read", "events delivered"]);
}

#[test]
fn a_newcomer_crosses_a_switch() {
    let options = Options {
        upgrade: true,
        observers: Some(0),
        checkpoint_blocks: 20,
        joiners: Some(4),
        steps: 30_000,
        ..world(2, "none")
    };
    assert_occur(&options, &["upgrades", "snapshots fetched"]);
}
