//! BLAKE3's compression function in eight lanes. Vector `i` holds word `i` of all eight states.

use std::arch::x86_64::{
    __m256i, _mm256_add_epi32, _mm256_and_si256, _mm256_blendv_epi8, _mm256_cmpgt_epi32,
    _mm256_min_epi32, _mm256_or_si256, _mm256_permute2x128_si256, _mm256_set1_epi32,
    _mm256_shuffle_epi8, _mm256_slli_epi32, _mm256_srli_epi32, _mm256_sub_epi32,
    _mm256_unpackhi_epi32, _mm256_unpackhi_epi64, _mm256_unpacklo_epi32, _mm256_unpacklo_epi64,
    _mm256_xor_si256,
};
use std::hint::black_box;
use std::mem::transmute;
use std::ops::RangeInclusive;

use blake3::BLOCK_LEN;
use blake3::hazmat::ContextKey;

use crate::Hash;

/// The number of tasks that run together.
pub(crate) const LANES: usize = 8;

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

/// A proof that the processor supports AVX2.
#[derive(Clone, Copy)]
pub(crate) struct Avx2(());

impl Avx2 {
    pub(crate) fn detect() -> Option<Self> {
        is_x86_feature_detected!("avx2").then_some(Self(()))
    }

    /// Returns the chaining value of each of up to [`LANES`] tasks, followed by arbitrary values.
    #[allow(unsafe_code)]
    pub(crate) fn run(self, key: &ContextKey, tasks: &[Task<'_>]) -> [Hash; LANES] {
        // SAFETY: Only `detect` creates `self`, after it has checked that AVX2 is available.
        unsafe { run(key, tasks) }
    }

    /// Like [`Avx2::run`], for one to [`LANES`] inputs that all have the same length from
    /// [`NODE_BYTES`]. `flags` are those of the first and of the second block.
    #[allow(unsafe_code)]
    pub(crate) fn run_nodes(
        self,
        key: &ContextKey,
        inputs: &[&[u8]],
        flags: [u8; 2],
    ) -> [Hash; LANES] {
        // SAFETY: Only `detect` creates `self`, after it has checked that AVX2 is available.
        unsafe { run_nodes(key, inputs, flags) }
    }
}

#[allow(unsafe_code)]
#[inline(always)]
fn from_bytes(bytes: [u8; 32]) -> __m256i {
    // SAFETY: Both types have 32 bytes, and every bit pattern is valid for both.
    unsafe { transmute(bytes) }
}

#[allow(unsafe_code)]
#[inline(always)]
fn from_words(words: [u32; LANES]) -> __m256i {
    // SAFETY: Both types have 32 bytes, and every bit pattern is valid for both.
    unsafe { transmute(words) }
}

#[allow(unsafe_code)]
#[inline(always)]
fn to_hashes(vectors: [__m256i; LANES]) -> [Hash; LANES] {
    // SAFETY: Both types have 256 bytes, and every bit pattern is valid for both.
    unsafe { transmute(vectors) }
}

#[target_feature(enable = "avx2")]
fn run(key: &ContextKey, tasks: &[Task<'_>]) -> [Hash; LANES] {
    let mut lengths = [0; LANES];
    let mut counters = [0; LANES];
    let mut flags = [0; LANES];
    let mut first = [0; LANES];
    let mut last = [0; LANES];
    let mut padding = [[0; 2 * BLOCK_LEN]; LANES];
    // Each lane's whole blocks, and the rest of its input padded with zeros.
    let mut blocks: [(&[[u8; BLOCK_LEN]], &[u8; BLOCK_LEN]); LANES] =
        [(&[], &[0; BLOCK_LEN]); LANES];
    let mut longest = 1;

    for (lane, (task, padded)) in tasks.iter().zip(&mut padding).enumerate() {
        longest = longest.max(task.bytes.len());
        lengths[lane] = task.bytes.len() as u32;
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

    let zero = _mm256_set1_epi32(0);
    let full = _mm256_set1_epi32(BLOCK_LEN as i32);
    let mut state = initial_state(key);
    let mut left = from_words(lengths);
    let mut first = from_words(first);
    // Even an empty input has one block.
    let mut is_active = _mm256_set1_epi32(-1);
    for index in 0..longest.div_ceil(BLOCK_LEN) {
        let mut low = [zero; LANES];
        let mut high = [zero; LANES];
        for (lane, (whole, rest)) in blocks.iter().enumerate() {
            let halves = whole.get(index).unwrap_or(rest).as_chunks().0;
            low[lane] = from_bytes(halves[0]);
            high[lane] = from_bytes(halves[1]);
        }

        let has_more = _mm256_cmpgt_epi32(left, full);
        let last = _mm256_and_si256(from_words(last), _mm256_cmpgt_epi32(has_more, is_active));
        let parameters = [
            from_words(counters),
            zero,
            _mm256_min_epi32(left, full),
            _mm256_or_si256(_mm256_or_si256(from_words(flags), first), last),
        ];

        // A lane whose input has ended keeps its state while the longer inputs continue.
        let next = compress::<16>(&state, &[transpose(low), transpose(high)], parameters);
        for (vector, next) in state.iter_mut().zip(next) {
            *vector = _mm256_blendv_epi8(*vector, next, is_active);
        }

        left = _mm256_sub_epi32(left, full);
        first = zero;
        is_active = has_more;
    }

    to_hashes(transpose(state))
}

#[target_feature(enable = "avx2")]
fn run_nodes(key: &ContextKey, inputs: &[&[u8]], flags: [u8; 2]) -> [Hash; LANES] {
    let zero = _mm256_set1_epi32(0);
    let rest_bytes = inputs[0].len() - BLOCK_LEN;

    let mut low = [zero; LANES];
    let mut high = [zero; LANES];
    let mut rests = [0; LANES];
    for lane in 0..LANES {
        let input = inputs.get(lane).unwrap_or(&inputs[0]);
        let halves = input.as_chunks().0;
        low[lane] = from_bytes(halves[0]);
        high[lane] = from_bytes(halves[1]);
        let last = input.last_chunk().expect("a node must have a whole block");
        rests[lane] = u32::from_le_bytes(*last) >> (8 * (4 - rest_bytes));
    }

    let parameters = |bytes: usize, flags: u8| {
        let bytes = _mm256_set1_epi32(bytes as i32);
        [zero, zero, bytes, _mm256_set1_epi32(flags.into())]
    };
    let mut block = [transpose(low), transpose(high)];
    let state = compress::<16>(&initial_state(key), &block, parameters(BLOCK_LEN, flags[0]));
    block[0][0] = from_words(rests);
    let state = compress::<1>(&state, &block, parameters(rest_bytes, flags[1]));

    to_hashes(transpose(state))
}

#[target_feature(enable = "avx2")]
#[inline]
fn initial_state(key: &ContextKey) -> [__m256i; 8] {
    let mut state = [_mm256_set1_epi32(0); 8];
    for (vector, word) in state.iter_mut().zip(key.as_chunks().0) {
        *vector = _mm256_set1_epi32(i32::from_le_bytes(*word));
    }
    state
}

/// Returns the chaining values after one block, in which all but the first `WORDS` words count as
/// zero. `parameters` are the two words of the counter, the block's length, and its flags.
#[target_feature(enable = "avx2")]
#[inline]
fn compress<const WORDS: usize>(
    state: &[__m256i; 8],
    block: &[[__m256i; 8]; 2],
    parameters: [__m256i; 4],
) -> [__m256i; 8] {
    let block = block.as_flattened();
    // The four rows of BLAKE3's state matrix.
    let mut a = [state[0], state[1], state[2], state[3]];
    let mut b = [state[4], state[5], state[6], state[7]];
    let mut c = parameters;
    for (vector, word) in c.iter_mut().zip(IV) {
        *vector = from_words([word; LANES]);
    }
    let mut d = parameters;

    // If the compiler can see these shuffles, it replaces them with twice as many instructions.
    let [by_16, by_8] = black_box(&const { [rotation(2), rotation(1)] });
    let rotate_16 = |words| _mm256_shuffle_epi8(words, from_bytes(*by_16));
    let rotate_8 = |words| _mm256_shuffle_epi8(words, from_bytes(*by_8));

    // One half of the function G on all four columns, or on all four diagonals if `$step` is 1.
    // These are macros so that all indexes are constants and the state stays in registers.
    macro_rules! half {
        ($round:expr, $step:expr, $word:expr, $rotate_d:ident, $rotate_b:ident) => {
            for i in 0..4 {
                let j = (i + $step) % 4;
                let k = (i + 2 * $step) % 4;
                let l = (i + 3 * $step) % 4;
                let word = WORD_ORDER[$round][8 * $step + 2 * i + $word];
                if word < WORDS {
                    a[i] = _mm256_add_epi32(a[i], block[word]);
                }
                a[i] = _mm256_add_epi32(a[i], b[j]);
                d[l] = $rotate_d(_mm256_xor_si256(d[l], a[i]));
                c[k] = _mm256_add_epi32(c[k], d[l]);
                b[j] = $rotate_b(_mm256_xor_si256(b[j], c[k]));
            }
        };
    }
    macro_rules! rounds {
        ($($round:expr),*) => {$(
            half!($round, 0, 0, rotate_16, rotate_12);
            half!($round, 0, 1, rotate_8, rotate_7);
            half!($round, 1, 0, rotate_16, rotate_12);
            half!($round, 1, 1, rotate_8, rotate_7);
        )*};
    }
    rounds!(0, 1, 2, 3, 4, 5, 6);

    let mut next = *state;
    for i in 0..4 {
        next[i] = _mm256_xor_si256(a[i], c[i]);
        next[i + 4] = _mm256_xor_si256(b[i], d[i]);
    }
    next
}

/// Returns the byte shuffle that rotates each word to the right by `bytes` bytes.
const fn rotation(bytes: usize) -> [u8; 32] {
    let mut shuffle = [0; 32];
    let mut index = 0;
    while index < 32 {
        shuffle[index] = (index % 16 / 4 * 4 + (index + bytes) % 4) as u8;
        index += 1;
    }
    shuffle
}

#[target_feature(enable = "avx2")]
#[inline]
fn rotate_12(words: __m256i) -> __m256i {
    let low = _mm256_srli_epi32(words, 12);
    let high = _mm256_slli_epi32(words, 20);
    _mm256_or_si256(low, high)
}

#[target_feature(enable = "avx2")]
#[inline]
fn rotate_7(words: __m256i) -> __m256i {
    let low = _mm256_srli_epi32(words, 7);
    let high = _mm256_slli_epi32(words, 25);
    _mm256_or_si256(low, high)
}

/// Exchanges the rows and columns of a matrix of eight by eight words.
#[target_feature(enable = "avx2")]
#[inline]
fn transpose(rows: [__m256i; 8]) -> [__m256i; 8] {
    let mut pairs = rows;
    for i in [0, 2, 4, 6] {
        pairs[i] = _mm256_unpacklo_epi32(rows[i], rows[i + 1]);
        pairs[i + 1] = _mm256_unpackhi_epi32(rows[i], rows[i + 1]);
    }

    let mut fours = rows;
    for (to, from) in [(0, 0), (2, 1), (4, 4), (6, 5)] {
        fours[to] = _mm256_unpacklo_epi64(pairs[from], pairs[from + 2]);
        fours[to + 1] = _mm256_unpackhi_epi64(pairs[from], pairs[from + 2]);
    }

    let mut columns = rows;
    for i in 0..4 {
        columns[i] = _mm256_permute2x128_si256(fours[i], fours[i + 4], 0x20);
        columns[i + 4] = _mm256_permute2x128_si256(fours[i], fours[i + 4], 0x31);
    }

    columns
}
