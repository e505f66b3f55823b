//! The map agrees with a plain one and its root with a definition; a proof holds for its key and
//! root alone.

mod layout;

use std::collections::BTreeMap;

use consortium_crypto::{Domain, Hasher, sha256};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::hash::{branch_hash, first_difference, leaf_hash};
use super::*;

type Plain = BTreeMap<Vec<u8>, Vec<u8>>;

fn map(entries: &Plain) -> Map {
    let mut map = Map::new();
    for (key, value) in entries {
        map.insert(key.clone().into(), value.clone().into());
    }
    map
}

fn numbers(count: u32) -> Plain {
    let entry = |i: u32| {
        (
            format!("key {i}").into_bytes(),
            format!("value {i}").into_bytes(),
        )
    };
    (0..count).map(entry).collect()
}

/// Computes the root of `entries`, which are in path order, as the module documentation of `map`
/// and `hash` defines it.
fn naive(entries: &[(Digest, &[u8])]) -> Digest {
    match entries {
        [] => empty_hash(),
        [(path, value)] => leaf_hash(path, &value_digest(value)),
        [(first, _), .., (last, _)] => {
            let bit = (0..=255).find(|bit| side(first, *bit) != side(last, *bit));
            let bit = bit.expect("two keys have two paths");
            let (low, high) = entries.split_at(entries.partition_point(|e| side(&e.0, bit) == 0));
            branch_hash(bit, [&naive(low), &naive(high)])
        }
    }
}

fn defined_root(entries: &Plain) -> Digest {
    let paths = entries
        .iter()
        .map(|(key, value)| (key_path(key), &value[..]));
    let mut sorted: Vec<_> = paths.collect();
    sorted.sort();
    naive(&sorted)
}

/// What encoded bytes show of `key` under `root`.
fn shown(bytes: &[u8], root: &Digest, key: &[u8]) -> Result<Option<Bytes>, ProofError> {
    Ok(MapProof::from_bytes(bytes)?.verify(root, key)?.cloned())
}

/// No byte of `key`, `root` or the encoded proof can be another, missing or added.
fn assert_binding(map: &Map, key: &[u8]) {
    let root = map.root();
    let bytes = map.prove(key).to_bytes().expect("values are within bounds");
    assert_eq!(
        shown(&bytes, &root, key).as_ref().map(Option::as_ref),
        Ok(map.get(key))
    );
    let with = |bytes: &[u8], place: usize, flip: u8| {
        let mut altered = bytes.to_vec();
        altered[place] ^= flip;
        altered
    };
    for flip in 1..=255 {
        for place in 0..bytes.len() {
            let altered = shown(&with(&bytes, place, flip), &root, key);
            assert!(
                altered.is_err(),
                "byte {place} ^ {flip:02x} gives {altered:?}"
            );
        }
        for place in 0..key.len() {
            assert!(shown(&bytes, &root, &with(key, place, flip)).is_err());
        }
        for place in 0..32 {
            let root = with(root.as_bytes(), place, flip);
            let root = Digest(root.try_into().expect("a root has 32 bytes"));
            assert!(shown(&bytes, &root, key).is_err());
        }
    }
    for length in 0..bytes.len() {
        assert!(shown(&bytes[..length], &root, key).is_err());
    }
    assert!(shown(&[&bytes[..], &[0]].concat(), &root, key).is_err());
}

#[test]
fn any_altered_byte_of_a_proof_of_presence_fails() {
    let entries = numbers(40);
    assert_binding(&map(&entries), b"key 7");
    assert_binding(&map(&numbers(1)), b"key 0");
}

#[test]
fn any_altered_byte_of_a_proof_of_absence_fails() {
    assert_binding(&map(&numbers(40)), b"no such key");
    assert_binding(&map(&numbers(1)), b"no such key");
    assert_binding(&Map::new(), b"no such key");
}

#[test]
fn a_proof_holds_for_no_other_key_and_no_other_state() {
    let entries = numbers(30);
    let full = map(&entries);
    let root = full.root();
    for key in entries.keys() {
        let proof = full.prove(key);
        for other in entries.keys().filter(|other| *other != key) {
            assert!(proof.verify(&root, other).is_err());
        }
        let mut without = full.clone();
        without.remove(key);
        assert!(proof.verify(&without.root(), key).is_err());
        assert_eq!(without.prove(key).verify(&without.root(), key), Ok(None));
        assert!(without.prove(key).verify(&root, key).is_err());
    }
}

#[test]
fn steps_that_no_map_has_are_no_walk() {
    let full = map(&numbers(30));
    let mut bytes = full.prove(b"absent").to_bytes().expect("within bounds");
    let steps = 2 + 96 + 2;
    bytes.swap(steps, steps + 33);
    assert_eq!(MapProof::from_bytes(&bytes), Err(ProofError::Walk));
    let mut bytes = full.prove(b"absent").to_bytes().expect("within bounds");
    bytes.copy_within(2..34, 34);
    assert_eq!(MapProof::from_bytes(&bytes), Err(ProofError::Walk));
}

#[test]
fn a_path_cannot_branch_twice_at_one_bit() {
    let proof = MapProof::present(Bytes::new(), vec![(3, Digest::ZERO); 2]);
    assert_eq!(proof.verify(&Digest::ZERO, b"key"), Err(ProofError::Walk));
}

#[test]
fn a_proof_of_absence_cannot_branch_where_its_two_keys_differ() {
    // The two paths differ in bits 2 and 4 only.
    let path = key_path(b"key");
    let mut leaf = path;
    leaf.0[0] ^= 0b0010_1000;

    for bit in 0..6 {
        let proof = MapProof::other(path, leaf, Digest::ZERO, vec![(bit, Digest::ZERO)]);
        let bytes = proof.to_bytes().expect("within bounds");
        let expected = match bit {
            2 | 4 => Err(ProofError::Walk),
            _ => Ok(proof),
        };
        assert_eq!(MapProof::from_bytes(&bytes), expected, "bit {bit}");
    }
}

#[test]
fn a_proof_of_absence_is_only_for_its_own_key() {
    let proof = MapProof::other(
        key_path(b"key"),
        key_path(b"leaf"),
        Digest::ZERO,
        Vec::new(),
    );
    assert_eq!(proof.verify(&Digest::ZERO, b"leaf"), Err(ProofError::Key));
}

#[test]
fn the_largest_proof_has_exactly_the_maximum_size() {
    let steps = (0..=u8::MAX).map(|bit| (bit, Digest::ZERO));
    let proof = MapProof::present(vec![0; VALUE_BYTES_MAX].into(), steps.collect());
    let bytes = proof.to_bytes().expect("within bounds");
    assert_eq!(bytes.len(), PROOF_BYTES_MAX);
}

/// The entries below each of the highest forks under which `most` bytes are, as `Map::pieces` and
/// the head of `kv::snapshot` define them; each entry counts 8 bytes more than it has.
fn defined_pieces(entries: &[(Digest, usize)], most: usize) -> Vec<usize> {
    let bytes: usize = entries.iter().map(|(_, bytes)| bytes + 8).sum();
    match entries {
        [(first, _), .., (last, _)] if bytes > most => {
            let bit = first_difference(first, last).expect("two keys have two paths");
            let (low, high) = entries.split_at(entries.partition_point(|e| side(&e.0, bit) == 0));
            [defined_pieces(low, most), defined_pieces(high, most)].concat()
        }
        _ => vec![entries.len()],
    }
}

fn assert_is(map: &Map, plain: &Plain) {
    assert_eq!(map.root(), defined_root(plain));
    assert_eq!(map.len(), plain.len() as u64);
    let size = |(key, value): (&Vec<u8>, &Vec<u8>)| (key_path(key), key.len() + value.len());
    let mut sizes: Vec<_> = plain.iter().map(size).collect();
    sizes.sort();
    let bytes: usize = sizes.iter().map(|(_, bytes)| bytes).sum();
    assert_eq!(map.bytes(), bytes as u64);
    let entries: Plain = map
        .entries()
        .map(|(k, v)| (k.to_vec(), v.to_vec()))
        .collect();
    assert_eq!(&entries, plain);
    for most in [0, 300, 5000] {
        let pieces = map.pieces(8, most).map(Iterator::count);
        let defined = defined_pieces(&sizes, most);
        assert!(plain.is_empty() || pieces.eq(defined), "pieces of {most}");
    }
}

/// Key numbers in groups of three, found by a brute-force search. The paths in each group start
/// with the same 32 bits, so the prefix that a branch stores cannot tell them apart.
const ALIKE: [u32; 9] = [
    309_346, 3_238_311, 8_863_084, 800_001, 5_313_069, 9_470_668, 1_199_783, 3_646_830, 5_744_513,
];

#[test]
fn blocks_of_changes_do_what_they_do_to_a_plain_map() {
    for seed in 0..6u8 {
        let mut output = Hasher::new(Domain::Audit);
        let mut chance = output.update(&[seed]).stretch();
        let mut next = |below: u32| {
            let digest: Digest = chance.next().expect("it never ends");
            u32::from_le_bytes([digest.0[0], digest.0[1], digest.0[2], digest.0[3]]) % below
        };
        let (mut map, mut plain, mut kept) = (Map::new(), Plain::new(), Vec::new());
        for block in 0..48 {
            // Grows, shrinks to nearly nothing, grows again.
            let removed = if block % 24 < 12 { 20 } else { 85 };
            let edits = (0..next(60)).map(|_| {
                let number = match next(4) {
                    0 => ALIKE[next(9) as usize],
                    _ => next(200),
                };
                // These lengths lie on both sides of the limit for sharing a bucket.
                let length = [5, 5, 70, 700, 1015, 3000][next(6) as usize] + next(10) as usize;
                let value = (next(100) >= removed).then(|| vec![next(256) as u8; length]);
                let key = format!("key {number}").into_bytes();
                match &value {
                    Some(value) => plain.insert(key.clone(), value.clone()),
                    None => plain.remove(&key),
                };
                (key, value)
            });
            map.apply(&Edit::all(&Vec::from_iter(edits)));
            assert_is(&map, &plain);
            if block % 7 == 0 {
                kept.push((map.clone(), plain.clone()));
            }
        }
        for (map, plain) in kept {
            assert_is(&map, &plain);
        }
    }
}

#[test]
fn keys_whose_paths_begin_alike_are_told_apart() {
    let keys = ALIKE.map(|number| format!("key {number}").into_bytes());
    // Long values have leaves of their own, with branches deep below the bits that are alike.
    for length in [3, 2000] {
        for absent in 0..1 << keys.len() {
            let is_there = |place: usize| absent >> place & 1 == 0;
            let present = keys
                .iter()
                .enumerate()
                .filter(|(place, _)| is_there(*place));
            let plain: Plain = present
                .map(|(place, key)| (key.clone(), vec![place as u8; length]))
                .collect();
            let map = map(&plain);
            let root = map.root();
            if absent % 16 == 3 {
                assert_is(&map, &plain);
            }
            for key in &keys[..3] {
                let value = map
                    .prove(key)
                    .verify(&root, key)
                    .map(|value| value.cloned());
                assert_eq!(value, Ok(plain.get(key).cloned().map(Bytes::from)));
                assert_eq!(map.value(key), plain.get(key).map(|value| &value[..]));
            }
        }
    }
}

#[test]
fn a_value_is_copied_once_while_the_map_stays_as_it_is() {
    let mut map = map(&numbers(100));
    let all: Vec<_> = (0..100).map(|i| format!("key {i}")).collect();
    let values: Vec<&Bytes> = all
        .iter()
        .filter_map(|key| map.get(key.as_bytes()))
        .collect();
    for (i, key) in all.iter().enumerate() {
        assert_eq!(values[i], &format!("value {i}"));
        let again = map.get(key.as_bytes()).expect("it is there");
        assert!(std::ptr::eq(again, values[i]));
    }
    assert_eq!(map.clone().get(b"key 7"), Some(values[7]));
    map.insert("key 7".into(), "other".into());
    assert_eq!(map.get(b"key 7"), Some(&"other".into()));
    assert_eq!(map.get(b"no such key"), None);
}

/// Frozen: another value here is another protocol.
const GOLDEN: [&str; 4] = [
    "fab6b794ce1a7eba9617fe3d6c83b75485319d0797909789c035a6692b8aa6c1",
    "fb08432f7d04a4f3079cd35ca13cb9a7008e2fbb0df556d0e06c3a92874092c8",
    "6c2d97fa542b430079b523c7ae64f835553b46a984f1eaf98258924ee561e848",
    "69724f3fa36c13744b3947eba4d031df394d7e422afb5f8ea51c856056fef367",
];

#[test]
fn hashes_and_proofs_have_these_bytes() {
    let full = map(&numbers(3));
    let proof = |key: &[u8]| sha256(&[&full.prove(key).to_bytes().expect("within bounds")]);
    let got = [
        Map::new().root(),
        full.root(),
        proof(b"key 1"),
        proof(b"key 3"),
    ];
    assert_eq!(got.map(|digest| digest.to_string()), GOLDEN);
}

fn small() -> impl Strategy<Value = Vec<u8>> {
    vec(0..4u8, 1..4)
}

proptest! {
    #[test]
    fn the_root_is_a_function_of_the_contents(
        entries in btree_map(small(), small(), 0..60),
        passing in btree_map(small(), small(), 0..60),
        order in any::<u64>(),
    ) {
        let root = defined_root(&entries);
        prop_assert_eq!(map(&entries).root(), root);
        // Another order, through other keys and values, with hashes asked for on the way.
        let mut other = map(&passing);
        let mut keys: Vec<_> = entries.keys().chain(passing.keys()).collect();
        keys.sort_by_key(|key| blake3::hash(&[&order.to_le_bytes(), &key[..]].concat()).to_hex());
        for (turn, key) in keys.into_iter().enumerate() {
            match entries.get(key) {
                Some(value) => other.insert(key.clone().into(), value.clone().into()),
                None => other.remove(key),
            };
            if turn % 3 == 0 {
                other.root();
            }
        }
        prop_assert_eq!(other.root(), root);
    }

    #[test]
    fn it_does_what_a_plain_map_does(
        acts in vec((small(), proptest::option::of(small())), 0..200),
    ) {
        let (mut map, mut plain) = (Map::new(), Plain::new());
        for (key, value) in acts {
            let (got, expected) = match value {
                Some(value) => (
                    map.insert(key.clone().into(), value.clone().into()),
                    plain.insert(key, value),
                ),
                None => (map.remove(&key), plain.remove(&key)),
            };
            prop_assert_eq!(got.map(|v| v.to_vec()), expected);
        }
        assert_is(&map, &plain);
        prop_assert!(map.entries().is_sorted_by_key(|(key, _)| key_path(&key)));
        let root = map.root();
        for key in (0..64u8).map(|k| vec![k & 3, k >> 2 & 3, k >> 4]) {
            let bytes = map.prove(&key).to_bytes().expect("values are within bounds");
            let value = shown(&bytes, &root, &key).expect("an honest proof holds");
            prop_assert_eq!(value.as_deref(), plain.get(&key).map(|v| &v[..]));
        }
    }

    #[test]
    fn bytes_are_refused_or_are_the_one_encoding(
        bytes in vec(any::<u8>(), 0..200),
        kind in 0..3u8,
    ) {
        let bytes = [&[1, kind], &bytes[..]].concat();
        if let Ok(proof) = MapProof::from_bytes(&bytes) {
            prop_assert_eq!(proof.to_bytes(), Ok(bytes));
        }
    }
}
