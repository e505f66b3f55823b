//! Worlds with a member that has expensive and malformed operations ordered.

use bytes::Bytes;
use consortium_application::Signers;
use consortium_application::kv::Kv;
use consortium_replica::Execute;

use super::*;
use crate::actors::abuser::large_reads;

fn abused(seed: u64, faults: &str) -> Options {
    Options {
        villain: Some(VillainKind::ABUSER),
        ..world(seed, faults)
    }
}

#[test]
fn members_execute_abusive_operations_and_still_agree_recover_and_share_results() {
    for application in [None, Some(newest_kv())] {
        let report = assert_clean(&Options {
            application,
            checkpoint_blocks: 8,
            ..abused(1, "restart,crash")
        });
        for counter in [
            "abuse: large reads",
            "abuse: malformed operations",
            "abuse: many writes to one key",
            "abuse: blocks executed",
        ] {
            assert!(report.faults.contains_key(counter), "{report:?}");
        }
    }
}

#[test]
fn an_application_that_copies_the_result_of_every_read_is_found() {
    let block = Execute {
        height: Height(1),
        timestamp_us: 1,
        is_sealed: false,
        operations: large_reads(0),
        signers: Signers::default(),
    };
    let mut execution = consortium_host::execute(&mut Kv::new(), &block);
    let mut world = World::new(&abused(1, "none"));
    world.judge_results(0, &block, &execution);
    assert_eq!(world.oracle.broken, []);
    for outcome in &mut execution.outcomes {
        outcome.bytes = Bytes::copy_from_slice(&outcome.bytes);
    }
    world.judge_results(0, &block, &execution);
    assert_eq!(world.oracle.broken[0].oracle, "amplification");
}
