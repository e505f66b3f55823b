//! Tests which members are blamed if their snapshots of one height differ.

use consortium_checkpoint::{Manifest, Section};

use super::*;

fn copy(member: &str, certified: bool, segments: &[&[u8]]) -> Snapshot {
    let leaf = |segment: &&[u8]| Leaf::of(Section::Application, segment);
    let manifest = Manifest::new(segments.iter().map(leaf).collect()).expect("a manifest");
    let mut id = [0; 32];
    id[..member.len()].copy_from_slice(member.as_bytes());
    Snapshot {
        id: MemberId(Digest(id)),
        member: member.into(),
        entry: CheckpointEntry {
            height: Height(8),
            digest: Digest([1; 32]),
            manifest: manifest.root(),
            state_digest: manifest.root(),
            bytes: manifest.bytes(),
            segments: manifest.segments(),
            certified,
            block: certified.then_some(Height(10)),
        },
        leaves: manifest.leaves().to_vec(),
    }
}

/// Copies of one segment: `a+` is a copy of member `a` that it calls certified.
fn copies(line: &str) -> Vec<Snapshot> {
    let one = |item: &str| {
        let (member, segment) = item.split_once(':').expect("MEMBER:SEGMENT");
        let is_certified = member.ends_with('+');
        copy(
            member.trim_end_matches('+'),
            is_certified,
            &[segment.as_bytes()],
        )
    };
    line.split(' ').map(one).collect()
}

fn settled(copies: &[Snapshot], faulty_max: usize) -> (Agreed, Vec<Difference>) {
    match judge(copies, faulty_max) {
        Some(Judged::Agreed(equal, faults)) => (equal, faults),
        other => panic!("not settled: {other:?}"),
    }
}

#[test]
fn a_snapshot_is_agreed_if_more_than_f_members_have_it() {
    for (line, faulty_max, common, blamed) in [
        // One liar that calls its own certified does not make the others faulty.
        ("a:x b:x c:x d+:y", 1, "a b c", "d"),
        ("a:x b:x d+:y", 1, "a b", "d"),
        ("a+:x b+:x c+:x d:y", 1, "a b c", "d"),
        // Two versions cut differently, and a quorum certified one of the cuts.
        ("a+:x b+:x c+:x d+:x e:y f:y", 1, "a b c d", "e f"),
        // If no member differs, f does not matter.
        ("a:x b:x", 2, "a b", ""),
        ("a:x b:x c+:y", 0, "a b", "c"),
    ] {
        let (equal, faults) = settled(&copies(line), faulty_max);
        assert_eq!(equal.members.join(" "), common, "{line}");
        let named: Vec<&str> = faults.iter().map(|fault| &*fault.member).collect();
        assert_eq!(named.join(" "), blamed, "{line}");
    }
}

#[test]
fn nobody_is_blamed_where_too_few_agree() {
    for (line, faulty_max) in [
        ("a:x b+:y", 1),
        ("a:x b+:y", 0),
        ("a:x b:x c+:y", 2),
        ("a:x b:x c+:y d:y", 1),
        // A member that is named twice counts once.
        ("a:x b:y b:y", 1),
    ] {
        let Some(Judged::Disputed(dispute)) = judge(&copies(line), faulty_max) else {
            panic!("{line}: somebody is blamed");
        };
        let text = dispute.to_string();
        for item in line.split(' ') {
            let member = item
                .trim_end_matches(char::is_alphabetic)
                .trim_end_matches([':', '+']);
            assert!(text.contains(member), "{line}: {text}");
        }
        assert_eq!(text.contains("certified"), line.contains('+'), "{text}");
    }
}

#[test]
fn a_snapshot_of_only_one_member_is_not_compared() {
    assert!(judge(&copies("a:x"), 1).is_none());
    assert!(judge(&copies("a:x a:x"), 1).is_none());
}

#[test]
fn the_first_segment_that_differs_is_named() {
    let copies = [
        copy("a", false, &[b"one", b"two", b"three"]),
        copy("b", false, &[b"one", b"twx", b"three"]),
        copy("c", false, &[b"one", b"two", b"three"]),
        copy("d", false, &[b"one"]),
    ];
    let (_, faults) = settled(&copies, 1);
    let find = |member: &str| faults.iter().find(|fault| fault.member == member);
    assert_eq!(find("b").and_then(|fault| fault.segment), Some(1));
    let short = find("d").expect("it differs").to_string();
    assert!(short.contains("segment 1: it is missing"), "{short}");
}

#[test]
fn a_different_state_digest_is_reported() {
    let mut copies = copies("a:x b:x c:x");
    copies[1].entry.state_digest = Digest([9; 32]);
    let (_, faults) = settled(&copies, 1);
    assert_eq!((&*faults[0].member, faults[0].segment), ("b", None));
    assert!(faults[0].what.contains("the state digest is"));
}
