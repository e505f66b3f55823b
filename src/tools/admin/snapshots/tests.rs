//! Tests which members are compared with each other, and which finding is reported.

use consortium_crypto::Digest;

use super::*;

fn listing(number: u8, heights: &[u64]) -> Listing {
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
    Listing {
        id: MemberId(Digest([number; 32])),
        name: format!("member-{number}"),
        api: Api::new("http://127.0.0.1:1").expect("an address"),
        snapshots: heights.iter().map(entry).collect(),
        faulty_max: 1,
        has_note: number == 3,
    }
}

/// Returns the result if every shared height was compared and no snapshot differs.
fn compared(listings: &[Listing]) -> Comparison {
    let mut compared = Comparison::default();
    let shared = shared(listings);
    let met = shared.values().flatten().map(|(listing, _)| listing.id);
    compared.note_uncompared(listings, &met.collect());
    compared
}

#[test]
fn a_member_without_a_common_height_is_reported() {
    let mut listings = vec![
        listing(0, &[32, 48]),
        listing(1, &[32, 48]),
        listing(2, &[48]),
    ];
    assert!(compared(&listings).verdict().is_ok());
    // This member has halted, so it has only snapshots that the others have deleted.
    listings.push(listing(3, &[8, 16]));
    assert!(matches!(
        compared(&listings).verdict(),
        Err(Mismatch::Incomplete { reasons, remedy: Remedy::ReadNote })
            if reasons == "member-3: no other member has snapshot 8 or 16"
    ));
    listings.push(listing(4, &[]));
    let text = compared(&listings)
        .verdict()
        .expect_err("two members were not compared")
        .to_string();
    assert!(text.contains("member-4: it has no snapshot, but other members do"));
    assert!(!text.contains("member-2"), "{text}");
}

#[test]
fn a_ledger_without_a_snapshot_is_no_failure() {
    assert!(
        compared(&[listing(0, &[]), listing(1, &[])])
            .verdict()
            .is_ok()
    );
}

#[test]
fn a_difference_names_the_member_height_and_segment() {
    let compared = Comparison {
        faults: vec![Difference {
            member: "member-2".into(),
            height: Height(16),
            segment: Some(7),
            what: "another segment".into(),
        }],
        ..Comparison::default()
    };
    let failure = compared.verdict().expect_err("it differs");
    assert!(matches!(failure, Mismatch::Differs(_)));
    let said = failure.to_string();
    for part in ["member-2", "16", "segment 7"] {
        assert!(said.contains(part), "{said}");
    }
}

#[test]
fn a_member_that_is_named_twice_is_not_compared_with_itself() {
    let listings = [listing(0, &[8]), listing(0, &[8])];
    assert!(shared(&listings).is_empty());
}

#[test]
fn a_minority_cannot_shift_the_fault_threshold() {
    for (said, want) in [
        (&[1, 1, 1, 0][..], 1),
        (&[1, 1, 1, u64::MAX], 1),
        (&[2, 2, 2, 2, 2, 0, 0], 2),
        (&[0, 1], 1),
        (&[], 0),
    ] {
        let reporting = |faulty_max: &u64| Listing {
            faulty_max: *faulty_max,
            ..listing(0, &[])
        };
        let listings: Vec<Listing> = said.iter().map(reporting).collect();
        assert_eq!(super::faulty_max(&listings), want, "{said:?}");
    }
}
