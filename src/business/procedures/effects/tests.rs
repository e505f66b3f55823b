//! Tests the effects of closings and votes on a real ledger, and the bounds of an examination.

use std::future::pending;

use consortium_records::{Keep, SpaceChange, Who};
use serde_json::{Value, json};

use super::*;
use crate::closing::{Close, Event, Member, Options};
use crate::ledger::Origin;
use crate::testing::{APPLICATION, HEIGHT, Local, TestLedger, client_of, execute};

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

/// Two members, `member-0` and `member-1`.
struct Scene {
    ledger: Ledger,
    running: TestLedger,
}

impl Scene {
    /// Executes the operation `json` as the member `number`.
    async fn execute(&self, number: usize, json: Value) {
        let operation = consortium_records::Operation::from_bytes(&encode(&json));
        execute(&self.running, number, operation.unwrap()).await;
    }

    /// Closes `prefix` for both members, which leave the entries in place unless there is a copy.
    async fn close(&self, prefix: &'static str, has_copy: bool) {
        let member = |number| Member {
            name: format!("member-{number}"),
            dir: self.running.dir(number),
        };
        let archive = self.running.path("books").display().to_string();
        let options = Options {
            prefix: prefix.into(),
            archive: has_copy.then_some(archive),
            members: vec![member(0), member(1)],
            is_test_ledger: true,
            ..Options::default()
        };

        let signers = Local(options.members.clone());
        let close = Close::new(&self.ledger, options, signers).unwrap();
        crate::run(close, &mut |_: Event| {}).await.unwrap();
    }

    async fn effect_of(&self, json: Value) -> Option<Effect> {
        let act = Act::MoveApplication(encode(&json));
        let effect = of_act(&self.ledger, &act).await.unwrap()?;
        assert_eq!(effect.gaps, [], "{json}");
        Some(effect)
    }
}

fn encode(json: &Value) -> Bytes {
    Records::new().operation_from_json(json).unwrap().into()
}

/// Returns the tally with these numbers of entries of the two members.
fn tally(counts: [u64; 2]) -> Tally {
    let counts = counts.into_iter().enumerate();
    let counts = counts.filter(|(_, count)| *count > 0);
    let named = counts.map(|(number, count)| (Writer::Member(format!("member-{number}")), count));
    Tally(named.collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_effect_names_the_entries_rules_agreements_and_books_that_a_step_reaches() {
    let running = TestLedger::start(APPLICATION, 2).await;
    let ledger = running.connect();
    let scene = Scene { ledger, running };

    let everybody = ["everybody"];
    let rules = [json!({"message": "known", "expression": "get('packs/2026/' + new.id) != null"})];
    for (owner, space) in [
        (
            0,
            json!({"prefix": "claims/", "writers": everybody, "forgettable": true}),
        ),
        (0, json!({"prefix": "packs/", "writers": everybody})),
        (0, json!({"prefix": "zone", "writers": everybody})),
        (
            1,
            json!({"prefix": "bills/", "writers": everybody, "rules": rules}),
        ),
    ] {
        scene.execute(owner, json!({"create_space": space})).await;
    }
    for (writer, key) in [
        (1, "claims/2024/1"),
        (1, "claims/2025/1"),
        (1, "claims/2026/1"),
        (0, "claims/2026/2"),
        (1, "claims/2026/2"),
        (0, "packs/2026/1"),
        (1, "packs/2026/2"),
        (1, "packs/2027/1"),
        (0, "zone"),
    ] {
        let entries = client_of(&scene.running, writer).await.entries();
        entries.write(key, "{}").await.unwrap();
    }
    scene.close("claims/2024/", true).await;
    scene.close("claims/2025/", false).await;

    let transact = json!({"do": [{"put": {"key": "packs/2026/3", "value": "{}"}}]});
    let proposal = json!({"parties": ["member-0"], "seconds": 3600, "transact": transact});
    scene.execute(1, json!({"propose": proposal})).await;

    // A closing
    let effect = of_closing(&scene.ledger, &"packs/2026/".into())
        .await
        .unwrap();
    assert_eq!(effect.entries, tally([1, 1]));
    assert_eq!(effect.reading_spaces, [Bytes::from("bills/")].into());
    let agreement = AffectedAgreement {
        proposer: Some("member-1".into()),
        writes: true,
    };
    assert_eq!(Vec::from_iter(effect.agreements.into_values()), [agreement]);

    let effect = of_closing(&scene.ledger, &"packs/2027/".into())
        .await
        .unwrap();
    let mut expected = Effect::new(Subject::Closing("packs/2027/".into()));
    expected.entries = tally([0, 1]);
    assert_eq!(effect, expected);

    // A vote on the owner's data leaves the spaces that its partner writes to.
    let remove_account = json!({"remove_account": {"account": "member-0"}});
    let effect = scene.effect_of(remove_account).await.unwrap();
    assert_eq!(effect.entries, tally([0, 0]));
    assert_eq!(
        Vec::from_iter(effect.spared),
        ["bills/", "claims/", "packs/", "zone"]
    );
    assert!(effect.spaces.is_empty() && effect.erased_books.is_empty());

    // The removal of the space takes the partner's claims with it, including the closed ones.
    let remove_claims = json!({"remove_space": {"prefix": "claims/"}});
    let effect = scene.effect_of(remove_claims).await.unwrap();
    assert_eq!(effect.entries, tally([0, 3]));
    assert_eq!(effect.erased, tally([0, 3]));
    assert_eq!(effect.spaces.len(), 1);
    assert_eq!(effect.cancelled_closings, ["claims/2025/"]);
    let book = ErasedBook {
        prefix: "claims/2024/".into(),
        entries: Some(tally([0, 1])),
        dropped_keys: 1,
        writers: [Who::Everybody].into(),
    };
    assert_eq!(effect.erased_books, [book]);

    // The other votes
    let packs = || Bytes::from("packs/");
    for (operation, expected) in [
        (
            json!({"remove_space": {"prefix": "packs/"}}),
            Some((Subject::Space(packs()), [1, 2])),
        ),
        (
            json!({"clear_space": {"prefix": "packs/"}}),
            Some((Subject::SpaceWithEntries(packs()), [1, 2])),
        ),
        (
            json!({"change_space": {"prefix": "claims/", "keep_versions": 1}}),
            Some((Subject::History("claims/".into()), [0, 1])),
        ),
        (
            json!({"forget": {"key": "claims/2026/2"}}),
            Some((Subject::Values("claims/2026/2".into()), [1, 1])),
        ),
        (
            json!({"change_space": {"prefix": "packs/", "mode": "change"}}),
            None,
        ),
        (json!({"clear_space": {"prefix": "other/"}}), None),
    ] {
        let effect = scene.effect_of(operation).await;
        assert_eq!(
            effect.map(|effect| (effect.subject, effect.entries)),
            expected.map(|(subject, counts)| (subject, tally(counts)))
        );
    }
}

#[tokio::test]
async fn a_ballot_whose_description_does_not_match_its_id_is_not_examined() {
    let voted = Act::MoveApplication(encode(&json!({"clear_space": {"prefix": "claims/"}})));
    let ballot = BallotEntry {
        id: voted.ballot().unwrap(),
        kind: "application".into(),
        what: format!(
            "application {}",
            json!({"clear_space": {"prefix": "junk/"}})
        ),
        member: None,
        name: None,
        opened: HEIGHT,
        approvals: Vec::new(),
        rejections: Vec::new(),
    };

    let origin = Origin::Listed { has_tls: false };
    let nobody = Ledger::new(Vec::new(), origin, None, Duration::ZERO);
    let effect = of_ballot(&nobody, &ballot).await;
    assert!(
        matches!(effect, Err(BallotError::Misdescribed)),
        "{effect:?}"
    );
}
