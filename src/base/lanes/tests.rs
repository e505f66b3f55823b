//! Compares the hashes with those of the `blake3` crate.

use blake3::hazmat::hash_derive_key_context;

use super::{Hash, Region, hash_many};

const CONTEXT: &str = "consortium lanes test";

fn random_bytes(seed: u8, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    let mut output = blake3::Hasher::new().update(&[seed]).finalize_xof();
    output.fill(&mut bytes);
    bytes
}

/// Hashes different inputs with the given lengths in one call.
fn check(lengths: &[usize]) {
    let longest = lengths.iter().max().unwrap_or(&0);
    let bytes = random_bytes(0, lengths.len() + longest);
    let inputs = lengths.iter().enumerate();
    let inputs: Vec<&[u8]> = inputs.map(|(at, length)| &bytes[at..][..*length]).collect();

    for (name, hashes) in hash_in_every_way(&inputs) {
        assert_eq!(hashes.len(), inputs.len());
        for (input, hash) in inputs.iter().zip(hashes) {
            let expected = blake3::derive_key(CONTEXT, input);
            let bytes = input.len();
            assert_eq!(hash, expected, "{name}: {bytes} bytes among {lengths:?}");
        }
    }
}

/// Hashes `inputs` with each kind of lanes that this processor has, not only with the widest.
fn hash_in_every_way(inputs: &[&[u8]]) -> Vec<(&'static str, Vec<Hash>)> {
    let key = &hash_derive_key_context(CONTEXT);
    let others = cfg_select! {
        target_arch = "x86_64" => super::avx2::Avx2::detect()
            .map(|lanes| ("AVX2", super::schedule::hash_many(lanes, key, inputs))),
        _ => None,
    };
    others
        .into_iter()
        .chain([("widest", hash_many(key, inputs))])
        .collect()
}

#[test]
fn every_length_up_to_five_chunks_has_the_hash_of_blake3() {
    check(&Vec::from_iter(0..=5 * 1024));
}

#[test]
fn lengths_around_each_chunk_boundary_work_in_any_number_of_lanes() {
    for boundary in (0..=18).map(|chunks| chunks * 1024_usize) {
        for length in boundary.saturating_sub(1)..=boundary + 1 {
            (0..=17).for_each(|count| check(&vec![length; count]));
        }
    }
}

#[test]
fn inputs_that_all_have_about_the_length_of_a_node_work_in_any_number_of_lanes() {
    for length in 63..=70 {
        (0..=33).for_each(|count| check(&vec![length; count]));
        check(&[length, length, length + 1]);
    }
}

#[test]
fn inputs_of_random_lengths_do_not_affect_each_other() {
    for seed in 0..=255 {
        let numbers = random_bytes(seed, 2 * usize::from(seed % 20));
        let bound = [3, 130, 1100, 4200, 20_000][usize::from(seed / 20 % 5)];
        let numbers = numbers.as_chunks().0.iter();
        let lengths = numbers.map(|number| usize::from(u16::from_le_bytes(*number)) % bound);
        check(&Vec::from_iter(lengths));
    }
}

#[test]
fn prefetching_changes_nothing_and_accepts_memory_that_was_freed() {
    let (kept, freed) = (
        random_bytes(1, 5000),
        Region::of(&random_bytes(2, 1 << 20)[..]),
    );
    for region in [Region::of(&kept[..]), freed, Region::default()] {
        region.with_counts().prefetch();
        region.first(1).prefetch();
    }
    assert_eq!(kept, random_bytes(1, 5000));
}
