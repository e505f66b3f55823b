//! Worlds of version 2 with the application `records`: names, votes and history are state like any
//! other, through restarts, snapshots and newcomers.

use std::collections::BTreeMap;

use consortium_membership::register::{Deed, Say};

use super::*;

fn records(seed: u64, faults: &str) -> Options {
    Options {
        records: true,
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
        let mut world = World::new(&records(seed, "none"));
        world.run();
        assert!(world.oracle.broken.is_empty(), "{:#?}", world.oracle.broken);
        let running = world.members[0].running.as_ref().expect("it runs");
        let register = running.replica.ledger().register();
        let mut deeds = register.audit().entries().map(|(_, entry)| &entry.deed);
        let holds = |bytes: &[u8], word: &[u8]| bytes.windows(word.len()).any(|part| part == word);
        let mut rows = running.app.entries();
        deeds.any(|deed| matches!(deed, Deed::Ballot(_, Say::Passed)))
            && register.named().len() > 4
            && rows.any(|(key, row)| holds(&key, b"s0/") && holds(&row, b"/billing"))
    };
    assert!(
        (1..=10).any(has_all),
        "no run passes a ballot, names a client and stores that client's write"
    );
}

#[test]
fn a_retry_that_is_signed_again_after_its_expiry_does_not_execute_again() {
    let options = |seed| Options {
        steps: 15_000,
        ..records(seed, "restart,crash")
    };
    let mut worlds = (1..).map(|seed| World::new(&options(seed)));
    let expires_soon = |it: &World| it.ground.genesis.parameters.expiry_blocks_max == 64;
    let mut world = worlds.find(expires_soon).expect("the seeds never end");
    world.run();
    assert!(world.oracle.broken.is_empty(), "{:#?}", world.oracle.broken);
    assert!(world.oracle.late_retries > 0, "{:?}", world.report());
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
        let mut world = World::new(&options);
        world.run();
        let report = world.report();
        assert!(report.violations.is_empty(), "{:#?}", report.violations);
        assert!(report.blocks > 0, "no chain: {report:?}");
        fetched += times(&report, "snapshots fetched");
        let spaces = world.clients.spaces.expect("the run uses records");
        for (kind, count) in spaces.business.results {
            *results.entry(kind).or_default() += count;
        }
    }
    assert!(fetched > 0, "somebody fetched one");
    println!("{results:?}");
    assert_eq!(missing(&results), [], "results that no run had");
}
