//! History, lists and differences beside a plain model; how long versions stay; proofs.

use std::collections::BTreeMap;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::*;

/// By key, each version: its height and value.
type Model = BTreeMap<String, Vec<(u64, Option<String>)>>;

/// The number and value of the version of `versions` after `height`.
fn at(versions: &[(u64, Option<String>)], height: u64) -> Option<(u64, Option<Bytes>)> {
    let numbered = (1..).zip(versions);
    let (number, (_, value)) = numbered.take_while(|(_, (at, _))| *at <= height).last()?;
    Some((number, value.clone().map(Bytes::from)))
}

fn told(entry: &Entry) -> (u64, Option<Bytes>) {
    let version = entry.version.clone().expect("it is kept");
    (version.number, version.value)
}

/// Forty blocks of puts and deletes in the space `s/`.
fn busy(seed: u64) -> (Ledger, Model) {
    let (mut ledger, mut model) = (Ledger::new(), Model::new());
    let mut chance = ChaCha8Rng::seed_from_u64(seed);
    ledger.does("alice", space("s/", &["bob"]));
    for height in 2..42 {
        let mut block = Vec::new();
        for _ in 0..chance.random_range(0..40) {
            let most = if chance.random_bool(0.3) { 2 } else { 150 };
            let key = format!("s/{}", chance.random_range(0..most));
            let versions = model.entry(key.clone()).or_default();
            let is_there = versions.last().is_some_and(|(_, value)| value.is_some());
            let length = [0, 10, 300, 5000][chance.random_range(0..4)];
            let value = (!is_there || chance.random_bool(0.8)).then(|| format!("{height:length$}"));
            let operation = value.as_ref().map_or(del(&key), |value| put(&key, value));
            block.push(("bob/app", bytes(&operation)));
            versions.push((height, value));
        }
        assert!(ledger.block(&block).iter().all(|told| told.code == 0));
    }
    (ledger, model)
}

#[test]
fn lists_history_and_differences_are_those_of_a_plain_model() {
    for seed in 0..2 {
        let (ledger, model) = busy(seed);
        let of = |prefix: &'static str| model.iter().filter(move |it| it.0.starts_with(prefix));
        for (prefix, height, limit) in [("", 41, 1000), ("s/1", 20, 7), ("s/", 9, 1), ("t", 41, 5)]
        {
            let held =
                |(key, all): (&String, &Vec<_>)| Some((key.clone().into(), at(all, height)?));
            let want = of(prefix).filter_map(held).filter(|(_, it)| it.1.is_some());
            let want: Vec<(Bytes, _)> = want.collect();
            for moment in [Moment::Height(height), Moment::Time(height * SECOND + 5)] {
                let list = Query::List(Range::of(prefix), Some(moment)).limited(limit);
                let entries = ledger.ask(list).entries;
                let got: Vec<_> = entries
                    .iter()
                    .map(|it| (it.key.clone(), told(it)))
                    .collect();
                assert_eq!(got, want, "seed {seed}: '{prefix}' at {moment}");
            }
            let sides = |(key, all): (&String, &Vec<_>)| (key.clone(), at(all, 5), at(all, height));
            let want: Vec<_> = of(prefix).map(sides).filter(|it| it.1 != it.2).collect();
            let (since, until) = (Moment::Height(5), Some(Moment::Height(height)));
            let diff = Query::Diff(Range::of(prefix), since, until).limited(limit);
            let got = ledger.ask(diff).differences.into_iter().map(|it| {
                let key = String::from_utf8(it.key.to_vec()).expect("text");
                (
                    key,
                    it.before.as_ref().map(told),
                    it.after.as_ref().map(told),
                )
            });
            assert_eq!(got.collect::<Vec<_>>(), want, "seed {seed}: '{prefix}'");
        }
        let (history, versions) = (ledger.history("s/1"), &model["s/1"]);
        assert_eq!(history.len(), versions.len());
        for ((number, (height, value)), got) in (1..).zip(versions).zip(history.iter().rev()) {
            let want = Version {
                number,
                height: *height,
                time_us: height * SECOND,
                client: key_of("bob/app"),
                signer: Some("bob/app".into()),
                value: value.clone().map(Bytes::from),
                is_forgotten: false,
            };
            assert_eq!(*got, want);
        }
        for height in 0..43 {
            let get = Query::Get("s/1".into(), Some(Moment::Height(height)));
            let got = ledger.ask(get).entries.first().map(told);
            assert_eq!(got, at(versions, height), "seed {seed}: at {height}");
        }
    }
}

#[test]
fn the_history_of_a_prefix_is_that_of_a_plain_model_wherever_its_pages_end() {
    let (ledger, model) = busy(0);
    // With a limit of 1,000, the size of a proof ends the pages.
    for (prefix, height, limit) in [("", 41, 1000), ("s/1", 20, 7), ("s/1", 9, 1), ("t", 41, 5)] {
        let mut expected = Vec::new();
        for (key, versions) in model.iter().filter(|(key, _)| key.starts_with(prefix)) {
            for (index, (written, value)) in versions.iter().enumerate().rev() {
                if *written <= height {
                    let version = (index as u64 + 1, value.clone().map(Bytes::from));
                    expected.push((Bytes::from(key.clone()), version));
                }
            }
        }

        let query = Query::histories(prefix, Some(Moment::Height(height))).limited(limit);
        let entries = ledger.ask(query).entries;
        let found = Vec::from_iter(entries.iter().map(|entry| (entry.key.clone(), told(entry))));
        assert_eq!(found, expected, "'{prefix}' at {height}");
    }
}

#[test]
fn the_history_of_a_prefix_marks_each_key_that_has_lost_versions() {
    let mut ledger = Ledger::new();
    ledger.does("bob", create("s/", &["bob"], json!({"keep_versions": 2})));
    for key in ["s/a", "s/a", "s/a", "s/b", "s/b"] {
        ledger.does("bob", put(key, "v"));
    }

    let shown = |at, limit| {
        let entries = ledger
            .ask(Query::histories("s/", at).limited(limit))
            .entries;
        let shown = entries.iter().map(|entry| {
            let number = entry.version.as_ref().map(|version| version.number);
            (entry.key[2], number)
        });
        Vec::from_iter(shown)
    };
    for limit in 1..=5 {
        let first = [(b'a', Some(3)), (b'a', Some(2)), (b'a', None)];
        let second = [(b'b', Some(2)), (b'b', Some(1))];
        assert_eq!(shown(None, limit), [&first[..], &second].concat());
        assert_eq!(shown(Some(Moment::Height(2)), limit), [(b'a', None)]);
    }
}

#[test]
fn versions_stay_as_their_space_says_and_what_went_is_called_not_kept() {
    let mut ledger = Ledger::new();
    ledger.does(
        "bob",
        create("count/", &["bob"], json!({"keep_versions": 3})),
    );
    ledger.does(
        "bob",
        create("age/", &["bob"], json!({"keep_seconds": 100})),
    );
    // At heights and seconds 3 to 32.
    for _ in 0..30 {
        let keys = ["count/k", "age/k", "outside"];
        ledger.block(&keys.map(|key| ("bob", bytes(&put(key, "v")))));
    }
    let numbers = |ledger: &Ledger, key| -> Vec<u64> {
        let history = ledger.history(key).into_iter().rev();
        history.map(|version| version.number).collect()
    };
    assert_eq!(numbers(&ledger, "count/k"), [28, 29, 30]);
    assert_eq!(numbers(&ledger, "outside"), Vec::from_iter(21..=30));
    assert_eq!(numbers(&ledger, "age/k"), Vec::from_iter(1..=30));
    // At second 110 the versions go that were replaced at second 10 or before: 1 to 7.
    ledger.time_us = 109 * SECOND;
    ledger.block(&[]);
    assert_eq!(numbers(&ledger, "age/k"), Vec::from_iter(8..=30));
    for (height, want) in [(9, "not_kept"), (10, "present")] {
        let list = Query::List(Range::of("age/"), Some(Moment::Height(height)));
        assert_eq!(ledger.ask(list).entries[0].state(), want);
    }
    ledger.block(&["age/k", "outside"].map(|key| ("bob", bytes(&del(key)))));
    ledger.time_us += u64::from(Keep::OUTSIDE.seconds) * SECOND;
    (0..2).for_each(|_| drop(ledger.block(&[])));
    assert_eq!(numbers(&ledger, "age/k"), [31], "the newest always stays");
    assert_eq!(numbers(&ledger, "count/k"), [28, 29, 30]);
    let rows: Vec<_> = ledger.records.entries().map(|(key, _)| key[0]).collect();
    assert_eq!(rows, b"eehhss", "nothing is left of the key outside");
}

#[test]
fn a_proof_with_any_byte_changed_or_of_another_state_is_refused() {
    let mut ledger = Ledger::new();
    for number in 0..60 {
        ledger.does("bob", put(&format!("k{}", number % 50), "value"));
    }
    let (root, proof) = (
        ledger.root(),
        ledger.proof(&Query::List(Range::of("k1"), None)),
    );
    let count = |proof: Vec<u8>| Some(check_answer(&root, &proof.into()).ok()?.1.entries.len());
    assert_eq!(count(proof.to_vec()), Some(11));
    for place in 0..proof.len() {
        let mut changed = proof.to_vec();
        changed[place] ^= 1;
        assert_eq!(count(changed), None, "byte {place}");
    }
    assert_eq!(count([&proof[..], &[1, 0, 0, 0, 5]].concat()), None);
    ledger.does("bob", put("k10", "other"));
    assert!(check_answer(&ledger.root(), &proof).is_err());
    let as_key = ledger.records.verify(&root, b"k1", &proof);
    assert!(as_key.is_err(), "it is no proof of a key");
}

#[test]
fn a_proof_that_leaves_out_a_page_says_that_its_list_goes_on() {
    let (ledger, _) = busy(7);
    let query = Query::List(Range::of("s/"), None);
    let (proof, whole) = (ledger.proof(&query), ledger.ask(query).entries);
    // Behind the first byte and the digest, every part stands behind its length.
    let (mut at, mut shorter) = (33, 0);
    while let Some(length) = proof[at..].first_chunk() {
        let end = at + 4 + u32::from_le_bytes(*length) as usize;
        let without = [&proof[..at], &proof[end..]].concat().into();
        if let Ok((_, page)) = check_answer(&ledger.root(), &without) {
            assert!(whole.starts_with(&page.entries) && page.next.is_some());
            shorter += 1;
        }
        at = end;
    }
    assert_eq!(shorter, 1, "only the last page can be missed unnoticed");
}

#[test]
fn a_sealed_state_answers_the_same_while_the_ledger_goes_on() {
    let mut ledger = Ledger::new();
    ledger.does("bob", put("a", "1"));
    let (root, query) = (ledger.root(), Query::List(Range::of(""), None));
    let (before, held) = (ledger.proof(&query), ledger.records.reader().sealed(&root));
    ledger.does("bob", put("a", "2"));
    ledger.records.release(2);
    assert!(ledger.records.reader().sealed(&root).is_none());
    let request = query.to_bytes().expect("within bounds");
    assert_eq!(
        held.expect("it was sealed").query(&request),
        Ok(before.into())
    );
}

#[test]
fn what_a_predecessor_wrote_is_older_than_every_height_of_its_successor() {
    let (old, model) = busy(3);
    let mut ledger = Ledger::new();
    ledger.time_us = old.time_us;
    let loaded = ledger.records.load(&mut old.records.entries().map(Ok), 0);
    loaded.expect("its own entries");
    ledger.block(&[]);
    ledger.does("bob", put("s/1", "new"));
    let inherited = model["s/1"].len() as u64;
    for (height, want) in [(1, inherited), (2, inherited + 1)] {
        let get = Query::Get("s/1".into(), Some(Moment::Height(height)));
        assert_eq!(told(&ledger.ask(get).entries[0]).0, want);
    }
}
