//! The memory agrees with a plain map, whatever happens to both.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_crypto::{Digest, PublicKey};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::OUTCOME_BYTES_MAX;
use crate::contract::Outcome;

/// Seeds, each with a run of its own.
const SEEDS: u64 = 40;

/// Everything by name; whatever else is asked is looked for in all of it.
type Model = BTreeMap<Name, Executed>;

fn name(rng: &mut ChaCha8Rng) -> Name {
    let client = PublicKey(Digest([rng.random_range(0..6); 32]));
    (client, rng.random_range(0..60))
}

/// Results of few kinds, so that many names have the same, and some are longer than is remembered.
fn executed(rng: &mut ChaCha8Rng, place: u64, height: u64) -> Executed {
    let length = [0, 1, 1, 1, 8, OUTCOME_BYTES_MAX + 1][rng.random_range(0..6)];
    Executed {
        sequence: place,
        height: Height(height),
        index: rng.random_range(0..9),
        operation: Digest([rng.random(); 32]),
        expiry: Height(height + rng.random_range(0..12)),
        outcome: Outcome {
            code: rng.random_range(0..3),
            bytes: Bytes::from(vec![rng.random_range(0..3); length]),
        },
        outcome_digest: Digest([rng.random_range(0..3); 32]),
    }
}

/// Returns new transactions of one client that execute consecutively. Most share their expiry.
fn group(rng: &mut ChaCha8Rng, model: &Model, place: u64, height: u64) -> Vec<(Name, Executed)> {
    let (client, first) = name(rng);
    let count = if rng.random_ratio(1, 60) { 300 } else { 12 };
    let names = (first..first + count).map(|sequence| (client, sequence));
    let names = names.filter(|name| !model.contains_key(name));
    let mut expiry = Height(height + rng.random_range(0..12));
    let next = |(index, name): (u32, Name)| {
        let mut executed = executed(rng, place + u64::from(index), height);
        if count == 12 && rng.random_ratio(1, 8) {
            expiry = executed.expiry;
        }
        (executed.index, executed.expiry) = (index, expiry);
        (name, executed)
    };
    (0..).zip(names).map(next).collect()
}

/// What is remembered of it.
fn cut(executed: &Executed) -> Executed {
    let mut cut = executed.clone();
    cut.outcome.bytes.truncate(OUTCOME_BYTES_MAX);
    cut
}

/// In the order of the ledger's digest.
fn sorted(model: &Model) -> Vec<(Name, Executed)> {
    let mut entries: Vec<_> = model.iter().map(|(n, e)| (*n, e.clone())).collect();
    entries.sort_by_key(|(name, executed)| (executed.expiry, *name));
    entries
}

fn check(memory: &Memory, model: &Model, height: u64, seed: u64) {
    let want = sorted(model);
    assert_eq!(memory.iter().collect::<Vec<_>>(), want, "seed {seed}");
    assert_eq!(memory.len(), model.len(), "seed {seed}");
    for client in (0..6).map(|byte| PublicKey(Digest([byte; 32]))) {
        let own = model.range((client, 0)..=(client, u64::MAX));
        let last = own.clone().map(|(_, executed)| executed.expiry).max();
        let want = (own.count() as u64, last.unwrap_or_default());
        assert_eq!(memory.of_client(&client), want, "seed {seed}");
    }
    for from in height..height + 14 {
        let want = model.values().filter(|e| e.expiry.0 >= from).count();
        assert_eq!(memory.len_from(Height(from)), want, "seed {seed}");
    }
}

#[test]
fn the_memory_agrees_with_a_plain_map() {
    for seed in 0..SEEDS {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let (mut memory, mut model, mut place) = (Memory::default(), Model::new(), 0);
        for height in 0..60 {
            model.retain(|_, executed| executed.expiry.0 >= height);
            memory.forget_below(Height(height));
            let group = group(&mut rng, &model, place, height);
            place += group.len() as u64;
            memory.remember_group(group.iter().map(|(name, executed)| (name, executed)));
            model.extend(group.iter().map(|(name, executed)| (*name, cut(executed))));
            for _ in 0..rng.random_range(0..20) {
                let name = name(&mut rng);
                if let Some(before) = model.get_mut(&name) {
                    let expiry = Height(height + rng.random_range(0..12));
                    before.expiry = before.expiry.max(expiry);
                    memory.extend(&name, expiry);
                } else {
                    let executed = executed(&mut rng, place, height);
                    place += 1;
                    memory.put(&name, &executed);
                    model.insert(name, cut(&executed));
                }
                let got = memory.get(&name).map(|entry| memory.executed(entry));
                assert_eq!(got.as_ref(), model.get(&name), "seed {seed}");
            }
            check(&memory, &model, height, seed);
            if rng.random_ratio(1, 8) {
                let all = |_: &Executed| true;
                memory = if rng.random() {
                    sorted(&model).into_memory(usize::MAX, all)
                } else {
                    memory.clone().into_memory(usize::MAX, all)
                }
                .expect("everything belongs to it");
                check(&memory, &model, height, seed);
            }
        }
    }
}

#[test]
fn rows_make_the_memory_that_they_were_written_from() {
    for seed in 0..SEEDS {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let (mut memory, mut by_place) = (Memory::default(), ByPlace::default());
        let (mut model, mut places) = (Model::new(), BTreeMap::new());
        let mut start = 0;
        for _ in 0..30 {
            for (name, row) in group(&mut rng, &model, start, 5) {
                start += 1;
                memory.put(&name, &row);
                by_place.put(&name, &row);
                model.insert(name, cut(&row));
                places.insert(row.sequence, (name, cut(&row)));
            }
        }
        // Descending positions exercise insertion before existing runs.
        for place in (start..start + 400).rev() {
            let name = name(&mut rng);
            let mut row = executed(&mut rng, place, 5);
            if let Some(before) = model.get(&name) {
                let expiry = before.expiry.max(row.expiry);
                row = Executed {
                    expiry,
                    ..before.clone()
                };
            }
            memory.put(&name, &row);
            by_place.put(&name, &row);
            model.insert(name, cut(&row));
            places.insert(row.sequence, (name, cut(&row)));
        }
        check(&memory, &model, 5, seed);
        let by_place: Vec<_> = by_place.into_values().collect();
        let want: Vec<_> = places.into_values().collect();
        assert_eq!(by_place, want, "seed {seed}");
    }
}

#[test]
fn entries_that_do_not_belong_make_no_memory() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut memory = Memory::default();
    for place in 0..9 {
        let name = (PublicKey(Digest::default()), place);
        memory.put(&name, &executed(&mut rng, place, 5));
    }
    for (most, last, is_whole) in [(9, 8, true), (8, 8, false), (9, 7, false)] {
        let belongs = |executed: &Executed| executed.sequence <= last;
        let entries: Vec<_> = memory.iter().collect();
        assert_eq!(entries.into_memory(most, belongs).is_ok(), is_whole);
        let taken = memory.clone().into_memory(most, belongs);
        assert_eq!(taken.is_ok(), is_whole);
    }
    let twice = memory.iter().chain(memory.iter());
    assert!(twice.into_memory(usize::MAX, |_| true).is_err());
}
