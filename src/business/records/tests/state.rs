//! The state as hosts see it: beside `kv`, in tables, in snapshots, and byte by byte.

use std::collections::BTreeMap;

use consortium_application::map::Map;
use rand::rngs::ChaCha8Rng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::tests::{apply_changes, execute};

/// An operation of `kv` on one of a few keys, some of them too long for a part of the map.
fn any_of_kv(chance: &mut ChaCha8Rng) -> Vec<u8> {
    let key = any_key(chance.random_range(0..90));
    let mut value = || vec![chance.random_range(0..2); [0, 32, 700][chance.random_range(0..3)]];
    let (key, old, new) = (&key[..], &value()[..], &value()[..]);
    let operation = match chance.random_range(0..8) {
        0 => kv::Operation::Get { key },
        1 => kv::Operation::Delete { key },
        2 | 3 => {
            let old = chance.random_bool(0.7).then_some(old);
            kv::Operation::CompareAndSet { key, old, new }
        }
        4 => kv::Operation::Raw { bytes: new },
        _ => kv::Operation::Put { key, value: new },
    };
    let mut bytes = operation.to_bytes().expect("within bounds");
    bytes.truncate(bytes.len() - usize::from(chance.random_bool(0.02)));
    bytes
}

fn any_key(number: u8) -> Vec<u8> {
    vec![number; if number.is_multiple_of(9) { 300 } else { 3 }]
}

#[test]
fn outside_of_spaces_outcomes_values_and_proofs_are_those_of_kv() {
    let (mut ledger, mut plain) = (Ledger::new(), Kv::new());
    let mut chance = ChaCha8Rng::seed_from_u64(1);
    for _ in 0..30 {
        let block: Vec<_> = (0..40).map(|_| ("bob", any_of_kv(&mut chance))).collect();
        let operations: Vec<_> = block.iter().map(|(_, bytes)| bytes.clone()).collect();
        let want = execute(&mut plain, true, &operations);
        assert_eq!(ledger.block(&block), want.results);
    }
    let (records, root) = (&ledger.records, ledger.root());
    let mut map = plain.map().clone();
    map.insert(
        Bytes::new(),
        records.draft.state.tree.root().0.to_vec().into(),
    );
    assert_eq!(root, map.root(), "the same map, and one entry more");
    for key in (0..100).map(any_key) {
        let proof = records.prove(&key, &root).expect("it is sealed");
        let shown = plain.verify(&root, &key, &proof);
        assert_eq!(shown, Ok(plain.map().get(&key).cloned()));
        let get = kv::Operation::Get { key: &key }.to_bytes().expect("a key");
        assert_eq!(records.query(&get), plain.query(&get));
    }
    assert!(records.prove(b"", &root).is_err());
}

#[test]
fn a_member_that_starts_from_tables_or_a_snapshot_goes_on_like_one_that_never_stopped() {
    let (mut ledger, mut tables) = (Ledger::new(), BTreeMap::new());
    let mut chance = ChaCha8Rng::seed_from_u64(2);
    let rules = json!({"keep_seconds": 3});
    ledger.does("bob", create("\u{1}", &["alice"], rules));
    for _ in 0..8 {
        apply_changes(&mut tables, ledger.records.drain_changes());
        assert!(ledger.records.entries().eq(tables.clone()));
        let height = ledger.records.height();
        let mut others = [(); 3].map(|()| Ledger::new());
        let [loaded, shuffled, restored] = others.each_mut().map(|other| &mut other.records);
        let mut entries = Vec::from_iter(tables.clone());
        let done = loaded.load(&mut entries.clone().into_iter().map(Ok), height);
        done.expect("it loads");
        let half = entries.len() / 2;
        entries[half..].shuffle(&mut chance);
        let done = shuffled.load(&mut entries.into_iter().map(Ok), height);
        done.expect("it loads");
        let stream = Vec::from_iter(ledger.records.snapshot(8 << 10).chunks).concat();
        let mut chunks = stream.chunks(777).map(Bytes::copy_from_slice).map(Ok);
        restored.restore(&mut chunks).expect("it is whole");
        others
            .iter_mut()
            .for_each(|other| other.time_us = ledger.time_us);
        for _ in 0..3 {
            let who = ["alice", "bob"][chance.random_range(0..2)];
            let block: Vec<_> = (0..60).map(|_| (who, any_of_kv(&mut chance))).collect();
            let want = (ledger.block(&block), ledger.records.state_digest());
            for other in &mut others {
                assert_eq!((other.block(&block), other.records.state_digest()), want);
            }
        }
    }
}

#[test]
fn a_damaged_snapshot_is_refused_or_is_another_state() {
    let mut ledger = Ledger::new();
    ledger.does("bob", space("s/", &["bob"]));
    for operation in [put("s/a", "1"), put("s/a", "2"), put("b", "1"), del("b")] {
        ledger.does("bob", operation);
    }
    let want = (ledger.records.height(), ledger.records.state_digest());
    let stream = Vec::from_iter(ledger.records.snapshot(100).chunks).concat();
    let restored = |stream: &[u8]| {
        let (mut records, chunk) = (Records::new(), Bytes::copy_from_slice(stream));
        let done = records.restore(&mut std::iter::once(Ok(chunk)));
        assert!(done.is_ok() || records.state_digest() == Records::new().state_digest());
        done.ok()
            .map(|()| (records.height(), records.state_digest()))
    };
    assert_eq!(restored(&stream), Some(want));
    assert_eq!(restored(&[&stream[..], &[0]].concat()), None);
    for place in 0..stream.len() {
        assert_eq!(restored(&stream[..place]), None, "cut at {place}");
        let mut changed = stream.clone();
        changed[place] ^= 0x41;
        assert_ne!(restored(&changed), Some(want), "byte {place}");
    }
}

#[test]
fn the_root_is_what_the_reference_says_byte_by_byte() {
    let mut ledger = Ledger::new();
    ledger.does("bob", put("k", "v"));
    let one = &1u64.to_le_bytes()[..];
    let head = [one, &[0; 8], &[0]].concat();
    let (time, client) = (SECOND.to_le_bytes(), key_of("bob"));
    let version = [one, one, &time, client.as_bytes(), b"\x03bob\x01v"].concat();
    let page = [&b"\x05\x02\0ek\x4f\0\0\0"[..], &head, &version].concat();
    let tree = blake3::derive_key("consortium 1 map", &page);
    let mut map = Map::new();
    map.insert("k".into(), "v".into());
    map.insert("".into(), tree.to_vec().into());
    assert_eq!(ledger.root(), map.root());
}
