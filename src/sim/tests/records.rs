//! Worlds of version 2 with the application `records`: names, votes and history are state like any
//! other, through restarts, snapshots and newcomers.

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
    let mut world = World::new(&records(1, "none"));
    world.run();
    assert!(world.oracle.broken.is_empty(), "{:#?}", world.oracle.broken);
    let running = world.members[0].running.as_ref().expect("it runs");
    let register = running.replica.ledger().register();
    let mut deeds = register.audit().entries().map(|(_, entry)| &entry.deed);
    assert!(deeds.any(|deed| matches!(deed, Deed::Ballot(_, Say::Passed))));
    assert!(register.named().len() > 4, "members list clients");
    let holds = |bytes: &[u8], word: &[u8]| bytes.windows(word.len()).any(|part| part == word);
    let mut rows = running.app.entries();
    assert!(
        rows.any(|(key, row)| holds(&key, b"s0/") && holds(&row, b"/billing")),
        "a named client stands in the state"
    );
}

#[test]
fn members_that_restart_or_fetch_a_snapshot_have_the_state_of_the_others() {
    let mut fetched = 0;
    for seed in [2, 3, 9] {
        let options = Options {
            membership: Some(6),
            joiners: Some(2),
            ..records(seed, "all")
        };
        assert!(options.replay().ends_with(" --application records"));
        let report = assert_clean(&options);
        fetched += times(&report, "snapshots fetched");
    }
    assert!(fetched > 0, "somebody fetched one");
}
