//! BLAKE3's compression function in `N` lanes. Vector `i` holds word `i` of all `N` states.
//!
//! The functions here are always inlined, so that they are compiled with the instructions of the
//! [`Lanes`] that call them.

use std::ops::RangeInclusive;

use blake3::BLOCK_LEN;
use blake3::hazmat::ContextKey;

use crate::Hash;

/// The lengths of a *node*, which is one block and at most one more word. Two hashes with a short
/// tag have such a length, and are by far the most common input.
pub(crate) const NODE_BYTES: RangeInclusive<usize> = BLOCK_LEN + 1..=BLOCK_LEN + 4;

const IV: [u32; 4] = [0x6A09_E667, 0xBB67_AE85, 0x3C6E_F372, 0xA54F_F53A];

/// The order in which each round reads the words of a block.
const WORD_ORDER: [[usize; 16]; 7] = {
    let permutation = [2, 6, 3, 10, 7, 0, 4, 13, 1, 11, 12, 5, 9, 14, 15, 8];
    let mut order = [[0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15]; 7];
    let mut index = 16;
    while index < 7 * 16 {
        order[index / 16][index % 16] = order[index / 16 - 1][permutation[index % 16]];
        index += 1;
    }
    order
};

/// The work of one lane, which is a chunk or a parent node.
pub(crate) struct Task<'a> {
    /// At most one chunk.
    pub(crate) bytes: &'a [u8],
    /// The chunk's position in its input.
    pub(crate) counter: u8,
    /// The flags of all blocks.
    pub(crate) flags: u8,
    /// Further flags of the first block.
    pub(crate) first_flags: u8,
    /// Further flags of the last block.
    pub(crate) last_flags: u8,
    /// The index at which the caller stores the result.
    pub(crate) target: usize,
}

/// A proof that the processor has vectors of `N` words, with the operations on them.
pub(crate) trait Lanes<const N: usize>: Copy {
    type Vector: Copy;

    /// Calls [`run`] with these vector instructions enabled.
    fn run(self, key: &ContextKey, tasks: &[Task<'_>]) -> [Hash; N];

    /// Calls [`run_nodes`] with these vector instructions enabled.
    fn run_nodes(self, key: &ContextKey, inputs: &[&[u8]], flags: [u8; 2]) -> [Hash; N];

    fn vector(self, words: [u32; N]) -> Self::Vector;
    fn add(self, one: Self::Vector, other: Self::Vector) -> Self::Vector;
    fn xor(self, one: Self::Vector, other: Self::Vector) -> Self::Vector;
    fn and(self, one: Self::Vector, other: Self::Vector) -> Self::Vector;

    /// Rotates each word to the right by `BITS`, which must be 16, 12, 8 or 7.
    fn rotate<const BITS: i32>(self, words: Self::Vector) -> Self::Vector;

    /// Returns the words of one block for each lane.
    fn load(self, blocks: [&[u8; BLOCK_LEN]; N]) -> [Self::Vector; 16];

    /// Returns the chaining value of each lane.
    fn store(self, state: [Self::Vector; 8]) -> [Hash; N];
}

/// Returns the chaining value of each of up to `N` tasks, followed by arbitrary values.
#[inline(always)]
pub(crate) fn run<L: Lanes<N>, const N: usize>(
    lanes: L,
    key: &ContextKey,
    tasks: &[Task<'_>],
) -> [Hash; N] {
    let mut left = [0_u32; N];
    let mut counters = [0; N];
    let mut flags = [0; N];
    let mut first = [0; N];
    let mut last = [0; N];
    let mut padding = [[0; 2 * BLOCK_LEN]; N];
    // Each lane's whole blocks, and the rest of its input padded with zeros.
    let mut blocks: [(&[[u8; BLOCK_LEN]], &[u8; BLOCK_LEN]); N] = [(&[], &[0; BLOCK_LEN]); N];
    let mut longest = 1;

    for (lane, (task, padded)) in tasks.iter().zip(&mut padding).enumerate() {
        longest = longest.max(task.bytes.len());
        left[lane] = task.bytes.len() as u32;
        counters[lane] = task.counter.into();
        flags[lane] = task.flags.into();
        first[lane] = task.first_flags.into();
        last[lane] = task.last_flags.into();

        let (whole, rest) = task.bytes.as_chunks();
        let start = BLOCK_LEN - rest.len();
        // Copying a fixed length is much faster than copying exactly the rest.
        match task.bytes.last_chunk::<BLOCK_LEN>() {
            Some(end) => padded[..BLOCK_LEN].copy_from_slice(end),
            None => padded[start..BLOCK_LEN].copy_from_slice(rest),
        }
        let rest = padded[start..].first_chunk();
        blocks[lane] = (whole, rest.expect("a block of zeros must follow the rest"));
    }

    let mut state = initial_state(lanes, key);
    // Even an empty input has one block.
    let mut active = [u32::MAX; N];
    for index in 0..longest.div_ceil(BLOCK_LEN) {
        let mut block = [&[0; BLOCK_LEN]; N];
        for (block, (whole, rest)) in block.iter_mut().zip(&blocks) {
            *block = whole.get(index).unwrap_or(rest);
        }

        let mask = lanes.vector(active);
        let mut lengths = [0; N];
        let mut block_flags = [0; N];
        for lane in 0..N {
            lengths[lane] = left[lane].min(BLOCK_LEN as u32);
            left[lane] = left[lane].saturating_sub(BLOCK_LEN as u32);
            active[lane] = if left[lane] > 0 { u32::MAX } else { 0 };
            block_flags[lane] = flags[lane] | first[lane] | (last[lane] & !active[lane]);
        }
        first = [0; N];

        let parameters = [counters, [0; N], lengths, block_flags];
        let next = compress::<L, N, 16>(lanes, &state, &lanes.load(block), parameters);

        // A lane whose input has ended keeps its state while the longer inputs continue.
        for (vector, next) in state.iter_mut().zip(next) {
            let change = lanes.and(lanes.xor(*vector, next), mask);
            *vector = lanes.xor(*vector, change);
        }
    }

    lanes.store(state)
}

/// Like [`run`], for one to `N` inputs that all have the same length from [`NODE_BYTES`]. `flags`
/// are those of the first and of the second block.
#[inline(always)]
pub(crate) fn run_nodes<L: Lanes<N>, const N: usize>(
    lanes: L,
    key: &ContextKey,
    inputs: &[&[u8]],
    flags: [u8; 2],
) -> [Hash; N] {
    let rest_bytes = inputs[0].len() - BLOCK_LEN;

    let mut blocks = [&[0; BLOCK_LEN]; N];
    let mut rests = [0; N];
    for lane in 0..N {
        let input = inputs.get(lane).unwrap_or(&inputs[0]);
        blocks[lane] = input.first_chunk().expect("a node must have a whole block");
        let last = input.last_chunk().expect("a node must have a whole block");
        rests[lane] = u32::from_le_bytes(*last) >> (8 * (4 - rest_bytes));
    }

    let parameters =
        |bytes: usize, flags: u8| [[0; N], [0; N], [bytes as u32; N], [flags.into(); N]];
    let mut block = lanes.load(blocks);
    let state = initial_state(lanes, key);
    let state = compress::<L, N, 16>(lanes, &state, &block, parameters(BLOCK_LEN, flags[0]));
    block[0] = lanes.vector(rests);
    let state = compress::<L, N, 1>(lanes, &state, &block, parameters(rest_bytes, flags[1]));

    lanes.store(state)
}

#[inline(always)]
fn initial_state<L: Lanes<N>, const N: usize>(lanes: L, key: &ContextKey) -> [L::Vector; 8] {
    let mut state = [lanes.vector([0; N]); 8];
    for (vector, word) in state.iter_mut().zip(key.as_chunks().0) {
        *vector = lanes.vector([u32::from_le_bytes(*word); N]);
    }
    state
}

/// Returns the chaining values after one block, in which all but the first `WORDS` words count as
/// zero. `parameters` are the two words of the counter, the block's length, and its flags.
#[inline(always)]
fn compress<L: Lanes<N>, const N: usize, const WORDS: usize>(
    lanes: L,
    state: &[L::Vector; 8],
    block: &[L::Vector; 16],
    parameters: [[u32; N]; 4],
) -> [L::Vector; 8] {
    // The four rows of BLAKE3's state matrix.
    let mut a = [state[0], state[1], state[2], state[3]];
    let mut b = [state[4], state[5], state[6], state[7]];
    let mut c = a;
    let mut d = a;
    for i in 0..4 {
        c[i] = lanes.vector([IV[i]; N]);
        d[i] = lanes.vector(parameters[i]);
    }

    // One half of the function G on all four columns, or on all four diagonals if `$step` is 1.
    // These are macros so that all indexes are constants and the state stays in registers.
    macro_rules! half {
        ($round:expr, $step:expr, $word:expr, $bits_d:literal, $bits_b:literal) => {
            for i in 0..4 {
                let j = (i + $step) % 4;
                let k = (i + 2 * $step) % 4;
                let l = (i + 3 * $step) % 4;
                let word = WORD_ORDER[$round][8 * $step + 2 * i + $word];
                if word < WORDS {
                    a[i] = lanes.add(a[i], block[word]);
                }
                a[i] = lanes.add(a[i], b[j]);
                d[l] = lanes.rotate::<$bits_d>(lanes.xor(d[l], a[i]));
                c[k] = lanes.add(c[k], d[l]);
                b[j] = lanes.rotate::<$bits_b>(lanes.xor(b[j], c[k]));
            }
        };
    }
    macro_rules! rounds {
        ($($round:expr),*) => {$(
            half!($round, 0, 0, 16, 12);
            half!($round, 0, 1, 8, 7);
            half!($round, 1, 0, 16, 12);
            half!($round, 1, 1, 8, 7);
        )*};
    }
    rounds!(0, 1, 2, 3, 4, 5, 6);

    let mut next = *state;
    for i in 0..4 {
        next[i] = lanes.xor(a[i], c[i]);
        next[i + 4] = lanes.xor(b[i], d[i]);
    }
    next
}
