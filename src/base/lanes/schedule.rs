//! Divides inputs into the chunks and parent nodes of BLAKE3's tree, and assigns those to lanes.
//!
//! Section 2 of the BLAKE3 specification (<https://github.com/BLAKE3-team/BLAKE3-specs>) defines
//! the tree and the flags.

use std::ops::Range;

use blake3::hazmat::ContextKey;
use blake3::{BLOCK_LEN, CHUNK_LEN};

use crate::compress::{Lanes, NODE_BYTES, Task};
use crate::{Hash, hash_one};

const CHUNK_START: u8 = 1;
const CHUNK_END: u8 = 2;
const PARENT: u8 = 4;
const ROOT: u8 = 8;
const DERIVE_KEY_MATERIAL: u8 = 64;

/// A longer input fills the lanes of the `blake3` crate by itself.
const INPUT_BYTES_MAX: usize = 16 * CHUNK_LEN;

/// Returns whether `inputs` have more than one chunk. A single chunk is faster without lanes.
pub(crate) fn fills_lanes(inputs: &[&[u8]]) -> bool {
    inputs.len() > 1 || inputs.iter().any(|input| input.len() > CHUNK_LEN)
}

/// Returns the hash of each input.
pub(crate) fn hash_many<const N: usize>(
    lanes: impl Lanes<N>,
    key: &ContextKey,
    inputs: &[&[u8]],
) -> Vec<Hash> {
    let length = inputs.first().map_or(0, |input| input.len());
    if NODE_BYTES.contains(&length) && inputs.iter().all(|input| input.len() == length) {
        return hash_nodes(lanes, key, inputs);
    }

    // The hashes of the inputs come first, and then the chaining values of the inputs in `trees`.
    let mut values = vec![[0; 32]; inputs.len()];
    let mut trees: Vec<(usize, Range<usize>)> = Vec::new();
    let mut tasks = Vec::with_capacity(inputs.len());
    for (index, input) in inputs.iter().enumerate() {
        if input.len() <= CHUNK_LEN {
            tasks.push(chunk(input, 0, ROOT, index));
        } else if input.len() > INPUT_BYTES_MAX {
            values[index] = hash_one(key, input);
        } else {
            let start = values.len();
            for (counter, bytes) in (0..).zip(input.chunks(CHUNK_LEN)) {
                tasks.push(chunk(bytes, counter, 0, values.len()));
                values.push([0; 32]);
            }
            trees.push((index, start..values.len()));
        }
    }

    // Lanes that run together take as long as the longest of them.
    tasks.sort_unstable_by_key(|task| task.bytes.len().div_ceil(BLOCK_LEN));
    run(lanes, key, &tasks, &mut values);

    while !trees.is_empty() {
        join_pairs(lanes, key, &mut trees, &mut values);
    }

    values.truncate(inputs.len());
    values
}

/// Hashes nodes of equal length, which need no scheduling.
fn hash_nodes<const N: usize>(
    lanes: impl Lanes<N>,
    key: &ContextKey,
    inputs: &[&[u8]],
) -> Vec<Hash> {
    let flags = [CHUNK_START, CHUNK_END | ROOT].map(|flags| flags | DERIVE_KEY_MATERIAL);
    let mut hashes = Vec::with_capacity(inputs.len().next_multiple_of(N));
    for inputs in inputs.chunks(N) {
        hashes.extend_from_slice(&lanes.run_nodes(key, inputs, flags));
    }
    hashes.truncate(inputs.len());
    hashes
}

fn chunk(bytes: &[u8], counter: u8, root: u8, target: usize) -> Task<'_> {
    Task {
        bytes,
        counter,
        flags: DERIVE_KEY_MATERIAL,
        first_flags: CHUNK_START,
        last_flags: CHUNK_END | root,
        target,
    }
}

/// Computes the next level of each tree, and removes the trees that have reached their root. A
/// value without a partner moves up unchanged.
fn join_pairs<const N: usize>(
    lanes: impl Lanes<N>,
    key: &ContextKey,
    trees: &mut Vec<(usize, Range<usize>)>,
    values: &mut [Hash],
) {
    let children = values.to_vec();
    let mut tasks = Vec::with_capacity(trees.len());
    trees.retain_mut(|(index, level)| {
        let is_root = level.len() == 2;
        for (target, pair) in (level.start..).zip(children[level.clone()].chunks(2)) {
            match pair {
                [single] => values[target] = *single,
                _ => tasks.push(Task {
                    bytes: pair.as_flattened(),
                    counter: 0,
                    flags: DERIVE_KEY_MATERIAL | PARENT,
                    first_flags: 0,
                    last_flags: if is_root { ROOT } else { 0 },
                    target: if is_root { *index } else { target },
                }),
            }
        }

        level.end = level.start + level.len().div_ceil(2);
        !is_root
    });

    run(lanes, key, &tasks, values);
}

fn run<const N: usize>(
    lanes: impl Lanes<N>,
    key: &ContextKey,
    tasks: &[Task<'_>],
    values: &mut [Hash],
) {
    for tasks in tasks.chunks(N) {
        for (task, value) in tasks.iter().zip(lanes.run(key, tasks)) {
            values[task.target] = value;
        }
    }
}
