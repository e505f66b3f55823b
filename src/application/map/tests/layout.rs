//! Tests that the map's memory layout does not affect roots, proofs or snapshot pieces, and that
//! nodes are freed once no version needs them.

use std::sync::mpsc::sync_channel;

use rand::rngs::ChaCha8Rng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::Change;

fn key(number: u32) -> Bytes {
    format!("key {number}").into()
}

fn any_key(rng: &mut ChaCha8Rng) -> Bytes {
    match rng.random_range(0..60) {
        index @ 0..9 => key(ALIKE[index]),
        _ => key(rng.random_range(0..400)),
    }
}

fn any_changes(rng: &mut ChaCha8Rng, removal_rate: f64) -> Vec<Change> {
    let change = |_| {
        let length = [0, 32, 60, 245, 250, 1100][rng.random_range(0..6)];
        let value = Bytes::from(vec![rng.random(); length]);
        let is_removal = rng.random_bool(removal_rate);
        (any_key(rng), (!is_removal).then_some(value))
    };
    (0..80).map(change).collect()
}

fn set_all(map: &mut Map, numbers: impl Iterator<Item = u32>, value: Option<u32>) {
    let changes = numbers.map(|number| (key(number), value.map(u32::to_le_bytes)));
    map.apply(&Edit::all(&Vec::from_iter(changes)));
}

/// Returns the number of slots in use after all releases, and the number of all slots.
fn slots(map: &Map) -> (usize, usize) {
    let mut nodes = map.root.as_ref().expect("not empty").arena.write();
    nodes.collect(usize::MAX);
    nodes.slots()
}

#[test]
fn roots_proofs_and_pieces_follow_their_definitions_in_every_clone() {
    for seed in 0..4 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut versions = vec![(Map::new(), Plain::new())];
        for round in 0..50 {
            // Continue from any of the retained versions, so that their histories fork.
            let from = rng.random_range(0..versions.len());
            let (mut map, mut plain) = versions[from].clone();
            let changes = any_changes(&mut rng, if round < 25 { 0.1 } else { 0.9 });
            map.change_all(&changes);
            for (key, value) in changes {
                match value {
                    Some(value) => plain.insert(key.to_vec(), value.to_vec()),
                    None => plain.remove(&key[..]),
                };
            }
            assert_eq!(map.root(), defined_root(&plain), "seed {seed}");
            versions.push((map, plain));
            if versions.len() > 3 {
                versions.remove(rng.random_range(0..3));
            }

            let (map, plain) = &versions[0];
            assert_is(map, plain);
            for key in (0..10).map(|_| any_key(&mut rng)) {
                let value = plain.get(&key[..]).cloned().map(Bytes::from);
                let proof = map.prove(&key);
                let proved = proof.verify(&map.root(), &key);
                assert_eq!(proved, Ok(value.as_ref()), "seed {seed}");
            }
        }
    }
}

#[test]
fn paths_that_share_every_possible_prefix_need_two_nodes_each() {
    // These paths give the deepest possible trie. Finding keys that hash to them is infeasible.
    let path = |bit: usize| {
        let mut path = Digest::ZERO;
        path.0[bit / 8] = 0x80 >> (bit % 8);
        path
    };
    let mut paths: Vec<Digest> = (0..256).map(path).chain([Digest::ZERO]).collect();
    paths.shuffle(&mut ChaCha8Rng::seed_from_u64(1));
    let mut map = Map::new();
    for path in &paths {
        map.apply(&[Edit {
            path: *path,
            digest: Some(value_digest(b"value")),
            key: &[],
            value: b"value",
        }]);
    }
    paths.sort();
    let entries = paths.iter().map(|path| (*path, &b"value"[..]));
    assert_eq!(map.root(), naive(&Vec::from_iter(entries)));
    assert!(slots(&map).0 <= 2 * paths.len());
}

#[test]
fn an_old_snapshot_keeps_only_its_own_nodes_and_frees_them_when_it_is_dropped() {
    let mut map = Map::new();
    set_all(&mut map, 0..500, Some(0));
    let (snapshot, (one_version, _)) = (map.clone(), slots(&map));
    for round in 1..30 {
        set_all(&mut map, 0..500, Some(round));
    }
    let (used, all) = slots(&map);
    assert_eq!(used, 2 * one_version);
    assert!(all < 3 * one_version, "{all} slots for {one_version} nodes");
    assert_eq!(snapshot.value(b"key 7"), Some(&[0; 4][..]));
    drop(snapshot);
    assert_eq!(slots(&map).0, one_version);
    set_all(&mut map, 1..500, None);
    assert_eq!(slots(&map).0, 1);
}

#[test]
fn a_long_value_is_not_copied_when_its_neighbours_change() {
    let mut map = Map::new();
    map.insert("long".into(), vec![1; 1000].into());
    let before = map.get(b"long").cloned().expect("present");
    set_all(&mut map, 0..100, Some(1));
    set_all(&mut map, 0..100, None);
    let after = map.get(b"long").expect("present");
    assert_eq!(after.as_ptr(), before.as_ptr());
}

#[test]
fn another_thread_reads_and_drops_old_versions_while_the_map_changes() {
    let (sender, versions) = sync_channel::<(u32, Map)>(2);
    let reader = std::thread::spawn(move || {
        let check = |(round, map): &(u32, Map)| {
            for (key, value) in map.entries() {
                assert_eq!(value, round.to_le_bytes()[..]);
                assert_eq!(map.prove(&key).verify(&map.root(), &key), Ok(Some(&value)));
            }
        };
        versions.iter().inspect(check).count()
    });
    let mut map = Map::new();
    for round in 0..40 {
        set_all(&mut map, 0..60, Some(round));
        sender.send((round, map.clone())).expect("the reader runs");
    }
    drop(sender);
    assert_eq!(reader.join().expect("all versions are intact"), 40);
}
