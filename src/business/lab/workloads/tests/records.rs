//! Worlds of version 2 with the application `records`: names, votes and history are state like any
//! other, through restarts, snapshots and newcomers.

use std::any::Any;
use std::collections::BTreeMap;

use consortium_membership::register::{Deed, Say};

use super::*;

fn records(seed: u64, faults: &str) -> Options {
    Options {
        checkpoint_blocks: 20,
        steps: 30_000,
        ..world(seed, faults)
    }
}

#[test]
fn clients_are_named_ballots_pass_and_spaces_are_written_to() {
    // Not every run has a ballot that passes, and any change to a protocol gives each seed a new
    // history.
    let has_all = |seed| {
        let mut simulation = Simulation::new(&records(seed, "none"));
        assert_clean(&simulation.run());
        let register = simulation.replica(0).expect("it runs").ledger().register();
        let mut deeds = register.audit().entries().map(|(_, entry)| &entry.deed);
        let holds = |bytes: &[u8], word: &[u8]| bytes.windows(word.len()).any(|part| part == word);
        let mut rows = simulation.application(0).expect("it runs").entries();
        deeds.any(|deed| matches!(deed, Deed::Ballot(_, Say::Passed)))
            && register.named().len() > 4
            && rows.any(|(key, row)| holds(&key, b"s0/") && holds(&row, b"/billing"))
    };
    assert!(
        (1..=10).any(has_all),
        "no run passes a ballot, names a client and stores that client's write"
    );
}

/// The kinds of operation, each with a result that the runs must produce.
const EXPECTED: [(&str, &str); 14] = [
    ("write", "done"),
    ("write", "rule"),
    ("set rules", "done"),
    ("set rules", "needs_vote"),
    ("set rules", "voted"),
    ("propose", "done"),
    ("accept", "waiting"),
    ("accept", "done"),
    ("accept", "rule"),
    ("accept", "agreement"),
    ("reject", "done"),
    ("set readers", "done"),
    ("write privately", "done"),
    ("write privately", "stale_epoch"),
];

/// The oracle compares each block's digest, which covers its results, between all members.
#[test]
fn members_that_restart_or_fetch_a_snapshot_agree_on_rules_agreements_and_the_state() {
    let (mut fetched, mut results) = (0, BTreeMap::<_, u64>::new());
    let missing = |results: &BTreeMap<_, _>| {
        Vec::from_iter(EXPECTED.into_iter().filter(|it| !results.contains_key(it)))
    };
    for seed in [2, 3].into_iter().chain(9..20) {
        // Three runs usually suffice, but any change to a protocol gives each seed a new history.
        if seed > 9 && missing(&results).is_empty() {
            break;
        }
        let options = Options {
            membership: Some(6),
            joiners: Some(2),
            ..records(seed, "all")
        };
        assert!(options.replay().ends_with(" --application records"));
        let mut simulation = Simulation::new(&options);
        let report = simulation.run();
        assert_clean(&report);
        fetched += times(&report, "snapshots fetched");
        let workload: &dyn Any = simulation.workload().expect("the run has one");
        let workload: &RecordsWorkload = workload.downcast_ref().expect("the run uses records");
        for (kind, count) in &workload.spaces.business.results {
            *results.entry(*kind).or_default() += count;
        }
    }
    assert!(fetched > 0, "somebody fetched one");
    println!("{results:?}");
    assert_eq!(missing(&results), [], "results that no run had");
}
