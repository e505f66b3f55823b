//! Tests the effects of closings and votes on a real ledger, and the bounds of an examination.

use std::future::pending;

use consortium_application::records::{Keep, SpaceChange};

use super::*;

#[test]
fn prefixes_overlap_if_one_begins_with_the_other() {
    let set = Prefixes::from_iter(&[Bytes::from("a/1"), "a/10".into(), "c/".into()]);
    for (prefix, around, overlaps) in [
        ("", None, true),
        ("a/", None, true),
        ("a/105", Some("a/1"), true),
        ("a/2", None, false),
        ("b", None, false),
        ("c/", Some("c/"), true),
    ] {
        let found = set.around(prefix.as_bytes()).cloned();
        assert_eq!(found, around.map(Bytes::from), "{prefix}");
        assert_eq!(set.overlaps(prefix.as_bytes()), overlaps, "{prefix}");
    }
}

#[test]
fn only_a_lower_limit_shortens_a_history() {
    for (old, new, shortens) in [
        (0, Some(5), true),
        (9, Some(5), true),
        (5, Some(5), false),
        (5, Some(9), false),
        (5, Some(0), false),
        (5, None, false),
    ] {
        let keep = Keep {
            versions: old,
            seconds: old,
        };
        let of_versions = SpaceChange {
            keep_versions: new,
            ..SpaceChange::default()
        };
        let of_seconds = SpaceChange {
            keep_seconds: new,
            ..SpaceChange::default()
        };
        for change in [of_versions, of_seconds] {
            assert_eq!(catalog::shortens(&change, keep), shortens, "{change:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_part_that_fails_or_never_ends_is_a_gap_and_keeps_its_findings() {
    let patience = Duration::from_secs(10);
    let part = Part::Entries;
    let gap = |reason| Some(Gap { part, reason });

    let mut found = Tally::default();
    let endless = async {
        found.add(Writer::Unnamed);
        pending().await
    };
    assert_eq!(
        attempt(part, patience, endless).await,
        gap(Reason::TimedOut)
    );
    assert_eq!(found.total(), 1);

    let full = async { check_room(ITEMS_MAX) };
    assert_eq!(attempt(part, patience, full).await, gap(Reason::TooMany));
    assert_eq!(attempt(part, patience, async { Ok(()) }).await, None);
}
