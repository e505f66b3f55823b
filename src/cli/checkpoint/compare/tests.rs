//! Which members are compared with each other, and which exit code follows.

use super::super::super::failure::Exit;
use super::*;
use crate::crypto::Digest;

fn voice(number: u8, heights: &[u64]) -> Voice {
    let entry = |height: &u64| CheckpointEntry {
        height: Height(*height),
        digest: Digest::ZERO,
        manifest: Digest::ZERO,
        state_digest: Digest::ZERO,
        bytes: 0,
        segments: 0,
        certified: true,
        block: None,
    };
    Voice {
        id: MemberId(Digest([number; 32])),
        name: format!("member-{number}"),
        api: Api::new("http://127.0.0.1:1").expect("an address"),
        holds: heights.iter().map(entry).collect(),
        liars_max: 1,
        has_note: number == 3,
    }
}

/// What is said once every shared height was compared, and nothing differs.
fn verdict(heard: &[Voice]) -> Result<(), Failure> {
    let mut compared = Compared::default();
    let shared = shared(heard);
    let met = shared.values().flatten().map(|(voice, _)| voice.id);
    compared.miss(heard, &met.collect());
    compared.verdict(false).map(drop)
}

#[test]
fn who_shares_no_height_with_another_is_named() {
    let mut heard = vec![voice(0, &[32, 48]), voice(1, &[32, 48]), voice(2, &[48])];
    assert!(verdict(&heard).is_ok());
    // It halted, and keeps what the others gave up.
    heard.push(voice(3, &[8, 16]));
    let failure = verdict(&heard).expect_err("it was not compared");
    assert_eq!(failure.exit, Exit::Refused);
    assert!(
        failure
            .what
            .contains("member-3: no other member has snapshot 8 or 16")
    );
    assert!(failure.next.to_string().starts_with("follow the note"));
    heard.push(voice(4, &[]));
    let failure = verdict(&heard).expect_err("nor was this one");
    assert!(
        failure
            .what
            .contains("member-4: it has no snapshot, but other members do")
    );
    assert!(!failure.what.contains("member-2"), "{}", failure.what);
}

#[test]
fn a_ledger_without_a_snapshot_is_no_failure() {
    assert!(verdict(&[voice(0, &[]), voice(1, &[])]).is_ok());
}

#[test]
fn who_holds_another_state_is_named_with_height_and_segment_and_that_is_4() {
    let compared = Compared {
        faults: vec![Difference {
            member: "member-2".into(),
            height: Height(16),
            segment: Some(7),
            what: "another segment".into(),
        }],
        ..Compared::default()
    };
    let failure = compared.verdict(false).expect_err("it differs");
    assert_eq!(failure.exit, Exit::Violation);
    let said = failure.what;
    for part in ["member-2", "16", "segment 7"] {
        assert!(said.contains(part), "{said}");
    }
}

#[test]
fn a_member_that_is_named_twice_is_not_compared_with_itself() {
    let heard = [voice(0, &[8]), voice(0, &[8])];
    assert!(shared(&heard).is_empty());
}

#[test]
fn no_minority_says_how_many_may_lie() {
    for (said, want) in [
        (&[1, 1, 1, 0][..], 1),
        (&[1, 1, 1, u64::MAX], 1),
        (&[2, 2, 2, 2, 2, 0, 0], 2),
        (&[0, 1], 1),
        (&[], 0),
    ] {
        let told = |liars_max: &u64| Voice {
            liars_max: *liars_max,
            ..voice(0, &[])
        };
        let heard: Vec<Voice> = said.iter().map(told).collect();
        assert_eq!(super::liars_max(&heard), want, "{said:?}");
    }
}
